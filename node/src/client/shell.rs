//! `raftduck sql`: runs one statement, a file, the statements in a pipe, or an interactive prompt.

use std::io::IsTerminal;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, ensure};
use raftduck_model::ident;
use raftduck_wire::client::Client;
use raftduck_wire::http::{TableInfo, ViewInfo};
use reedline::Signal;
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;
use uuid::Uuid;

use crate::cli::data::{Format, SqlOptions};
use crate::exit::statement::StatementError;
use crate::exit::{self, Cancelled};

mod dot;
mod history;
mod output;
mod prompt;
mod session;
mod settings;
mod split;
mod table;

pub(crate) use output::{Compression, Output};
pub(crate) use session::rows;

use dot::DotCommand;
use session::Session;

/// How long the request that cancels a statement may take, and then the answer of a statement that writes.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the prompt waits for the tables' names, which only completion needs.
const TABLES_TIMEOUT: Duration = Duration::from_secs(1);

/// The command `sql`.
///
/// # Errors
/// If a statement fails. The statements after it are not run, except with `--keep-going`.
pub(crate) async fn run(options: SqlOptions, client: Client) -> anyhow::Result<()> {
    let text = match (options.statement, options.file) {
        (Some(text), _) => Some(text),
        (None, Some(file)) => Some(read(&file)?),
        (None, None) if std::io::stdin().is_terminal() => None,
        (None, None) => Some(std::io::read_to_string(std::io::stdin()).context("cannot read standard input")?),
    };
    let format = options.format.for_spreadsheet(options.spreadsheet)?;
    if let (Format::Xlsx | Format::SpreadsheetCsv, Some(text)) = (format, &text) {
        let queries = session::count_queries(text);
        ensure!(queries <= 1, "a spreadsheet holds the result of one query, not of {queries}: nothing was run");
    }
    // Not opened before the statements are known, since that empties the file.
    let output = Output::open(options.output.as_deref())?;
    let (timing, timeout_ms) = (options.timing, options.timeout.map(|seconds| seconds * 1_000));
    let params = options.params.into_iter().map(Value::String).collect();
    let mut session = Session { client, format, output, timing, timeout_ms, settings: String::new(), params };
    let Some(text) = text else {
        let has_none = options.key.is_none() && session.params.is_empty();
        ensure!(has_none, "--key and --param are for statements in an argument, a file or a pipe, not for the prompt");
        return interactive(session).await;
    };
    let rejected = if options.keep_going {
        run_each(&mut session, &text).await?
    } else {
        run_all(&mut session, &text, options.key).await.map(|()| 0)?
    };
    session.output.finish().context("not all of the output was written")?;
    ensure!(rejected == 0, "{} failed, and all others are done", with_plural(rejected, "statement"));
    Ok(())
}

/// Runs the statements one after the other, and reports those that the server rejects. Returns their number.
async fn run_each(session: &mut Session, text: &str) -> anyhow::Result<usize> {
    let is_rejected = |error: &anyhow::Error| {
        !exit::may_be_written(error)
            && error.downcast_ref::<StatementError>().is_some_and(|error| error.source.code().is_some())
    };
    let mut rejected = 0;
    for statement in &split::statements(text) {
        match run_until_interrupt(session, statement, &Uuid::now_v7().to_string()).await {
            Err(error) if is_rejected(&error) => {
                eprint_line!("raftduck: {}", exit::text(&error));
                rejected += 1;
            }
            done => done?,
        }
    }
    Ok(rejected)
}

fn read(file: &Path) -> anyhow::Result<String> {
    std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))
}

/// Runs statements for another command, each with a timeout of `seconds`. Returns the output.
pub(crate) async fn script(
    client: Client,
    format: Format,
    output: Output,
    seconds: u64,
    text: &str,
) -> anyhow::Result<Output> {
    let timeout_ms = Some(seconds * 1_000);
    let mut session =
        Session { client, format, output, timing: false, timeout_ms, settings: String::new(), params: Vec::new() };
    run_all(&mut session, text, None).await?;
    Ok(session.output)
}

/// Runs the statements one after the other, up to the first that fails. Those that write have idempotency keys that are
/// derived from `key`, or else from a new one, so that all of them can be repeated together.
async fn run_all(session: &mut Session, text: &str, key: Option<String>) -> anyhow::Result<()> {
    let is_safe = key.is_some();
    let key = key.unwrap_or_else(|| Uuid::now_v7().to_string());
    let statements = split::statements(text);
    let mut written = 0;
    for (number, statement) in (1..).zip(&statements) {
        let is_write = !session::is_read_only(statement);
        let own_key = if written == 0 { key.clone() } else { format!("{key}.{written}") };
        if let Err(mut error) = run_until_interrupt(session, statement, &own_key).await {
            if let Some(error) = error.downcast_mut::<StatementError>() {
                error.locate_in(text, statement);
            }
            if statements.len() > 1 {
                error = error.context(format!("statement {number} of {}", statements.len()));
            }
            let what = match written {
                _ if matches!(error.downcast_ref(), Some(Cancelled::TooLate)) => "It is done.",
                _ if is_write && exit::may_be_written(&error) => "It may be done, wholly or in part.",
                0 => return Err(error),
                _ => "The statements before it are done.",
            };
            let advice = format!(
                "{what} If you run the same again, use `raftduck sql --key {key}`:\n  \
                 for 24 hours, nothing is written twice."
            );
            return Err(exit::advise(error, &advice, is_safe));
        }
        written += usize::from(is_write);
    }
    Ok(())
}

/// Runs a statement until it ends or Ctrl-C is pressed, which also cancels it on the server.
async fn run_until_interrupt(session: &mut Session, statement: &str, key: &str) -> anyhow::Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let (client, id) = (session.client.clone(), Uuid::now_v7().to_string());
    let mut running = pin!(session.run(statement, &id, key));
    tokio::select! {
        done = &mut running => return done,
        _ = interrupt.recv() => {}
    }
    // Closing the connection is not enough: a proxy may not pass that on.
    let _ = timeout(CANCEL_TIMEOUT, client.cancel(&id)).await;
    if session::is_read_only(statement) {
        return Err(Cancelled::Ended.into());
    }
    // If the statement writes by now, it continues.
    let is_cancelled = |error: &anyhow::Error| {
        error.downcast_ref::<StatementError>().is_some_and(|error| error.source.code() == Some("cancelled"))
    };
    match timeout(CANCEL_TIMEOUT, running).await {
        Ok(Err(error)) if is_cancelled(&error) => Err(Cancelled::Ended.into()),
        Ok(Err(error)) => Err(error),
        // An error, so that no statement after it is run.
        Ok(Ok(())) => Err(Cancelled::TooLate.into()),
        Err(_) => Err(Cancelled::StillRunning.into()),
    }
}

async fn interactive(mut session: Session) -> anyhow::Result<()> {
    let names = prompt::CompletionNames::default();
    // This also shows at once whether the server answers and accepts the token.
    let tables = session.tables().await?;
    print_line!(
        "Raftduck {}, {}. .help lists the commands.",
        env!("CARGO_PKG_VERSION"),
        with_plural(tables.tables.len(), "table")
    );
    names.set(&tables);
    let mut editor = prompt::editor(names.clone());
    loop {
        // The editor blocks while it waits for keys, so it must not run on a thread of the runtime.
        let (back, line) = tokio::task::spawn_blocking(move || {
            let line = editor.read_line(&prompt::ShellPrompt);
            // Save the history now, since closing the terminal ends this process at once.
            let _ = editor.sync_history();
            (editor, line)
        })
        .await?;
        editor = back;
        let text = match line? {
            Signal::Success(text) => text,
            Signal::CtrlD => return Ok(()),
            _ => continue,
        };
        let done = if dot::is_command(&text) {
            match DotCommand::parse(&text) {
                Ok(DotCommand::Quit) => return Ok(()),
                Ok(dot) => run_dot_command(&mut session, dot).await,
                Err(error) => Err(anyhow::Error::msg(error)),
            }
        } else {
            if split::creates_temporary(&text) {
                eprint_line!("note: temporary objects end with this input: enter it together with what uses them");
            }
            run_all(&mut session, &text, None).await
        };
        match done {
            Err(error) if exit::is_broken_pipe(&error) => return Err(error),
            Err(error) => eprint_line!("{}", exit::text(&error)),
            Ok(()) => {}
        }
        if let Ok(Ok(tables)) = timeout(TABLES_TIMEOUT, session.tables()).await {
            names.set(&tables);
        }
    }
}

async fn run_dot_command(session: &mut Session, dot: DotCommand) -> anyhow::Result<()> {
    match dot {
        DotCommand::Help => session.output.print(dot::HELP)?,
        DotCommand::Tables => {
            let listed = session.tables().await?;
            let text: String = listed.tables.iter().map(summary).chain(listed.views.iter().map(view_summary)).collect();
            session.output.print(&text)?;
        }
        DotCommand::Schema(name) => {
            let tables = session.tables().await?;
            let wanted = |own: &str| name.as_ref().is_none_or(|name| name.eq_ignore_ascii_case(own));
            let views = tables.views.iter().filter(|view| wanted(&view.name)).map(view_definition);
            let text: String =
                tables.tables.iter().filter(|table| wanted(&table.name)).map(definition).chain(views).collect();
            if let Some(name) = name.filter(|_| text.is_empty()) {
                anyhow::bail!("there is no table {name:?}: .tables lists them");
            }
            session.output.print(&text)?;
        }
        DotCommand::Timing(on) => session.timing = on,
        DotCommand::Mode(format) => session.format = format,
        DotCommand::Read(file) => run_all(session, &read(&file)?, None).await?,
        DotCommand::Quit => {}
    }
    Ok(())
}

fn with_plural(count: usize, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}

/// `flights (carrier VARCHAR, …) by carrier`. The last two words are missing if the table has no partition key. For a
/// replicated table, they are `replicated`.
fn summary(table: &TableInfo) -> String {
    let columns: Vec<_> = table.columns.iter().map(|column| format!("{} {}", column.name, column.kind)).collect();
    let by = table.partition_key.as_ref().map(|key| format!(" by {key}")).unwrap_or_default();
    let replicated = if table.replicated { " replicated" } else { "" };
    format!("{} ({}){by}{replicated}\n", table.name, columns.join(", "))
}

fn view_summary(view: &ViewInfo) -> String {
    let columns: Vec<_> = view.columns.iter().map(|column| format!("{} {}", column.name, column.kind)).collect();
    format!("{} ({}) view\n", view.name, columns.join(", "))
}

fn view_definition(view: &ViewInfo) -> String {
    let columns: Vec<_> = view.columns.iter().map(|column| ident::quote(&column.name)).collect();
    format!("CREATE VIEW {} ({}) AS {};\n", view.sql_name, columns.join(", "), view.query)
}

pub(crate) fn sql_name(table: &TableInfo) -> String {
    table.sql_name.clone().unwrap_or_else(|| ident::quote(&table.name).into_owned())
}

/// The statement that creates the table.
pub(crate) fn definition(table: &TableInfo) -> String {
    if let Some(sql) = &table.definition {
        return sql.clone();
    }
    let columns = table.columns.iter().map(|column| {
        let null = if column.nullable { "" } else { " NOT NULL" };
        let default = column.default.as_ref().map(|text| format!(" DEFAULT {text}")).unwrap_or_default();
        format!("    {} {}{default}{null}", ident::quote(&column.name), column.kind)
    });
    let columns = columns.collect::<Vec<_>>().join(",\n");
    let name = sql_name(table);
    let by = table.partition_key.as_ref().map(|key| format!(" PARTITIONED BY ({})", ident::quote(key)));
    let replicated = if table.replicated { " WITH (replicated)" } else { "" };
    format!("CREATE TABLE {name} (\n{columns}\n){}{replicated};\n", by.unwrap_or_default())
}
