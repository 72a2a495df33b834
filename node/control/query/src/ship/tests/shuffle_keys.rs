//! Statements for which stores exchange rows by a key that they compute.

use raftduck_model::TableId;

use super::catalog_of;
use super::cluster::Cluster;
use super::exchange::exchanged;

const KEY: &str = "shuffle_key";

/// Two large tables, with NULLs, zeros and NaNs of both signs, and texts that are no numbers.
fn cluster() -> Cluster {
    let mut catalog = catalog_of(&[
        ("t", "k BIGINT, a BIGINT, b VARCHAR, ts TIMESTAMP, x DOUBLE, price DECIMAL(9,2)"),
        ("u", "id BIGINT, n INTEGER, day DATE, y DOUBLE, zoned TIMESTAMPTZ"),
    ]);
    catalog.level = raftduck_model::meta::LEVEL;
    let mut cluster = Cluster::of(catalog, &(1..).map(TableId).zip([600 << 20, 500 << 20]).collect());
    cluster.min_exchange_bytes = Some(1 << 20);
    cluster.fill(
        "INSERT INTO t SELECT i, nullif(i % 7, 3), if(i % 7 = 0, 'none', (i % 9)::VARCHAR),
             TIMESTAMP '2024-01-01' + INTERVAL (nullif(i, 5) * 6) HOUR,
             ['0', '-0', 'nan', '-nan', '2', '-2', '2.5', NULL][i % 8 + 1], i % 20 / 4 FROM range(100) r(i);
         INSERT INTO u SELECT i, nullif(i % 13, 5), DATE '2024-01-01' + nullif(i % 30, 7)::INTEGER,
             ['-0', 'nan', '2', '3', NULL][i % 5 + 1], TIMESTAMP '2024-01-01' + INTERVAL (i * 9) HOUR FROM range(60) r(i);",
    );
    cluster
}

pub(super) fn assert_exchanged(cluster: &Cluster, sql: &str, keys: &[&str]) {
    assert!(cluster.compare(sql).is_some(), "{sql}");
    assert_eq!(exchanged(cluster, sql), keys, "{sql}\n{:#?}", cluster.reduction(sql));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn joins_are_shuffled_by_expressions_and_by_values_of_different_types() {
    let cluster = cluster();
    for (on, keys) in [
        ("u.day = CAST(t.ts AS DATE)", [KEY, "day"]),
        ("a + 1 = n * 2", [KEY, KEY]),
        ("coalesce(a, 5) = coalesce(n, 5)", [KEY, KEY]),
        ("ts = day", ["ts", KEY]),
        ("ts = zoned", [KEY, "zoned"]),
        ("price = n", [KEY, "n"]),
        ("x = y", [KEY, KEY]),
        ("x = n", [KEY, KEY]),
    ] {
        for join in ["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"] {
            assert_exchanged(&cluster, &format!("SELECT k, id FROM t {join} u ON {on} ORDER BY ALL"), &keys);
        }
    }
    for sql in [
        "SELECT k FROM t WHERE NOT EXISTS (FROM u WHERE day = ts::DATE) ORDER BY k",
        "SELECT k FROM t WHERE ts::DATE IN (SELECT day FROM u) ORDER BY k",
    ] {
        assert_exchanged(&cluster, sql, &[KEY, "day"]);
    }
    // The key is no column of the query.
    assert_exchanged(&cluster, "SELECT * FROM t JOIN u ON day = ts::DATE ORDER BY k, id", &[KEY, "day"]);
}

#[test]
fn groups_and_windows_are_shuffled_by_expressions() {
    let cluster = cluster();
    for sql in [
        "SELECT date_trunc('day', ts) AS d, median(k) AS m FROM t GROUP BY d ORDER BY d",
        "SELECT a % 3, upper(b), median(k) FROM t GROUP BY ALL ORDER BY ALL",
        "SELECT median(k) AS m, count(*) AS n FROM t GROUP BY floor(x / 2) ORDER BY ALL",
        "SELECT d, median(k) AS m FROM (SELECT k, ts::DATE AS d FROM t) GROUP BY d ORDER BY d",
        "SELECT k, lag(k) OVER (PARTITION BY t.ts::DATE ORDER BY k) FROM t ORDER BY k",
    ] {
        assert_exchanged(&cluster, sql, &[KEY]);
    }
    for sql in [
        "SELECT a % 3 AS r, median(k) AS m FROM t GROUP BY ROLLUP (r) ORDER BY ALL",
        "SELECT median(k) AS m FROM t GROUP BY a + floor(random()) ORDER BY m",
        "SELECT median(k) AS m FROM t GROUP BY b COLLATE nocase ORDER BY m",
    ] {
        assert_exchanged(&cluster, sql, &[]);
    }
}

#[test]
fn a_key_changes_no_result() {
    let cluster = cluster();
    for sql in [
        // The key fails for rows that the query excludes.
        "SELECT b::INTEGER AS i, median(k) AS m FROM t WHERE levenshtein(b, 'none') > 0 GROUP BY i ORDER BY i",
        // It has a value in rows without a match.
        "SELECT k, id FROM t LEFT JOIN u ON a + 1 = coalesce(n, 1) AND id > 50 WHERE a + 1 = coalesce(n, 1) ORDER BY ALL",
        "SELECT k, id FROM t LEFT JOIN u ON k = id + 70 WHERE a = coalesce(n, 1) ORDER BY ALL",
        "SELECT coalesce(n, 1) AS c, median(k) FROM t LEFT JOIN u ON a = coalesce(n, 1) AND id > 55 GROUP BY c ORDER BY c",
        "SELECT coalesce(a, 1) AS c, median(id) FROM t FULL JOIN u ON coalesce(a, 1) = n GROUP BY c ORDER BY c",
        // Its names mean other columns.
        "SELECT a % 3 AS r, median(k) AS m FROM (SELECT k, k // 2 AS a FROM t) GROUP BY r ORDER BY r",
        "SELECT a % 3 AS r, median(k) AS m FROM t AS v(a, k) GROUP BY r ORDER BY r",
        "SELECT v.k, w.k FROM t AS v JOIN t AS w ON v.a + 1 = w.a * 2 WHERE v.a * 2 < 5 ORDER BY ALL",
        "SELECT k FROM t WHERE a + 1 NOT IN (SELECT n + 1 FROM u) ORDER BY k",
        // Equal values have different texts.
        "SELECT x::VARCHAR AS s, median(k) AS m FROM t GROUP BY s ORDER BY s",
    ] {
        assert!(cluster.compare(sql).is_some(), "{sql}");
    }
}
