//! The long statement. It hashes each row once for each row of a second table, whose size thus sets its time.

use std::time::{Duration, Instant};

use arrow::array::RecordBatch;
use raftduck_wire::client::Client;
use raftduck_wire::http::SqlRequest;

use crate::Target;
use crate::compare::{answer, answer_to, have_equal_rows};
use crate::usage::Family;

pub(super) const SCANNED: &str = "scanned";
pub(super) const REQUEST_ID: &str = "bench-long";

/// The running count keeps the scan on one thread. `row_number()` would not, and `range()` instead of the second table
/// would move the work to the gateway.
const SQL: &str = "SELECT max(place), sum(id)::VARCHAR, sum((4 * celsius)::BIGINT)::VARCHAR, \
    sum(length(md5((id + pass)::VARCHAR)))::VARCHAR \
    FROM (SELECT id, celsius, count(*) OVER (ROWS UNBOUNDED PRECEDING) AS place FROM scanned) CROSS JOIN passes";

/// The last trial takes at least this long, or a quarter of the planned time.
const TRIAL_TIME: Duration = Duration::from_secs(4);
/// The statement is planned so much longer, since the machine's speed varies.
const MARGIN: f64 = 1.2;

pub(super) struct Statement {
    pub passes: u64,
    /// The result for the rows that the table has now.
    expected: Vec<RecordBatch>,
}

impl Statement {
    /// Doubles the passes until their cost can be measured, and then adds as many as `time` needs.
    pub(super) async fn calibrate(client: &Client, target: &Target, time: Duration) -> anyhow::Result<Self> {
        client.ddl("CREATE TABLE passes (pass BIGINT) WITH (replicated)").await?;
        let (mut passes, mut cost) = (0_u64, 0.0);
        while cost < TRIAL_TIME.min(time / 4).as_secs_f64() {
            passes = add_passes(client, passes, 2 * passes).await?;
            cost = trial(client, target).await?;
        }
        let passes = add_passes(client, passes, (passes as f64 * MARGIN * time.as_secs_f64() / cost) as u64).await?;
        let expected = format!(
            "SELECT count(*), (sum(id) * {passes})::VARCHAR, (sum((4 * celsius)::BIGINT) * {passes})::VARCHAR, \
             (count(*)::HUGEINT * 32 * {passes})::VARCHAR FROM {SCANNED}"
        );
        Ok(Self { passes, expected: answer(client, &expected).await? })
    }

    /// Makes one attempt, without a time limit. Returns whether the result is the expected one.
    pub(super) async fn run(&self, client: &Client) -> anyhow::Result<bool> {
        let client = client.with_retries(0).with_request_id(REQUEST_ID);
        let found = answer_to(&client, &SqlRequest::new(format!("SET statement_timeout = 0; {SQL}"))).await?;
        have_equal_rows(&found, &self.expected)
    }
}

/// Returns the new number. It always grows, so that no result comes from a cache.
async fn add_passes(client: &Client, from: u64, to: u64) -> anyhow::Result<u64> {
    let to = to.max(from + 1);
    client.insert_sql(&SqlRequest::new(format!("INSERT INTO passes FROM range({from}, {to})")), None).await?;
    Ok(to)
}

/// The seconds that the statement takes at least. Other programs would lengthen its wall time, but not its CPU time.
async fn trial(client: &Client, target: &Target) -> anyhow::Result<f64> {
    let used = || Family::list(target.pids()).iter().map(Family::cpu_seconds).collect::<Vec<f64>>();
    let (before, began) = (used(), Instant::now());
    answer(client, SQL).await?;
    let wall = began.elapsed().as_secs_f64();
    let busiest = used().iter().zip(before).map(|(after, before)| after - before).fold(0.0, f64::max);
    // Not every system tells the CPU time.
    Ok(if busiest > 0.0 { busiest.min(wall) } else { wall })
}
