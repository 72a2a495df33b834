//! Splits text between its records, so that each chunk can be loaded by itself.

use std::io::Read;
use std::ops::Range;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use raftduck_control::csv_separator;
use xxhash_rust::xxh3::xxh3_64;

/// The size at which a chunk is cut. The keys by which a repeated load is recognised depend on it: with another value,
/// earlier loads would not be recognised.
const CHUNK_BYTES: usize = 4 << 20;
/// The longest allowed record, which is less than one request may contain.
const RECORD_BYTES: usize = 60 << 20;
/// The byte order mark, with which some programs begin a text. It is no part of the first cell.
pub(super) const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// A text format, which determines where records end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TextFormat {
    /// A record ends with its line.
    Ndjson,
    /// Like NDJSON. The lines come from [`JsonLines`](super::json_lines::JsonLines), and are not the file's.
    Array,
    /// A statement's answer in the gateway's JSON: one line with all rows.
    Answer,
    /// A record ends with its line, except within quotes. The first record names the columns. The byte is the
    /// separator.
    Csv(u8),
}

impl TextFormat {
    /// CSV whose header was not read yet.
    pub(super) const CSV: Self = Self::Csv(b',');

    pub(super) fn is_csv(self) -> bool {
        matches!(self, Self::Csv(_))
    }

    /// The position of a line in the file, for people.
    pub(super) fn place(self, line: u64) -> String {
        format!("{} {line}", if self == Self::Array { "row" } else { "line" })
    }
}

/// Some records of a text.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Records {
    pub(super) text: TextFormat,
    /// For CSV, the first record with its line end, and with the line before it that states the separator, if there is
    /// one.
    pub(super) header: Bytes,
    pub(super) data: Bytes,
    /// The number of the first line, from 1.
    pub(super) line: u64,
}

impl Records {
    /// Each record's range in `data`. Blank lines are no records, as for the server.
    pub(super) fn record_ranges(&self) -> impl Iterator<Item = Range<usize>> {
        // In a file with one column, an empty line is a value: NULL.
        let header = self.header.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&self.header);
        let one_column = match self.text {
            TextFormat::Csv(separator) => {
                let (_, names) = csv_separator(header);
                end_of_cell(header, names, separator).is_none_or(|end| header.get(end) != Some(&separator))
            }
            _ => false,
        };
        let mut start = 0;
        let all = std::iter::from_fn(move || {
            let rest = self.data.get(start..).filter(|rest| !rest.is_empty())?;
            let place = start..start + end_of_record(self.text, rest).unwrap_or(rest.len());
            start = place.end;
            Some(place)
        });
        // The server ignores the mark before the first line of an array or of NDJSON.
        let mark =
            if !self.text.is_csv() && self.data.starts_with(BYTE_ORDER_MARK) { BYTE_ORDER_MARK.len() } else { 0 };
        all.filter(move |place| {
            let record = self.data.get(place.start.max(mark)..place.end).unwrap_or_default();
            one_column || !is_blank(self.text, record)
        })
    }

    /// The records in `range` of `data`.
    pub(super) fn slice(&self, range: Range<usize>) -> Self {
        Self {
            text: self.text,
            header: self.header.clone(),
            line: self.line + lines(self.data.get(..range.start).unwrap_or_default()),
            data: self.data.slice(range),
        }
    }
}

fn lines(data: &[u8]) -> u64 {
    let ends = |(at, byte): (usize, &u8)| *byte == b'\n' || *byte == b'\r' && data.get(at + 1) != Some(&b'\n');
    data.iter().enumerate().filter(|place| ends(*place)).count() as u64
}

fn is_blank(text: TextFormat, record: &[u8]) -> bool {
    match text {
        TextFormat::Ndjson | TextFormat::Array | TextFormat::Answer => {
            std::str::from_utf8(record).is_ok_and(|line| line.trim().is_empty())
        }
        // Spaces are a cell's value.
        TextFormat::Csv(_) => record.iter().all(|byte| matches!(byte, b'\r' | b'\n')),
    }
}

/// The length of the record at the beginning of `data`, with its line end. None if the record is incomplete.
fn end_of_record(text: TextFormat, data: &[u8]) -> Option<usize> {
    let TextFormat::Csv(separator) = text else {
        return data.iter().position(|byte| *byte == b'\n').map(|at| at + 1);
    };
    let mut at = 0;
    loop {
        let end = end_of_cell(data, at, separator)?;
        at = end + 1;
        match (data.get(end), data.get(at)) {
            (Some(byte), _) if *byte == separator => {}
            (Some(b'\r'), Some(b'\n')) => return Some(at + 1),
            // The rest of the line end may not be read yet.
            (Some(b'\r'), None) => return None,
            _ => return Some(at),
        }
    }
}

/// The end of the cell that begins at `at`: a separator or a line end. None if neither follows.
fn end_of_cell(data: &[u8], mut at: usize, separator: u8) -> Option<usize> {
    // A quote has a meaning only at the beginning of a cell.
    if data.get(at) == Some(&b'"') {
        at += 1;
        loop {
            at += data.get(at..)?.iter().position(|byte| *byte == b'"')? + 1;
            match data.get(at) {
                Some(b'"') => at += 1,
                _ => break,
            }
        }
    }
    let length = data.get(at..)?.iter().position(|byte| *byte == separator || matches!(byte, b'\n' | b'\r'))?;
    Some(at + length)
}

/// Reads a text in chunks.
pub(super) struct ChunkReader<R> {
    input: R,
    text: TextFormat,
    header: Bytes,
    buffer: Vec<u8>,
    line: u64,
    at_end: bool,
}

impl<R: Read> ChunkReader<R> {
    pub(super) fn new(input: R, text: TextFormat) -> Self {
        Self { input, text, header: Bytes::new(), buffer: Vec::new(), line: 1, at_end: false }
    }

    /// Uses this header for CSV that has none. Any other text stays as it is.
    pub(super) fn with_header(mut self, header: &str) -> anyhow::Result<Self> {
        if self.text.is_csv() {
            self.text = TextFormat::Csv(csv_separator(header.as_bytes()).0);
            self.header = format!("{header}\n").into();
            self.fill()?;
            if self.buffer.starts_with(BYTE_ORDER_MARK) {
                self.buffer.drain(..BYTE_ORDER_MARK.len());
            }
        }
        Ok(self)
    }

    /// The next chunk. None at the end.
    pub(super) fn next(&mut self) -> anyhow::Result<Option<Records>> {
        if self.text.is_csv() && self.header.is_empty() {
            self.read_header()?;
        }
        let end = self.fill()?;
        if end == 0 {
            return Ok(None);
        }
        let data = self.split_buffer(end);
        let records = Records { text: self.text, header: self.header.clone(), line: self.line, data: data.clone() };
        self.line += lines(&data);
        Ok(Some(records))
    }

    /// Reads the header: the first record that is not blank.
    fn read_header(&mut self) -> anyhow::Result<()> {
        while self.fill()? > 0 {
            let mark = if self.buffer.starts_with(BYTE_ORDER_MARK) { BYTE_ORDER_MARK.len() } else { 0 };
            let (separator, names) = csv_separator(self.buffer.get(mark..).unwrap_or_default());
            self.text = TextFormat::Csv(separator);
            let start = mark + names;
            let record = end_of_record(self.text, self.buffer.get(start..).unwrap_or_default());
            let header = self.split_buffer(record.map_or(self.buffer.len(), |end| start + end));
            let (before, cells) = header.split_at_checked(start).unwrap_or_default();
            self.line += lines(before);
            // The server refuses such a header too, but it gets none from a file without rows.
            ensure!(std::str::from_utf8(cells).is_ok(), "line {}: the header is not UTF-8 text", self.line);
            // Otherwise all rows would become part of the header, and none would be loaded.
            let is_closed = end_of_record(self.text, &[cells, b"\n"].concat()).is_some();
            ensure!(is_closed, "line {}: a quote in the header is not closed", self.line);
            self.line += lines(cells);
            if !is_blank(self.text, cells) {
                self.header = header;
                break;
            }
        }
        Ok(())
    }

    fn split_buffer(&mut self, end: usize) -> Bytes {
        let rest = self.buffer.split_off(end);
        Bytes::from(std::mem::replace(&mut self.buffer, rest))
    }

    /// Reads until the buffer has a complete chunk, and returns its length. The same text is always cut in the same
    /// places.
    fn fill(&mut self) -> anyhow::Result<usize> {
        let mut wanted = CHUNK_BYTES;
        loop {
            while self.buffer.len() < wanted && !self.at_end {
                let missing = (wanted - self.buffer.len()) as u64;
                let read = self.input.by_ref().take(missing).read_to_end(&mut self.buffer);
                self.at_end = read.context("cannot read on")? == 0;
            }
            // The last record needs no line end.
            if self.at_end {
                return Ok(self.buffer.len());
            }
            if let Some(end) = self.cut(wanted) {
                return Ok(end);
            }
            if wanted > RECORD_BYTES {
                let place = self.text.place(self.line);
                bail!("{place}: a row of more than {RECORD_BYTES} bytes (is a quote not closed?)");
            }
            wanted += CHUNK_BYTES;
        }
    }

    /// Chooses the end of a record within the first `wanted` bytes: among those in the second half, the record with the
    /// lowest hash. So a corrected or removed row hardly ever moves later cuts, and the chunks behind it are recognised
    /// again.
    fn cut(&self, wanted: usize) -> Option<usize> {
        let data = self.buffer.get(..wanted).unwrap_or(&self.buffer);
        let (mut end, mut cut, mut lowest) = (0, None, u64::MAX);
        while let Some(length) = end_of_record(self.text, data.get(end..).unwrap_or_default()) {
            let record = data.get(end..end + length).unwrap_or_default();
            end += length;
            let hash = if end > wanted / 2 { xxh3_64(record) } else { u64::MAX };
            if hash <= lowest {
                (cut, lowest) = (Some(end), hash);
            }
        }
        cut
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunks(text: TextFormat, input: &str) -> Vec<Records> {
        let mut reader = ChunkReader::new(input.as_bytes(), text);
        std::iter::from_fn(|| reader.next().unwrap()).collect()
    }

    #[test]
    fn a_piece_ends_with_a_record_and_holds_about_four_mebibytes() {
        let record = format!("{},\"a\n\"\"b\"\"\"\n", "x".repeat(100));
        let input = format!("one,two\n{}", record.repeat(100_000));
        let chunks = chunks(TextFormat::CSV, &input);
        assert_eq!(chunks.len(), 3);
        let mut rows = 0;
        for chunk in &chunks {
            assert_eq!(chunk.header, "one,two\n");
            assert_eq!(chunk.line, 2 + 2 * rows);
            assert!(chunk.record_ranges().all(|place| chunk.data[place] == *record.as_bytes()));
            rows += chunk.record_ranges().count() as u64;
        }
        assert_eq!(rows, 100_000);
    }

    #[test]
    fn the_last_record_needs_no_line_end_and_blank_lines_are_no_records() {
        let chunks = chunks(TextFormat::Ndjson, "{\"a\":1}\n\n{\"a\":2}");
        let [chunk] = &chunks[..] else { unreachable!("{chunks:?}") };
        let record_ranges: Vec<_> = chunk.record_ranges().collect();
        assert_eq!(record_ranges, [0..8, 9..16]);
        assert_eq!(chunk.slice(record_ranges[1].clone()).line, 3);
        let marked = self::chunks(TextFormat::Ndjson, "\u{feff}\n{\"a\":1}");
        assert!(marked[0].record_ranges().eq(std::iter::once(4..11)));
    }

    #[test]
    fn a_file_without_a_header_gets_the_given_one() {
        let reader = ChunkReader::new("\u{feff}a;1\nb;2\n".as_bytes(), TextFormat::CSV);
        let chunk = reader.with_header("name;n").unwrap().next().unwrap().unwrap();
        assert_eq!((&chunk.header[..], &chunk.data[..], chunk.line), (&b"name;n\n"[..], &b"a;1\nb;2\n"[..], 1));
        assert_eq!(chunk.record_ranges().count(), 2);
    }

    #[test]
    fn in_a_file_of_one_column_an_empty_line_is_a_row() {
        let chunks = chunks(TextFormat::CSV, "v\n1\n\n3\n");
        assert_eq!(chunks[0].record_ranges().count(), 3);
    }

    #[test]
    fn lines_end_as_for_the_server_and_its_blank_ones_are_none() {
        let rows = |input| {
            let chunks = chunks(TextFormat::CSV, input);
            let texts = |chunk: &Records| {
                let text = |place: Range<usize>| String::from_utf8(chunk.data[place].to_vec()).unwrap();
                (chunk.header.clone(), chunk.line, chunk.record_ranges().map(text).collect::<Vec<_>>())
            };
            chunks.iter().map(texts).collect::<Vec<_>>()
        };
        let read = |header: &'static str, line, rows: &[&str]| {
            vec![(Bytes::from(header), line, rows.iter().map(ToString::to_string).collect::<Vec<_>>())]
        };
        assert_eq!(rows("a,b\r1,2\r3,4\r"), read("a,b\r", 2, &["1,2\r", "3,4\r"]));
        assert_eq!(rows("a,b\r\n1,2\r\n\r\n3,4"), read("a,b\r\n", 2, &["1,2\r\n", "3,4"]));
        assert_eq!(rows("\u{feff}\r\n\na,b\n1,2\n"), read("a,b\n", 4, &["1,2\n"]));
        assert_eq!(rows("a,b\n  \n3,4\n"), read("a,b\n", 2, &["  \n", "3,4\n"]));
        assert_eq!(rows("a;b\n\"x\ny\";2\n3;4"), read("a;b\n", 2, &["\"x\ny\";2\n", "3;4"]));
        assert_eq!(rows("\u{feff}sep=|\r\na,b|c\r\n1|2"), read("\u{feff}sep=|\r\na,b|c\r\n", 3, &["1|2"]));
        assert_eq!(rows("sep=;\nv\n\n3\n"), read("sep=;\nv\n", 3, &["\n", "3\n"]));
        assert_eq!(rows("\n\n"), []);
    }

    #[test]
    fn a_quote_within_a_cell_is_only_a_quote() {
        let chunks = chunks(TextFormat::CSV, "a,b\n5\" pipe,1\n6\" pipe,2\n");
        assert_eq!(chunks[0].record_ranges().count(), 2);
    }

    /// Spreadsheets write a byte order mark before the first name, which may contain commas and several lines.
    #[test]
    fn a_quoted_header_is_one_record_and_has_to_end() {
        for (header, line, rows) in [("\u{feff}\"a\nb\",c\n", 3, 1), ("\u{feff}\"a,b\"\n", 2, 2)] {
            let chunks = chunks(TextFormat::CSV, &format!("{header}\n1\n"));
            assert_eq!((&chunks[0].header[..], chunks[0].line), (header.as_bytes(), line));
            assert_eq!(chunks[0].record_ranges().count(), rows);
        }
        let mut reader = ChunkReader::new("\"a,b\n1,2\n".as_bytes(), TextFormat::CSV);
        assert!(reader.next().unwrap_err().to_string().starts_with("line 1:"));
    }

    #[test]
    fn a_quote_that_is_never_closed_is_an_error_with_its_line() {
        let input = format!("a\n1\n\"{}", "x\n".repeat(RECORD_BYTES));
        let mut reader = ChunkReader::new(input.as_bytes(), TextFormat::CSV);
        // The rows before it may be sent.
        let first = reader.next().unwrap().unwrap();
        assert_eq!(first.data, "1\n");
        assert!(reader.next().unwrap_err().to_string().starts_with("line 3:"));
    }
}
