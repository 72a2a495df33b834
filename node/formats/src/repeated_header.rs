//! Recognises lines of CSV that repeat its header, as where `cat` has joined several files.

use std::cmp::Ordering;

use crate::syntax::{self, BYTE_ORDER_MARK, Field, Syntax, Tokenizer};

/// So many bytes of a line are compared before it is split into cells.
const PREFIX_BYTES: usize = 8;

#[derive(Default)]
pub(crate) struct RepeatedHeader {
    /// The header's rows: the beginning of each, and its cells in lower case.
    rows: Vec<(Vec<u8>, Vec<String>)>,
    sorted_names: Vec<String>,
}

impl RepeatedHeader {
    /// `text` has the header's lines, as the file begins with them.
    pub(crate) fn of(text: &str, syntax: Syntax) -> Self {
        let text = text.trim_start_matches('\u{feff}');
        let text = text.get(syntax::separator(text.as_bytes()).1..).unwrap_or_default();
        let (mut records, mut rows) = (Tokenizer::new(text, syntax), Vec::<(Vec<u8>, Vec<String>)>::new());
        loop {
            records.skip_blank_lines();
            let (line, mut cells) = (records.rest, Vec::new());
            if records.next(&mut cells) != Ok(true) {
                break;
            }
            if cells.iter().any(|cell| !name(cell).is_empty()) {
                rows.push((prefix(line).collect(), lower_case_names(&cells)));
            }
        }
        let mut sorted_names = rows.first().map(|(_, names)| names.clone()).unwrap_or_default();
        sorted_names.sort_unstable();
        Self { rows, sorted_names }
    }

    /// Moves `records` past the header's rows if they come next, with any quotes, case and byte order mark. Returns
    /// their number.
    pub(crate) fn skip(&self, records: &mut Tokenizer<'_>) -> u64 {
        let mut count = 0;
        loop {
            records.skip_blank_lines();
            let line = records.rest.trim_start_matches('\u{feff}');
            let mut candidates =
                self.rows.iter().filter(|(start, _)| prefix(line).eq(start.iter().copied())).peekable();
            if candidates.peek().is_none() {
                return count;
            }
            let (mut after, mut cells) = (records.clone(), Vec::new());
            after.rest = line;
            if after.next(&mut cells) != Ok(true) || !candidates.any(|(_, row)| are_same_names(row, &cells)) {
                return count;
            }
            *records = after;
            count += 1;
        }
    }

    /// Whether the cells are the header's names, in any order.
    pub(crate) fn has_names(&self, cells: &[Field<'_>]) -> bool {
        let is_name = |cell: &Field<'_>| self.sorted_names.binary_search_by(|known| compare(known, name(cell))).is_ok();
        if cells.len() != self.sorted_names.len() || !cells.iter().all(is_name) {
            return false;
        }
        let mut names = lower_case_names(cells);
        names.sort_unstable();
        names == self.sorted_names
    }
}

fn name<'a>(cell: &'a Field<'_>) -> &'a str {
    cell.text.trim_start_matches('\u{feff}').trim()
}

fn lower_case_names(cells: &[Field<'_>]) -> Vec<String> {
    cells.iter().map(|cell| name(cell).to_ascii_lowercase()).collect()
}

fn are_same_names(names: &[String], cells: &[Field<'_>]) -> bool {
    names.len() == cells.len() && names.iter().zip(cells).all(|(known, cell)| known.eq_ignore_ascii_case(name(cell)))
}

fn compare(lower_case: &str, name: &str) -> Ordering {
    lower_case.bytes().cmp(name.bytes().map(|byte| byte.to_ascii_lowercase()))
}

/// The first bytes of a line that are the same however its cells are quoted and padded.
fn prefix(line: &str) -> impl Iterator<Item = u8> {
    let bytes = line.bytes().take_while(|byte| !matches!(byte, b'\r' | b'\n'));
    let bytes = bytes.filter(|byte| !matches!(byte, b' ' | b'"' | b'\'') && !BYTE_ORDER_MARK.contains(byte));
    bytes.take(PREFIX_BYTES).map(|byte| byte.to_ascii_lowercase())
}
