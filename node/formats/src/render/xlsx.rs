//! Writes an Excel workbook (ECMA-376) with one sheet.
//!
//! Rows are compressed as they arrive, and strings are inline, so the writer's memory does not grow with the result.
//! Workbook libraries keep all cells in memory or in temporary files until the end.

use std::io::{self, Write};
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::{Field, Schema};
use parking_lot::Mutex;
use zip::ZipWriter;
use zip::write::{SimpleFileOptions, StreamWriter};

use super::cells::columns;
use super::text::{CHUNK_BYTES, MOST_BYTES, put};
use super::{Progress, RenderError, Writer};
use cell::{Cell, ColumnKind};
use styles::Style;

mod cell;
mod package;
mod styles;

/// Excel's limit, including the header.
const MAX_ROWS: u32 = 1 << 20;
const MAX_COLUMNS: usize = 1 << 14;
/// In UTF-16 code units, as Excel counts.
const MAX_CELL_LENGTH: usize = 32_767;
/// Beyond 4 GiB, an entry needs ZIP64, which not every spreadsheet program reads.
const MAX_SHEET_BYTES: u64 = 4_000_000_000;
/// The fastest level with dynamic Huffman codes.
const COMPRESSION_LEVEL: i64 = 2;

/// A limit of Excel that a result exceeds.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExcelLimit {
    #[error("the result has more than {} rows, the most that Excel holds below a header", MAX_ROWS - 1)]
    Rows,
    #[error("the result has {0} columns, and Excel holds at most {MAX_COLUMNS}")]
    Columns(usize),
    #[error("the name of column {0} has more than {MAX_CELL_LENGTH} characters, the most that Excel holds in a cell")]
    Name(usize),
    #[error(
        "row {row}, column {column:?}: the value has more than {MAX_CELL_LENGTH} characters, the most that Excel holds \
         in a cell"
    )]
    Cell { row: u32, column: String },
    #[error("the sheet takes more than {} GB uncompressed", MAX_SHEET_BYTES / 1_000_000_000)]
    SheetSize,
}

pub(super) struct Xlsx {
    columns: Vec<SheetColumn>,
    /// `None` after the end.
    archive: Option<ZipWriter<StreamWriter<SharedBuffer>>>,
    compressed: SharedBuffer,
    /// The number of the last row in the sheet, where the header is row 1.
    last_row: u32,
    sheet_bytes: u64,
}

struct SheetColumn {
    name: String,
    /// `A` to `XFD`.
    letters: String,
    kind: ColumnKind,
}

impl SheetColumn {
    fn new(index: usize, field: &Field) -> Result<Self, ExcelLimit> {
        if !fits_in_cell(field.name()) {
            return Err(ExcelLimit::Name(index + 1));
        }
        Ok(Self { name: field.name().clone(), letters: letters(index), kind: ColumnKind::of(field.data_type()) })
    }

    /// In characters. Excel shows `####` for a number or date that is wider than its column.
    fn width(&self) -> usize {
        self.kind.width().max(self.name.chars().count()).min(60) + 2
    }
}

impl Xlsx {
    pub(super) fn new(schema: &Schema) -> Result<Self, RenderError> {
        let fields = schema.fields();
        if fields.len() > MAX_COLUMNS {
            return Err(ExcelLimit::Columns(fields.len()).into());
        }
        let columns = fields.iter().enumerate().map(|(index, field)| SheetColumn::new(index, field));
        let columns = columns.collect::<Result<_, _>>()?;
        let compressed = SharedBuffer::default();
        let mut archive = ZipWriter::new_stream(compressed.clone());
        let options = SimpleFileOptions::default().compression_level(Some(COMPRESSION_LEVEL));
        for (path, xml) in package::fixed_parts() {
            archive.start_file(path, options).map_err(io::Error::from)?;
            archive.write_all(xml.as_bytes())?;
        }
        archive.start_file(package::SHEET_PATH, options).map_err(io::Error::from)?;
        Ok(Self { columns, archive: Some(archive), compressed, last_row: 1, sheet_bytes: 0 })
    }

    fn append_to_sheet(&mut self, xml: &[u8]) -> Result<(), RenderError> {
        self.sheet_bytes += xml.len() as u64;
        if self.sheet_bytes > MAX_SHEET_BYTES {
            return Err(ExcelLimit::SheetSize.into());
        }
        Ok(self.archive.as_mut().map_or(Ok(()), |archive| archive.write_all(xml))?)
    }
}

impl Writer for Xlsx {
    fn begin(&mut self, _: &mut Vec<u8>) -> Result<(), RenderError> {
        let mut xml = package::sheet_start(self.columns.iter().map(SheetColumn::width)).into_bytes();
        xml.extend(br#"<row r="1">"#);
        for column in &self.columns {
            Cell::Text(&column.name, Style::Header).write(&column.letters, 1, &mut xml);
            check_length(&xml)?;
        }
        xml.extend(b"</row>");
        self.append_to_sheet(&xml)
    }

    fn rows(&mut self, rows: &RecordBatch, out: &mut Vec<u8>) -> Result<usize, RenderError> {
        let values = columns(rows)?;
        if rows.num_rows() > (MAX_ROWS - self.last_row) as usize {
            return Err(ExcelLimit::Rows.into());
        }
        let (mut xml, mut buffer, mut row) = (Vec::new(), Vec::new(), 0);
        while row < rows.num_rows() && xml.len() < CHUNK_BYTES {
            self.last_row += 1;
            put!(xml, r#"<row r="{}">"#, self.last_row);
            for (column, values) in self.columns.iter().zip(&values) {
                buffer.clear();
                values.text(row, &mut buffer);
                let text = String::from_utf8_lossy(&buffer);
                if !fits_in_cell(&text) {
                    return Err(ExcelLimit::Cell { row: self.last_row - 1, column: column.name.clone() }.into());
                }
                let cell = if values.is_null(row) { Cell::Empty } else { column.kind.cell(&text) };
                cell.write(&column.letters, self.last_row, &mut xml);
                check_length(&xml)?;
            }
            xml.extend(b"</row>");
            row += 1;
        }
        // The call without rows that checks the types discards its output.
        if row > 0 {
            self.append_to_sheet(&xml)?;
            self.compressed.drain_into(out);
        }
        Ok(row)
    }

    fn end(&mut self, _: Progress, out: &mut Vec<u8>) -> Result<(), RenderError> {
        self.append_to_sheet(package::SHEET_END.as_bytes())?;
        self.archive.take().map(ZipWriter::finish).transpose().map_err(io::Error::from)?;
        self.compressed.drain_into(out);
        Ok(())
    }
}

fn check_length(xml: &[u8]) -> Result<(), RenderError> {
    if xml.len() > MOST_BYTES { Err(RenderError::LongRow) } else { Ok(()) }
}

fn fits_in_cell(text: &str) -> bool {
    text.len() <= MAX_CELL_LENGTH || text.encode_utf16().nth(MAX_CELL_LENGTH).is_none()
}

/// The letters of a column: `A` for 0, `Z` for 25, `AA` for 26.
fn letters(index: usize) -> String {
    let mut name = if index < 26 { String::new() } else { letters(index / 26 - 1) };
    name.push(char::from(b'A' + (index % 26) as u8));
    name
}

/// The archive's output. It is shared because `ZipWriter` gives no safe mutable access to its writer.
#[derive(Clone, Default)]
struct SharedBuffer(Arc<Mutex<Vec<u8>>>);

impl SharedBuffer {
    fn drain_into(&self, out: &mut Vec<u8>) {
        out.append(&mut self.0.lock());
    }
}

impl Write for SharedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests;
