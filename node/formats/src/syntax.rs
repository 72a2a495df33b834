//! Splits CSV into records and cells. Quotes matter: in a text column, `,,` is NULL and `,"",` is the empty text, which
//! libraries that unquote first cannot distinguish.

use std::borrow::Cow;

use memchr::{memchr2, memchr3};
use raftduck_model::limits;

use crate::options::{Character, ReadOptions};

/// The byte order mark, with which some programs begin a text. It is no part of the first cell.
pub(crate) const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The characters that have a meaning in a CSV text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Syntax {
    pub(crate) separator: u8,
    pub(crate) quote: Option<u8>,
    pub(crate) escape: Option<u8>,
    pub(crate) comment: Option<u8>,
    pub(crate) trim: bool,
    pub(crate) skip_empty: bool,
}

impl Syntax {
    /// RFC 4180, with this separator.
    pub const fn standard(separator: u8) -> Self {
        Self { separator, quote: Some(b'"'), escape: None, comment: None, trim: false, skip_empty: false }
    }

    /// The syntax by the options. `separator` applies if they name none.
    pub(crate) fn of(options: &ReadOptions, separator: u8) -> Self {
        let given = |option: Option<Character>| option.and_then(|character| character.0);
        let quote = options.quote.map_or(Some(b'"'), |quote| quote.0);
        Self {
            separator: given(options.separator).unwrap_or(separator),
            quote,
            escape: given(options.escape).filter(|escape| Some(*escape) != quote),
            comment: given(options.comment),
            trim: options.trim == Some(true),
            skip_empty: options.skip_empty == Some(true),
        }
    }

    /// Whether the line at the beginning of `data` is no record, in a text of several columns.
    pub(crate) fn is_blank(self, data: &[u8]) -> bool {
        let is_filler = |byte: u8| if byte == self.separator { self.skip_empty } else { matches!(byte, b' ' | b'\t') };
        self.is_comment(data) || matches!(data.iter().find(|byte| !is_filler(**byte)), None | Some(b'\r' | b'\n'))
    }

    pub(crate) fn is_comment(self, data: &[u8]) -> bool {
        self.comment.is_some() && data.first() == self.comment.as_ref()
    }

    /// The length of the record at the beginning of `data`, with its line end. `None` if the record is incomplete.
    pub(crate) fn end_of_record(self, data: &[u8]) -> Option<usize> {
        let special = self.quote.or(self.escape).filter(|_| !self.is_comment(data));
        let mut end = memchr3(b'\n', b'\r', special.unwrap_or(b'\n'), data)?;
        if data.get(end) == special.as_ref() {
            end = self.cell(data, 0)?.end;
            while *data.get(end)? == self.separator {
                end = self.cell(data, end + 1)?.end;
            }
        }
        match (data.get(end), data.get(end + 1)) {
            (Some(b'\r'), Some(b'\n')) => Some(end + 2),
            // The rest of the line end may not be read yet.
            (Some(b'\r'), None) => None,
            _ => Some(end + 1),
        }
    }

    /// The cell that begins at `start`. `None` if its quote is not closed.
    #[inline(always)]
    fn cell(self, data: &[u8], mut start: usize) -> Option<Span> {
        while self.trim && data.get(start) == Some(&b' ') {
            start += 1;
        }
        let (mut at, mut closing, mut has_escapes) = (start, None, false);
        // A quote has a meaning only at the beginning of a cell.
        if let Some(quote) = self.quote.filter(|quote| data.get(start) == Some(quote)) {
            at += 1;
            while closing.is_none() {
                at += memchr2(quote, self.escape.unwrap_or(quote), data.get(at..)?)?;
                if data.get(at) == Some(&quote) && data.get(at + 1) != Some(&quote) {
                    (closing, at) = (Some(at), at + 1);
                } else {
                    (has_escapes, at) = (true, at + 2);
                }
            }
        }
        let escape = self.escape.filter(|_| self.quote.is_none());
        if escape.is_none() {
            at += ordinary_bytes(data.get(at..)?, self.separator);
        }
        while let Some(&byte) = data.get(at)
            && byte != self.separator
            && !matches!(byte, b'\n' | b'\r')
        {
            if Some(byte) == escape {
                (has_escapes, at) = (true, at + 1);
            }
            at += 1;
        }
        Some(Span { start, closing, end: at.min(data.len()), has_escapes })
    }

    /// Without quotes, escapes are those of PostgreSQL's and MySQL's text format. Unknown ones stay, such as `\N`.
    #[cold]
    fn unescaped(self, text: &str) -> String {
        let is = |byte: Option<u8>, other: char| byte.map(char::from) == Some(other);
        let (mut plain, mut rest) = (String::with_capacity(text.len()), text.chars());
        while let Some(first) = rest.next() {
            let is_escape = is(self.quote, first) || is(self.escape, first);
            match is_escape.then(|| rest.next()).flatten() {
                None => plain.push(first),
                Some('n') if self.quote.is_none() => plain.push('\n'),
                Some('r') if self.quote.is_none() => plain.push('\r'),
                Some('t') if self.quote.is_none() => plain.push('\t'),
                Some(next)
                    if [self.quote, self.escape, Some(self.separator), Some(b'\n')]
                        .iter()
                        .any(|byte| is(*byte, next)) =>
                {
                    plain.push(next);
                }
                Some(next) => plain.extend([first, next]),
            }
        }
        plain
    }
}

/// A number of first bytes that are neither the separator nor a line end. It tests eight at a time: most cells are too
/// short for `memchr` to pay off.
#[inline(always)]
fn ordinary_bytes(data: &[u8], separator: u8) -> usize {
    let each = |byte: u8| u64::from_le_bytes([byte; 8]);
    // Its lowest bit is in the first byte below the limit.
    let below = |word: u64, limit: u8| word.wrapping_sub(each(limit)) & !word & each(0x80);
    let mut count = 0;
    for word in data.as_chunks().0.iter().copied().map(u64::from_le_bytes) {
        match below(word ^ each(separator), 1) | below(word, b'\r' + 1) {
            0 => count += 8,
            found => return count + found.trailing_zeros() as usize / 8,
        }
    }
    count
}

/// The positions of a cell's first byte, of its closing quote, and of what follows the cell.
struct Span {
    start: usize,
    closing: Option<usize>,
    end: usize,
    has_escapes: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Field<'a> {
    pub text: Cow<'a, str>,
    pub quoted: bool,
}

/// Reads a text record by record.
#[derive(Clone)]
pub(crate) struct Tokenizer<'a> {
    /// The text after the last record and its line end.
    pub rest: &'a str,
    syntax: Syntax,
    /// The most cells that a record may have. One more is kept, which shows that there are too many, but not all: a
    /// comma takes 32 times its size as a cell. If it is 1, blank lines are records.
    pub most: usize,
    /// The number of skipped rows that had only separators.
    pub empty_rows: u64,
}

impl<'a> Tokenizer<'a> {
    pub(crate) fn new(text: &'a str, syntax: Syntax) -> Self {
        Self { rest: text, syntax, most: limits::COLUMNS, empty_rows: 0 }
    }

    pub(crate) fn syntax(&self) -> Syntax {
        self.syntax
    }

    /// Moves on to the next record.
    pub(crate) fn skip_blank_lines(&mut self) {
        let syntax = self.syntax;
        while let data @ [_, ..] = self.rest.as_bytes()
            && if self.most == 1 { syntax.is_comment(data) } else { syntax.is_blank(data) }
        {
            let (line, rest) = self.rest.split_at(end_of_line(data));
            self.empty_rows += u64::from(!syntax.is_comment(data) && line.as_bytes().contains(&syntax.separator));
            self.rest = rest;
        }
    }

    /// Reads the next record's cells. Returns false at the end. After an error, the next call continues with the record
    /// that follows.
    pub(crate) fn next(&mut self, cells: &mut Vec<Field<'a>>) -> Result<bool, String> {
        cells.clear();
        self.skip_blank_lines();
        let (text, syntax) = (self.rest, self.syntax);
        if text.is_empty() {
            return Ok(false);
        }
        let (mut at, mut wrong) = (0, None);
        loop {
            let Some(Span { start, closing, end, has_escapes }) = syntax.cell(text.as_bytes(), at) else {
                self.rest = "";
                return Err(
                    "a quoted cell has no closing quote; if quotes are ordinary text, set `quote=none`".to_owned()
                );
            };
            let value = match closing {
                Some(closing) => {
                    if text.get(closing + 1..end).is_some_and(|after| after.bytes().any(|byte| byte != b' ')) {
                        wrong.get_or_insert(cells.len() + 1);
                    }
                    text.get(start + 1..closing)
                }
                None if syntax.trim => text.get(start..end).map(|value| value.trim_end_matches(' ')),
                None => text.get(start..end),
            };
            let value = value.unwrap_or_default();
            let value = if has_escapes { Cow::Owned(syntax.unescaped(value)) } else { Cow::Borrowed(value) };
            let field = Field { text: value, quoted: closing.is_some() };
            if cells.len() <= self.most {
                cells.push(field);
            } else if let Some(extra) = cells.last_mut().filter(|extra| extra.text.trim().is_empty()) {
                // So the extra cell is empty only if all of them are.
                *extra = field;
            }
            at = end + 1;
            match text.as_bytes().get(end..).unwrap_or_default() {
                [next, ..] if *next == syntax.separator => continue,
                [b'\r', b'\n', ..] => at += 1,
                _ => {}
            }
            self.rest = text.get(at..).unwrap_or_default();
            return wrong.map_or(Ok(true), |cell| {
                Err(format!("cell {cell}: text after its closing quote; if quotes are ordinary text, set `quote=none`"))
            });
        }
    }
}

/// The length of the first line, with its end.
pub(crate) fn end_of_line(data: &[u8]) -> usize {
    let end = |at: usize| at + if data.get(at..at + 2) == Some(b"\r\n") { 2 } else { 1 };
    memchr2(b'\n', b'\r', data).map_or(data.len(), end)
}

/// The number of line ends.
pub(crate) fn line_count(data: &[u8]) -> u64 {
    let lone_returns = memchr::memchr_iter(b'\r', data).filter(|at| data.get(at + 1) != Some(&b'\n'));
    (memchr::memchr_iter(b'\n', data).count() + lone_returns.count()) as u64
}

/// The length of the first `lines` lines.
pub(crate) fn end_of_lines(data: &[u8], lines: u32) -> usize {
    let mut end = 0;
    for _ in 0..lines {
        let Some(rest @ [_, ..]) = data.get(end..) else { break };
        end += end_of_line(rest);
    }
    end
}

/// Where the last `lines` lines begin, not counting those that have only spaces and separators.
pub(crate) fn start_of_footer(data: &[u8], lines: u16, separator: u8) -> usize {
    (0..lines).fold(data.len(), |end, _| {
        let data = data.get(..end).unwrap_or_default();
        let last = data.iter().rposition(|byte| !byte.is_ascii_whitespace() && *byte != separator);
        last.and_then(|last| memchr::memrchr2(b'\n', b'\r', data.get(..last)?)).map_or(0, |at| at + 1)
    })
}

/// The separator that a header suggests, and where the header begins: a line that states the separator may come first.
pub(crate) fn separator(text: &[u8]) -> (u8, usize) {
    stated_separator(text).unwrap_or_else(|| (separator_by_header(text), 0))
}

/// The separator in a first line such as `sep=;`, which is written for Excel, and the start of the next line.
fn stated_separator(text: &[u8]) -> Option<(u8, usize)> {
    let (separator, rest) = text.strip_prefix(b"sep=")?.split_first()?;
    let is_separator = *separator == b'\t' || separator.is_ascii_punctuation() && *separator != b'"';
    let ends = rest.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
    (is_separator && ends > 0).then(|| (*separator, text.len() - rest.len() + ends))
}

fn separator_by_header(text: &[u8]) -> u8 {
    let (mut is_quoted, mut before, mut other) = (false, b',', None);
    for &byte in text.iter().skip_while(|byte| matches!(byte, b'\r' | b'\n')) {
        match byte {
            b'"' if is_quoted => is_quoted = false,
            // A quote only has a meaning at the beginning of a cell, or after another quote.
            b'"' => is_quoted = matches!(before, b',' | b';' | b'\t' | b'|' | b'"'),
            _ if is_quoted => {}
            b'\r' | b'\n' => break,
            b',' => return byte,
            b';' | b'\t' | b'|' => other = other.or(Some(byte)),
            _ => {}
        }
        before = byte;
    }
    other.unwrap_or(b',')
}
