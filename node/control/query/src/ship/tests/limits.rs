//! LIMITs that DuckDB would drop, since it expects fewer rows than there are.

use super::cluster::Cluster;
use super::joins::{bytes, catalog};

/// `part` has one row, so DuckDB knows that a condition leaves none.
fn cluster() -> Cluster {
    let cluster = Cluster::of(catalog(), &bytes());
    cluster.fill(
        "INSERT INTO item SELECT i, i % 23, 1 FROM range(90) r(i); INSERT INTO part VALUES (100, 'p');
                  INSERT INTO orders (id) FROM range(80, 99)",
    );
    cluster
}

#[test]
fn limits_hold_over_outer_joins_and_grouping_sets() {
    let cluster = cluster();
    let joined = "FROM item LEFT JOIN (FROM part WHERE part < 0) USING (part)";
    let empty = "WITH empty AS MATERIALIZED (FROM item WHERE id > 500)";
    for (query, rows) in [
        // With a condition on two columns, DuckDB drops a LIMIT before it has become part of the ORDER BY.
        (
            format!(
                "{empty} FROM item i LEFT JOIN empty e USING (id) WHERE e.part IS NULL OR i.part = 1 ORDER BY 1 LIMIT 3"
            ),
            3,
        ),
        (
            format!(
                "{empty} SELECT id FROM item ANTI JOIN empty USING (id) GROUP BY id
                 HAVING id = 1 OR count(*) > 0 LIMIT 3"
            ),
            3,
        ),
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
fn an_added_offset_does_not_keep_stores_from_running_a_subquery() {
    let cluster = cluster();
    let matches = "FROM item i LEFT JOIN part USING (part) WHERE i.id = o.id AND kind IS NULL";
    let sql = cluster.with_limits_kept(&format!("SELECT count(*) FROM orders o WHERE EXISTS ({matches})"));
    assert!(sql.contains("OFFSET 0"), "{sql}");
    assert_eq!(cluster.compare(&sql), Some(true));
}

#[test]
fn other_statements_keep_their_text() {
    let cluster = cluster();
    for sql in [
        "with x as (from item left join part using (part)), y as (from orders) from x where exists (from y)",
        "from item left join part using (part) limit 3 offset 1",
        "from item left join (from part limit 3) using (part) where exists (from orders where orders.id = item.id)",
        "from item join part using (part) limit 3",
    ] {
        assert_eq!(cluster.with_limits_kept(sql), sql);
    }
}
