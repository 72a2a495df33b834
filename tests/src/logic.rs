//! Runs DuckDB's own SQL tests (`test/sql` of its repository) against a cluster.
//!
//! The tests contain the results of a single DuckDB. A cluster in which no store has all rows must return the same.
//! Statements that Raftduck does not support by design are skipped, and counted by reason.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use raftduck_wire::client::Client;
use serde::Serialize;

mod compare;
mod gateway;
mod script;
mod state;
mod token;
mod value;

use compare::Comparison;
use gateway::Gateway;
use script::{Expected, Record, Rows, Sort};
use state::{TestState, reason};
use token::{statements, tokens};

pub use state::PartitionKey;

const FILE_TIME: Duration = Duration::from_secs(600);

/// A result that differs from DuckDB's.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Difference {
    pub file: String,
    pub line: usize,
    /// `rows`, `order`, `refused` or `answered`.
    pub kind: &'static str,
    pub before: Vec<String>,
    pub sql: String,
    /// The expected rows, one per line.
    pub expected: Vec<String>,
    pub got: Vec<String>,
}

/// How many queries gave the expected result.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Count {
    pub asked: u64,
    /// Queries with DuckDB's result.
    pub equal: u64,
    /// Those of `equal` whose rows came in another order, where the query does not ask for one.
    pub reordered: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Report {
    pub files: u64,
    /// Queries that read tables.
    pub tables: Count,
    /// Queries that read no table.
    pub constants: Count,
    /// Statements that have to fail.
    pub failures: Count,
    /// How many statements were skipped, by reason.
    pub inapplicable: BTreeMap<String, u64>,
    pub differences: Vec<Difference>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut reasons: Vec<_> = self.inapplicable.iter().collect();
        reasons.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
        writeln!(f, "not applicable: {}", self.inapplicable.values().sum::<u64>())?;
        reasons.iter().try_for_each(|(reason, count)| writeln!(f, "{count:7}  {reason}"))?;
        let counts = [
            ("queries over tables", self.tables),
            ("queries without tables", self.constants),
            ("statements that fail", self.failures),
        ];
        for (what, Count { asked, equal, reordered }) in counts {
            writeln!(f, "{what}: {equal} of {asked} as DuckDB answers, {reordered} of them in another order")?;
        }
        write!(f, "{} files, {} differences", self.files, self.differences.len())
    }
}

/// Runs files of DuckDB's repository one after the other, since their tables have the same names. The client must have
/// an admin's token. All tables of the cluster are dropped.
pub async fn run(
    client: Client,
    duckdb: &Path,
    files: &[String],
    key: PartitionKey,
    mut each: impl FnMut(&str, &Report) -> Result<()>,
) -> Result<Report> {
    let gateway = Gateway(client);
    let mut report = Report::default();
    let mut state = TestState::new(&gateway, key);
    state.tables.extend(gateway.tables().await?);
    state.clear().await?;
    for file in files {
        let records = match script::read(duckdb, file) {
            Ok(records) => records,
            Err(error) => {
                *report.inapplicable.entry(format!("not read: {error:#}")).or_default() += 1;
                continue;
            }
        };
        let state = TestState::new(&gateway, key);
        let mut run = Run { gateway: &gateway, state, file, labels: BTreeMap::new(), report: &mut report };
        let (begun, outcome) = (Instant::now(), run.records(&records).await);
        run.state.clear().await?;
        outcome?;
        report.files += 1;
        each(&format!("{file}: {} ms", begun.elapsed().as_millis()), &report)?;
    }
    Ok(report)
}

struct Run<'a> {
    gateway: &'a Gateway,
    state: TestState<'a>,
    file: &'a str,
    labels: BTreeMap<String, Vec<String>>,
    report: &'a mut Report,
}

impl Run<'_> {
    async fn records(&mut self, records: &[Record]) -> Result<()> {
        let begun = Instant::now();
        for record in records {
            if begun.elapsed() > FILE_TIME {
                self.state.end("the file takes too long");
            }
            match &record.expected {
                Expected::End(why) => self.not_applicable(why),
                Expected::Rows(rows) => self.query(record, &record.sql, rows).await?,
                Expected::Done | Expected::Anything => {
                    for sql in statements(&record.sql) {
                        if is_query(sql) {
                            self.done(record, sql).await?;
                        } else {
                            self.state.change(sql).await?;
                        }
                    }
                }
                Expected::Failure => self.failure(record).await?,
            }
        }
        Ok(())
    }

    fn not_applicable(&mut self, why: &str) {
        *self.report.inapplicable.entry(why.to_owned()).or_default() += 1;
    }

    /// Why a query is skipped. None if it can be checked.
    fn skip_reason(&self, sql: &str) -> Option<String> {
        const FILES: [&str; 9] =
            ["read_csv", "read_parquet", "read_json", "read_text", "read_blob", "glob(", "sniff_csv", "{TEST", "{DATA"];
        let reads_file = FILES.iter().any(|name| sql.contains(name))
            || [".csv", ".parquet", ".json", ".gz"].iter().any(|end| sql.contains(&format!("{end}'")));
        let first = tokens(sql).first().map(|word| word.text.to_uppercase()).unwrap_or_default();
        self.state
            .skip_reason(sql)
            .or_else(|| reads_file.then(|| "files".to_owned()))
            .or_else(|| (!is_query(sql)).then_some(first))
    }

    fn count(&mut self, sql: &str) -> &mut Count {
        if self.state.reads(sql) { &mut self.report.tables } else { &mut self.report.constants }
    }

    async fn query(&mut self, record: &Record, sql: &str, expected: &Rows) -> Result<()> {
        let mut all = statements(sql);
        let Some(sql) = all.pop() else { return Ok(()) };
        for before in all {
            self.state.change(before).await?;
        }
        if let Some(why) = self.skip_reason(sql) {
            if !is_query(sql) {
                // It may change something, but its rows cannot be compared.
                self.state.change(sql).await?;
            }
            self.not_applicable(&why);
            return Ok(());
        }
        let answer = match self.gateway.ask(sql).await? {
            Ok(Some(answer)) => answer,
            Ok(None) => {
                self.not_applicable("a result with too many rows for one response");
                return Ok(());
            }
            Err(problem) if problem.code == "not_supported" => {
                self.not_applicable(&reason("query", &problem));
                return Ok(());
            }
            Err(problem) => {
                return self.differs(record, sql, "refused", &expected.lines, vec![problem.code, problem.detail]);
            }
        };
        let mut expected = expected.clone();
        if let Some(label) = &expected.label {
            match self.labels.get(label) {
                Some(first) => expected.lines.clone_from(first),
                None => {
                    if expected.lines.is_empty() {
                        expected.lines = answer.lines();
                    }
                    self.labels.insert(label.clone(), answer.lines());
                }
            }
        }
        let comparison = answer.compare(&expected);
        let got = || answer.lines();
        let asks_for_order = expected.sort == Sort::No
            && expected.label.is_none()
            && tokens(sql).iter().any(|word| word.is_word("ORDER"));
        match comparison {
            Comparison::Different => return self.differs(record, sql, "rows", &expected.lines, got()),
            Comparison::Reordered if asks_for_order => {
                return self.differs(record, sql, "order", &expected.lines, got());
            }
            _ => {}
        }
        let count = self.count(sql);
        count.asked += 1;
        count.equal += 1;
        count.reordered += u64::from(comparison == Comparison::Reordered);
        Ok(())
    }

    /// Runs a query whose rows do not matter.
    async fn done(&mut self, record: &Record, sql: &str) -> Result<()> {
        if let Some(why) = self.skip_reason(sql) {
            self.not_applicable(&why);
            return Ok(());
        }
        match self.gateway.ask(sql).await? {
            Err(problem) if problem.code == "not_supported" => self.not_applicable(&reason("query", &problem)),
            Err(problem) if record.expected == Expected::Done => {
                return self.differs(record, sql, "refused", &[], vec![problem.code, problem.detail]);
            }
            _ => {
                let count = self.count(sql);
                count.asked += 1;
                count.equal += 1;
            }
        }
        Ok(())
    }

    async fn failure(&mut self, record: &Record) -> Result<()> {
        // A failing statement changes nothing, so only queries are of interest.
        let all = statements(&record.sql);
        let [sql] = all.as_slice() else { return Ok(()) };
        if !is_query(sql) {
            return Ok(());
        }
        if let Some(why) = self.skip_reason(sql) {
            self.not_applicable(&why);
            return Ok(());
        }
        match self.gateway.ask(sql).await? {
            Ok(answer) => {
                let got = answer.unwrap_or_default().lines();
                self.differs(record, sql, "answered", &["an error".to_owned()], got)
            }
            Err(_) => {
                self.report.failures.asked += 1;
                self.report.failures.equal += 1;
                Ok(())
            }
        }
    }

    fn differs(
        &mut self,
        record: &Record,
        sql: &str,
        kind: &'static str,
        expected: &[String],
        got: Vec<String>,
    ) -> Result<()> {
        let excuse = self.state.excuse().or_else(|| nondeterminism(sql).filter(|_| kind == "rows").map(str::to_owned));
        if let Some(excuse) = excuse {
            self.not_applicable(&excuse);
            return Ok(());
        }
        if kind == "answered" {
            self.report.failures.asked += 1;
        } else {
            self.count(sql).asked += 1;
        }
        self.report.differences.push(Difference {
            file: self.file.to_owned(),
            line: record.line,
            kind,
            before: self.state.done.clone(),
            sql: sql.to_owned(),
            expected: expected.to_vec(),
            got,
        });
        Ok(())
    }
}

/// Why a query's rows may legitimately differ from DuckDB's: docs/reference/sql.md lists what is not deterministic.
fn nondeterminism(sql: &str) -> Option<&'static str> {
    const BY_ORDER: &str = "any_value arbitrary arg_max arg_min array_agg first group_concat last list listagg max_by \
        min_by mode string_agg";
    let words = tokens(sql);
    let has = |name: &str| words.iter().any(|word| word.is_word(name));
    let calls = |name: &str| {
        words.windows(2).any(|pair| matches!(pair, [word, open] if word.is_word(name) && open.text == "("))
    };
    match () {
        () if has("rowid") => Some("rowid"),
        () if has("TABLESAMPLE") || has("SAMPLE") => Some("a sample"),
        () if has("ORDER") => None,
        () if has("LIMIT") => Some("LIMIT without an order"),
        () => BY_ORDER.split(' ').any(calls).then_some("an aggregate that depends on the order of the rows"),
    }
}

fn is_query(sql: &str) -> bool {
    const ASK: [&str; 8] = ["SELECT", "WITH", "FROM", "VALUES", "TABLE", "SHOW", "DESCRIBE", "SUMMARIZE"];
    const CHANGE: [&str; 4] = ["INSERT", "UPDATE", "DELETE", "MERGE"];
    let words = tokens(sql);
    let Some(first) = words.iter().find(|token| token.text != "(") else { return false };
    // A WITH may precede a change, or contain one.
    let changes = || words.iter().any(|token| CHANGE.iter().any(|word| token.is_word(word)));
    ASK.iter().any(|word| first.is_word(word)) && !(first.is_word("WITH") && changes())
}
