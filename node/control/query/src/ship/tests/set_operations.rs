//! EXCEPT and INTERSECT.

use super::exchange::cluster_with;
use super::joins::{assert_answered_by_stores, assert_same_as_duckdb, assert_tables_sent};
use super::shuffle_keys::assert_exchanged;

const OPERATIONS: [&str; 4] = ["EXCEPT", "EXCEPT ALL", "INTERSECT", "INTERSECT ALL"];

#[test]
fn stores_compare_rows_that_are_colocated_or_broadcast() {
    for operation in OPERATIONS {
        assert_answered_by_stores(&[
            &format!("SELECT id FROM item {operation} SELECT id FROM orders"),
            &format!("SELECT count(*) FROM (SELECT id, part FROM item {operation} SELECT id, customer FROM orders)"),
        ]);
        assert_tables_sent(&[(
            &format!("SELECT id FROM item {operation} SELECT country FROM customer"),
            "customer_given, answers",
        )]);
    }
}

#[test]
fn stores_exchange_rows_that_are_not() {
    let cluster = cluster_with(500 << 20, 1 << 20);
    for operation in OPERATIONS {
        for (first, second, keys) in [
            ("SELECT a FROM t", "SELECT k FROM u ORDER BY a DESC LIMIT 4", vec!["a", "k"]),
            ("SELECT k FROM u", "SELECT a FROM t ORDER BY 1", vec!["a", "k"]),
            ("SELECT a % 4 AS r FROM t", "SELECT k + 1 FROM u ORDER BY ALL", vec!["shuffle_key", "shuffle_key"]),
        ] {
            assert_exchanged(&cluster, &format!("{first} {operation} {second}"), &keys);
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn set_operations_keep_their_rows_and_names() {
    for operation in OPERATIONS {
        for query in [
            "SELECT part FROM part {} SELECT id FROM item ORDER BY 1",
            "SELECT part FROM item {} SELECT part FROM part ORDER BY 1",
            "SELECT id, id FROM item {} SELECT id, id FROM orders ORDER BY 1",
            "SELECT id AS x, part AS y FROM item {} SELECT id AS y, customer AS x FROM orders ORDER BY y, x LIMIT 9",
            "SELECT id FROM item {} SELECT id AS other FROM orders ORDER BY other",
            "SELECT id // 2 AS half FROM item {} SELECT id::DOUBLE FROM orders ORDER BY half",
            "(FROM item {} FROM item WHERE price > 3) UNION ALL SELECT id, customer, 0 FROM orders ORDER BY ALL",
            "SELECT id FROM item {} (SELECT id FROM orders ORDER BY id LIMIT 20) ORDER BY id",
            "SELECT id FROM orders o WHERE EXISTS (SELECT part FROM item {} SELECT o.customer) ORDER BY id",
        ] {
            assert_same_as_duckdb(&[&query.replace("{}", operation)]);
        }
    }
}
