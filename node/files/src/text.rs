//! CSV and JSON, which are detected and parsed as for COPY. Their columns are inferred from a sample.

mod download;

use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;

use arrow::array::RecordBatch;
use parking_lot::Mutex;
use raftduck_duckdb::RemoteFiles;
use raftduck_duckdb::source_scan::{Batches, Scan};
use raftduck_formats::{
    DataFile, Detected, Format as BodyFormat, IngestError, MESSAGE_BYTES, MemoryReserver, NewTable, Request, detect,
    read_within,
};
use raftduck_model::{Column, ColumnType, Table};

use self::download::{Download, SAMPLE_BYTES};
use crate::options::{Format, Options};
use crate::selection::Selection;
use crate::set::{Failure, FileSet, Schema};

/// Small files are sampled until there are so many, or until they have the bytes of one sample.
const SAMPLE_FILES: usize = 10;
const MAX_NOTES: usize = 20;
/// What a row is assumed to take, for the estimate of their number.
const ROW_BYTES: u64 = 100;
/// Nested values are parsed recursively.
const PARSER_STACK_BYTES: usize = 4 << 20;

pub(crate) fn inspect(set: &FileSet, remote: &RemoteFiles) -> Result<Schema, String> {
    let (options, dialect) = (&set.options, set.options.dialect()?);
    let rows = set.files.iter().map(|file| file.size / ROW_BYTES + 1).sum();
    if !options.columns.is_empty() {
        return Ok(Schema { stored: options.columns.clone(), rows, ..Schema::default() });
    }
    let (mut table, mut notes, mut sampled) = (NewTable::default(), Vec::new(), Vec::new());
    for file in 0..set.files.len() {
        let is_enough = sampled.len() >= SAMPLE_FILES || sampled.iter().sum::<u64>() >= SAMPLE_BYTES;
        if is_enough && !options.union_by_name && !options.surveys_all {
            break;
        }
        set.with_file(file, || {
            let download = Download { remote, file, size: set.size(file), dialect: &dialect, spilled: &Arc::default() };
            let texts = if options.surveys_all { download.whole()? } else { download.sample()? };
            for text in &texts.files {
                let request = Request { is_partial: texts.is_partial, ..Request::new(&dialect, None) };
                let mut found = detected(text, options, request)?;
                table.add(&mut found)?;
                found.notes.retain(|note| notes.len() < MAX_NOTES && !notes.contains(note));
                notes.append(&mut found.notes);
                sampled.push(set.size(file));
            }
            Ok(())
        })?;
    }
    let mut stored = table.finish("", &dialect, &mut notes).map_err(|error| error.to_string())?.columns;
    if options.all_varchar {
        stored = stored.into_iter().map(|column| Column::new(column.name, ColumnType::Varchar)).collect();
    }
    if stored.is_empty() {
        return Err("the files have no columns: set columns = {'name': 'TYPE'}".to_owned());
    }
    Ok(Schema { stored, rows, notes, ..Schema::default() })
}

fn detected(text: &DataFile, options: &Options, request: Request<'_>) -> Result<Detected, Failure> {
    let is_csv = options.format == Format::Csv;
    let found = detect(text, Request { format: is_csv.then_some(BodyFormat::Csv), ..request })?;
    match (found.format_name(text), options.is_array) {
        ("csv" | "xlsx", _) if !is_csv => Err("it is not JSON".into()),
        ("json", Some(false)) | ("ndjson", Some(true)) => {
            Err("it is JSON of another format than the option says".into())
        }
        _ => Ok(found),
    }
}

pub(crate) struct TextScan {
    selection: Arc<Selection>,
    files: Mutex<std::vec::IntoIter<usize>>,
}

impl TextScan {
    pub(crate) fn new(selection: Arc<Selection>) -> Self {
        Self { files: Mutex::new(selection.needed_files().into_iter()), selection }
    }
}

impl Scan for TextScan {
    fn threads(&self) -> usize {
        self.files.lock().len().clamp(1, self.selection.files.remote.threads().max(1))
    }

    /// A file's reader cannot move between DuckDB's threads, so it has one of its own.
    fn next(&self) -> Result<Option<Batches>, String> {
        let Some(file) = self.files.lock().next() else { return Ok(None) };
        let (selection, (rows, received)) = (Arc::clone(&self.selection), sync_channel(0));
        let parse = move || {
            if let Err(error) = selection.files.set.with_file(file, || read(&selection, file, &rows)) {
                // The scan may have ended already.
                let _ = rows.send(Err(error));
            }
        };
        let started = thread::Builder::new().name("parse".into()).stack_size(PARSER_STACK_BYTES).spawn(parse);
        started.map_err(|error| format!("no thread can be started to parse a file: {error}"))?;
        Ok(Some(Box::new(received.into_iter())))
    }
}

fn read(selection: &Selection, file: usize, rows: &SyncSender<Result<RecordBatch, String>>) -> Result<(), Failure> {
    let (files, set) = (&selection.files, &selection.files.set);
    let table = Table { name: "sample".to_owned(), columns: set.schema.stored.clone(), ..Table::default() };
    // The limit is that of the process.
    let (dialect, room): (_, MemoryReserver) = (set.options.dialect()?, Arc::new(|_| Ok(())));
    let (remote, size, spilled) = (&files.remote, set.size(file), &files.spilled);
    let texts = Download { remote, file, size, dialect: &dialect, spilled }.whole()?;
    for text in &texts.files {
        let found = detected(text, &set.options, Request::new(&dialect, Some(&table)))?;
        let mut chunks = found.chunks(text.input.reader()?);
        while let Some(records) = chunks.next_chunk()? {
            let (format, body) = records.body();
            let parsed = read_within(format, &body, &chunks.body_options(), &table, MESSAGE_BYTES, &room);
            let parsed = parsed.map_err(|error| explained(&error, &set.options, &|row| records.place(row)))?;
            if rows.send(Ok(selection.complete(file, &parsed)?)).is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// `place` tells where a row of the chunk is in the file.
fn explained(error: &IngestError, options: &Options, place: &dyn Fn(u64) -> String) -> String {
    let (row, is_of_sample) = match error {
        IngestError::Several { first, .. } => return explained(first, options, place),
        IngestError::Value { row, .. } | IngestError::UnknownColumn { row, .. } => (*row, true),
        IngestError::Syntax { row, .. } | IngestError::Null { row, .. } => (*row, false),
        _ => return error.to_string(),
    };
    let is_inferred = is_of_sample && options.columns.is_empty() && !options.surveys_all;
    let advice = if is_inferred { "; the columns are those of a sample: set sample_size = -1, or types" } else { "" };
    let place = if row == 0 { "its header".to_owned() } else { place(row) };
    error.to_string().replacen(&format!("row {row}"), &place, 1) + advice
}
