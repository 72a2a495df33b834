//! The macros of `sketches.sql`, compared with DuckDB's exact aggregates.

use duckdb::Connection;

use super::{InstanceLimits, open};

/// Groups of 1 to 19,683 values of many magnitudes and both signs, with zeros and NULLs.
const VALUES: &str = "CREATE TABLE t AS SELECT g, hash(i, g, 1) % 7 AS part, (hash(i, g, 2) % 3000000)::INTEGER AS id,
        CASE hash(i, g, 3) % 20 WHEN 0 THEN NULL WHEN 1 THEN 0 WHEN 2 THEN -1 WHEN 3 THEN -1e-5 ELSE 1 END
            * exp((hash(i, g, 4) % 100000 / 50000 - 1) * [1, 8, 600][g // 10 + 1]) AS v
    FROM range(30) a(g), range(19683) b(i) WHERE i < 3 ** (g % 10)";

fn database() -> Connection {
    open(&InstanceLimits { memory_bytes: 512 << 20, threads: 1, io_threads: 0, spill: None }).unwrap()
}

fn text(connection: &Connection, sql: &str) -> String {
    connection.query_row(&format!("SELECT CAST(({sql}) AS VARCHAR)"), [], |row| row.get(0)).unwrap()
}

#[test]
fn estimates_are_within_their_errors_however_the_rows_are_divided() {
    let connection = database();
    connection.execute_batch(VALUES).unwrap();
    for sql in [
        "SELECT bool_and(abs(found - exact) <= abs(exact) / 100) FROM (
            SELECT unnest(approx_percentile_array([0, 0.07, 0.1, 0.5, 0.95, 0.999, 1], percentile_agg(v))) AS found,
                unnest(quantile_disc(v, [0, 0.07, 0.1, 0.5, 0.95, 0.999, 1])) AS exact
            FROM t GROUP BY g)",
        "SELECT bool_and(abs(found - exact) <= 1 + 4 * 1.04 / 64 * exact) FROM (
            SELECT distinct_count(hyperloglog(4096, id)) AS found, count(DISTINCT id) AS exact FROM t GROUP BY ROLLUP (g))",
        "SELECT bool_and(whole IS NOT DISTINCT FROM merged)
        FROM (SELECT g, [percentile_agg(v), hyperloglog(256, v)] AS whole FROM t GROUP BY g)
        JOIN (SELECT g, [rollup(p), rollup(h)] AS merged
            FROM (SELECT g, percentile_agg(v) AS p, hyperloglog(256, v) AS h FROM t GROUP BY g, part) GROUP BY g) USING (g)",
        "SELECT bool_and(abs(found / v - 1) < 0.01) FROM (SELECT v, approx_percentile(1, percentile_agg(v)) AS found
            FROM unnest([1.7976931348623157e308, -1.7976931348623157e308, 2.3e-308]) AS r(v) GROUP BY v)",
        "SELECT count(DISTINCT sketch) = 1 FROM (SELECT unnest([hyperloglog(64, i::TINYINT), hyperloglog(64, i::INTEGER),
            hyperloglog(64, i), hyperloglog(64, i::HUGEINT)]) AS sketch FROM range(-50, 50) AS r(i))",
        "SELECT bool_and(round(found) = k) FROM (SELECT k, approx_percentile(k / n, percentile_agg(v)) AS found
            FROM range(1, 30) a(n), range(1, 30) b(k), range(1, 30) c(v) WHERE k <= n AND v <= n GROUP BY n, k)",
    ] {
        assert_eq!(text(&connection, sql), "true", "{sql}");
    }
}

#[test]
fn a_struct_that_is_no_sketch_is_refused() {
    let connection = database();
    for value in [
        "{kind: 'ddsketch', size: 51, keys: [1, 2], counts: [1]}",
        "{kind: 'ddsketch', size: NULL::INTEGER, keys: [1], counts: range(16)}",
        "{kind: 'hyperloglog', size: 16, keys: [1], counts: [1, 1]}",
        "{kind: 'hyperloglog', size: 16, keys: range(1, 18), counts: range(1, 18)}",
        "{kind: 'other', size: 16, keys: [1], counts: [1]}",
    ] {
        for call in ["rollup(s)", "distinct_count(s)", "approx_percentile(0.5, s)"] {
            let sql = format!("SELECT {call} FROM (SELECT {value} AS s)");
            let error = connection.execute_batch(&sql).unwrap_err().to_string();
            assert!(error.contains(" takes "), "{sql}: {error}");
        }
    }
}

/// If this fails with a new DuckDB, stored sketches no longer fit new ones. Keep the results, by changing the macros.
#[test]
fn the_format_and_the_hash_never_change() {
    let connection = database();
    assert_eq!(
        text(&connection, "SELECT percentile_agg(v) FROM unnest([-1, 0, 1, 1, 1.1]) AS r(v)"),
        "{'kind': ddsketch, 'size': 51, 'keys': [-2500, 0, 2500], 'counts': \
         [1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, \
         1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, \
         2, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]}"
    );
    for (value, expected) in [
        ("-7", "(206650, 1)"),
        ("'abc'", "(158286, 2)"),
        ("'a text that is longer than sixteen bytes'", "(202230, 1)"),
        ("'abc'::ENUM('x', 'abc')", "(158286, 2)"),
        ("true", "(28776, 4)"),
        ("1.5::DOUBLE", "(5145, 1)"),
        ("1.5::FLOAT", "(194132, 1)"),
        ("1.5::DECIMAL(4, 1)", "(156905, 2)"),
        ("1.5::DECIMAL(30, 1)", "(156905, 2)"),
        ("'abc'::BLOB", "(158286, 2)"),
        ("DATE '2026-01-02'", "(198576, 1)"),
        ("TIME '03:04:05'", "(56899, 2)"),
        ("TIMESTAMP '2026-01-02 03:04:05'", "(78378, 2)"),
        ("TIMESTAMPTZ '2026-01-02 03:04:05+00'", "(78378, 2)"),
        ("INTERVAL 90 MINUTE", "(110345, 2)"),
        ("UUID '01234567-89ab-cdef-0123-456789abcdef'", "(134203, 1)"),
        ("[1, 2]", "(82040, 1)"),
        ("{a: 1, b: 'x'}", "(88876, 2)"),
    ] {
        let sql = format!("SELECT (s.keys[1], s.counts[1]) FROM (SELECT hyperloglog(262144, {value}) AS s)");
        assert_eq!(text(&connection, &sql), expected, "{value}");
    }
}
