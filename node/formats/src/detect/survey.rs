//! Reads a whole text under some options, chunk by chunk, and keeps only what detection needs.

use std::collections::HashMap;
use std::panic::resume_unwind;
use std::thread;

use raftduck_model::{ColumnType, limits};

use super::column::{Column, Reading, Sign};
use super::{Detected, Malformed, Purpose, Request};
use crate::encoding::{self, Evidence};
use crate::error::IngestError;
use crate::format::Format;
use crate::options::{Character, DateFormat, Decimal, ReadOptions};
use crate::parse::cell::Cell;
use crate::parse::notation::Notation;
use crate::parse::{self, RowSink, answer};
use crate::records::{Records, TextFormat};
use crate::unpack::DataFile;

#[derive(Default)]
pub(super) struct Survey<'a> {
    pub columns: Vec<Column<'a>>,
    /// Positions by lower-case name, and whether the column is excluded.
    places: HashMap<(String, bool), usize>,
    pub rows: u64,
    pub empty_rows: u64,
    pub repeated_headers: u64,
    pub header_lines: u64,
    malformed_rows: u64,
    /// The first malformed row, with its chunk.
    pub malformed: Option<(Malformed, Records)>,
    /// The first chunk of TSV in which a quote joins lines that are rows by themselves, and that line.
    joined: Option<(u64, Records)>,
    pub last: Option<Records>,
    pub encoding: Evidence,
    /// Whether the file was read to its end.
    pub is_complete: bool,
}

impl<'a> Survey<'a> {
    pub(super) fn of(file: &DataFile, found: &Detected, request: Request<'a>) -> Result<Self, IngestError> {
        let mut reader = found.chunks(file.input.reader()?).for_survey(request.is_partial);
        let options = reader.body_options();
        let of_chunk = |chunk: Records| Self::of_chunk(chunk, &options, file.sheet.is_some(), request);
        // JSON has one notation. If its beginning keeps to that, exceptions can be left to each body's own detection.
        let may_stop = request.table.is_some()
            && request.purpose != Purpose::Scan
            && found.format != Format::Csv
            && file.input.path().is_some();
        let mut survey = Self { is_complete: !request.is_partial, ..Self::default() };
        thread::scope(|scope| {
            let mut running = std::collections::VecDeque::new();
            let join =
                |thread: thread::ScopedJoinHandle<'_, _>| thread.join().unwrap_or_else(|panic| resume_unwind(panic));
            while let Some(chunk) = reader.next_chunk()? {
                if may_stop && survey.last.is_some() && running.is_empty() && survey.is_standard() {
                    survey.is_complete = false;
                    break;
                }
                if request.threads <= 1 || survey.last.is_none() && may_stop {
                    survey.merge(of_chunk(chunk)?)?;
                    continue;
                }
                running.push_back(thread::Builder::new().spawn_scoped(scope, || of_chunk(chunk))?);
                if let Some(oldest) = (running.len() > request.threads).then(|| running.pop_front()).flatten() {
                    survey.merge(join(oldest)?)?;
                }
            }
            running.into_iter().try_for_each(|thread| survey.merge(join(thread)?))
        })?;
        if let Some(header) = reader.header_alone().filter(|_| survey.last.is_none()) {
            survey.merge(of_chunk(header)?)?;
        }
        survey.encoding.merge(&Evidence::of(reader.preamble()));
        Ok(survey)
    }

    fn of_chunk(
        chunk: Records,
        options: &ReadOptions,
        is_sheet: bool,
        request: Request<'a>,
    ) -> Result<Self, IngestError> {
        let (format, body) = chunk.body();
        let has_numbers =
            |words: &[String]| words.iter().any(|word| word.contains(|digit: char| digit.is_ascii_digit()));
        let has_patterns = options.timestamp_format.is_some()
            || options.time_format.is_some()
            || matches!(options.date_format, Some(DateFormat::Pattern(_)));
        let is_plain = options.decimal != Some(Decimal::Comma)
            && options.epoch.is_none()
            && !has_patterns
            && !has_numbers(&options.null)
            && !has_numbers(&options.missing);
        let reading = Reading {
            notation: Notation(options),
            is_plain,
            is_csv: format == Format::Csv,
            is_sheet,
            infers_all: request.purpose == Purpose::Scan,
            is_literal: format != Format::Csv || request.is_literal(),
        };
        let survey = Self { encoding: Evidence::of(&body), header_lines: chunk.line - 1, ..Self::default() };
        let mut sink = Sink { survey, reading, request, next: 0, error: None };
        parse::fill(format, encoding::lossy(&body, options.encoding).as_bytes(), options, &mut sink)?;
        let Sink { mut survey, error, .. } = sink;
        if chunk.text == TextFormat::Answer {
            for (name, kind) in answer::stated_types(&body) {
                let column = survey.columns.iter_mut().find(|column| Some(&*column.name) == options.column_name(&name));
                column.into_iter().for_each(|column| {
                    column.guess = super::Guess { stated: kind.clone().into(), ..Default::default() }
                });
            }
        }
        survey.malformed =
            error.map(|(row, reason)| (Malformed { row, place: chunk.place(row), reason }, chunk.clone()));
        survey.joined = joined_line(&chunk, survey.columns.len()).map(|line| (line, chunk.clone()));
        Ok(Self { last: Some(chunk), ..survey })
    }

    fn is_standard(&self) -> bool {
        let is_standard = |column: &Column<'_>| {
            column.missing.is_empty() && !column.has(Sign::Decorated) && !column.has(Sign::OrderedDate)
        };
        self.columns.iter().all(is_standard)
    }

    fn merge(&mut self, later: Self) -> Result<(), IngestError> {
        for column in later.columns {
            let place = self.place(&column.name, column.is_excluded, || column.target)?;
            if let Some(known) = self.columns.get_mut(place) {
                known.merge(column);
            }
        }
        if self.last.is_none() {
            self.header_lines = later.header_lines;
        }
        let malformed =
            later.malformed.map(|(first, chunk)| (Malformed { row: self.rows + first.row, ..first }, chunk));
        self.malformed = self.malformed.take().or(malformed);
        self.joined = self.joined.take().or(later.joined);
        self.last = later.last;
        self.rows += later.rows;
        self.empty_rows += later.empty_rows;
        self.repeated_headers += later.repeated_headers;
        self.encoding.merge(&later.encoding);
        Ok(())
    }

    fn place(
        &mut self,
        name: &str,
        is_excluded: bool,
        target: impl Fn() -> Option<&'a ColumnType>,
    ) -> Result<usize, IngestError> {
        // The error names no row: a client that leaves out refused rows would leave out a valid one.
        let refused = |reason| {
            let column = Cell::Text(name).excerpt().trim_matches('"').to_owned();
            Err(IngestError::Unsupported { column, reason })
        };
        // A name can be as long as the body, and is copied several times.
        if name.len() > limits::NAME_BYTES {
            return refused(format!("a column's name has at most {} bytes", limits::NAME_BYTES));
        }
        let key = (name.to_ascii_lowercase(), is_excluded);
        if let Some(place) = self.places.get(&key) {
            return Ok(*place);
        }
        let place = self.columns.len();
        if place == limits::COLUMNS {
            return refused(format!("a table has at most {} columns", limits::COLUMNS));
        }
        self.places.insert(key, place);
        self.columns.push(Column::new(
            name.to_owned(),
            if is_excluded { Some(&ColumnType::Varchar) } else { target() },
            is_excluded,
        ));
        Ok(place)
    }

    /// Looks for an option under which the malformed rows of CSV are none, and adds it to `known`. Returns whether there
    /// is one.
    pub(super) fn mend_syntax(
        &self,
        found: &Detected,
        known: &mut Detected,
        request: Request<'a>,
    ) -> Result<bool, IngestError> {
        if found.format != Format::Csv {
            return Ok(false);
        }
        let base = found.chunks(Box::new(std::io::empty())).body_options();
        let under =
            |chunk: &Records, options: &ReadOptions| Self::of_chunk(chunk.clone(), options, false, request).ok();
        // Elsewhere, a stray quote is damage.
        let may_lack_quotes = base.quote.is_none() && !matches!(found.syntax().separator, b',' | b';');
        if let Some((_, chunk)) = &self.malformed
            && let Some(before) = under(chunk, &base)
        {
            let remedies = [
                (base.escape.is_none(), "escape", "\\", "quotes within cells follow a backslash"),
                (may_lack_quotes && !chunk.header.contains(&b'"'), "quote", "none", "quotes are ordinary text"),
                (base.comment.is_none(), "comment", "#", "lines that begin with # are skipped"),
            ];
            for (_, option, value, note) in remedies.into_iter().filter(|(is_open, ..)| *is_open) {
                let mut options = base.clone();
                options.set(option, value)?;
                let same_names = |after: &Self| {
                    after.columns.iter().map(|column| &column.name).eq(before.columns.iter().map(|column| &column.name))
                };
                if under(chunk, &options).is_some_and(|after| {
                    after.malformed_rows == 0 && after.rows + before.malformed_rows >= before.rows && same_names(&after)
                }) {
                    known.options.set(option, value)?;
                    known.notes.push(format!("{note} (`{option}={value}`)"));
                    return Ok(true);
                }
            }
        }
        if let Some((line, chunk)) = self.joined.as_ref().filter(|_| may_lack_quotes)
            && under(chunk, &ReadOptions { quote: Some(Character(None)), ..base })
                .is_some_and(|after| after.malformed_rows == 0)
        {
            let detail = format!("a quote in line {line} may be ordinary text, or join several lines into one row");
            return Err(IngestError::ambiguous(detail, "quote", ["none", "\""]));
        }
        Ok(false)
    }
}

/// The first record of several lines that each have all cells, in a format that often has no quoting.
fn joined_line(chunk: &Records, width: usize) -> Option<u64> {
    let TextFormat::Csv(syntax) = chunk.text else { return None };
    if matches!(syntax.separator, b',' | b';') || !chunk.data.contains(&syntax.quote?) {
        return None;
    }
    let is_joined = |record: &[u8]| {
        let mut lines = record.split(|byte| matches!(byte, b'\n' | b'\r')).filter(|line| !line.is_empty());
        lines.clone().nth(1).is_some()
            && lines.all(|line| line.split(|byte| *byte == syntax.separator).count() == width)
    };
    chunk
        .record_ranges()
        .find(|range| chunk.data.get(range.clone()).is_some_and(is_joined))
        .map(|range| chunk.slice(range).line)
}

struct Sink<'a, 'o> {
    survey: Survey<'a>,
    reading: Reading<'o>,
    request: Request<'a>,
    /// The column that probably comes next.
    next: usize,
    error: Option<(u64, String)>,
}

impl RowSink for Sink<'_, '_> {
    fn row(&self) -> u64 {
        self.survey.rows + 1
    }

    fn place(&mut self, name: &str, _row: u64) -> Result<usize, IngestError> {
        let loaded = self.reading.notation.0.column_name(name);
        let (name, is_excluded) = (loaded.unwrap_or(name), loaded.is_none());
        let place = match self.survey.columns.get(self.next) {
            Some(column) if column.name == name && column.is_excluded == is_excluded => self.next,
            _ => match self.survey.place(name, is_excluded, || self.request.target(name)) {
                // An existing table refuses such rows one by one.
                Err(_) if self.request.table.is_some() => return Ok(parse::EXCLUDED),
                place => place?,
            },
        };
        self.next = place + 1;
        Ok(place)
    }

    fn tolerates(&mut self, error: &IngestError) -> bool {
        let (IngestError::Syntax { row, reason } | IngestError::Value { row, reason, .. }) = error else {
            return false;
        };
        self.error.get_or_insert_with(|| (*row, reason.clone()));
        self.survey.malformed_rows += 1;
        self.survey.rows = *row;
        true
    }

    fn skipped(&mut self, empty_rows: u64, headers: u64) {
        self.survey.empty_rows += empty_rows;
        self.survey.repeated_headers += headers;
    }

    #[inline]
    fn set(&mut self, place: usize, cell: Cell<'_>) -> Result<(), IngestError> {
        if let Some(column) = self.survey.columns.get_mut(place) {
            column.observe(cell, self.reading);
        }
        Ok(())
    }

    fn next_row(&mut self) -> Result<(), IngestError> {
        self.survey.rows += 1;
        self.next = 0;
        Ok(())
    }
}
