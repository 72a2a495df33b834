//! Writes a result as one JSON object, or as NDJSON.

use std::io::Write;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;

use super::cells::{columns, quoted};
use super::text::{put, separated, write_rows};
use super::{Numbers, Progress, RenderError, Summary, Writer, types};

/// The whole answer as one object.
pub(super) struct Json {
    pub schema: SchemaRef,
    pub numbers: Numbers,
    pub summary: Summary,
    pub any: bool,
}

impl Writer for Json {
    fn begin(&mut self, out: &mut Vec<u8>) -> Result<(), RenderError> {
        out.extend(b"{\"columns\":[");
        separated(self.schema.fields(), out, |field, out| {
            out.extend(b"{\"name\":");
            quoted(field.name(), out);
            out.extend(b",\"type\":");
            quoted(&types::name(field), out);
            out.push(b'}');
        });
        out.extend(b"],\"rows\":[");
        Ok(())
    }

    fn rows(&mut self, rows: &RecordBatch, out: &mut Vec<u8>) -> Result<usize, RenderError> {
        let columns = columns(rows)?;
        write_rows(rows.num_rows(), out, |row, out| {
            out.extend(if self.any { b",[".as_slice() } else { b"[" });
            self.any = true;
            separated(&columns, out, |column, out| column.json(row, self.numbers, out));
            out.push(b']');
        })
    }

    fn end(&mut self, ending: Progress, out: &mut Vec<u8>) -> Result<(), RenderError> {
        put!(out, "],\"row_count\":{}{}", ending.rows, (self.summary)(ending));
        out.push(b'}');
        Ok(())
    }
}

/// One object per line.
pub(super) struct Ndjson {
    /// Each column's name as a JSON string, followed by a colon.
    names: Vec<Vec<u8>>,
    numbers: Numbers,
}

impl Ndjson {
    pub(crate) fn new(schema: &SchemaRef, numbers: Numbers) -> Self {
        let name = |name: &str| {
            let mut out = Vec::new();
            quoted(name, &mut out);
            out.push(b':');
            out
        };
        Self { names: schema.fields().iter().map(|field| name(field.name())).collect(), numbers }
    }
}

impl Writer for Ndjson {
    fn rows(&mut self, rows: &RecordBatch, out: &mut Vec<u8>) -> Result<usize, RenderError> {
        let columns = columns(rows)?;
        write_rows(rows.num_rows(), out, |row, out| {
            out.push(b'{');
            separated(columns.iter().zip(&self.names), out, |(column, name), out| {
                out.extend(name);
                column.json(row, self.numbers, out);
            });
            out.extend(b"}\n");
        })
    }
}
