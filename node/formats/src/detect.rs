//! Decides how a whole file is read.
//!
//! The beginning of a text shows its layout. Then all of it is surveyed under the options so far. If that reveals more
//! of them, such as the encoding or the decimal mark, the survey is repeated, so a clean file is read once. Options
//! that the user gave never change. Where two readings fit, the error names the option that decides.

mod batches;
mod column;
mod footer;
mod header;
pub(crate) mod infer;
mod json;
mod layout;
mod sample;
mod survey;
mod values;

use std::collections::HashSet;
use std::io::{BufRead, Read};

use raftduck_model::{ColumnType, Table};

use crate::encoding;
use crate::error::IngestError;
use crate::format::Format;
use crate::hive;
use crate::input::Content;
use crate::options::{Character, Charset, Pair, ReadOptions};
use crate::parse::cell::Cell;
use crate::records::{ChunkReader, TextFormat};
use crate::syntax::{self, Syntax};
use crate::unpack::DataFile;
pub use batches::detect_batches;
pub(crate) use column::Guess;
use survey::Survey;

/// How much of a text shows its layout. The longest header fits into it.
const HEAD_BYTES: usize = 1 << 20;

/// What is known before a file is read.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub options: &'a ReadOptions,
    /// The table, if it exists. Its names and types settle much.
    pub table: Option<&'a Table>,
    /// The format that a client has stated.
    pub format: Option<Format>,
    /// The file's path, whose folders may name columns.
    pub path: &'a str,
    /// Whether the file is only the beginning of a text, cut anywhere.
    pub is_partial: bool,
    pub purpose: Purpose,
    pub threads: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The rows go into a table. Only then may the only object of a JSON file be an envelope around them.
    Load,
    /// The file shows the columns of a query, whose other files have to be read in the same way.
    Sample,
    /// A query reads it with those columns. All values are surveyed, for [`Detected::narrowed`].
    Scan,
}

impl<'a> Request<'a> {
    pub fn new(options: &'a ReadOptions, table: Option<&'a Table>) -> Self {
        Self { options, table, format: None, path: "", is_partial: false, purpose: Purpose::Load, threads: 1 }
    }

    /// Whether a program has stated the format. What is valid in it then keeps its standard meaning: every row that
    /// fits is stored, text stays text in a new table, and doubts become notes.
    fn is_literal(&self) -> bool {
        self.format.is_some()
    }

    /// The type of a column, unless it is to be inferred.
    fn target(&self, name: &str) -> Option<&'a ColumnType> {
        match self.table {
            Some(table) => Some(table.column(name).map_or(&ColumnType::Varchar, |(_, column)| &column.kind)),
            None => {
                self.options.given_types().find(|(given, _)| given.eq_ignore_ascii_case(name)).map(|(_, kind)| kind)
            }
        }
    }
}

/// How a file is read, and what it contains.
#[derive(Clone, Debug)]
pub struct Detected {
    /// The format and the options for parsing the file as one body.
    pub format: Format,
    pub options: ReadOptions,
    /// What is skipped or interpreted, for people.
    pub notes: Vec<String>,
    /// The number of rows, if all were surveyed. Otherwise, later rows may need more options.
    pub rows: Option<u64>,
    /// The number of lines above the first row of CSV.
    pub header_lines: u64,
    /// The first row that does not follow the format.
    pub malformed: Option<Malformed>,
    /// The words that it has for missing values. Unless all rows were surveyed, the options lack them.
    pub missing_words: Vec<String>,
    /// The table's columns whose types would change one of the values, and how.
    pub narrowed: Vec<(String, String)>,
    /// The table's columns that the file lacks.
    pub absent: Vec<String>,
    pub(crate) text: Option<TextFormat>,
    pub(crate) is_partial: bool,
    pub(crate) columns: Vec<(String, Guess)>,
}

#[derive(Clone, Debug)]
pub struct Malformed {
    /// The row's number, from 1, and its position for people.
    pub row: u64,
    pub place: String,
    pub reason: String,
}

impl Detected {
    fn new(format: Format, options: &ReadOptions) -> Self {
        let (options, notes, columns) = (options.clone(), Vec::new(), Vec::new());
        Self {
            format,
            options,
            notes,
            rows: None,
            header_lines: 0,
            malformed: None,
            missing_words: Vec::new(),
            narrowed: Vec::new(),
            absent: Vec::new(),
            text: None,
            is_partial: false,
            columns,
        }
    }

    /// Cuts the file's text, which `input` reads decompressed, into bodies.
    pub fn chunks(&self, input: Box<dyn BufRead>) -> ChunkReader<Box<dyn Read>> {
        let text = match self.text {
            Some(TextFormat::Csv(_)) | None => TextFormat::Csv(self.syntax()),
            Some(json) => json,
        };
        ChunkReader::open(input, text, &self.options)
    }

    /// The query parameters for the chunks of the file, whose options are `body`.
    pub fn parameters(&self, mut body: ReadOptions) -> Vec<(&'static str, String)> {
        (body.types, body.member, body.sheet) = (Vec::new(), None, None);
        if self.rows.is_some() {
            return [body.pairs(), vec![("detect", "false".to_owned())]].concat();
        }
        if self.format == Format::Csv {
            // The gateway may still detect notations, but has to find the same rows.
            (body.skip, body.skip_footer, body.header_rows) = (Some(0), Some(0), Some(body.header_row_count()));
            body.escape.get_or_insert(Character(None));
            body.comment.get_or_insert(Character(None));
            body.trim.get_or_insert(false);
            body.skip_empty.get_or_insert(false);
        }
        body.pairs()
    }

    /// The options for people, with the main defaults.
    pub fn dialect(&self, file: &DataFile) -> Vec<(&'static str, String)> {
        let mut options = self.options.clone();
        if self.text.is_some() {
            options.encoding.get_or_insert(Charset(encoding_rs::UTF_8));
        }
        if self.format == Format::Csv {
            (options.quote, options.header_rows) =
                (Some(Character(self.syntax().quote)), Some(options.header_row_count()));
        }
        if file.sheet.is_some() {
            (options.encoding, options.separator, options.quote) = (None, None, None);
        }
        options.pairs()
    }

    /// The name of the file's format, for people.
    pub fn format_name(&self, file: &DataFile) -> &'static str {
        match (file.content, self.text) {
            _ if file.sheet.is_some() => "xlsx",
            (Content::Parquet, _) => "parquet",
            (_, None) => "arrow",
            (_, Some(TextFormat::Csv(_))) => "csv",
            (_, Some(TextFormat::Ndjson)) => "ndjson",
            (_, Some(TextFormat::Array | TextFormat::Answer)) => "json",
        }
    }

    fn syntax(&self) -> Syntax {
        Syntax::of(&self.options, b',')
    }

    /// Adds the columns that the folders' names and the option `set` supply.
    fn with_constants(mut self, file: &DataFile, request: Request<'_>) -> Result<Self, IngestError> {
        let is_own = |name: &str| self.columns.iter().any(|(own, _)| own.eq_ignore_ascii_case(name));
        if let Some(Pair { name, .. }) = self.options.set.iter().find(|pair| is_own(&pair.name)) {
            let reason = format!("`set` names the column {name:?}, which the file has: also set `exclude={name}`");
            return Err(IngestError::Option(reason));
        }
        let folder = request.path.rsplit_once('/').unwrap_or_default().0;
        for Pair { name, value } in hive::columns(&format!("{folder}/{}", file.member)) {
            let Some(name) = request.options.column_name(&name) else { continue };
            if is_own(name) || self.options.set.iter().any(|given| given.name.eq_ignore_ascii_case(name)) {
                continue;
            }
            if request.table.is_some_and(|table| table.column(name).is_none()) {
                self.notes
                    .push(format!("the directories name a column {name:?}, which the table lacks: it is not loaded"));
            } else {
                self.notes.push(format!("the column {name:?} comes from the names of the directories"));
                self.options.set.push(Pair { name: name.to_owned(), value });
            }
        }
        for Pair { name, value } in &self.options.set {
            let kind = infer::infer_type(Cell::Unquoted(value).in_column(None), true);
            // As a number, `1.10` would be the same folder as `1.1`.
            let kind = if kind == infer::InferredType::Double { infer::InferredType::Text } else { kind };
            self.columns.push((name.clone(), Guess { kind, ..Guess::default() }));
        }
        if let Some(table) = request.table {
            let own = HashSet::<_>::from_iter(self.columns.drain(..).map(|(name, _)| name.to_ascii_lowercase()));
            let names = table.columns.iter().map(|column| &column.name);
            self.absent = names.filter(|name| !own.contains(&name.to_ascii_lowercase())).cloned().collect();
            let is_other = |(name, kind): &&(String, ColumnType)| {
                table.column(name).is_none_or(|(_, column)| column.kind != *kind)
            };
            if let Some((name, kind)) = self.options.given_types().find(is_other) {
                let reason =
                    format!("`types={name}={kind}` is for a new table, but the table exists without such a column");
                return Err(IngestError::Option(reason));
            }
        }
        self.notes.splice(0..0, file.notes.iter().cloned());
        Ok(self)
    }
}

/// Detects how a text is read. Arrow has to be in memory; for larger files, see [`detect_batches`].
///
/// # Errors
/// If the file cannot be read, or can be read in several ways.
pub fn detect(file: &DataFile, request: Request<'_>) -> Result<Detected, IngestError> {
    if file.content != Content::Text {
        return batches::detect_in_memory(file, request);
    }
    let head = file.input.head(HEAD_BYTES)?;
    let mut known = Detected { is_partial: request.is_partial, ..Detected::new(Format::Csv, request.options) };
    known.options.encoding = known.options.encoding.or_else(|| encoding::utf_16(&head));
    if file.sheet.is_some() {
        let separator = Some(Character(Some(crate::workbook::SEPARATOR)));
        known.options = ReadOptions {
            separator,
            encoding: None,
            quote: Some(Character(Some(b'"'))),
            escape: None,
            ..known.options
        };
    }
    let (mut found, mut survey) = loop {
        let text = encoding::lossy(&head, known.options.encoding);
        let mut found = known.clone();
        if !json::detect(&text, request, &mut found)? {
            let is_cut = request.is_partial || head.len() == HEAD_BYTES;
            match layout::detect(&text, is_cut, file.sheet.is_some(), request, &mut found) {
                Err(doubt @ IngestError::Ambiguous { option, .. })
                    if request.is_literal() && request.table.is_none() =>
                {
                    known.options.set(option, if option == "skip" { "0" } else { "1" })?;
                    known.notes.push(format!("the first line alone is taken for the header, though {doubt}"));
                    continue;
                }
                decided => decided?,
            }
        }
        let survey = Survey::of(file, &found, request)?;
        // JSON that a program sends is UTF-8 by definition.
        let may_guess = known.options.encoding.is_none() && request.format.is_none_or(|format| format == Format::Csv);
        if let Some((charset, word)) = may_guess.then(|| survey.encoding.guess()).flatten() {
            known.notes.push(format!("it is not UTF-8, and is read with `encoding={charset}`, as in {word:?}"));
            known.options.encoding = Some(charset);
        } else if !survey.mend_syntax(&found, &mut known, request)? {
            break (found, survey);
        }
    };
    if header::are_repetitions_rows(&survey, request, &mut found)? {
        survey = Survey::of(file, &found, request)?;
    }
    if footer::detect(&survey, request.is_literal(), &mut found)? {
        survey = Survey::of(file, &found, request)?;
    }
    let needs_types = request.table.is_none() || request.purpose == Purpose::Scan;
    if values::detect(&survey.columns, file.sheet.is_some(), request, &mut found)? && needs_types {
        survey = Survey::of(file, &found, request)?;
    }
    conclude(survey, request, &mut found);
    if head.trim_ascii().is_empty() {
        if request.format == Some(Format::Csv) {
            return Err(IngestError::File("the body has no header row with column names".to_owned()));
        }
        found.notes.push("it is empty".to_owned());
    }
    let has_one_line = syntax::end_of_line(&head) == head.len() && !matches!(head.last(), Some(b'\n' | b'\r'));
    if request.format == Some(Format::Csv) && request.table.is_none() && found.rows == Some(0) && has_one_line {
        // With `-d`, curl makes one long header of a file.
        let reason = "the body has no rows and no line end; with curl, send a file by --data-binary instead of -d";
        return Err(IngestError::File(reason.to_owned()));
    }
    found.with_constants(file, request)
}

/// Records what the last survey has found.
fn conclude(mut survey: Survey<'_>, request: Request<'_>, found: &mut Detected) {
    if request.options.skip_empty.is_none() {
        let (count, skips) =
            (survey.empty_rows, found.syntax().skip_empty && are_empty_rows_padding(&survey, request, found));
        found.options.skip_empty = (skips && (count > 0 || !survey.is_complete)).then_some(true);
        if count > 0 && skips {
            found.notes.push(format!("rows without any value are skipped: {count} (`skip_empty=false` keeps them)"));
        } else if count > 0 {
            found.notes.push(format!("rows without any value are loaded: {count} (`skip_empty=true` skips them)"));
            survey.rows += count;
        }
    }
    for name in &request.options.exclude {
        if survey.is_complete && !survey.columns.iter().any(|column| column.name.eq_ignore_ascii_case(name)) {
            found.notes.push(format!("`exclude={name}` names none of its own columns"));
        }
    }
    found.missing_words.clone_from(&found.options.missing);
    if !survey.is_complete {
        // Later rows may have more such words, and a given list would end the search for them.
        found.options.missing.clone_from(&request.options.missing);
    }
    let is_csv = found.format == Format::Csv;
    if let [only] = survey.columns.as_slice()
        && is_csv
        && survey.malformed.is_none()
        && survey.last.is_some_and(|last| last.data.ends_with(b"\n\n") || last.data.ends_with(b"\n\r\n"))
    {
        found.notes.push(format!("the blank lines at its end are rows in which {:?} is NULL", only.name));
    }
    for (place, column) in survey.columns.into_iter().enumerate() {
        // A separator at the end of each line, or a margin of a sheet.
        let is_unnamed = is_csv && column.name == format!("column{place}") && found.options.header_row_count() > 0;
        let is_wanted = request.table.map_or(request.is_literal(), |table| table.column(&column.name).is_some());
        if is_unnamed && !is_wanted && column.values == 0 && survey.is_complete && survey.rows > 0 {
            found.notes.push(format!("column {} has neither a name nor values, and is left out", place + 1));
            found.options.exclude.push(column.name);
        } else if !column.is_excluded {
            found.notes.extend(values::remarks(&column, &found.options));
            found.narrowed.extend(values::narrowing(&column).map(|how| (column.name.clone(), how)));
            let guess = column.final_guess();
            found.columns.push((column.name, guess));
        }
    }
    found.rows = survey.is_complete.then_some(survey.rows);
    found.header_lines = survey.header_lines;
    found.malformed = survey.malformed.map(|(first, _)| first);
}

/// Whether rows of separators only are a spreadsheet's blank rows. Databases write a row of NULLs in the same way.
fn are_empty_rows_padding(survey: &Survey<'_>, request: Request<'_>, found: &Detected) -> bool {
    let ends_with_several = survey.last.as_ref().is_some_and(|last| {
        let lines = last.data.rsplit(|byte| matches!(byte, b'\n' | b'\r')).filter(|line| !line.is_empty());
        lines.take(2).filter(|line| found.syntax().is_blank(line)).count() == 2
    });
    let has_title = found.options.skip.is_some_and(|lines| lines > 0);
    has_title || !request.is_literal() && (ends_with_several || found.syntax().separator == b';')
}
