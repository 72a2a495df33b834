//! Writes CSV according to RFC 4180, with a header row. A NULL is an empty cell, and an empty text is `""`, as in
//! requests.

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;

use super::cells::columns;
use super::text::{separated, write_rows};
use super::{RenderError, Writer};

pub(super) struct Csv {
    pub schema: SchemaRef,
    pub for_spreadsheet: bool,
}

impl Csv {
    /// Writes a cell that is not a number. Quotes do not keep a spreadsheet from evaluating it, but an apostrophe does.
    fn text_cell(&self, text: &[u8], out: &mut Vec<u8>) {
        if self.for_spreadsheet && looks_like_formula(text) {
            cell(&[b"'", text].concat(), out);
        } else {
            cell(text, out);
        }
    }
}

/// Some spreadsheets drop leading spaces and control characters first.
fn looks_like_formula(text: &[u8]) -> bool {
    matches!(text.iter().find(|byte| **byte > b' '), Some(b'=' | b'+' | b'-' | b'@'))
}

impl Writer for Csv {
    fn begin(&mut self, out: &mut Vec<u8>) -> Result<(), RenderError> {
        if self.for_spreadsheet {
            // Without a byte order mark, Excel assumes the system's legacy encoding.
            out.extend("\u{feff}".as_bytes());
        }
        separated(self.schema.fields(), out, |field, out| self.text_cell(field.name().as_bytes(), out));
        out.extend(b"\r\n");
        Ok(())
    }

    fn rows(&mut self, rows: &RecordBatch, out: &mut Vec<u8>) -> Result<usize, RenderError> {
        let columns = columns(rows)?;
        let mut text = Vec::new();
        write_rows(rows.num_rows(), out, |row, out| {
            separated(columns.iter().zip(self.schema.fields()), out, |(column, field), out| {
                if !column.is_null(row) {
                    text.clear();
                    column.text(row, &mut text);
                    let is_number = field.data_type().is_numeric() && text != b"-Infinity";
                    if is_number { cell(&text, out) } else { self.text_cell(&text, out) }
                }
            });
            out.extend(b"\r\n");
        })
    }
}

/// Writes a cell, in quotes if necessary: otherwise it could be read as NULL, as two cells or as two rows, also by
/// readers that detect the separator from the header.
fn cell(text: &[u8], out: &mut Vec<u8>) {
    let plain = !text.is_empty()
        && !text.iter().any(|byte| matches!(byte, b'"' | b',' | b';' | b'|' | b'\t' | b'\r' | b'\n'))
        && !text.starts_with(b" ")
        && !text.ends_with(b" ");
    if plain {
        return out.extend(text);
    }
    out.push(b'"');
    for byte in text {
        if *byte == b'"' {
            out.push(b'"');
        }
        out.push(*byte);
    }
    out.push(b'"');
}

#[cfg(test)]
mod tests {
    use super::cell;

    #[test]
    fn what_could_pass_for_a_separator_is_in_quotes() {
        for (text, written) in [("a b", "a b"), ("a;b", "\"a;b\""), ("a\tb", "\"a\tb\""), ("a ", "\"a \"")] {
            let mut out = Vec::new();
            cell(text.as_bytes(), &mut out);
            assert_eq!(out, written.as_bytes(), "{text}");
        }
    }
}
