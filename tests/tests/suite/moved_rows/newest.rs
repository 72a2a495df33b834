//! Queries for the newest rows, which are first tried without the moved ones.

use anyhow::{Result, ensure};
use raftduck_tests::cluster::Cluster;
use raftduck_tests::moved::{Twins, execute, settle};
use raftduck_wire::http::SqlRequest;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::in_directory;

/// In `$t`, the struct `s` has a field `ts` that runs the other way. `$o` is the rest of the order.
const QUERIES: [&str; 19] = [
    "FROM $t ORDER BY ts $o",
    "FROM $t WHERE n % 7 = 0 OR n > 50 ORDER BY ts $o",
    "FROM $t WHERE ts < current_date - 3 ORDER BY ts $o",
    "SELECT n, ts AS moment FROM $t ORDER BY moment $o",
    "SELECT n, ts FROM $t ORDER BY 2 $o",
    "SELECT n, s.ts FROM $t ORDER BY ts $o",
    "SELECT n, s.ts AS ts FROM $t e ORDER BY e.ts $o",
    "SELECT n, s.* FROM $t ORDER BY ts $o",
    "SELECT n, unnest(s) FROM $t ORDER BY ts $o",
    "SELECT * REPLACE (s.ts AS ts) FROM $t ORDER BY ts $o",
    "SELECT *, ts FROM $t ORDER BY 3 $o",
    "SELECT n, ts, count(*) OVER () FROM $t ORDER BY ts $o",
    "SELECT ts, count(*) AS n FROM $t GROUP BY ROLLUP (ts) ORDER BY ts $o",
    "SELECT DISTINCT ON (n % 5) n, ts FROM $t ORDER BY ts $o",
    "SELECT n, ts FROM $t QUALIFY row_number() OVER (ORDER BY n DESC) % 2 = 0 ORDER BY ts $o",
    "FROM (SELECT n, ts::VARCHAR AS ts FROM $t) ORDER BY ts $o",
    "FROM (SELECT n, ts, sum(n) OVER (ORDER BY n DESC) FROM $t) ORDER BY ts $o",
    "SELECT a.n, a.ts, b.n AS m FROM $t a LEFT JOIN $t b ON b.n = a.n + 30 ORDER BY ts $o",
    "SELECT a.* FROM (FROM $t WHERE n > 20) a FULL JOIN (SELECT DISTINCT ts FROM $t) b USING (ts) ORDER BY ts $o",
];

/// `$w` is a condition that leaves recent rows, only moved ones, or none.
const MAXIMA: [&str; 12] = [
    "SELECT max(ts) FROM $t WHERE $w",
    "SELECT max(e.ts)::DATE AS ts, current_date - max(e.ts)::DATE FROM $t e WHERE $w LIMIT 5",
    "SELECT coalesce(max(ts), '2000-01-01') FROM $t WHERE $w",
    "SELECT max(ts), count(*), sum(1) FROM $t WHERE $w",
    "SELECT max(ts), max(n) FROM $t WHERE $w",
    "SELECT max(ts), max(s.ts) FROM $t WHERE $w",
    "SELECT max(s.ts) FROM $t WHERE $w",
    "SELECT max(ts), max(ts) FILTER (n > 40), max(ts, 20) FROM $t WHERE $w",
    "SELECT max(ts), (SELECT min(e.n)) FROM $t e WHERE $w",
    "SELECT max(ts) FROM $t WHERE $w HAVING count(*) < 20",
    "SELECT max(ts) FROM (SELECT n, n || ts::VARCHAR AS ts FROM $t) WHERE $w",
    "SELECT max(b.ts) FROM (SELECT n FROM $t WHERE $w) a LEFT JOIN $t b ON b.n = a.n + 5",
];

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn the_newest_rows_are_the_same_however_many_have_moved() -> Result<()> {
    let (folder, mut random) = (tempfile::tempdir()?, StdRng::seed_from_u64(1));
    let (_cluster, client) = Cluster::start_with(in_directory(folder.path(), 1)).await?.with_client()?;
    let twins = Twins::create(&client, 1).await?;
    for kind in ["DATE", "TIMESTAMP", "TIMESTAMP_NS", "TIMESTAMPTZ"] {
        // Ten rows are recent, and two have no time.
        let time = |days: &str| format!("(current_date - ({days})::INTEGER)::{kind}");
        let values = format!("n, if(n % 30 = 15, NULL, {}) AS ts, {{ts: {}}} AS s", time("n"), time("59 - n"));
        twins.change(&format!("CREATE OR REPLACE TABLE $t AS SELECT {values} FROM range(60) r(n)")).await?;
        execute(&client, "ALTER TABLE moved SET (move_after = '10 days', move_to = 'cold')").await?;
        ensure!(settle(&client, "moved").await?.rows >= 47);
        for query in QUERIES.iter().cycle().take(2 * QUERIES.len()) {
            let mut pick = |choices: &[&'static str]| choices.choose(&mut random).copied().unwrap_or_default();
            let (zone, nulls) = (pick(&["UTC", "Pacific/Apia"]), pick(&["", "NULLS FIRST", "NULLS LAST"]));
            let (limit, offset) = (random.random_range(0..14), random.random_range(0..3));
            let order = format!("DESC {nulls}, n LIMIT {limit} OFFSET {offset}");
            twins.compare_on(&format!("SET TimeZone = '{zone}'; {}", query.replace("$o", &order))).await?;
        }
        for query in MAXIMA {
            for condition in ["n > 2", "n > 20", "n = 15", "n < 0"] {
                twins.compare_on(&query.replace("$w", condition)).await?;
            }
        }
    }
    twins.compare_on("SELECT n FROM $t ORDER BY ts DESC, n LIMIT TRY_CAST(10 AS DECIMAL(1, 0))").await?;
    for (limit, max_rows, count, truncated) in
        [(5, 9, 5, false), (30, 4, 4, true), (30, 20, 20, true), (30, 40, 30, false)]
    {
        let request = json!({"sql": "FROM moved ORDER BY ts DESC LIMIT $1", "params": [limit], "max_rows": max_rows});
        let answer = client.query(&serde_json::from_value::<SqlRequest>(request)?).await?;
        assert_eq!((answer.rows.len(), answer.truncated), (count, truncated), "{limit} {max_rows}");
    }
    Ok(())
}
