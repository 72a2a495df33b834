//! Queries for the first rows of each group, such as the newest row of each device.

use raftduck_sql::Shipment;

use super::cluster::Cluster;
use super::joins::{ROWS, bytes, catalog};
use super::queries;

#[test]
fn stores_select_the_first_rows_of_each_group() {
    for (sql, expected) in [
        (
            "SELECT b FROM t WHERE a > 3 QUALIFY row_number() OVER (PARTITION BY a ORDER BY k DESC) = 1",
            "SELECT k, a, b FROM t WHERE (a > 3) QUALIFY (row_number() OVER (PARTITION BY a ORDER BY k DESC) <= 1)",
        ),
        (
            "SELECT DISTINCT ON (a) b FROM t ORDER BY a, k DESC",
            "SELECT DISTINCT ON (a) k, a, b FROM t ORDER BY a, k DESC",
        ),
    ] {
        assert_eq!(queries(sql), [expected], "{sql}");
    }
}

/// Prices differ, so the order of the rows in a group is always defined.
#[test]
fn only_first_rows_are_sent_where_others_have_no_effect() {
    let cluster = Cluster::of(catalog(), &bytes());
    cluster.fill(ROWS);
    let has_first = |sent: &Shipment| {
        let query = sent.query.as_deref().unwrap_or_default();
        query.contains(" QUALIFY ") || query.contains(" DISTINCT ON ")
    };
    for (sql, are_first) in [
        ("SELECT * FROM item QUALIFY row_number() OVER (PARTITION BY part ORDER BY price DESC) = 1", true),
        (
            "SELECT id, price FROM item WHERE price > 2 AND id <> 5
             QUALIFY rank() OVER (PARTITION BY part % 4, id IS NULL ORDER BY price) <= 3 AND price < 8",
            true,
        ),
        (
            "SELECT -id AS id, row_number() OVER (PARTITION BY part ORDER BY price) AS place FROM item
             QUALIFY place < 3 ORDER BY place DESC, item.price LIMIT 7",
            true,
        ),
        // Rows with equal ids have the same place.
        (
            "SELECT part, id, dense_rank() OVER w AS place FROM item
             WINDOW w AS (PARTITION BY part ORDER BY id DESC NULLS FIRST) QUALIFY dense_rank() OVER w = 2",
            true,
        ),
        (
            "SELECT * EXCLUDE (place) FROM (
                 SELECT *, row_number() OVER (PARTITION BY part ORDER BY price DESC) AS place FROM item) s
             WHERE s.place = 1 AND id > 3",
            true,
        ),
        (
            "WITH newest AS (
                 SELECT *, row_number() OVER (PARTITION BY customer ORDER BY day DESC, note, id) AS place FROM orders)
             SELECT kind, day, note FROM part p LEFT JOIN newest n ON n.customer = p.part AND place = 1",
            true,
        ),
        ("SELECT DISTINCT ON (part) id, price FROM item ORDER BY part, price DESC", true),
        ("SELECT DISTINCT ON (2, id IS NULL) price, part % 4 FROM item WHERE price > 1 ORDER BY 1 DESC LIMIT 5", true),
        // In both clauses, the name means the result column.
        ("SELECT DISTINCT ON (part) part % 4 AS part, -price AS price FROM item ORDER BY price", true),
        // These weights are equal, but not the same.
        ("SELECT DISTINCT ON (day) day, weight, note FROM orders ORDER BY day, note, id", true),
        // The query also depends on other rows of the group.
        (
            "SELECT part, count(*) OVER (PARTITION BY part) AS n FROM item
             QUALIFY row_number() OVER (PARTITION BY part ORDER BY price) = 1",
            false,
        ),
        (
            "SELECT part, price FROM item QUALIFY row_number() OVER (PARTITION BY part ORDER BY price) = 1
             ORDER BY sum(price) OVER (PARTITION BY part), price LIMIT 3",
            false,
        ),
        ("SELECT DISTINCT ON (part) part, count(*) OVER (PARTITION BY part) FROM item ORDER BY price", false),
        ("SELECT * FROM item QUALIFY row_number() OVER (PARTITION BY part ORDER BY price) > 30", false),
        ("SELECT * FROM item QUALIFY row_number() OVER (PARTITION BY part ORDER BY price) = 1 OR price > 8", false),
        // Only the whole statement can check this condition.
        (
            "SELECT * FROM item WHERE price > 4 AND random() < 2
             QUALIFY row_number() OVER (PARTITION BY part ORDER BY price) = 1",
            false,
        ),
        // The name means a column of the table.
        ("SELECT price, row_number() OVER (PARTITION BY part ORDER BY price) AS id FROM item QUALIFY id = 1", false),
        (
            "SELECT part FROM (
                 SELECT part, row_number() OVER (PARTITION BY part ORDER BY price) AS place FROM item
                 ORDER BY price DESC LIMIT 40) s
             WHERE place = 1",
            false,
        ),
        // The join keeps all rows on its left side.
        (
            "SELECT s.price FROM (SELECT *, row_number() OVER (PARTITION BY part ORDER BY price) AS place FROM item) s
             LEFT JOIN part p ON p.part = s.part AND place = 1",
            false,
        ),
        ("SELECT DISTINCT ON (part) * REPLACE (price > 4 AS part) FROM item ORDER BY price", false),
    ] {
        let sent = cluster.reduction(sql).tables;
        assert_eq!(sent.iter().any(has_first), are_first, "{sql}: {sent:#?}");
        cluster.compare(&format!("SELECT * FROM ({sql}) ORDER BY ALL")).unwrap();
    }
}
