//! UNIONs in subqueries, and the column names of subqueries.

use super::cluster::Cluster;
use super::joins::{ROWS, assert_answered_by_stores, assert_same_as_duckdb, assert_tables_sent, bytes, catalog};

#[test]
fn stores_compute_colocated_unions() {
    assert_answered_by_stores(&[
        "SELECT count(*), sum(id) FROM (SELECT id FROM item UNION ALL SELECT id FROM orders)",
        "WITH united AS (SELECT id, price, 1 AS kind FROM item UNION ALL SELECT id, 0, 2 FROM orders WHERE id > 9)
         SELECT id, kind, sum(price) FROM united GROUP BY ALL",
        // Equal rows are colocated, because both parts have their partition keys in this column.
        "SELECT count(*) FROM (SELECT id FROM item UNION SELECT id FROM orders)",
        "SELECT day, count(*) FROM (FROM item UNION ALL FROM item) i JOIN orders USING (id) GROUP BY day",
    ]);
}

#[test]
fn stores_join_their_rows_of_all_parts_of_a_union_with_small_tables() {
    let of =
        |parts: &str| format!("SELECT kind, count(*) FROM ({parts}) u(x) JOIN part ON part.part = x GROUP BY kind");
    let (items, orders) = ("SELECT part FROM item", "SELECT customer FROM orders");
    let named = "SELECT country FROM orders JOIN customer USING (customer)";
    assert_tables_sent(&[
        (&of(&format!("{items} UNION ALL {orders}")), "part_given, answers"),
        (&of(&format!("({orders} UNION ALL {items}) UNION ALL ({items} UNION ALL {orders})")), "part_given, answers"),
        (&of(&format!("{items} UNION ALL {named}")), "customer_given, part_given, answers"),
        // Each store would return the constant, and equal rows may be on different stores.
        (&of(&format!("{items} UNION ALL SELECT 3")), "part, item"),
        (&of(&format!("{items} UNION {orders}")), "part, orders, item"),
    ]);
}

#[test]
fn stores_send_no_duplicates_if_these_are_ignored() {
    let cluster = Cluster::of(catalog(), &bytes());
    cluster.fill(ROWS);
    let joined = "FROM orders JOIN item USING (id)";
    for (query, is_distinct) in [
        (format!("SELECT part {joined} INTERSECT SELECT part FROM part"), true),
        (format!("SELECT part FROM part WHERE part < 9 UNION SELECT part {joined}"), true),
        (format!("SELECT part {joined} EXCEPT SELECT part FROM part"), true),
        (format!("SELECT part FROM part WHERE part NOT IN (SELECT part {joined}) OR kind = 'p1'"), true),
        (format!("SELECT part {joined} EXCEPT ALL SELECT part FROM part"), false),
        (format!("SELECT part {joined} UNION ALL SELECT part FROM part"), false),
        (format!("(SELECT part {joined} ORDER BY 1 LIMIT 50) INTERSECT SELECT part FROM part"), false),
        // These equal values have different texts.
        (format!("SELECT weight {joined} UNION SELECT kind FROM part"), false),
        (format!("SELECT span {joined} UNION SELECT kind FROM part"), false),
    ] {
        let sql = format!("FROM ({query}) ORDER BY ALL");
        assert_eq!(cluster.compare(&sql), Some(true), "{sql}");
        let tables = cluster.reduction(&sql).tables;
        let mut queries = tables.iter().filter(|sent| sent.table.name == "answers").flat_map(|sent| &sent.query);
        assert_eq!(queries.next().map(|query| query.contains("DISTINCT")), Some(is_distinct), "{sql}");
    }
}

#[test]
fn names_in_unions_are_resolved_like_in_duckdb() {
    assert_same_as_duckdb(&[
        "SELECT count(*) FROM (SELECT part FROM item UNION SELECT part FROM part)",
        "SELECT count(*) FROM (SELECT part, id FROM item UNION SELECT customer, id FROM orders)",
        "SELECT count(*) FROM (SELECT id, part FROM item UNION SELECT customer, id FROM orders)",
        "SELECT count(*), sum(id) FROM (SELECT id FROM item UNION ALL SELECT 7)",
        "SELECT count(*), sum(part) FROM (SELECT part FROM part UNION ALL SELECT part FROM item)",
        "SELECT count(*) FROM (SELECT id FROM item EXCEPT SELECT id FROM orders)",
        "SELECT count(*) FROM (SELECT id FROM item INTERSECT ALL SELECT id FROM orders)",
        "SELECT count(id), count(part) FROM (SELECT id FROM item UNION ALL BY NAME SELECT part FROM part)",
        "SELECT sum(id) FROM (SELECT id FROM item UNION ALL SELECT id FROM orders ORDER BY id DESC NULLS LAST LIMIT 9)",
        "SELECT sum(x) FROM (SELECT id::DOUBLE AS x FROM item UNION SELECT id FROM orders)",
        "SELECT u.id, count(*) FROM (SELECT id FROM item UNION ALL SELECT id FROM orders) u JOIN orders o ON o.id = u.id GROUP BY ALL ORDER BY ALL",
        "SELECT count(*) FROM orders WHERE id IN (SELECT id FROM item UNION ALL SELECT part FROM part)",
        "SELECT count(*) FROM orders o LEFT JOIN (SELECT id FROM item UNION SELECT id FROM orders) u ON u.id = o.id",
        "SELECT count(*) FROM (SELECT a.* FROM item a JOIN orders USING (id) UNION ALL SELECT * FROM item)",
        // If ORDER BY has an expression that is in no part, its names are those of the result.
        "SELECT id, price FROM item UNION ALL SELECT id, -price AS price FROM item ORDER BY price IS NULL, -price, id LIMIT 5",
        "SELECT id, price FROM item UNION ALL SELECT id, -price AS price FROM item ORDER BY -price, id LIMIT 5",
        // A part has a constant that could be taken for the column number in ORDER BY.
        "SELECT id, part, 1 AS sign FROM item UNION ALL SELECT id, customer, -1 FROM orders ORDER BY 1, 2, 3 LIMIT 3",
        "SELECT kind, 1 AS flag FROM part UNION ALL SELECT 'x', 0 ORDER BY 1, 2",
        "SELECT 1 AS step, sum(id) AS n FROM item UNION ALL SELECT 2, 50 UNION ALL SELECT 3, count(*) FROM orders ORDER BY 2 DESC LIMIT 1",
        "SELECT count(*) FROM (SELECT 'any' AS x FROM orders JOIN item USING (id) GROUP BY ())",
        "SELECT 'any' AS x FROM orders JOIN item USING (id) GROUP BY ()",
        // The fields of a STRUCT among the columns.
        "SELECT id, count(*) FROM (SELECT s.*, id FROM (SELECT id, {'id': 3, 'v': part} AS s FROM item)) x GROUP BY id ORDER BY ALL",
        "SELECT id, count(*) FROM (SELECT unnest(s), id FROM (SELECT id, {'id': 3, 'v': part} AS s FROM item)) x GROUP BY id ORDER BY ALL",
        "SELECT unnest({'a': i.part, 'b': 1}), i.id FROM item i JOIN orders o ON i.id = o.id ORDER BY i.id, i.part LIMIT 2",
        "SELECT id_1, count(*) FROM (SELECT id * 0 AS id, 1 AS id, id AS id_1 FROM item) x GROUP BY id_1 ORDER BY ALL",
        // The columns of a star, by their positions.
        "SELECT r, count(*) FROM (SELECT * FROM (SELECT * FROM item RIGHT JOIN orders USING (id)) s
         UNION ALL SELECT * FROM (SELECT * FROM item RIGHT JOIN orders USING (id)) t) u(p, q, r) GROUP BY r ORDER BY ALL",
        "SELECT r, count(*) FROM (SELECT * FROM (SELECT part, id FROM item) JOIN orders USING (id)
         UNION ALL SELECT part, id, part, day, weight, span, note FROM item JOIN orders USING (id)) u(p, r) GROUP BY r ORDER BY ALL",
    ]);
}

/// This also compares the names of the columns.
#[test]
fn columns_have_the_same_names_as_in_duckdb() {
    assert_same_as_duckdb(&[
        "SELECT (SELECT max(price) FROM item)",
        "SELECT 1 + (SELECT count(*) FROM item JOIN orders USING (id)), 2",
        "SELECT part.*, (SELECT max(price) FROM item), kind || 'x' FROM part WHERE part = 3",
        "SELECT (SELECT max(price) FROM item), part.* FROM part WHERE part = 3",
        "SELECT unlist({'a': part, 'b': 1}), (SELECT max(price) FROM item) FROM part WHERE part = 3",
        "WITH x AS (SELECT id FROM item WHERE id > 3) SELECT (SELECT count(*) FROM x)",
        "SELECT *, (SELECT max(price) FROM item) FROM part WHERE part = 3 UNION ALL BY NAME SELECT 1 AS extra ORDER BY ALL",
        "SELECT (SELECT max(price) FROM item) UNION ALL BY NAME SELECT (SELECT max(price) FROM item) ORDER BY 1",
        "SELECT COLUMNS(*) IN (SELECT id FROM item), (SELECT max(price) FROM item) FROM (SELECT part, -part AS minus FROM part) ORDER BY ALL",
        "SELECT EXISTS (SELECT id FROM item), (SELECT sum(part) FROM part) UNION ALL SELECT false, 0 ORDER BY 1 DESC",
        // Names that a star returns.
        "SELECT * FROM (SELECT (SELECT max(price) FROM item))",
        "WITH x AS (SELECT EXISTS (SELECT id FROM item), 1 AS one) SELECT x.* FROM x",
    ]);
}
