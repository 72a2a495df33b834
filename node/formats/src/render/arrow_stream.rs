//! Writes an Arrow IPC stream.

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::SchemaRef;
use arrow::ipc::writer::StreamWriter;

use super::{Progress, RenderError, Writer};

pub(super) struct ArrowStream {
    schema: SchemaRef,
    writer: StreamWriter<Vec<u8>>,
}

impl ArrowStream {
    pub(crate) fn new(schema: SchemaRef) -> Result<Self, RenderError> {
        Ok(Self { writer: StreamWriter::try_new(Vec::new(), &schema)?, schema })
    }
}

impl Writer for ArrowStream {
    fn begin(&mut self, out: &mut Vec<u8>) -> Result<(), RenderError> {
        // The schema was written when the writer was created.
        out.append(self.writer.get_mut());
        Ok(())
    }

    fn rows(&mut self, rows: &RecordBatch, out: &mut Vec<u8>) -> Result<usize, RenderError> {
        // Uses the stream's column names, which may differ from those of the rows.
        let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
        let rows = RecordBatch::try_new_with_options(self.schema.clone(), rows.columns().to_vec(), &options)?;
        self.writer.write(&rows)?;
        out.append(self.writer.get_mut());
        Ok(rows.num_rows())
    }

    fn end(&mut self, _: Progress, out: &mut Vec<u8>) -> Result<(), RenderError> {
        self.writer.finish()?;
        out.append(self.writer.get_mut());
        Ok(())
    }
}
