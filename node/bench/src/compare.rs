//! `raftduck bench compare`: runs the user's own queries over the user's own tables, on a cluster and on one DuckDB
//! with the same rows.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use arrow::array::RecordBatch;
use arrow::ipc::reader::StreamReader;
use raftduck_duckdb::plain::{Durability, PlainDuckDb};
use raftduck_terminal::{TextTable, new_table};
use raftduck_wire::client::{Client, ClientConfig, ClientError};
use raftduck_wire::http::{SqlRequest, media};

use super::dataset::{Dataset, queries_in};
use super::settle::{PENDING_ROWS, metric, settle};
use super::{CompareOptions, Target, median, usage, with_comment};

/// The rows in one request.
pub(crate) const BATCH_ROWS: i64 = 100_000;
/// The time limit of one query.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(600);
/// The relative difference up to which floating-point numbers count as equal, since their sums depend on the order.
const RELATIVE_TOLERANCE: f64 = 1e-9;
/// ClickBench adds this to each time before it compares them, so that the shortest queries do not decide.
const ADDED_TIME: Duration = Duration::from_millis(10);

/// Loads the rows into both, runs each query on both in turns after a write, and prints the times side by side.
pub async fn run(
    options: &CompareOptions,
    target: &Target,
    kill_worker: impl AsyncFnMut() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let client = target.client(ClientConfig { attempt_timeout: QUERY_TIMEOUT, ..ClientConfig::default() })?;
    let Target { workers, threads, .. } = *target;
    // The single DuckDB gets as much memory as all workers together.
    let memory = target.worker_memory * u64::from(workers);
    let plain = PlainDuckDb::open_file(&target.folder.join("one.duckdb"), Durability::OwnLog, memory, threads)?;
    print_line!("{workers} workers and one DuckDB on the same {threads} cores");
    let dataset = Dataset::read(plain, &options.folder)?;
    Comparison { options, dataset, client }.run(target, kill_worker).await
}

struct Comparison<'a> {
    options: &'a CompareOptions,
    dataset: Dataset,
    client: Client,
}

impl Comparison<'_> {
    async fn run(
        &self,
        target: &Target,
        mut kill_worker: impl AsyncFnMut() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let began = Instant::now();
        let rows = self.dataset.load(&self.client, BATCH_ROWS, &self.options.replicated).await?;
        print_line!("{rows} rows loaded in {:.1} s\n", began.elapsed().as_secs_f64());
        if self.options.during_compaction {
            self.print_pending_rows("before").await?;
        } else {
            settle(target).await?;
        }

        let clickhouse = self.options.clickhouse.as_ref().map(std::fs::read_to_string).transpose()?;
        let mut head = vec!["query", "cluster", "one DuckDB", "times", "result"];
        head.extend(clickhouse.as_ref().map(|_| "ClickHouse"));
        let (mut table, mut reasons) = (new_table(head), BTreeMap::new());
        let (mut over_duckdb, mut over_clickhouse) = (Vec::new(), Vec::new());
        let (mut cluster, mut single, mut wrong) = (Duration::ZERO, Duration::ZERO, 0);
        let queries = queries_in(&self.options.folder, &self.options.queries)?;
        for (place, (name, sql)) in queries.iter().enumerate() {
            if self.options.kill && place == queries.len() / 2 {
                kill_worker().await?;
                print_line!("worker 1 was killed half-way");
            }
            let times = self.ask(sql).await.with_context(|| format!("asking {name}"))?;
            let mut row = vec![
                name.clone(),
                ms(times.cluster),
                ms(times.single),
                format!("{:.2}", times.cluster.as_secs_f64() / times.single.as_secs_f64()),
                times.outcome.as_ref().map_or_else(|why| why.clone(), |()| "equal".to_owned()),
            ];
            over_duckdb.push((times.cluster, times.single));
            if let Some(all) = &clickhouse {
                let time = all.lines().find_map(|line| line.strip_prefix(name.as_str())?.strip_prefix(' '));
                let parse =
                    |time: &str| Duration::try_from_secs_f64(time.strip_suffix(" ms")?.parse::<f64>().ok()? / 1e3).ok();
                over_clickhouse.extend(time.and_then(parse).map(|time| (times.cluster, time)));
                row.push(time.unwrap_or("skipped").to_owned());
            }
            table.add_row(row);
            (cluster, single, wrong) =
                (cluster + times.cluster, single + times.single, wrong + u32::from(times.outcome.is_err()));
            for reason in self.reasons(sql).await? {
                reasons.entry(reason).or_insert_with(Vec::new).push(name.clone());
            }
        }
        print_line!("{table}");
        let times = cluster.as_secs_f64() / single.as_secs_f64();
        print_line!("all: {} and {}, {times:.2} times", ms(cluster), ms(single));
        for (other, times) in [("DuckDB", over_duckdb), ("ClickHouse", over_clickhouse)] {
            if let Some(mean) = mean_ratio(&times) {
                let count = times.len();
                print_line!(
                    "geometric mean of {count} queries, {ADDED_TIME:?} added to each: {mean:.2} times {other}'s"
                );
            }
        }
        if self.options.during_compaction {
            self.print_pending_rows("after").await?;
        }
        for (reason, queries) in reasons {
            print_line!("not by the stores together: {reason} ({})", queries.join(", "));
        }
        for (name, pid) in &target.processes {
            // A killed worker has no figure.
            let Some(peak) = usage::peak_bytes(*pid) else { continue };
            print_line!("{name}: {} MiB at the most", peak >> 20);
        }
        ensure!(wrong == 0, "{wrong} of {} results are not DuckDB's", queries.len());
        Ok(())
    }

    async fn print_pending_rows(&self, when: &str) -> anyhow::Result<()> {
        print_line!("{} rows await compaction {when} the queries", metric(&self.client, PENDING_ROWS).await?);
        Ok(())
    }

    /// Runs a query on both in turns.
    async fn ask(&self, sql: &str) -> anyhow::Result<QueryComparison> {
        let (mut cluster, mut single, mut outcome) = (Vec::new(), Vec::new(), Ok(()));
        for time in 0..self.options.runs {
            let statement = with_comment(sql, time);
            self.dataset.write_row(&self.client).await?;
            let began = Instant::now();
            let answer = answer(&self.client, &statement).await;
            cluster.push(began.elapsed());
            let began = Instant::now();
            let expected = self.dataset.plain.query(sql)?;
            single.push(began.elapsed());
            let compared = match answer {
                Ok(answer) if have_equal_rows(&answer, &expected)? => Ok(()),
                Ok(answer) if self.differ_in_ties(sql, &answer, &expected).await => Ok(()),
                Ok(_) => Err("DIFFERENT".to_owned()),
                Err(error) => Err(error_code(&error)),
            };
            outcome = outcome.and(compared);
        }
        Ok(QueryComparison { cluster: median(cluster), single: median(single), outcome })
    }

    /// Whether both returned as many rows, and return the same ones once the query says which of the rows that tie at
    /// its LIMIT it wants.
    async fn differ_in_ties(&self, sql: &str, given: &[RecordBatch], expected: &[RecordBatch]) -> bool {
        let count = |batches: &[RecordBatch]| batches.iter().map(RecordBatch::num_rows).sum::<usize>();
        let Some(sql) = expected.first().and_then(|rows| without_ties(sql, rows.num_columns())) else { return false };
        let are_equal = async { have_equal_rows(&answer(&self.client, &sql).await?, &self.dataset.plain.query(&sql)?) };
        count(given) == count(expected) && are_equal.await.unwrap_or(false)
    }

    /// The reasons why the stores did not execute more of a query themselves.
    async fn reasons(&self, sql: &str) -> anyhow::Result<Vec<String>> {
        let plan = answer(&self.client, &format!("EXPLAIN {sql}")).await.unwrap_or_default();
        let lines = TextTable::from_batches(&plan)?.rows.into_iter().flatten();
        Ok(lines
            .filter_map(|line| Some(line.trim().strip_prefix("not by the stores together: ")?.to_owned()))
            .collect())
    }
}

pub(crate) async fn answer(client: &Client, sql: &str) -> anyhow::Result<Vec<RecordBatch>> {
    let timeout_ms = u64::try_from(QUERY_TIMEOUT.as_millis()).ok();
    answer_to(client, &SqlRequest { timeout_ms, ..SqlRequest::new(sql) }).await
}

pub(crate) async fn answer_to(client: &Client, request: &SqlRequest) -> anyhow::Result<Vec<RecordBatch>> {
    let answer = client.bytes(request, media::ARROW).await?;
    let batches = StreamReader::try_new(answer.as_ref(), None).and_then(Iterator::collect);
    batches.context("the result's stream is cut off")
}

/// Sorts a query that ends with a LIMIT by all of its columns too.
fn without_ties(sql: &str, columns: usize) -> Option<String> {
    let upper = sql.to_ascii_uppercase();
    let (head, limit) = sql.split_at(upper.rfind("LIMIT").filter(|at| !upper[*at..].contains(')'))?);
    let all = (1..=columns).map(|place| place.to_string()).collect::<Vec<_>>().join(", ");
    Some(format!("{head}{} {all} {limit}", if upper.contains("ORDER BY") { "," } else { "ORDER BY" }))
}

/// The geometric mean of the first time over the second. None without times.
fn mean_ratio(times: &[(Duration, Duration)]) -> Option<f64> {
    let logarithm =
        |(own, other): &(Duration, Duration)| (*own + ADDED_TIME).div_duration_f64(*other + ADDED_TIME).ln();
    (!times.is_empty()).then(|| (times.iter().map(logarithm).sum::<f64>() / times.len() as f64).exp())
}

struct QueryComparison {
    cluster: Duration,
    single: Duration,
    /// An error if an answer was wrong.
    outcome: Result<(), String>,
}

/// Whether two answers have the same rows, in any order.
pub(crate) fn have_equal_rows(answer: &[RecordBatch], expected: &[RecordBatch]) -> anyhow::Result<bool> {
    let (cluster, single) = (sorted_rows(answer)?, sorted_rows(expected)?);
    Ok(cluster.len() == single.len() && cluster.iter().zip(&single).all(|(cluster, single)| cluster.equals(single)))
}

/// A row with its floating-point numbers separated from values that have to be exactly equal.
struct Row {
    exact: Vec<String>,
    numbers: Vec<f64>,
}

fn sorted_rows(batches: &[RecordBatch]) -> anyhow::Result<Vec<Row>> {
    let schema = batches.first().map(RecordBatch::schema);
    let is_number =
        |column: usize| schema.as_ref().is_some_and(|schema| schema.field(column).data_type().is_floating());
    // No text value consists only of this character.
    let rows = raftduck_terminal::rows(batches, "\0")?.into_iter().map(|cells| {
        let (mut exact, mut numbers) = (Vec::new(), Vec::new());
        for (column, cell) in cells.into_iter().enumerate() {
            match cell.parse() {
                Ok(number) if is_number(column) => numbers.push(number),
                _ => exact.push(cell),
            }
        }
        Row { exact, numbers }
    });
    let mut rows: Vec<Row> = rows.collect();
    let numbers = |left: &Row, right: &Row| left.numbers.partial_cmp(&right.numbers).unwrap_or(Ordering::Equal);
    rows.sort_by(|left, right| left.exact.cmp(&right.exact).then_with(|| numbers(left, right)));
    Ok(rows)
}

impl Row {
    fn equals(&self, other: &Self) -> bool {
        self.exact == other.exact
            && self.numbers.len() == other.numbers.len()
            && self.numbers.iter().zip(&other.numbers).all(|(cluster, single)| {
                cluster == single
                    || cluster.is_nan() && single.is_nan()
                    || (cluster - single).abs() <= RELATIVE_TOLERANCE * cluster.abs().max(single.abs())
            })
    }
}

/// The error's code, or its text if it has none.
pub(crate) fn error_code(error: &anyhow::Error) -> String {
    let code = error.downcast_ref::<ClientError>().and_then(ClientError::code);
    code.map_or_else(|| error.to_string(), str::to_owned)
}

pub(crate) fn ms(time: Duration) -> String {
    format!("{:.1} ms", time.as_secs_f64() * 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_compared_as_sets_of_rows_and_numbers_by_their_size() {
        let plain = PlainDuckDb::open_in_memory(64 << 20, 1).unwrap();
        let answer = |sql: &str| plain.query(sql).unwrap();
        let same = |left: &str, right: &str| have_equal_rows(&answer(left), &answer(right)).unwrap();
        assert!(same("VALUES (1, 0.1e0 + 0.2e0), (2, NULL)", "VALUES (2, NULL), (1, 0.3e0)"));
        assert!(!same("VALUES (1, 0.3e0)", "VALUES (1, 0.3001e0)"));
        assert!(!same("VALUES (1), (1)", "VALUES (1)"));
        assert!(!same("VALUES (NULL::VARCHAR)", "VALUES ('NULL')"));
        assert!(same("SELECT 1 WHERE false", "SELECT 1 WHERE false"));
        assert!(!same("SELECT 1.50::DECIMAL(9, 2)", "SELECT 1.51::DECIMAL(9, 2)"));
    }

    #[test]
    fn ties_at_a_limit_are_broken_by_all_columns() {
        let sorted = |sql| without_ties(sql, 2);
        assert_eq!(sorted("FROM t limit 3").unwrap(), "FROM t ORDER BY 1, 2 limit 3");
        assert_eq!(sorted("FROM t ORDER BY n LIMIT 3 OFFSET 1").unwrap(), "FROM t ORDER BY n , 1, 2 LIMIT 3 OFFSET 1");
        assert_eq!([sorted("FROM t"), sorted("FROM (FROM t LIMIT 1)")], [None, None]);
    }
}
