//! Statements with WITH clauses. Stores do as much of them as of the same statements without clauses.

use super::cluster::Cluster;
use super::joins::{ROWS, assert_answered_by_stores, assert_same_as_duckdb, assert_tables_sent, bytes, catalog};
use super::reduction;

#[test]
fn stores_evaluate_with_clauses() {
    assert_answered_by_stores(&[
        "WITH o AS (FROM orders), i AS (FROM item) SELECT day, sum(price) FROM o JOIN i USING (id) GROUP BY day",
        // The usual style of analysts: the inputs, the steps, and the result.
        "WITH o AS (SELECT id, day FROM orders WHERE id > 5), sums AS (SELECT id, sum(price) AS price FROM item GROUP BY id),
         joined AS (SELECT day, price FROM o JOIN sums USING (id)) SELECT day, sum(price) FROM joined GROUP BY day",
        "WITH numbered AS (SELECT *, row_number() OVER (PARTITION BY id ORDER BY price, part) AS number FROM item)
         SELECT id, price FROM numbered WHERE number = 1",
        // These clauses are used twice.
        "WITH sums AS (SELECT id, sum(price) AS price FROM item GROUP BY id)
         SELECT count(*), sum(b.price) FROM sums a JOIN sums b ON a.id = b.id WHERE a.price > 5",
        "WITH i AS (SELECT id, part FROM item WHERE price > 2), counts AS (SELECT id, count(*) AS n FROM i GROUP BY id)
         SELECT i.part, sum(n) FROM i JOIN counts c ON i.id = c.id GROUP BY i.part",
        "WITH o AS MATERIALIZED (SELECT id FROM orders) SELECT count(*) FROM o SEMI JOIN item USING (id)",
        "WITH unread AS (FROM orders) SELECT id, sum(price) FROM item GROUP BY id",
        // The statement needs the whole clause in both places.
        "WITH sums AS (SELECT part, sum(price) AS price FROM item GROUP BY part)
         SELECT part FROM sums WHERE price = (SELECT max(price) FROM sums)",
    ]);
    let sql = "WITH o AS (SELECT id FROM orders) SELECT count(*) FROM item WHERE id IN (FROM o) OR price > 8";
    assert_tables_sent(&[(sql, "orders_given, answers")]);
}

/// Many tools read a table's columns or first rows like this. Stores once sent all rows.
#[test]
fn conditions_and_limits_around_a_query_reach_the_stores() {
    assert_answered_by_stores(&[
        "SELECT * FROM (SELECT * FROM item) t LIMIT 0",
        "SELECT * FROM (SELECT id, part, price FROM item) t WHERE false",
        "WITH i AS (SELECT id, part, price FROM item) SELECT * FROM i WHERE price > 2 ORDER BY ALL LIMIT 4",
    ]);
    assert_same_as_duckdb(&[
        "SELECT * FROM (SELECT id, part AS p, price FROM item) t ORDER BY p DESC, t.price, id LIMIT 5 OFFSET 2",
        "SELECT i.price AS id, i.id AS x FROM item i ORDER BY i.id, i.price, i.part LIMIT 5",
        "SELECT * EXCLUDE (part) FROM item ORDER BY part, id, price LIMIT 5",
        "SELECT * EXCLUDE (part), -id AS part FROM item ORDER BY part, price LIMIT 5",
        "SELECT count(*) FROM item WHERE id IN (SELECT id FROM orders WHERE random() < 2)",
        "DESCRIBE SELECT * FROM item",
    ]);
}

/// Many statements begin with such subqueries, although they need few of the columns.
#[test]
fn a_star_in_a_subquery_stands_for_the_columns_that_are_named_outside() {
    let cluster = Cluster::of(catalog(), &bytes());
    cluster.fill(ROWS);
    for (sql, expected) in [
        (
            "SELECT customer, median(id) FROM (SELECT * FROM orders WHERE day > '2020-01-05') o GROUP BY 1",
            "id customer",
        ),
        (
            "WITH o AS (SELECT * FROM orders WHERE id > 5)
             SELECT a.customer, median(b.id) FROM o a JOIN o b USING (customer) GROUP BY 1",
            "id customer",
        ),
        // Stores send a note and a price.
        ("SELECT note, median(price) FROM (SELECT * FROM orders JOIN item USING (id)) j GROUP BY 1", "c0 c1"),
        ("SELECT count(*), median(n) FROM (SELECT *, 1 AS n FROM item) q", "id"),
        // These need whole rows.
        ("SELECT median(id) FROM (SELECT * FROM item) q WHERE q IS NOT NULL", "id part price"),
        ("SELECT median(price) FROM (SELECT DISTINCT * FROM item) q", "id part price"),
    ] {
        let tables = cluster.reduction(sql).tables;
        let columns = tables.iter().flat_map(|sent| &sent.table.columns).map(|column| column.name.as_str());
        assert_eq!(columns.collect::<Vec<_>>().join(" "), expected, "{sql}");
        cluster.compare(&format!("SELECT * FROM ({sql}) ORDER BY ALL")).unwrap();
    }
    assert_same_as_duckdb(&[
        "WITH j AS (SELECT * FROM orders RIGHT JOIN item USING (id)) SELECT median(id), median(price) FROM j",
        "WITH j AS (SELECT * FROM item i JOIN (SELECT * FROM orders) o ON o.id = i.part) SELECT median(id) FROM j",
        "SELECT median(id), median(customer) FROM (SELECT i.*, o.* FROM orders o JOIN item i ON o.id = i.part) j",
        "SELECT median(id_1) FROM (SELECT * FROM orders o JOIN item i ON o.id = i.part) j",
        "SELECT median(customer) FROM (SELECT *, id AS customer FROM orders) o",
        "SELECT median(id) FROM (SELECT * FROM item ORDER BY 3 DESC, 1, 2 LIMIT 9) q",
        "SELECT median(x.part) FROM (SELECT * FROM item) x, (SELECT x.*) y",
        "SELECT median(part) FROM (SELECT * FROM item) i NATURAL JOIN (SELECT id, part FROM item) j",
        "SELECT median(a) FROM (SELECT * FROM item) q(b, a)",
    ]);
}

#[test]
fn the_order_of_a_subquery_is_ignored_where_it_has_no_effect() {
    assert_answered_by_stores(&[
        "SELECT part, sum(price) FROM (SELECT * FROM item ORDER BY price) s GROUP BY part",
        "WITH sorted AS (SELECT id, part FROM item WHERE price > 2 ORDER BY part, id)
         SELECT count(*), max(part) FROM (SELECT part FROM sorted WHERE id > 9) s",
        "SELECT count(*), sum(id) FROM (SELECT id FROM item UNION ALL SELECT id FROM orders ORDER BY id)",
    ]);
    assert_same_as_duckdb(&[
        "SELECT count(*), string_agg(part::VARCHAR, ' ') FROM (SELECT part FROM item ORDER BY price)",
        "SELECT count(*), (SELECT list(s.price)) FROM (SELECT price FROM item ORDER BY price DESC) s",
        "SELECT sum(price) FROM (SELECT price FROM item ORDER BY price LIMIT 9)",
        "SELECT sum(id) FROM (SELECT DISTINCT ON (part) id FROM item ORDER BY price)",
        "SELECT sum(n) FROM (SELECT part * row_number() OVER () AS n FROM (SELECT part FROM item ORDER BY price) s) t",
        "SELECT replace(part::VARCHAR, '1', '2') FROM (SELECT part FROM item ORDER BY price) LIMIT 9",
    ]);
}

#[test]
fn names_in_with_clauses_are_resolved_like_in_duckdb() {
    assert_same_as_duckdb(&[
        // A clause sees neither itself nor the clauses after it.
        "WITH orders AS (SELECT * FROM orders WHERE id > 5) SELECT count(*) FROM orders",
        "WITH item AS (FROM item) SELECT count(*), sum(item.price) FROM item JOIN item other USING (id)",
        "WITH a AS (SELECT count(*) AS n FROM item), item AS (SELECT 1 AS id) SELECT n, count(*) FROM a, item GROUP BY n",
        "WITH x AS (SELECT 1 AS a) SELECT * FROM (WITH x AS (SELECT 2 AS a) FROM x) y, x",
        "WITH x AS (SELECT id FROM item) SELECT count(*) FROM (WITH item AS (SELECT 1 AS id) SELECT x.id FROM x, item)",
        "WITH a AS (SELECT * FROM orders), orders AS (SELECT * FROM item) SELECT count(*) FROM a",
        "WITH a AS (SELECT id FROM item WHERE id = 3), item AS (SELECT * FROM orders) SELECT count(*) FROM a",
        "WITH x AS (SELECT * FROM orders), y AS (WITH orders AS (FROM item) SELECT count(*) AS n FROM x) FROM y",
        // A clause is evaluated once, even if it is used for each row.
        "WITH a AS (SELECT random() AS r) SELECT count(DISTINCT x) FROM (SELECT (SELECT r FROM a WHERE id > 0) AS x FROM item)",
        "WITH RECURSIVE r AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM r WHERE n < 9) SELECT sum(price) FROM r JOIN item ON id = n",
        // Column aliases by position, in the clause and where it is used.
        "WITH x(a) AS (SELECT id, part FROM item) SELECT a, sum(part) FROM x GROUP BY a ORDER BY ALL",
        "WITH x(a, b) AS (SELECT id, part FROM item) SELECT c, sum(b) FROM x AS y(c) GROUP BY c ORDER BY ALL",
        "WITH x(a, b) AS (SELECT id, part FROM item) SELECT y.c, sum(z.b) FROM x AS y(c), x z WHERE y.c = z.a GROUP BY c ORDER BY ALL",
        "WITH x(a, b, c) AS (FROM item) SELECT a, sum(c) FROM x GROUP BY a ORDER BY ALL",
        // The rows keep the order of the subquery.
        "WITH x AS (SELECT id, price FROM item ORDER BY price DESC, id, part) SELECT id FROM x LIMIT 3",
        "SELECT id FROM (SELECT id, price FROM item ORDER BY price DESC, id, part) LIMIT 3",
        "WITH x AS (SELECT id, price FROM item ORDER BY price, id LIMIT 30) SELECT sum(a.id * b.price) FROM x a, x b",
        // Clauses in correlated subqueries, and in parts of a set operation.
        "WITH x AS (SELECT id, max(price) AS m FROM item GROUP BY id)
         SELECT o.id, (SELECT m FROM x WHERE x.id = o.id) FROM orders o ORDER BY ALL",
        "WITH x AS (SELECT id FROM item), y AS (SELECT id FROM orders) SELECT id, count(*) FROM (FROM x UNION ALL FROM y) GROUP BY id ORDER BY ALL",
        "WITH x AS (SELECT id FROM item) FROM x UNION SELECT id FROM orders ORDER BY id",
        "WITH x AS (SELECT id FROM item EXCEPT SELECT id FROM orders) SELECT count(*) FROM x JOIN item USING (id)",
        "SELECT id, (WITH x AS (SELECT orders.id AS a) SELECT count(*) FROM x, item WHERE item.id = a) FROM orders ORDER BY ALL",
    ]);
}

/// If the clause was moved after `orders`, it would see their column `day`.
#[test]
fn an_invalid_clause_is_not_moved() {
    let sql = "WITH i AS (SELECT id FROM item WHERE day < '2020-01-05') SELECT 1 FROM orders o JOIN i ON o.id = i.id";
    assert_eq!(Cluster::of(catalog(), &bytes()).reduction(sql).statement, None);
}

/// Each clause uses the previous one twice. The time must not double with each clause.
#[test]
fn nested_clauses_take_no_exponential_time() {
    let cluster = Cluster::of(catalog(), &bytes());
    let more =
        |number: usize| format!(", c{} AS (SELECT a.id FROM c{number} a JOIN c{number} b USING (id))", number + 1);
    let clauses: String = (0..40).map(more).collect();
    let reduction =
        cluster.reduction(&format!("WITH c0 AS (SELECT id FROM item WHERE id > 3){clauses} SELECT count(*) FROM c40"));
    assert!(!reduction.tables.is_empty());
}

#[test]
fn a_statement_whose_tables_are_sent_as_they_are_has_a_reason() {
    for (sql, expected) in [
        ("UNPIVOT t ON k, a", "it has a PIVOT or UNPIVOT"),
        ("SUMMARIZE t", "it has a SUMMARIZE or DESCRIBE"),
        ("WITH t AS (SELECT a FROM t) SELECT 1 FROM t, t AS x", "its WITH clause \"t\" has the name of a table"),
        (
            "SELECT max(main.t.a) FROM t",
            "it has names or types that only the whole statement explains, or very many columns",
        ),
    ] {
        assert_eq!(reduction(sql, None).refused, [expected], "{sql}");
    }
}

/// Rows that seem redundant may still affect the result.
#[test]
fn stores_leave_out_only_rows_without_effect_on_the_result() {
    assert_same_as_duckdb(&[
        "SELECT count(*) FROM (SELECT DISTINCT random() FROM item)",
        "SELECT count(*) FROM (SELECT DISTINCT part, uuid() FROM item)",
        "SELECT 1 FROM item ORDER BY median(price) LIMIT 1",
        "SELECT max(day::TIMESTAMP_S), min(day::TIMESTAMP_MS) FROM item JOIN orders USING (id)",
    ]);
}
