//! A streamed snapshot that is being received, and the work on it that needs no apply thread.

use std::fs;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use arrow::array::RecordBatch;
use parking_lot::Mutex;
use raftduck_duckdb::Fault;
use raftduck_model::{PartitionId, TableId};

use super::folder::TemporaryFolder;
use super::inventory::Differences;
use super::manifest::{DataFile, Manifest};
use super::parquet::Parquet;
use super::piece::Piece;
use crate::relation::Relation;

pub(crate) struct Incoming {
    pub part: PartitionId,
    pub stream: u64,
    /// See [`super::inventory::Inventory::first_new`].
    pub first_new: u64,
    /// The files that wait for the install.
    pub folder: TemporaryFolder,
    pub plan: OnceLock<Plan>,
    /// The number of pieces that are stored.
    pub pieces: AtomicU64,
    /// New rows that are read and not staged yet.
    rows: Mutex<Vec<(Relation, RecordBatch)>>,
    parquet: Mutex<Option<Parquet>>,
}

/// What the first piece says.
pub(crate) struct Plan {
    pub manifest: Manifest,
    pub differences: Differences,
    pub pasts: Vec<TableId>,
}

impl Incoming {
    pub(crate) fn new(part: PartitionId, stream: u64, first_new: u64, folder: TemporaryFolder) -> Self {
        let (plan, pieces, rows, parquet) = Default::default();
        Self { part, stream, first_new, folder, plan, pieces, rows, parquet }
    }

    pub(crate) fn plan(&self) -> Result<&Plan, Fault> {
        self.plan.get().ok_or_else(|| Fault::Statement("the stream did not begin with its plan".into()))
    }

    pub(crate) fn expects(&self, piece: &Piece) -> bool {
        (piece.stream, piece.number) == (self.stream, self.pieces.load(Relaxed))
    }

    pub(crate) fn save(&self, file: &DataFile, body: &[u8]) -> Result<PathBuf, Fault> {
        let path = self.folder.path.join(file.name());
        fs::write(&path, body).map_err(|error| Fault::Statement(format!("{}: {error}", path.display())))?;
        Ok(path)
    }

    /// Adds a file's rows to those that are to be staged.
    pub(crate) fn read(&self, relation: Relation, file: &DataFile, body: &[u8]) -> Result<(), Fault> {
        let (path, parquet) = (self.save(file, body)?, self.parquet.lock().take().map_or_else(Parquet::open, Ok)?);
        let rows = parquet.read(&path, |batch| {
            self.rows.lock().push((relation, batch));
            Ok(())
        })?;
        *self.parquet.lock() = Some(parquet);
        // Otherwise, it goes with the folder.
        let _ = fs::remove_file(path);
        file.check_rows(rows)
    }

    /// The rows that are to be staged, if they have more than so many bytes.
    pub(crate) fn take_rows(&self, least: usize) -> Option<Vec<(Relation, RecordBatch)>> {
        let mut rows = self.rows.lock();
        (rows.iter().map(|(_, batch)| batch.get_array_memory_size()).sum::<usize>() > least)
            .then(|| std::mem::take(&mut *rows))
    }
}
