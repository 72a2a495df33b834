//! Results that the stores sort, and the gateway merges.

use raftduck_model::TableId;
use raftduck_sql::Division;

use super::cluster::Cluster;
use super::random::rows::Rows;
use super::{catalog, catalog_of, reduction};

/// Compares a statement's names and rows with DuckDB's. Returns whether the stores sort them.
fn is_merged(cluster: &Cluster, sql: &str) -> bool {
    let reduction = cluster.compare_as(sql, &|rows| Rows::of(rows, true)).unwrap_or_else(|why| panic!("{why}"));
    reduction.unwrap_or_else(|| panic!("DuckDB refuses {sql}")).tables.iter().any(|sent| sent.merge.is_some())
}

#[test]
fn stores_sort_if_nothing_but_the_order_needs_the_rows_of_all() {
    for in_place in [false, true] {
        let mut cluster = Cluster::of(catalog(), &(1..).map(TableId).zip([600 << 20, 1 << 20]).collect());
        cluster.division = Division { in_place, ..Division::default() };
        cluster.fill(
            "INSERT INTO t SELECT nullif(i, 9), nullif(i % 7, 3), chr((65 + i * 8 % 40)::INTEGER) FROM range(200) r(i);
             INSERT INTO u SELECT i, i % 9, DATE '2024-01-01' + (i % 4)::INTEGER FROM range(6) r(i);",
        );
        for (sql, expected) in [
            ("FROM t ORDER BY a DESC, k", true),
            ("FROM t ORDER BY ALL DESC NULLS FIRST", true),
            // Regression: DuckDB made so short a key a number.
            ("SELECT c FROM u ORDER BY c DESC", true),
            ("FROM t WHERE k < 0 ORDER BY a", true),
            ("SELECT b, b, k + 1 FROM t AS x WHERE a > 1 ORDER BY x.a * -1, 3", true),
            ("SELECT -a AS k, k AS sort_key FROM t ORDER BY k NULLS FIRST, t.k", true),
            ("SELECT k FROM t ORDER BY lower(b), k OFFSET 150", true),
            ("SELECT k FROM t ORDER BY a, k LIMIT 10000 OFFSET 7", true),
            ("SELECT k, sum(a) AS s FROM t GROUP BY k ORDER BY s, k", true),
            ("SELECT k, rank() OVER (PARTITION BY k ORDER BY a) AS r FROM t ORDER BY r, k", true),
            ("SELECT t.k, c FROM t LEFT JOIN u ON t.a = u.k ORDER BY c DESC, t.k", true),
            ("SELECT k FROM t ORDER BY a, k LIMIT 10", false),
            ("SELECT k FROM t ORDER BY a, k LIMIT 50%", false),
            ("SELECT DISTINCT a FROM t ORDER BY a", false),
            ("SELECT a, count(*) AS n FROM t GROUP BY a ORDER BY a", false),
            ("SELECT k, rank() OVER (ORDER BY a) AS r FROM t ORDER BY r, k", false),
            ("SELECT k FROM t ORDER BY b COLLATE NOCASE, k", false),
            ("SELECT k, x FROM (SELECT k, b COLLATE NOCASE AS x FROM t) ORDER BY x, k", false),
            ("SELECT k FROM t ORDER BY len(repeat(b, a)), k", false),
        ] {
            assert_eq!(is_merged(&cluster, sql), expected, "{sql}");
        }
    }
}

#[test]
fn keys_compare_as_duckdb_compares_the_values() {
    for (kind, values, expected) in [
        ("DOUBLE", "'nan', '-nan', 'inf', '-inf', '0', '-1e-300', '1e-300'", true),
        ("HUGEINT", "'-170141183460469231731687303715884105727', '-1', '0', '18446744073709551616'", true),
        ("UBIGINT", "'18446744073709551615', '0', '256'", true),
        ("DECIMAL(30,2)", "'-1.5', '1.25', '10'", true),
        ("VARCHAR", "'', 'a', 'B', 'ä', 'a' || chr(0), 'a' || chr(1), repeat('a', 40)", true),
        ("BLOB", r"'', '\x00', '\x00\x00', '\x01', '\xFF'", true),
        ("BOOLEAN", "'true', 'false'", true),
        ("TIME", "'24:00:00', '00:00:00', '12:00:00'", true),
        ("TIMESTAMP", "'infinity', '-infinity', '1969-12-31', '2024-01-01'", true),
        ("UUID", "repeat('f', 32), repeat('0', 32), repeat('7', 32), repeat('8', 32)", true),
        ("ENUM('b','a')", "'a', 'b'", true),
        ("INTEGER[]", "'[]', '[NULL]', '[1]', '[1, NULL]', '[1, 2]', '[-1]'", true),
        ("INTERVAL", "'1 month', '31 days', '29 days', '1000 hours'", false),
        ("INTERVAL[]", "'[1 month]', '[31 days]'", false),
    ] {
        let mut catalog = catalog_of(&[("t", &format!("k BIGINT, v {kind}"))]);
        catalog.level = raftduck_model::meta::LEVEL;
        let cluster = Cluster::of(catalog, &Default::default());
        cluster.fill(&format!("INSERT INTO t SELECT i, [{values}][i % 9]::{kind} FROM range(40) r(i)"));
        for order in ["", "DESC", "ASC NULLS FIRST", "DESC NULLS FIRST"] {
            let sql = format!("SELECT k FROM t ORDER BY v {order}, k");
            assert_eq!(is_merged(&cluster, &sql), expected, "{kind} {order}");
        }
    }
}

#[test]
fn stores_sort_only_the_rows_that_the_caller_accepts() {
    let merge = |max_rows| reduction("SELECT a FROM t ORDER BY b", Some(max_rows)).tables.remove(0).merge;
    assert_eq!(merge(100), None);
    assert!(merge(50_000).is_some_and(|merge| merge.count == Some(50_001) && merge.query.contains("LIMIT 50001")));
}
