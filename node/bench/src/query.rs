//! Runs five queries over the loaded rows, on the cluster and on one DuckDB in turns.

use std::time::{Duration, Instant};

use raftduck_duckdb::plain::PlainDuckDb;
use raftduck_terminal::TextTable;
use raftduck_wire::http::{SqlRequest, media};

use super::{Bench, median, print_goal, with_comment};

/// How often each query runs. The number is odd, so that the median is one of the times.
const RUNS: usize = 11;
/// The goal: the cluster takes at most this many times as long, plus 2 ms for the network.
const MAX_RATIO: f64 = 1.1;
const EXTRA_TIME: Duration = Duration::from_millis(2);

const QUERIES: [(&str, &str); 5] = [
    ("count", "SELECT count(*) AS n FROM readings"),
    (
        "group by state",
        "SELECT state, count(*) AS n, avg(celsius) AS mean, max(celsius) AS most FROM readings GROUP BY state \
         ORDER BY state",
    ),
    (
        "group by device, top 10",
        "SELECT device, sum(celsius) AS total FROM readings GROUP BY device ORDER BY total DESC, device LIMIT 10",
    ),
    (
        "filter on time, by minute",
        "SELECT date_trunc('minute', ts) AS minute, count(*) AS n, min(celsius) AS least FROM readings \
         WHERE ts >= TIMESTAMP '2026-01-01 00:30:00' AND ts < TIMESTAMP '2026-01-01 01:00:00' AND state = 'alarm' \
         GROUP BY minute ORDER BY minute",
    ),
    ("top 20 rows", "SELECT * FROM readings ORDER BY celsius DESC, id DESC LIMIT 20"),
];

/// Runs every query on both in turns, and prints the medians.
pub(crate) async fn run(bench: &Bench<'_>, plain: &PlainDuckDb) -> anyhow::Result<()> {
    print_line!("\nquery: median of {RUNS}, over {} rows", bench.options.rows);
    let mut is_goal_met = true;
    for (name, sql) in QUERIES {
        let (mut cluster, mut single) = (Vec::new(), Vec::new());
        for time in 0..RUNS {
            let request = SqlRequest::new(with_comment(sql, time));
            let began = Instant::now();
            let answer = bench.client.bytes(&request, media::ARROW).await?;
            cluster.push(began.elapsed());
            let began = Instant::now();
            let batches = plain.query(sql)?;
            single.push(began.elapsed());
            let same = TextTable::from_ipc(&answer)?.rows == TextTable::from_batches(&batches)?.rows;
            anyhow::ensure!(same, "{name}: the cluster's result is not plain DuckDB's");
        }
        let (cluster, single) = (median(cluster), median(single));
        is_goal_met &= cluster <= single.mul_f64(MAX_RATIO) + EXTRA_TIME;
        let ratio = cluster.as_secs_f64() / single.as_secs_f64();
        print_line!("  {name:<28} {:>9.1} ms, one DuckDB {:>9.1} ms, {ratio:.2} times", ms(cluster), ms(single));
    }
    print_goal(is_goal_met, "each within 1.1 times + 2 ms")
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}
