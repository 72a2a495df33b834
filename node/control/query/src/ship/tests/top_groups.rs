//! Groups that stores are given, to join them with their own wide rows and send the first few.

use std::collections::BTreeMap;

use raftduck_model::TableId;

use super::catalog_of;
use super::cluster::Cluster;

/// Customers are too large to be given to every store, unlike countries. Keys occur twice, lack a match, or are NULL.
fn cluster(customer_mib: u64) -> Cluster {
    let catalog = catalog_of(&[
        ("sale", "id BIGINT, buyer BIGINT, price DECIMAL(9,2), day INTEGER"),
        ("customer", "customer INTEGER, name VARCHAR, address VARCHAR, country INTEGER, note VARCHAR"),
        ("country", "country INTEGER, land VARCHAR"),
    ]);
    let bytes: BTreeMap<TableId, u64> = (1..).map(TableId).zip([2_000, customer_mib, 1].map(|mib| mib << 20)).collect();
    let cluster = Cluster::of(catalog, &bytes);
    cluster.fill(
        "INSERT INTO sale SELECT i, nullif(i % 23, 4), nullif(i * 37 % 101, 7) / 4, i % 6 FROM range(400) r(i);
         INSERT INTO customer SELECT nullif(i % 26, 6), 'c' || (i % 13), 'a' || (i % 2), i % 4, ''
             FROM range(32) r(i);
         INSERT INTO country SELECT i % 3, 'land' || i FROM range(4) r(i);",
    );
    cluster
}

/// The names of what stores send for a statement, whose result has to be DuckDB's.
fn sent(cluster: &Cluster, sql: &str) -> String {
    cluster.compare(sql).unwrap();
    let names: Vec<String> = cluster.reduction(sql).tables.into_iter().map(|sent| sent.table.name).collect();
    names.join(", ")
}

const JOINED: &str = "sale JOIN customer ON customer = buyer";

#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn stores_join_the_groups_of_all_with_their_own_rows() {
    let mut cluster = cluster(12);
    for (aggregates, from, expected) in [
        ("sum(price)", JOINED, "groups, answers"),
        ("count(*), count(day)", JOINED, "groups, answers"),
        ("min(day)", JOINED, "groups, answers"),
        ("sum(price) FILTER (day > 2), min(country)", JOINED, "groups, answers"),
        ("count(price)", "customer LEFT JOIN sale ON customer = buyer AND day < 2", "groups, answers"),
        ("sum(price)", &format!("{JOINED} WHERE day > 9"), "groups, answers"),
        (
            "sum(price), max(land)",
            &format!("{JOINED} JOIN country ON country.country = customer.country"),
            "groups, country_given, answers",
        ),
    ] {
        for (having, limit) in [("", "LIMIT 5"), ("HAVING count(day) <> 17", "LIMIT 99 OFFSET 2")] {
            let query = format!("SELECT {aggregates}, customer, name, address FROM {from} GROUP BY ALL {having}");
            let sql = format!("{query} ORDER BY ALL DESC {limit}");
            for in_place in [false, true] {
                cluster.division.in_place = in_place;
                assert_eq!(sent(&cluster, &sql), expected, "{sql}");
            }
        }
    }
}

#[test]
fn groups_are_joined_in_the_query_process_if_stores_would_not_send_less() {
    let top = |items: &str, limit: &str| format!("SELECT {items} FROM {JOINED} GROUP BY ALL ORDER BY ALL {limit}");
    for (customer_mib, sql) in [
        (12, top("sum(price), customer, name, address", "")),
        // The rows of customers are no wider than the groups.
        (12, top("sum(price), customer, country", "LIMIT 5")),
        // Regression: every aggregate was taken for a number.
        (12, top("max(price::TEXT), customer, name, address", "LIMIT 5")),
        // The rows of one group are in several partitions.
        (12, top("sum(price), name, address", "LIMIT 5")),
        // There may be many groups for each customer.
        (12, top("sum(price), day, customer, name, address", "LIMIT 5")),
        (480, top("sum(price), customer, name, address", "LIMIT 5")),
    ] {
        assert_eq!(sent(&cluster(customer_mib), &sql), "answers, customer", "{sql}");
    }
}

#[test]
fn groups_are_computed_once_for_a_statement_and_not_kept_for_others() {
    let cluster = cluster(12);
    let query = format!("SELECT sum(price), customer, name, address FROM {JOINED} GROUP BY ALL ORDER BY ALL");
    let sql = format!("({query} LIMIT 3) UNION ALL ({query} DESC LIMIT 4) ORDER BY ALL");
    assert_eq!(sent(&cluster, &sql), "groups, answers, answers_2");
    assert!(cluster.reduction(&sql).tables.iter().all(|sent| !sent.is_cached()));
}

#[test]
fn a_store_gets_only_the_groups_that_can_match_its_partitions() {
    let cluster = cluster(12);
    for (from, is_routed) in [
        (JOINED, true),
        ("customer LEFT JOIN sale ON customer = buyer", true),
        ("sale JOIN customer ON country = buyer", false),
    ] {
        let sql = format!("SELECT sum(price), customer, name, address FROM {from} GROUP BY ALL ORDER BY ALL LIMIT 9");
        assert_eq!(sent(&cluster, &sql), "groups, answers", "{sql}");
        assert_eq!(cluster.reduction(&sql).tables[1].routing.is_some(), is_routed, "{sql}");
    }
}
