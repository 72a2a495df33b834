//! The child's side of a query process. It denies itself files and connections, opens DuckDB, and limits its memory, in
//! this order.

use std::io::{self, Read, Write};
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use arrow::array::RecordBatch;
use duckdb::Connection;

use super::checked::{CheckedStatements, Reading};
use super::confine::confine;
use super::files::{self, FileDecoder, FileViews};
use super::remote::SharedOutput;
use super::tables::StatementTables;
use super::watchdog::WatchedInput;
use super::{
    ChildError, Head, Statement, VERSION, broken, parquet_file, probe, read_frame, request_tag, response_tag,
    scratch_server, write_frame,
};
use crate::arrow_result::{self, MAX_CACHED_SQL_BYTES, Prepared};
use crate::coalesce::BatchCoalescer;
use crate::error::QueryError;
use crate::fault::is_volume_full;
use crate::instance::{self, InstanceLimits};
use crate::nice;
use crate::profile;
use crate::scratch::local::TableTrial;
use crate::time_zone::ConnectionZone;
use raftduck_rows::batch;

/// DuckDB's share of the process' memory, in percent. The rest is for memory that DuckDB does not count.
const ENGINE_SHARE: u64 = 70;
/// The part of that rest for rows that DuckDB reads through views, in percent of the process' memory. It stays with our
/// allocator when they move into tables.
const VIEWS_SHARE: u64 = 5;

/// The body of the hidden subcommand `query-process`.
///
/// Call it before anything else in the process, since it lowers the process' limits for good.
pub fn run_child(trial: TableTrial) -> ExitCode {
    run_child_with(trial, None)
}

/// The same for a program whose statements may read files.
pub fn run_child_with(trial: TableTrial, decoder: Option<FileDecoder>) -> ExitCode {
    let Ok((tag, head)) = read_frame(&mut io::stdin()) else { return ExitCode::FAILURE };
    let body = move || answer_one(tag, &head, trial, decoder, io::stdin(), io::BufWriter::new(SharedOutput::default()));
    match nice::spawn_for_statements("statement", body).map(thread::JoinHandle::join) {
        Ok(Ok(Ok(()))) => ExitCode::SUCCESS,
        // The parent has closed the pipes, or the process could not start.
        _ => ExitCode::FAILURE,
    }
}

fn answer_one(
    tag: u8,
    head: &[u8],
    trial: TableTrial,
    decoder: Option<FileDecoder>,
    mut input: impl Read + Send,
    mut output: impl Write,
) -> io::Result<()> {
    if tag == request_tag::SCRATCH {
        return scratch_server::serve(head, trial, &mut input, &mut output);
    }
    let result = match tag {
        request_tag::PARQUET => parquet_file::serve(head, &mut input, &mut output),
        request_tag::PROBE => probe::serve(&mut output),
        request_tag::INSPECT => files::inspect(head, decoder, &mut input, &mut output),
        _ => serve(tag, head, decoder, &mut input, &mut output),
    };
    match result {
        Err(ChildError::Io(error)) => return Err(error),
        Err(ChildError::Query(error)) => {
            let (tag, text) = match error {
                QueryError::Statement(text) | QueryError::NotOneSelect(text) => (response_tag::STATEMENT, text),
                QueryError::Memory(text) => (response_tag::MEMORY, text),
                // The process writes only what exceeds its memory.
                QueryError::Store(text) if is_volume_full(&text) || text.contains("failed to offload") => {
                    (response_tag::MEMORY, text)
                }
                other => (response_tag::BROKEN, other.to_string()),
            };
            write_frame(&mut output, tag, text.as_bytes())?;
        }
        Ok(()) => {}
    }
    output.flush()
}

fn serve(
    tag: u8,
    head: &[u8],
    decoder: Option<FileDecoder>,
    input: &mut (impl Read + Send),
    output: &mut impl Write,
) -> Result<(), ChildError> {
    let head: Head = serde_json::from_slice(head).map_err(broken)?;
    if tag != request_tag::HEAD || head.version != VERSION {
        return Err(broken("the request is from another build"));
    }
    let spill = head.spill.as_ref().map(|(folder, bytes)| (folder.as_path(), *bytes));
    let (connection, confinement) = confine(head.memory_bytes, spill.map(|(folder, _)| folder), || {
        let memory_bytes = head.memory_bytes / 100 * ENGINE_SHARE;
        let connection = instance::open(&InstanceLimits { memory_bytes, threads: head.threads, io_threads: 0, spill })?;
        instance::harden(&connection)?;
        Ok::<_, ChildError>(connection)
    })?;
    let views_share = usize::try_from(head.memory_bytes / 100 * VIEWS_SHARE).unwrap_or(usize::MAX);
    let (mut tables, mut checked) = (StatementTables::new(&connection, views_share)?, CheckedStatements::default());
    tables.files = FileViews::new(decoder, head.spill.clone(), head.threads);
    let mut zone = ConnectionZone::default();
    // Runs one statement after the other, until one fails or the parent closes the pipe.
    loop {
        write_frame(output, response_tag::READY, &[])?;
        output.flush()?;
        let (tag, statement) = match read_frame(input) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            read => read?,
        };
        if tag != request_tag::STATEMENT {
            return Err(broken("another frame came before the statement"));
        }
        let statement: Statement = serde_json::from_slice(&statement).map_err(broken)?;
        confinement.watchdog.begin(Duration::from_millis(statement.time_millis), None);
        zone.follow(&connection, &statement.sql)?;
        // This check runs while the statement's rows are being sent.
        let Reading { max_view_rows, scans_once } = checked.check(&connection, &statement.sql)?;
        tables.may_stream = scans_once && spill.is_some();
        let planned = tables.load(
            &statement.sql,
            max_view_rows,
            &mut WatchedInput(&mut *input, &confinement.watchdog),
            output,
        )?;
        if tables.have_replaced_views {
            checked.needs_tables(&statement.sql);
        }
        let reads_files = !tables.files.is_empty();
        if reads_files {
            tables.files.begin()?;
        }
        let answer =
            |mut output: &mut dyn Write| answer_with(&connection, &statement, planned, reads_files, &mut output);
        let is_truncated = match tables.stream.take().zip(spill) {
            Some((stream, spill)) => stream.run(input, output, spill, answer)?,
            None => answer(output).map_err(|error| tables.files.explain(error))?,
        };
        let profile = if tables.is_profiled && !is_truncated { profile::end(&connection).0 } else { Vec::new() };
        write_frame(output, response_tag::END, &[&[u8::from(is_truncated)][..], &profile].concat())?;
        output.flush()?;
        if reads_files {
            return Ok(());
        }
        tables.clear()?;
        confinement.watchdog.end();
    }
}

/// Sends the result's columns and rows. Returns whether it was truncated.
fn answer_with<'a>(
    connection: &'a Connection,
    asked: &Statement,
    planned: Option<Prepared<'a>>,
    reads_files: bool,
    output: &mut impl Write,
) -> Result<bool, ChildError> {
    // Until a flush, no scan can ask for a range.
    let release = |output: &mut dyn Write| if reads_files { output.flush() } else { Ok(()) };
    let mut prepared = planned.map_or_else(|| arrow_result::prepare(connection, &asked.sql), Ok)?;
    let batches = prepared.statement.stream_arrow([])?;
    let schema = arrow_result::schema(&batches.get_schema(), &prepared.kinds);
    write_frame(output, response_tag::SCHEMA, &batch::encode_schema(&schema))?;
    release(output)?;
    let mut coalescer = BatchCoalescer::new(schema, asked.max_rows);
    for batch in batches {
        if let Some(full) = coalescer.add(batch?)? {
            write_rows(output, &full)?;
            release(output)?;
        }
        if coalescer.truncated {
            break;
        }
    }
    if let Some(rest) = coalescer.take()? {
        write_rows(output, &rest)?;
        release(output)?;
    }
    if coalescer.truncated || asked.sql.len() > MAX_CACHED_SQL_BYTES {
        prepared.statement.discard();
    }
    Ok(coalescer.truncated)
}

/// Sends rows in frames of at most the permitted length.
fn write_rows(output: &mut impl Write, rows: &RecordBatch) -> Result<(), ChildError> {
    for piece in batch::Pieces::of(rows) {
        write_frame(output, response_tag::ROWS, &piece.map_err(QueryError::from)?)?;
    }
    Ok(())
}
