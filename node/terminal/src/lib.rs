//! Prints text and tables, and converts results to text so that they can be shown or compared.

use std::io::Write;

use anyhow::Context;
use arrow::array::RecordBatch;
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use bytes::Bytes;
use comfy_table::{ContentArrangement, Row, Table, presets};

/// The maximum width of tables, in characters.
const TABLE_WIDTH: u16 = 100;
const NULL: &str = "NULL";

/// A result as rows of text with column names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TextTable {
    pub head: Vec<String>,
    pub rows: Vec<Vec<String>>,
}

impl TextTable {
    /// Reads a result from an Arrow IPC stream.
    pub fn from_ipc(stream: &[u8]) -> anyhow::Result<Self> {
        let reader = StreamReader::try_new(stream, None).context("the result is not an Arrow stream")?;
        let head = reader.schema().fields().iter().map(|field| field.name().clone()).collect();
        let batches: Vec<RecordBatch> = reader.collect::<Result<_, _>>().context("the result's stream is cut off")?;
        Ok(Self { head, rows: rows(&batches, NULL)? })
    }

    /// Reads a result from record batches with one schema.
    pub fn from_batches(batches: &[RecordBatch]) -> anyhow::Result<Self> {
        let schema = batches.first().map(RecordBatch::schema);
        let head = schema.iter().flat_map(|schema| schema.fields().iter().map(|field| field.name().clone())).collect();
        Ok(Self { head, rows: rows(batches, NULL)? })
    }

    /// The result as a table for people.
    pub fn table(&self) -> Table {
        let mut table = new_table(&self.head);
        table.set_content_arrangement(ContentArrangement::Dynamic).set_width(TABLE_WIDTH);
        table.add_rows(self.rows.iter().map(cells));
        table
    }
}

/// Writes to standard output, and fails if that is closed.
pub fn print(text: impl AsRef<[u8]>) -> anyhow::Result<()> {
    let mut out = std::io::stdout().lock();
    out.write_all(text.as_ref()).and_then(|()| out.flush()).context("cannot write to standard output")
}

/// Prints a line to standard output. Returns the error from the calling function if standard output is closed, where
/// `println!` would panic.
#[macro_export]
macro_rules! print_line {
    ($($text:tt)*) => { $crate::print(format!($($text)*) + "\n")? };
}

/// Prints a line to standard error. Errors are ignored, since such lines are only for people.
#[macro_export]
macro_rules! eprint_line {
    ($($text:tt)*) => {{
        let _ = std::io::Write::write_all(&mut std::io::stderr(), (format!($($text)*) + "\n").as_bytes());
    }};
}

/// Encodes a batch as an Arrow IPC stream.
pub fn encode_ipc(batch: &RecordBatch) -> anyhow::Result<Bytes> {
    let mut writer = StreamWriter::try_new(Vec::new(), &batch.schema())?;
    writer.write(batch)?;
    Ok(writer.into_inner()?.into())
}

/// A table with column names and no rows yet.
pub fn new_table(head: impl Into<Row>) -> Table {
    let mut table = Table::new();
    table.load_style(presets::UTF8_FULL_CONDENSED).set_header(head);
    table
}

/// Escapes the characters for which `of` is true.
pub fn escape_chars(text: &str, of: impl Fn(char) -> bool) -> String {
    text.chars().fold(String::new(), |line, c| match c {
        c if of(c) => line + &c.escape_default().to_string(),
        c => line + c.encode_utf8(&mut [0; 4]),
    })
}

/// Values for a table, with control characters escaped, so that they cannot control the terminal.
pub fn cells(values: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<String> {
    values.into_iter().map(|value| escape_chars(value.as_ref(), char::is_control)).collect()
}

/// The rows' values as text. `null` stands for missing values.
pub fn rows(batches: &[RecordBatch], null: &str) -> anyhow::Result<Vec<Vec<String>>> {
    let options = FormatOptions::default().with_null(null);
    let mut rows = Vec::new();
    for batch in batches {
        let columns = batch.columns().iter().map(|column| ArrayFormatter::try_new(column.as_ref(), &options));
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        for row in 0..batch.num_rows() {
            rows.push(columns.iter().map(|column| column.value(row).try_to_string()).collect::<Result<_, _>>()?);
        }
    }
    Ok(rows)
}
