//! Splits text between its records, so that each chunk can be loaded by itself.

use std::io::{BufRead, BufReader, ErrorKind, Read};
use std::ops::Range;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::encoding::{self, Decoded};
use crate::error::IngestError;
use crate::format::Format;
use crate::json_path::rows_at;
use crate::options::ReadOptions;
use crate::parse::csv;
use crate::repeated_header::RepeatedHeader;
use crate::syntax::{self, BYTE_ORDER_MARK, Syntax, Tokenizer, line_count};

/// The size at which a chunk is cut. The keys by which a repeated load is recognised depend on it: with another value,
/// earlier loads would not be recognised.
const CHUNK_BYTES: usize = 4 << 20;
/// The longest allowed record, which is less than one request may contain.
const RECORD_BYTES: usize = 60 << 20;
/// The size of the chunks of a survey, which fit into the processor's cache.
const SURVEY_BYTES: usize = 1 << 20;
/// How far is read ahead, so that no chunk contains a line of the footer.
const FOOTER_BYTES: usize = 1 << 20;

/// A text format, which determines where records end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TextFormat {
    /// A record ends with its line.
    Ndjson,
    /// Like NDJSON. The lines are the elements of an array, or objects, and not the file's.
    Array,
    /// A statement's answer in the gateway's JSON: one line with all rows.
    Answer,
    /// A record ends with its line, except within quotes.
    Csv(Syntax),
}

impl TextFormat {
    /// The position of a line in the file, for people.
    fn place(self, line: u64) -> String {
        format!("{} {line}", if self == Self::Array { "row" } else { "line" })
    }

    /// The length of the record at the beginning of `data`, with its line end. None if the record is incomplete.
    fn end_of_record(self, data: &[u8]) -> Option<usize> {
        match self {
            Self::Csv(syntax) => syntax.end_of_record(data),
            _ => memchr::memchr(b'\n', data).map(|at| at + 1),
        }
    }

    /// The ranges of the complete records.
    fn records(self, data: &[u8]) -> impl Iterator<Item = Range<usize>> {
        let mut end = 0;
        std::iter::from_fn(move || {
            let start = end;
            end += self.end_of_record(data.get(start..)?)?;
            Some(start..end)
        })
    }

    /// The end of a record at or before `at`, found without reading all records if each of them is a line.
    fn boundary_before(self, data: &[u8], at: usize) -> usize {
        let data = data.get(..at).unwrap_or(data);
        let quote = if let Self::Csv(syntax) = self { syntax.quote.or(syntax.escape) } else { None };
        let unquoted = quote.and_then(|quote| data.get(..memchr::memchr(quote, data)?)).unwrap_or(data);
        memchr::memrchr(b'\n', unquoted).map_or(0, |end| end + 1)
    }
}

/// Some records of a text.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Records {
    pub text: TextFormat,
    /// For CSV, the header with its line end, and with the line before it that states the separator, if there is one.
    pub header: Bytes,
    pub data: Bytes,
    /// The number of the first line, from 1.
    pub line: u64,
    /// In CSV with one column, an empty line is a value: NULL.
    pub has_one_column: bool,
    /// Whether lines that repeat the header are no records.
    pub skips_headers: bool,
}

impl Records {
    /// The records as the body of a request, to be read by [`ChunkReader::body_options`].
    pub fn body(&self) -> (Format, Bytes) {
        match self.text {
            TextFormat::Csv(_) => (Format::Csv, [&self.header[..], &self.data[..]].concat().into()),
            TextFormat::Answer => (Format::Json, self.data.clone()),
            TextFormat::Ndjson | TextFormat::Array => (Format::Ndjson, self.data.clone()),
        }
    }

    fn all_ranges(&self, text: TextFormat) -> impl Iterator<Item = Range<usize>> {
        let mut start = 0;
        std::iter::from_fn(move || {
            let rest = self.data.get(start..).filter(|rest| !rest.is_empty())?;
            let place = start..start + text.end_of_record(rest).unwrap_or(rest.len());
            start = place.end;
            Some(place)
        })
    }

    /// Each record's range in `data`. Blank lines and repeated headers are no records, as for the parser.
    pub fn record_ranges(&self) -> impl Iterator<Item = Range<usize>> {
        let header = match self.text {
            TextFormat::Csv(syntax) if self.skips_headers => {
                RepeatedHeader::of(&String::from_utf8_lossy(&self.header), syntax)
            }
            _ => RepeatedHeader::default(),
        };
        self.all_ranges(self.text).filter(move |place| {
            let record = self.data.get(place.clone()).unwrap_or_default();
            let is_header = |syntax| header.skip(&mut Tokenizer::new(&String::from_utf8_lossy(record), syntax)) > 0;
            match self.text {
                TextFormat::Csv(syntax) if self.skips_headers && is_header(syntax) => false,
                TextFormat::Csv(syntax) if self.has_one_column => !syntax.is_comment(record),
                TextFormat::Csv(syntax) => !syntax.is_blank(record),
                // The parser ignores the mark before the first line.
                _ => {
                    let record = record.strip_prefix(BYTE_ORDER_MARK).filter(|_| place.start == 0).unwrap_or(record);
                    !str::from_utf8(record).is_ok_and(|line| line.trim().is_empty())
                }
            }
        })
    }

    /// The first record as RFC 4180 delimits it. It identifies the chunk, whatever else any release detects.
    pub fn identifying_record(&self) -> Bytes {
        let has_text = |place: &Range<usize>| !matches!(self.data.get(place.start), Some(b'\r' | b'\n'));
        let first = match self.text {
            TextFormat::Csv(syntax) => {
                let mut records = self.all_ranges(TextFormat::Csv(Syntax::standard(syntax.separator)));
                records.find(|place| self.has_one_column || has_text(place))
            }
            _ => self.record_ranges().next(),
        };
        self.data.slice(first.unwrap_or_default())
    }

    /// The position in the file of the record with this number, from 1, for people.
    pub fn place(&self, row: u64) -> String {
        let record = (1..).zip(self.record_ranges()).find(|(number, _)| *number == row);
        self.text.place(record.map_or(self.line, |(_, range)| self.slice(range).line))
    }

    /// The records in `range` of `data`.
    pub fn slice(&self, range: Range<usize>) -> Self {
        let line = self.line + line_count(self.data.get(..range.start).unwrap_or_default());
        Self { line, data: self.data.slice(range), ..self.clone() }
    }
}

/// Reads a text in chunks. They have the file's own bytes wherever possible, so that each release sends the same bodies.
pub struct ChunkReader<R> {
    input: R,
    options: ReadOptions,
    /// The next chunk, without its data.
    next: Records,
    /// The beginning of the skipped lines.
    preamble: Vec<u8>,
    buffer: Vec<u8>,
    chunk_bytes: usize,
    is_partial: bool,
    has_begun: bool,
    at_end: bool,
}

impl ChunkReader<Box<dyn Read>> {
    pub(crate) fn open(mut input: Box<dyn BufRead>, text: TextFormat, options: &ReadOptions) -> Self {
        let mut options = options.clone();
        // In other encodings, a part of a character can look like a separator.
        if let Some(charset) =
            options.encoding.take_if(|charset| !charset.0.is_single_byte() && charset.0 != encoding_rs::UTF_8)
        {
            input = Box::new(BufReader::new(Decoded::new(input, charset)));
        }
        if matches!(text, TextFormat::Csv(_) | TextFormat::Ndjson) {
            return Self::new(input, text, options);
        }
        // An error recurs when the rows are read.
        let _ = (0..options.skip.take().unwrap_or(0)).find(|_| !matches!(input.skip_until(b'\n'), Ok(1..)));
        Self::new(rows_at(input, options.json_path.as_deref().unwrap_or_default()), text, options)
    }
}

impl<R: Read> ChunkReader<R> {
    fn new(input: R, text: TextFormat, options: ReadOptions) -> Self {
        let next = Records {
            text,
            header: Bytes::new(),
            data: Bytes::new(),
            line: 1,
            has_one_column: false,
            skips_headers: false,
        };
        let (preamble, buffer, chunk_bytes) = (Vec::new(), Vec::new(), CHUNK_BYTES);
        Self { input, options, next, preamble, buffer, chunk_bytes, is_partial: false, has_begun: false, at_end: false }
    }

    /// For chunks that are not sent. If the text `is_partial`, its incomplete last record is left out.
    pub(crate) fn for_survey(self, is_partial: bool) -> Self {
        Self { chunk_bytes: SURVEY_BYTES, is_partial, ..self }
    }

    /// The given names, if they can be written as a header of the file's own kind.
    fn header_line(&self) -> Option<&str> {
        let names = self.options.header.as_deref().filter(|_| self.options.header_row_count() == 0)?;
        let TextFormat::Csv(syntax) = self.next.text else { return None };
        let is_alike = syntax::separator(names.as_bytes()).0 == syntax.separator
            && (syntax.quote == Some(b'"') || !names.contains('"'));
        (is_alike && (names.is_ascii() || self.options.encoding.is_none())).then_some(names)
    }

    /// The options by which the body of each chunk is read.
    pub fn body_options(&self) -> ReadOptions {
        let mut options = self.options.clone();
        if self.header_line().is_some() {
            (options.header, options.header_rows) = (None, None);
        }
        ReadOptions {
            skip: None,
            skip_footer: None,
            json_path: None,
            sheet: None,
            member: None,
            types: Vec::new(),
            ..options
        }
    }

    pub(crate) fn preamble(&self) -> &[u8] {
        &self.preamble
    }

    /// A chunk without rows, if a header was read.
    pub(crate) fn header_alone(&self) -> Option<Records> {
        (!self.next.header.is_empty()).then(|| self.next.clone())
    }

    /// The next chunk. None at the end.
    pub fn next_chunk(&mut self) -> Result<Option<Records>, IngestError> {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.skip_lines()?;
            if let TextFormat::Csv(syntax) = self.next.text {
                self.read_header(syntax)?;
            }
        }
        let (end, chunk) = (self.fill()?, self.next.clone());
        Ok((end > 0).then(|| Records { data: self.take(end), ..chunk }))
    }

    fn skip_lines(&mut self) -> Result<(), IngestError> {
        while let Ok(left @ 1..) = u32::try_from(u64::from(self.options.skip.unwrap_or(0)) + 1 - self.next.line) {
            self.read(self.chunk_bytes)?;
            // The rest of a line end may not be read yet.
            let known = self.buffer.strip_suffix(b"\r").filter(|_| !self.at_end).unwrap_or(&self.buffer);
            let lines = self.take(syntax::end_of_lines(known, left));
            if lines.is_empty() {
                break;
            } else if self.preamble.is_empty() {
                self.preamble = lines.to_vec();
            }
        }
        Ok(())
    }

    /// Reads the header, which begins at the first record that is not blank.
    fn read_header(&mut self, syntax: Syntax) -> Result<(), IngestError> {
        let mut header = self.header_line().map(|names| format!("{names}\n").into_bytes()).unwrap_or_default();
        let mut rows = self.options.header_row_count();
        while self.fill()? > 0 {
            let mark = if self.buffer.starts_with(BYTE_ORDER_MARK) { BYTE_ORDER_MARK.len() } else { 0 };
            if rows == 0 {
                self.buffer.drain(..mark);
                break;
            }
            let start = mark + syntax::separator(self.buffer.get(mark..).unwrap_or_default()).1;
            let rest = self.buffer.get(start..).unwrap_or_default();
            let is_blank = |record: &Range<usize>| rest.get(record.clone()).is_some_and(|line| syntax.is_blank(line));
            if syntax.is_blank(rest) {
                self.take(
                    start
                        + self.next.text.records(rest).take_while(is_blank).last().map_or(rest.len(), |last| last.end),
                );
                continue;
            }
            let end = syntax
                .end_of_record(rest)
                .or_else(|| syntax.end_of_record(&[rest, b"\n"].concat()).map(|_| rest.len()));
            // Otherwise all rows would become part of the header, and none would be loaded.
            let end = end.ok_or_else(|| {
                IngestError::File(format!("line {}: a quote in the header is not closed", self.next.line))
            })?;
            header.extend_from_slice(&self.take(start + end));
            rows -= 1;
            if rows == 0 {
                break;
            }
        }
        let names = csv::header(&encoding::lossy(&header, self.options.encoding), &self.body_options())
            .map(|(names, _)| names.len());
        (self.next.has_one_column, self.next.header) = (names == Ok(1), header.into());
        // Without the option, either the text has no repeated header, or a gateway detects those of each chunk.
        let is_detected = !self.next.has_one_column && self.options.header_row_count() > 0;
        self.next.skips_headers = self.options.skip_headers.unwrap_or(is_detected);
        Ok(())
    }

    fn take(&mut self, end: usize) -> Bytes {
        let rest = self.buffer.split_off(end);
        self.next.line += line_count(&self.buffer);
        Bytes::from(std::mem::replace(&mut self.buffer, rest))
    }

    /// Reads until the buffer has `wanted` bytes, or the rest of the text without its footer.
    fn read(&mut self, wanted: usize) -> Result<(), IngestError> {
        let footer = self.options.skip_footer.filter(|lines| *lines > 0 && !self.is_partial);
        let wanted = wanted + footer.map_or(0, |_| FOOTER_BYTES);
        if self.next.line > 2 && !self.at_end {
            self.buffer.reserve(wanted.saturating_sub(self.buffer.len()));
        }
        while self.buffer.len() < wanted && !self.at_end {
            let missing = (wanted - self.buffer.len()) as u64;
            self.at_end = match self.input.by_ref().take(missing).read_to_end(&mut self.buffer) {
                Err(error) if self.is_partial && error.kind() == ErrorKind::UnexpectedEof => true,
                read => read? == 0,
            };
            if let Some(lines) = footer.filter(|_| self.at_end) {
                let separator = Syntax::of(&self.options, b',').separator;
                self.buffer.truncate(syntax::start_of_footer(&self.buffer, lines, separator));
            }
        }
        Ok(())
    }

    /// Reads until the buffer has a complete chunk, and returns its length. The same text is always cut in the same
    /// places.
    fn fill(&mut self) -> Result<usize, IngestError> {
        let mut wanted = self.chunk_bytes;
        loop {
            self.read(wanted)?;
            if self.buffer.len() < wanted {
                // The last record needs no line end.
                return Ok(if self.is_partial { self.cut(wanted).unwrap_or(0) } else { self.buffer.len() });
            }
            if let Some(end) = self.cut(wanted) {
                return Ok(end);
            }
            if wanted > RECORD_BYTES {
                let place = self.next.text.place(self.next.line);
                let advice = "if a quote is not closed because quotes are ordinary text, set `quote=none`";
                return Err(IngestError::File(format!("{place}: a row of more than {RECORD_BYTES} bytes; {advice}")));
            }
            wanted += CHUNK_BYTES;
        }
    }

    /// Chooses the end of a record within the first `wanted` bytes: among those in the second half, the record with the
    /// lowest hash. So a corrected or removed row hardly ever moves later cuts, and the chunks behind it are recognised
    /// again. A survey takes the last one.
    fn cut(&self, wanted: usize) -> Option<usize> {
        let data = self.buffer.get(..wanted).unwrap_or(&self.buffer);
        let hashed_from = if self.chunk_bytes == SURVEY_BYTES { wanted } else { wanted / 2 };
        let start = self.next.text.boundary_before(data, hashed_from);
        let (rest, mut cut, mut lowest) = (data.get(start..)?, (start > 0).then_some(start), u64::MAX);
        for record in self.next.text.records(rest) {
            let end = start + record.end;
            let hash = if end > hashed_from { xxh3_64(rest.get(record)?) } else { u64::MAX };
            if hash <= lowest {
                (cut, lowest) = (Some(end), hash);
            }
        }
        cut
    }
}

#[cfg(test)]
mod tests;
