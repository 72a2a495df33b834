//! LIMITs that DuckDB would drop, since it expects fewer rows than there are.

use super::cluster::Cluster;
use super::joins::{bytes, catalog};

/// `part` has one row, so DuckDB knows that a condition leaves none.
fn cluster() -> Cluster {
    let cluster = Cluster::of(catalog(), &bytes());
    cluster.fill("INSERT INTO item SELECT i, i % 23, 1 FROM range(90) r(i); INSERT INTO part VALUES (100, 'p')");
    cluster
}

#[test]
fn limits_hold_over_outer_joins_and_grouping_sets() {
    let cluster = cluster();
    let joined = "FROM item LEFT JOIN (FROM part WHERE part < 0) USING (part)";
    for (query, rows) in [
        (format!("{joined} LIMIT 3"), 3),
        (format!("WITH joined AS ({joined}) FROM joined LIMIT 3"), 3),
        (format!("FROM range(4) WHERE EXISTS ({joined})"), 4),
        (format!("FROM range(4) WHERE EXISTS ({joined} LIMIT 9)"), 4),
        (format!("WITH joined AS ({joined}) FROM range(4) WHERE NOT EXISTS (FROM Joined)"), 0),
        ("FROM item FULL JOIN (FROM part WHERE part < 0) USING (part) LIMIT 3".to_owned(), 3),
        ("SELECT part FROM part GROUP BY GROUPING SETS ((part), (part), (part), ()) LIMIT 2".to_owned(), 2),
    ] {
        let sql = format!("SELECT count(*) FROM ({query})");
        let answer = |sql: &str| format!("{:?}", cluster.plain.query(sql).unwrap()[0].column(0));
        let expected = answer(&format!("SELECT {rows}::BIGINT"));
        // Once this fails for all statements, DuckDB is mended, and `keep_limits` can go.
        assert_ne!(answer(&sql), expected, "{sql}");
        let kept = cluster.with_limits_kept(&sql);
        assert_eq!(answer(&kept), expected, "{kept}");
        assert!(cluster.compare(&kept).is_some(), "{kept}");
    }
}

#[test]
fn other_statements_keep_their_text() {
    let cluster = cluster();
    for sql in [
        "from item left join part using (part) order by price limit 5000",
        "from item left join part using (part) limit 3 offset 1",
        "from item left join (from part limit 3) using (part) where exists (from orders where orders.id = item.id)",
        "from item join part using (part) limit 3",
    ] {
        assert_eq!(cluster.with_limits_kept(sql), sql);
    }
}
