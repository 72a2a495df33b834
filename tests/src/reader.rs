//! A reader that repeats some queries during writes. It knows the lower and upper bounds for a complete result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use raftduck_wire::client::{Client, ClientError};
use raftduck_wire::http::{Consistency, Partial, SqlAnswer, SqlRequest};
use tokio::task::JoinSet;

use crate::check::integer;
use crate::load::{Progress, Totals};

/// A query whose result is one row: a number of rows, and a sum over them. A partition that is missing or counted twice
/// changes both. The bounds are what was acknowledged before, and what was sent by then.
pub type Query = (&'static str, Arc<Progress>);

/// The queries for a [`Load`](crate::load::Load).
pub(crate) const OF_LOAD: [&str; 2] = [
    "SELECT count(*), sum(ordinal) FROM load",
    "SELECT sum(n), sum(total) FROM (SELECT count(*) AS n, sum(ordinal) AS total FROM load GROUP BY client)",
];
/// The time for one query. Under load, stores first have to apply what others have written.
pub const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between two queries, which leaves the processors to the load.
const PAUSE: Duration = Duration::from_millis(50);

/// A running reader. It ends when dropped.
#[derive(Debug)]
pub struct Reader {
    stats: Arc<Mutex<ReadStats>>,
    _task: JoinSet<()>,
}

#[derive(Clone, Debug, Default)]
pub struct ReadStats {
    /// Results that contain every partition, according to the response. All of them were checked.
    pub complete: u64,
    /// Results marked as partial, since partitions are missing.
    pub partial: u64,
    pub errors: u64,
    /// How often each error occurred.
    pub reasons: BTreeMap<String, u64>,
    /// Complete results that are wrong.
    pub violations: Vec<String>,
    /// The longest time until a response or an error.
    slowest: Duration,
}

impl Reader {
    /// Starts the reader. The tables must have rows already, because the sum of no rows is NULL.
    pub fn start(client: Client, queries: Vec<Query>) -> Self {
        let stats = Arc::<Mutex<ReadStats>>::default();
        Self { _task: JoinSet::from_iter([read(client, queries, stats.clone())]), stats }
    }

    pub fn stats(&self) -> ReadStats {
        self.stats.lock().clone()
    }

    /// The longest time until a response or an error since the last call of this function.
    pub(crate) fn take_slowest(&self) -> Duration {
        std::mem::take(&mut self.stats.lock().slowest)
    }
}

async fn read(client: Client, queries: Vec<Query>, stats: Arc<Mutex<ReadStats>>) {
    for (sql, progress) in queries.iter().cycle() {
        let request = SqlRequest {
            consistency: Consistency::Linearizable,
            partial: Some(Partial::Allow),
            timeout_ms: Some(READ_TIMEOUT.as_millis() as u64),
            ..SqlRequest::new(*sql)
        };
        let least = progress.acknowledged();
        let begun = Instant::now();
        let answer = client.query(&request).await;
        let most = progress.sent();
        stats.lock().record(sql, answer, begun.elapsed(), least, most);
        tokio::time::sleep(PAUSE).await;
    }
}

impl ReadStats {
    fn record(
        &mut self,
        sql: &str,
        answer: Result<SqlAnswer, ClientError>,
        took: Duration,
        least: Totals,
        most: Totals,
    ) {
        self.slowest = self.slowest.max(took);
        match answer {
            Ok(answer) if answer.is_partial => self.partial += 1,
            Ok(answer) => {
                self.complete += 1;
                if let Err(error) = check_result(&answer, least, most) {
                    self.violations.push(format!("{sql}: {error:#}"));
                }
            }
            Err(error) => {
                self.errors += 1;
                let reason = match error {
                    ClientError::Problem(problem) => problem.code,
                    other => other.to_string(),
                };
                *self.reasons.entry(reason).or_default() += 1;
            }
        }
    }
}

fn check_result(answer: &SqlAnswer, least: Totals, most: Totals) -> Result<()> {
    let [row] = answer.rows.as_slice() else { anyhow::bail!("{} rows, not 1", answer.rows.len()) };
    let [rows, ordinals] = row.as_slice() else { anyhow::bail!("{row:?} has not 2 columns") };
    let (rows, ordinals) = (integer(rows).context("reading the count")?, integer(ordinals).context("reading the sum")?);
    let fits = (i128::from(least.rows)..=most.rows.into()).contains(&rows)
        && (i128::from(least.ordinals)..=most.ordinals.into()).contains(&ordinals);
    ensure!(fits, "{rows} rows with the sum {ordinals}, when {least:?} were acknowledged and {most:?} sent");
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const LEAST: Totals = Totals { rows: 100, ordinals: 5_000 };
    const MOST: Totals = Totals { rows: 120, ordinals: 6_000 };

    fn answer(row: Vec<Value>, is_partial: bool) -> SqlAnswer {
        SqlAnswer {
            columns: Vec::new(),
            rows: vec![row],
            row_count: 1,
            is_partial,
            total_nodes: 3,
            responding_nodes: 3,
            missing_partitions: Vec::new(),
            truncated: false,
            elapsed_ms: 1.0,
            statistics: Default::default(),
        }
    }

    #[test]
    fn a_whole_answer_lies_between_what_was_acknowledged_before_and_what_was_sent_by_then() {
        for good in [json!([100, 5_000]), json!([120, "6000"]), json!([110, 5_500])] {
            check_result(&answer(serde_json::from_value(good).unwrap(), false), LEAST, MOST).unwrap();
        }
        for bad in [json!([99, 5_500]), json!([121, 5_500]), json!([110, 4_999]), json!([110, 6_001])] {
            check_result(&answer(serde_json::from_value(bad).unwrap(), false), LEAST, MOST).unwrap_err();
        }
    }

    #[test]
    fn a_partial_answer_may_hold_anything_and_is_counted_apart() {
        let mut stats = ReadStats::default();
        stats.record("", Ok(answer(vec![json!(3), json!(null)], true)), Duration::ZERO, LEAST, MOST);
        stats.record("", Ok(answer(vec![json!(3), json!(3)], false)), Duration::ZERO, LEAST, MOST);
        assert_eq!((stats.partial, stats.complete, stats.violations.len()), (1, 1, 1));
    }
}
