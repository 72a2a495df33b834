//! Writes a [`SqlAnswer`](raftduck_wire::http::SqlAnswer) as a stream, and NDJSON.

use std::io::Write;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use raftduck_wire::http::Numbers;

use super::cells::{columns, quoted};
use super::text::{put, separated, write_rows};
use super::{Progress, RenderError, Writer, types};
use crate::answer::Coverage;
use crate::meter::Meter;

/// The whole answer as one object.
pub(super) struct Json {
    pub schema: SchemaRef,
    pub coverage: Coverage,
    pub numbers: Numbers,
    pub meter: Meter,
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
        let Coverage { total_nodes, responding_nodes, missing } = &self.coverage;
        put!(out, "],\"row_count\":{},\"is_partial\":{}", ending.rows, self.coverage.is_partial());
        put!(out, ",\"total_nodes\":{total_nodes},\"responding_nodes\":{responding_nodes}");
        if !missing.is_empty() {
            let missing: Vec<String> = missing.iter().map(ToString::to_string).collect();
            put!(out, ",\"missing_partitions\":[{}]", missing.join(","));
        }
        if ending.truncated {
            out.extend(b",\"truncated\":true");
        }
        put!(out, ",\"elapsed_ms\":{:.3}", self.meter.elapsed_ms());
        if let Some(statistics) = self.meter.statistics().and_then(|told| serde_json::to_vec(&told).ok()) {
            out.extend(b",\"statistics\":");
            out.extend(statistics);
        }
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
