//! Runs statements on a server and prints their results.

use std::time::{Duration, Instant};

use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use raftduck_sql::session::{SessionStatement, split_script};
use raftduck_sql::{ParsedStatement, classify};
use raftduck_terminal::escape_chars;
use raftduck_wire::client::{Client, warnings};
use raftduck_wire::http::{DdlAnswer, Partial, RowsAnswer, SqlAnswer, SqlRequest, Statistics, TablesAnswer, header};
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};

use super::output::Output;
use super::settings;
use super::table::{self, Screen};
use crate::cli::data::Format;
use crate::exit::Cancelled;
use crate::exit::statement::StatementError;

/// How many rows of a result are shown in a terminal.
const TERMINAL_ROWS: usize = 40;
/// The most rows of a result that is read completely, for a table.
const MAX_TABLE_ROWS: u64 = 100_000;
/// After this time, the terminal shows that a statement is still running.
const INDICATOR_DELAY: Duration = Duration::from_secs(1);

/// The settings with which statements run.
pub(super) struct Session {
    pub(super) client: Client,
    pub(super) format: Format,
    pub(super) output: Output,
    /// Whether the time of each statement is printed.
    pub(super) timing: bool,
    /// The time limit of each statement. Without one, `statement_timeout` applies.
    pub(super) timeout_ms: Option<u64>,
    /// The values of each statement's parameters.
    pub(super) params: Vec<Value>,
    /// The SET statements so far. They precede each statement, since a server keeps nothing between requests.
    pub(super) settings: String,
}

pub(super) fn is_read_only(script: &str) -> bool {
    split_script(script).all(|(_, sql)| writes_nothing(sql))
}

/// The number of its queries.
pub(super) fn count_queries(script: &str) -> usize {
    split_script(script).filter(|(_, sql)| returns_rows(sql)).count()
}

fn returns_rows(sql: &str) -> bool {
    writes_nothing(sql) && matches!(SessionStatement::parse(sql), Ok(None | Some(SessionStatement::Show(_))))
}

fn writes_nothing(sql: &str) -> bool {
    match classify(sql) {
        Ok(ParsedStatement::ExplainWrite(head)) => !head.runs(),
        Ok(head) => matches!(
            head,
            ParsedStatement::Select { .. } | ParsedStatement::ShowTables { .. } | ParsedStatement::Describe { .. }
        ),
        // Otherwise, the server reports any error.
        Err(_) => !matches!(SessionStatement::parse(sql), Ok(Some(statement)) if statement.outlasts_session()),
    }
}

impl Session {
    /// Runs one statement as the request `id`, and prints its result. If it writes, it does so under the idempotency
    /// key.
    pub(super) async fn run(&mut self, sql: &str, id: &str, key: &str) -> anyhow::Result<()> {
        let (began, client) = (Instant::now(), self.client.with_request_id(id));
        let indicator = RunningIndicator::start(began);
        if settings::are_all(sql) {
            let script = format!("{}{sql}", self.settings);
            client.query(&SqlRequest::new(format!("{script}\n;SHOW ALL"))).await?;
            self.settings = settings::lasting(&script);
            return Ok(());
        }
        let has_rows = split_script(sql).last().is_some_and(|(_, last)| returns_rows(last));
        if count_queries(sql) > usize::from(has_rows) {
            eprint_line!("These statements run as one script, which returns only the result of the last.");
        }
        let is_query = has_rows && is_read_only(sql);
        let sql = &format!("{}{sql}", self.settings);
        let with_statement = |error| StatementError::new(sql, error);
        let params = self.params.clone();
        let request = SqlRequest { timeout_ms: self.timeout_ms, params, ..SqlRequest::new(sql) };
        let (statistics, warned) = match self.format.media_type().filter(|_| has_rows) {
            Some(media) => {
                let request = SqlRequest { spreadsheet: self.format == Format::SpreadsheetCsv, ..request };
                let body = client
                    .stream_with_key(&request, media, (!is_query).then_some(key))
                    .await
                    .map_err(with_statement)?;
                drop(indicator);
                // The statistics at the time of the first rows.
                let statistics = body.headers().get(header::STATISTICS);
                let statistics = statistics.and_then(|told| serde_json::from_slice(told.as_bytes()).ok());
                let warned = warnings(&body);
                self.output.stream(self.format, Box::pin(body.bytes_stream())).await?;
                (statistics, warned)
            }
            None => {
                let markdown = self.format == Format::Markdown;
                let request = SqlRequest {
                    max_rows: has_rows.then_some(MAX_TABLE_ROWS),
                    // Markdown has no place for a warning about missing rows.
                    partial: markdown.then_some(Partial::Deny),
                    ..request
                };
                let key = (!is_query).then_some(key);
                let (reply, warned) =
                    client.statement_with_warnings::<Value>(&request, key).await.map_err(with_statement)?;
                drop(indicator);
                (self.print_reply(reply)?, warned)
            }
        };
        for warning in warned {
            eprint_line!("warning: {}", escape_chars(&warning, char::is_control));
        }
        self.settings = settings::lasting(sql);
        if self.timing {
            let stages = statistics.as_ref().map(stages).unwrap_or_default();
            eprint_line!("{:.1} ms{stages}", began.elapsed().as_secs_f64() * 1e3);
        }
        Ok(())
    }

    fn print_reply(&mut self, reply: Value) -> anyhow::Result<Option<Statistics>> {
        if reply.get("columns").is_some() {
            let answer: SqlAnswer = serde_json::from_value(reply)?;
            match self.format {
                Format::Markdown if answer.truncated => {
                    let whole = rows(MAX_TABLE_ROWS);
                    anyhow::bail!("the result has more than {whole}, too many for markdown: use csv, or a LIMIT")
                }
                Format::Markdown => self.output.print(&table::markdown(&answer))?,
                _ => self.print_table(&answer)?,
            }
            return Ok(Some(answer.statistics));
        }
        // Results may be read by programs, and go to the chosen output. These sentences are for people.
        let notes = if reply.get("done").is_some() {
            let answer: DdlAnswer = serde_json::from_value(reply)?;
            eprint_line!("{} ({:.1} ms)", answer.done, answer.elapsed_ms);
            answer.notes
        } else {
            let answer: RowsAnswer = serde_json::from_value(reply)?;
            let (rows, table) = (rows(answer.rows), answer.table);
            let done = match &answer.change {
                Some(change) => format!("{change}: {rows} of {table}"),
                None => format!("{rows} into {table}"),
            };
            eprint_line!("{done} ({:.1} ms)", answer.elapsed_ms);
            answer.notes
        };
        for note in notes {
            eprint_line!("note: {}", escape_chars(&note, char::is_control));
        }
        Ok(None)
    }

    fn print_table(&mut self, answer: &SqlAnswer) -> anyhow::Result<()> {
        let terminal = self.output.is_terminal();
        let width = terminal.then(|| comfy_table::Table::new().width()).flatten();
        let screen = Screen { width, rows: terminal.then_some(TERMINAL_ROWS) };
        let more = if answer.truncated { "more than " } else { "" };
        let cut = screen.rows.filter(|most| answer.rows.len() > *most);
        let shown = cut.map(|most| format!(", {most} shown")).unwrap_or_default();
        let rows = rows(answer.row_count);
        let table = match self.format {
            Format::Line => table::lines(answer, screen.rows),
            _ => table::table(answer, screen).to_string(),
        };
        let mut text = format!("{table}\n{more}{rows}{shown} ({:.1} ms)\n", answer.elapsed_ms);
        if self.format == Format::Table && table::omits_columns(answer, screen) {
            text.push_str("Not all columns fit: --format line shows them, or .mode line at the prompt\n");
        }
        if answer.is_partial {
            let missing = answer.missing_partitions.len();
            text.push_str(&format!("INCOMPLETE: {missing} partitions did not respond, their rows are missing\n"));
        }
        Ok(self.output.print(&text)?)
    }

    /// Lists all tables, unless Ctrl-C is pressed first. Once a statement has listened for Ctrl-C, it no longer ends
    /// the process by itself.
    pub(super) async fn tables(&self) -> anyhow::Result<TablesAnswer> {
        let mut interrupt = signal(SignalKind::interrupt())?;
        tokio::select! {
            found = self.client.tables() => Ok(found?),
            _ = interrupt.recv() => Err(Cancelled::Ended.into()),
        }
    }
}

/// `: parse 0.2, plan 0.1, queue 0.0, run 3.4; read 1,234 rows and 12.0 KiB in 12 partitions`
fn stages(statistics: &Statistics) -> String {
    let Statistics { parse_ms, plan_ms, queue_ms, run_ms, partitions, .. } = statistics;
    let mut text = format!(": parse {parse_ms:.1}, plan {plan_ms:.1}, queue {queue_ms:.1}, run {run_ms:.1}");
    if let Some((read, bytes)) = statistics.rows_read.zip(statistics.bytes_read) {
        text.push_str(&format!("; read {} and {} in {partitions} partitions", rows(read), HumanBytes(bytes)));
    }
    text
}

/// `1 row`, `1,234 rows`.
pub(crate) fn rows(count: u64) -> String {
    format!("{} {}", indicatif::HumanCount(count), if count == 1 { "row" } else { "rows" })
}

/// A line on the terminal that says that a statement is still running. Dropping this removes it.
struct RunningIndicator(ProgressBar, tokio::task::JoinHandle<()>);

impl RunningIndicator {
    fn start(began: Instant) -> Self {
        // The bar draws nothing if standard error is not a terminal.
        let bar = ProgressBar::new_spinner();
        let shown = bar.clone();
        let task = tokio::spawn(async move {
            tokio::time::sleep(INDICATOR_DELAY).await;
            if let Ok(style) = ProgressStyle::with_template("{spinner} running for {elapsed}, Ctrl-C cancels") {
                shown.set_style(style);
            }
            shown.set_elapsed(began.elapsed());
            shown.enable_steady_tick(Duration::from_millis(100));
        });
        Self(bar, task)
    }
}

impl Drop for RunningIndicator {
    fn drop(&mut self) {
        self.1.abort();
        self.0.finish_and_clear();
    }
}

#[cfg(test)]
mod tests {
    use raftduck_wire::client::ClientConfig;
    use rustix::process::{Signal, getpid, kill_process};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn ctrl_c_ends_the_wait_for_a_server_that_says_nothing() {
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::new(&format!("http://{}", silent.local_addr().unwrap()), ClientConfig::default()).unwrap();
        let output = Output::open(None).unwrap();
        let session = Session {
            client,
            format: Format::Table,
            output,
            timing: false,
            timeout_ms: None,
            params: Vec::new(),
            settings: Default::default(),
        };
        let ctrl_c = async {
            let connection = silent.accept().await.unwrap();
            kill_process(getpid(), Signal::INT).unwrap();
            connection
        };
        let (tables, _connection) = tokio::join!(session.tables(), ctrl_c);
        assert!(tables.unwrap_err().is::<Cancelled>());
    }

    #[test]
    fn counts_are_grouped_by_thousands() {
        assert_eq!(
            [0, 1, 999, 1000, 1_234_567].map(rows),
            ["0 rows", "1 row", "999 rows", "1,000 rows", "1,234,567 rows"]
        );
    }
}
