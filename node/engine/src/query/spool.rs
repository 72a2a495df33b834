//! Lets a query finish ahead of a slow reader, once the store has asked it to leave its file.
//!
//! It is too late then to start again on a [copy](super::copy), so the rest of the result goes to the volume.

use std::fs::File;
use std::io::{BufWriter, Seek};
use std::sync::Weak;

use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use raftduck_duckdb::QueryError;

use super::Message;
use super::sender::ResultSender;
use crate::store::shared::Shared;

/// The default never takes a row.
#[derive(Default)]
pub(super) struct Spool {
    store: Weak<Shared>,
    file: Option<StreamWriter<BufWriter<File>>>,
}

impl Spool {
    pub(super) fn new(store: Weak<Shared>) -> Self {
        Self { store, file: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.file.is_none()
    }

    /// Sends rows to the reader, or keeps them for [`Self::drain`].
    pub(super) fn pass(&mut self, rows: RecordBatch, output: &ResultSender) -> Result<(), QueryError> {
        let roomy = |store: &Weak<Shared>| store.upgrade().filter(|store| store.checkpoints.has_spare_room());
        if let Some(file) = &mut self.file {
            file.write(&rows).map_err(failed)?;
            // Without room, the query has to wait for its reader after all.
            return if roomy(&self.store).is_some() { Ok(()) } else { self.drain(output) };
        }
        let should_spool = || output.query.is_asked_to_leave() && roomy(&self.store).is_some();
        if let Some(Message::Batch(rows, _)) = output.send_unless(Message::Batch(rows, None), should_spool)? {
            let folder = self.store.upgrade().ok_or(QueryError::Closing)?.options.spill.clone();
            let file = tempfile::tempfile_in(folder).map_err(failed)?;
            let file = self.file.insert(StreamWriter::try_new_buffered(file, rows.schema_ref()).map_err(failed)?);
            file.write(&rows).map_err(failed)?;
        }
        Ok(())
    }

    /// Sends the rows that were kept.
    pub(super) fn drain(&mut self, output: &ResultSender) -> Result<(), QueryError> {
        let Some(file) = self.file.take() else { return Ok(()) };
        let mut file = file.into_inner().map_err(failed)?.into_inner().map_err(|error| failed(error.into_error()))?;
        file.rewind().map_err(failed)?;
        let mut batches = StreamReader::try_new_buffered(file, None).map_err(failed)?;
        batches.try_for_each(|rows| output.send(Message::Batch(rows.map_err(failed)?, None)))
    }
}

fn failed(error: impl Into<ArrowError>) -> QueryError {
    QueryError::Store(format!("a result cannot be kept on the volume: {}", error.into()))
}
