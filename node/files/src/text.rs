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
    DataFile, Detected, IngestError, MESSAGE_BYTES, MemoryReserver, NewTable, Purpose, ReadOptions, Request, detect,
    read_within,
};
use raftduck_model::{Column, ColumnType, Table};

use self::download::{Download, SAMPLE_BYTES};
use crate::dialect::{Dialect, HEADER_ROWS, NOTATIONS, skips_lines};
use crate::options::{Format, Options};
use crate::selection::Selection;
use crate::set::{Failure, FileSet, Schema};

/// Small files are sampled until there are so many, or until they have the bytes of one sample.
const SAMPLE_FILES: usize = 10;
const SAMPLE_ADVICE: &str = "; the columns are those of a sample: set sample_size = -1, or types";
const MAX_NOTES: usize = 20;
/// What a row is assumed to take, for the estimate of their number.
const ROW_BYTES: u64 = 100;
/// Nested values are parsed recursively.
const PARSER_STACK_BYTES: usize = 4 << 20;

pub(crate) fn inspect(set: &FileSet, remote: &RemoteFiles) -> Result<Schema, String> {
    let (options, mut survey) = (&set.options, Survey::new(Dialect::default(), Vec::new()));
    let mut file = 0;
    while file < set.files.len() && (!survey.is_enough() || options.union_by_name || options.surveys_all) {
        match survey.add(set, remote, file)? {
            // The texts before it were read without what it has settled.
            Some(notes) if survey.sizes.len() > 1 => (survey, file) = (Survey::new(survey.dialect, notes), 0),
            _ => file += 1,
        }
    }
    let Survey { table, dialect, mut notes, doubt, .. } = survey;
    doubt.map_or(Ok(()), Err)?;
    let mut stored = options.columns.clone();
    if stored.is_empty() {
        stored = table.finish("", &options.dialect()?, &mut notes).map_err(|error| error.to_string())?.columns;
    }
    if options.all_varchar {
        stored = stored.into_iter().map(|column| Column::new(column.name, ColumnType::Varchar)).collect();
    }
    if stored.is_empty() {
        return Err("the files' sample has no columns: set columns = {'name': 'TYPE'}, or sample_size = -1".to_owned());
    }
    let rows = set.files.iter().map(|file| file.size / ROW_BYTES + 1).sum();
    Ok(Schema { stored, dialect, rows, notes, ..Schema::default() })
}

/// What the sampled files show.
struct Survey {
    table: NewTable,
    dialect: Dialect,
    notes: Vec<String>,
    /// An error that a later file may resolve, by showing that there is no header.
    doubt: Option<String>,
    sizes: Vec<u64>,
}

impl Survey {
    fn new(dialect: Dialect, notes: Vec<String>) -> Self {
        Self { table: NewTable::with_zones(), dialect, notes, doubt: None, sizes: Vec::new() }
    }

    fn is_enough(&self) -> bool {
        self.sizes.len() >= SAMPLE_FILES || self.sizes.iter().sum::<u64>() >= SAMPLE_BYTES
    }

    /// Returns the file's notes if it settles more of the dialect.
    fn add(&mut self, set: &FileSet, remote: &RemoteFiles, file: usize) -> Result<Option<Vec<String>>, String> {
        let (options, size) = (&set.options, set.size(file));
        let given = (!options.columns.is_empty()).then(|| table_of(&options.columns));
        set.with_file(file, || {
            let download = Download { remote, file, size, dialect: &options.dialect()?, spilled: &Arc::default() };
            let texts = if options.surveys_all { download.whole()? } else { download.sample()? };
            let mut settling = None;
            for text in &texts.files {
                self.sizes.push(size);
                let mut dialect = self.dialect.options(options)?;
                let mut found = match detect_sample(text, &mut dialect, given.as_ref(), texts.is_partial) {
                    Err(doubt @ IngestError::Ambiguous { option: HEADER_ROWS, .. }) => {
                        self.doubt.get_or_insert_with(|| set.error(file, doubt.into()));
                        continue;
                    }
                    found => of_format(found?, text, options)?,
                };
                if self.dialect.learn(&dialect, &found)? {
                    settling = Some(found.notes.clone());
                }
                let known = self.table.column_count();
                self.table.add(&mut found)?;
                let may_differ = options.union_by_name || options.format == Format::Json || known == 0;
                if !may_differ && self.table.column_count() > known {
                    let advice =
                        "it has a column that the first file lacks: set union_by_name = true, or header = false";
                    self.doubt.get_or_insert_with(|| set.error(file, advice.into()));
                }
                self.add_notes(skips_lines(&dialect, &found), found.notes);
            }
            Ok(settling)
        })
    }

    /// Clients see only the first few, so skipped lines come first, and notes that differ only in numbers count as one.
    fn add_notes(&mut self, skips_lines: bool, mut notes: Vec<String>) {
        let words = |note: &str| note.replace(|it: char| it.is_ascii_digit(), "");
        notes.retain(|note| self.notes.iter().all(|known| words(known) != words(note)));
        let place = if skips_lines { 0 } else { self.notes.len() };
        self.notes.splice(place..place, notes);
        self.notes.truncate(MAX_NOTES);
    }
}

/// Adds any choice to the options where a notation is in doubt, since only the types count here. Another file may settle
/// it, or make the column one of texts. Otherwise, reading the file fails.
fn detect_sample(
    text: &DataFile,
    options: &mut ReadOptions,
    table: Option<&Table>,
    is_partial: bool,
) -> Result<Detected, IngestError> {
    let found = |options: &ReadOptions| {
        detect(text, Request { is_partial, purpose: Purpose::Sample, ..Request::new(options, table) })
    };
    for _ in NOTATIONS {
        match found(options) {
            Err(IngestError::Ambiguous { option, choices, .. }) if NOTATIONS.contains(&option) => {
                options.set(option, choices.first().map_or("", String::as_str))?;
            }
            decided => return decided,
        }
    }
    found(options)
}

fn table_of(columns: &[Column]) -> Table {
    Table { name: "sample".to_owned(), columns: columns.to_vec(), ..Table::default() }
}

/// Fails unless the text has the format that the call says.
fn of_format(found: Detected, text: &DataFile, options: &Options) -> Result<Detected, Failure> {
    match (found.format_name(text), options.format, options.is_array) {
        ("csv" | "xlsx", Format::Json, _) => Err("it is not JSON".into()),
        ("json" | "ndjson", Format::Csv, _) => Err("it is JSON: use read_json".into()),
        ("json", _, Some(false)) | ("ndjson", _, Some(true)) => {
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
    let table = table_of(&set.schema.stored);
    // The limit is that of the process.
    let (dialect, room): (_, MemoryReserver) = (set.schema.dialect.options(&set.options)?, Arc::new(|_| Ok(())));
    let (remote, size, spilled) = (&files.remote, set.size(file), &files.spilled);
    let texts = Download { remote, file, size, dialect: &dialect, spilled }.whole()?;
    for text in &texts.files {
        let request = Request { purpose: Purpose::Scan, ..Request::new(&dialect, Some(&table)) };
        let found = of_format(detect(text, request)?, text, &set.options)?;
        set.schema.dialect.check(&dialect, &found)?;
        let is_inferred = |name: &str| {
            set.options.columns.is_empty() && !dialect.given_types().any(|(given, _)| given.eq_ignore_ascii_case(name))
        };
        // Such a file is still parsed, since an error of the parser has the line.
        let narrowed = found.narrowed.iter().find(|(name, _)| is_inferred(name));
        let has_all = set.options.format == Format::Csv && !set.options.union_by_name && found.rows != Some(0);
        if let Some(name) = found.absent.first().filter(|_| has_all) {
            return Err(format!("it lacks the column {name:?} of the first file: set union_by_name = true").into());
        }
        let mut chunks = found.chunks(text.input.reader()?);
        while let Some(records) = chunks.next_chunk()? {
            let (format, body) = records.body();
            let parsed = read_within(format, &body, &chunks.body_options(), &table, MESSAGE_BYTES, &room);
            let parsed = parsed.map_err(|error| explained(&error, &set.options, &|row| records.place(row)))?;
            if narrowed.is_none() && rows.send(Ok(selection.complete(file, &parsed)?)).is_err() {
                return Ok(());
            }
        }
        if let Some((name, how)) = narrowed {
            return Err(format!("column {name:?}: {how}{SAMPLE_ADVICE}").into());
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
    let advice = if is_inferred { SAMPLE_ADVICE } else { "" };
    let place = if row == 0 { "its header".to_owned() } else { place(row) };
    error.to_string().replacen(&format!("row {row}"), &place, 1).replacen("table \"sample\"", "the sample", 1) + advice
}
