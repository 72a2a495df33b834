//! PIVOT.

use super::exchange::cluster_with;
use super::joins::{assert_answered_by_stores, assert_same_as_duckdb};
use super::shuffle_keys::assert_exchanged;

fn numbers(count: usize) -> String {
    (0..count).map(|number| number.to_string()).collect::<Vec<_>>().join(", ")
}

#[test]
fn stores_aggregate_the_rows_of_a_pivot() {
    assert_answered_by_stores(&[
        "PIVOT item ON part IN (1, '2', NULL, 99 AS absent) USING sum(price), count(*) + 1 AS n GROUP BY id",
        "PIVOT customer ON name IN ('c1', 'c2'), country IN (0, 1) USING max(customer) FILTER (WHERE customer > 9)",
        "FROM customer PIVOT (count(customer) FOR (name, country) IN (('c1', 1), ('c2', NULL)))",
        // The other columns are the groups, and a value may have the name of one.
        "PIVOT (SELECT name, country FROM customer) ON name IN ('c1', 'country', 'name')",
        "SELECT x, y FROM (SELECT part, price FROM item) PIVOT (sum(price) FOR part IN (1, 2)) AS p(x, y)",
        "WITH j AS (FROM orders JOIN item USING (id)) PIVOT j ON part IN (1, 2) USING sum(price) GROUP BY day",
        // DuckDB has another plan for so many columns.
        &format!("PIVOT item ON part IN ({}) USING count(*), min(price) GROUP BY id", numbers(30)),
    ]);
    let median = "PIVOT t ON b IN ('a', 'b') USING median(k) GROUP BY a ORDER BY a";
    assert_exchanged(&cluster_with(1 << 20, 1 << 20), median, &["a"]);
}

#[test]
fn pivots_keep_their_rows_and_names() {
    assert_same_as_duckdb(&[
        // Values are compared as texts.
        "PIVOT (SELECT price FROM item) ON price IN (0.07, 0.7, 0.70e1, '07')",
        "PIVOT (SELECT weight FROM orders) ON weight IN ('0.0', '-0.0')",
        "PIVOT (SELECT part FROM item WHERE id < 0) ON part IN (1, 2)",
        "PIVOT (SELECT day FROM orders) ON day IN (DATE '2020-01-02')",
        "PIVOT (SELECT name FROM customer) ON name IN (c1, c2)",
        "PIVOT (SELECT id, part FROM item ORDER BY id DESC) ON part IN (1, 2) USING first(id)",
        "WITH x AS (SELECT part FROM item) SELECT *, (SELECT count(*) FROM x) AS n FROM (PIVOT x ON part IN (1, 2))",
        &format!("PIVOT (SELECT id FROM item) ON id IN ({})", numbers(200)),
    ]);
}
