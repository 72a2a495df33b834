//! Statements for which stores exchange rows.

use std::collections::BTreeMap;

use raftduck_model::TableId;
use raftduck_sql::Destination;

use super::catalog;
use super::cluster::Cluster;

fn cluster() -> Cluster {
    cluster_with(500 << 20, 32 << 20)
}

/// A large table `t`, and a table `u` of this size.
pub(super) fn cluster_with(bytes_of_u: u64, min_exchange_bytes: u64) -> Cluster {
    let bytes: BTreeMap<TableId, u64> = (1..).map(TableId).zip([600 << 20, bytes_of_u]).collect();
    let mut cluster = Cluster::of(catalog(), &bytes);
    cluster.min_exchange_bytes = Some(min_exchange_bytes);
    cluster.fill(
        "INSERT INTO t SELECT i, nullif(i % 7, 3), chr((97 + i % 5)::INTEGER) FROM range(100) r(i);
         INSERT INTO u SELECT nullif(i % 13, 5), i % 9, DATE '2024-01-01' + (i % 6)::INTEGER FROM range(60) r(i);",
    );
    cluster
}

/// The columns by which stores exchange the rows of each table.
pub(super) fn exchanged(cluster: &Cluster, sql: &str) -> Vec<String> {
    let tables = cluster.reduction(sql).tables;
    let column = |sent: &raftduck_sql::Shipment| match sent.destination {
        Destination::Exchange { column } => {
            Some(column.map_or("all", |column| &sent.table.columns[column].name).to_owned())
        }
        _ => None,
    };
    tables.iter().filter_map(column).collect()
}

#[test]
fn stores_exchange_rows_that_they_need_together() {
    let cluster = cluster();
    for (sql, columns) in [
        // Groups and windows that are spread over all stores.
        ("SELECT a, median(k) AS m FROM t GROUP BY a ORDER BY a", vec!["a"]),
        ("SELECT a AS x, list(k ORDER BY k) AS l FROM t WHERE k > 5 GROUP BY ALL ORDER BY 1", vec![]),
        ("SELECT b, k, sum(k) OVER (PARTITION BY b ORDER BY k) AS s FROM t ORDER BY k", vec!["b"]),
        ("SELECT b, quantile_cont(k, 0.3) AS q FROM t GROUP BY 1 HAVING count(*) > 2 ORDER BY 2, 1", vec!["b"]),
        // Joins on other columns than the partition keys.
        ("SELECT count(*) AS n, sum(t.k) AS s FROM t JOIN u ON t.a = u.k", vec!["a", "k"]),
        ("SELECT t.b, max(c) AS m FROM t LEFT JOIN u ON t.a = u.k GROUP BY t.b ORDER BY 1", vec!["a", "k"]),
        ("SELECT t.k FROM t WHERE EXISTS (FROM u WHERE u.k = t.a AND u.a > 3) ORDER BY 1", vec!["a", "k"]),
        ("SELECT t.k, u.c FROM t JOIN u ON t.a = u.k ORDER BY ALL LIMIT 7", vec!["a", "k"]),
        // Rows of the smaller table are kept without a match.
        ("SELECT u.c, median(t.k) AS m FROM u LEFT JOIN t ON t.a = u.k GROUP BY u.c, u.k ORDER BY ALL", vec!["a", "k"]),
        ("SELECT u.a FROM u WHERE NOT EXISTS (FROM t WHERE t.a = u.k AND t.k > u.a) ORDER BY 1", vec!["a", "k"]),
        ("SELECT t.a, count(*) AS n FROM t FULL JOIN u ON t.a = u.k GROUP BY t.a ORDER BY 1", vec!["a", "k"]),
        // Both references to the table need the same rows.
        ("SELECT count(*) AS n FROM t AS x JOIN t AS y ON x.a = y.a AND x.k < y.k", vec!["a"]),
        // Stores can do these without an exchange.
        ("SELECT a, sum(k) AS s FROM t GROUP BY a ORDER BY a", vec![]),
        ("SELECT count(*) AS n FROM t JOIN u ON t.k = u.a", vec![]),
        // No column distributes the rows of these.
        ("SELECT median(k) AS m FROM t", vec![]),
        ("SELECT count(*) AS n FROM t JOIN u ON t.a < u.k", vec![]),
    ] {
        assert!(cluster.compare(sql).is_some(), "{sql}");
        assert_eq!(exchanged(&cluster, sql), columns, "{sql}\n{:#?}", cluster.reduction(sql));
    }
}

#[test]
fn stores_run_a_full_join_only_if_each_has_all_matches_of_its_rows() {
    let mut cluster = cluster();
    cluster.min_exchange_bytes = None;
    for (from, is_local) in [
        ("t FULL JOIN u ON t.k = u.a AND t.a > 2 AND u.k > 4", true),
        ("t JOIN t AS v ON t.k = v.k AND v.a = 1 FULL JOIN u ON v.k = u.a", true),
        ("t FULL JOIN u ON t.a = u.k", false),
        ("t FULL JOIN u ON t.a = u.k WHERE t.k = u.a OR t.k IS NULL", false),
        ("t FULL JOIN (VALUES (1), (-1)) AS u(a) ON t.k = u.a", false),
        ("t FULL JOIN (SELECT a AS k, a FROM u) AS u USING (k)", true),
    ] {
        // The group NULL has rows on all stores.
        for key in ["t.k", "u.a"] {
            let sql = format!("SELECT {key} AS x, count(*) AS n FROM {from} GROUP BY {key} ORDER BY x");
            assert!(cluster.compare(&sql).is_some(), "{sql}");
            let mut queries = cluster.reduction(&sql).tables.into_iter().filter_map(|sent| sent.query);
            assert_eq!(queries.any(|query| query.contains("FULL")), is_local, "{sql}");
        }
    }
}

/// If no table is too small for an exchange, stores exchange rows wherever that is possible.
#[test]
fn statements_on_exchanged_rows_have_the_same_results() {
    let mut cluster = cluster();
    cluster.min_exchange_bytes = Some(0);
    for sql in [
        // Both tables have NULL among the columns by which rows are exchanged.
        "SELECT count(*) AS n FROM t WHERE a NOT IN (SELECT k FROM u)",
        "SELECT t.k FROM t LEFT JOIN u ON t.a = u.k AND u.a > 4 WHERE u.a IS NULL ORDER BY 1",
        "SELECT u.c, median(t.k) AS m FROM t RIGHT JOIN u ON t.a = u.k GROUP BY u.c ORDER BY 1",
        "SELECT t.k FROM t ANTI JOIN u ON t.a = u.k ORDER BY 1",
        "SELECT t.k, (SELECT count(*) FROM u WHERE u.k = t.a) AS n FROM t ORDER BY 1",
        "SELECT a, median(k) m FROM t WHERE a IN (SELECT k FROM u WHERE c > DATE '2024-01-02') GROUP BY a ORDER BY 1",
        "SELECT a, median(k) AS m FROM t GROUP BY a HAVING a IS NULL OR median(k) > 49 ORDER BY a LIMIT 3 OFFSET 1",
        // A table that is read several times, by the same column or by others.
        "SELECT count(*) AS n, sum(y.k) AS s FROM t AS x JOIN t AS y ON x.a = y.k",
        "SELECT t.b, u.c, v.k FROM t JOIN u ON t.a = u.k JOIN t AS v ON u.a = v.k ORDER BY ALL",
        "WITH x AS (SELECT a, k FROM t WHERE k > 10)
         SELECT x.a, median(y.k) AS m FROM x JOIN x AS y ON x.a = y.a GROUP BY x.a ORDER BY 1",
        "SELECT a, median(k) AS m FROM t GROUP BY a UNION ALL SELECT k, median(a) FROM u GROUP BY k ORDER BY ALL",
        // The rest of these runs on what the stores return.
        "SELECT median(m) AS m FROM (SELECT a, median(k) AS m FROM t GROUP BY a)",
        "SELECT DISTINCT t.b, u.c FROM t JOIN u ON t.a = u.k ORDER BY ALL LIMIT 5",
        "SELECT c, count(DISTINCT b) AS n, median(t.k) AS m FROM u LEFT JOIN t ON t.a = u.k GROUP BY c ORDER BY 1",
        "SELECT a, k FROM t QUALIFY lag(k) OVER (PARTITION BY a ORDER BY k) IS NULL ORDER BY ALL",
    ] {
        assert!(cluster.compare(sql).is_some(), "{sql}");
    }
}
