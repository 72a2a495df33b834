//! Copies a partition from one store to another.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use raftduck_duckdb::Fault;
use raftduck_duckdb::nice::{self, Priority};
use raftduck_model::PartitionId;
use tokio::sync::{mpsc, oneshot};

use super::Store;
use super::shared::Shared;
use crate::apply::Applier;
use crate::snapshot::export::{self, Receiver};
use crate::snapshot::folder::TemporaryFolder;
use crate::snapshot::incoming::{Incoming, Plan};
use crate::snapshot::install::{self, VerifiedSnapshot};
use crate::snapshot::manifest::Manifest;
use crate::snapshot::piece::{END_FILE, PieceKind};
use crate::snapshot::{ExportError, Exported, InstallError, source};

/// What the store was doing, if it halts.
const INSTALLING: &str = "installing a snapshot";
/// Small tables are collected up to so many bytes, since each step waits for a round of entries.
const STAGED_TOGETHER: usize = 4 << 20;

impl Store {
    /// Exports the partition's state, as of its last applied entry or later, to a folder of files. Entries are still
    /// applied during an export. Only one export runs at a time, and others wait. Dropping the future cancels the
    /// export.
    ///
    /// # Errors
    /// See [`ExportError`]. No files are left after an error.
    pub async fn export(&self, partition: PartitionId) -> Result<Exported, ExportError> {
        export::start(self.shared(), self.connector(), &self.0.exports, partition, None).await
    }

    /// Begins to receive a streamed snapshot, and says which rows are here. Rows of an interrupted stream count, after
    /// a crash as far as a checkpoint has them.
    pub async fn inventory(&self, partition: PartitionId) -> Result<Bytes, InstallError> {
        let ((stream, path), connector) = (self.0.exports.next_folder(partition), self.connector().clone());
        let folder = TemporaryFolder::create(path.clone()).map_err(|source| InstallError::Io { path, source })?;
        let begun = self.step(INSTALLING, move |applier| applier.begin_stream(partition, stream, folder));
        let incoming = begun.await?.map_err(InstallError::Rows)?;
        let inventory =
            self.on_thread(move |shared| source::inventory(shared, &connector.connect()?, &incoming)).await??;
        serde_json::to_vec(&inventory).map(Bytes::from).map_err(|error| InstallError::Rows(error.to_string()))
    }

    /// Like [`Self::export`], but sends what the store with this [`Self::inventory`] lacks to `pieces`. That store has
    /// to [`Self::stage`] each, and then to install the folder, which has little more than the manifest.
    pub async fn stream(
        &self,
        partition: PartitionId,
        inventory: Bytes,
        pieces: mpsc::Sender<Bytes>,
    ) -> Result<Exported, ExportError> {
        let receiver = Receiver { inventory: serde_json::from_slice(&inventory)?, pieces };
        export::start(self.shared(), self.connector(), &self.0.exports, partition, Some(receiver)).await
    }

    /// Stores the next piece of a stream. Queries see the partition again after the install, or after its next entry,
    /// which ends the stream. After an error, begin another stream.
    pub async fn stage(&self, partition: PartitionId, piece: Bytes) -> Result<(), InstallError> {
        let (incoming, kind, body) = install::next_piece(self.shared(), partition, piece)?;
        let (stream, out_of_place) = (Arc::clone(&incoming), || InstallError::Damaged(END_FILE.into()));
        match kind {
            PieceKind::Plan { differences, pasts } => {
                let (manifest, mut sweep) = (Manifest::decode(body).map_err(InstallError::Manifest)?, None);
                if manifest.partition != partition {
                    return Err(InstallError::OtherPartition { found: manifest.partition, wanted: partition });
                }
                stream.plan.set(Plan { manifest, differences, pasts }).map_err(|_| out_of_place())?;
                self.in_steps(move |applier| applier.follow_plan(&stream, &mut sweep)).await?;
            }
            PieceKind::NewRows(file) => {
                let relation = file.content.relation().ok_or_else(out_of_place)?;
                self.on_thread(move |_| stream.read(relation, &file, &body)).await??;
                self.stage_rows(Arc::clone(&incoming), STAGED_TOGETHER).await?;
            }
            PieceKind::EndOfNewRows => self.stage_rows(stream, 0).await?,
            PieceKind::File(file) => drop(self.on_thread(move |_| stream.save(&file, &body)).await??),
            PieceKind::End => return Err(out_of_place()),
        }
        incoming.pieces.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Checks whether the files of an export are complete and undamaged.
    pub async fn verify(&self, partition: PartitionId, folder: &Path) -> Result<(), InstallError> {
        self.verified(partition, folder).await.map(drop)
    }

    /// Replaces the partition's state with that of an export, from this store or another. Returns once the new state
    /// would survive a crash. Unless it was streamed, no entries of any partition are applied while its rows are
    /// written.
    ///
    /// If that takes several transactions, the old state is deleted first. A crash or an error before the end then
    /// leaves a partition that is [`Self::inconsistent`].
    ///
    /// # Errors
    /// See [`InstallError`]. Nothing has changed after an error, except in the case above or if the store has halted.
    pub async fn install(&self, partition: PartitionId, folder: &Path) -> Result<(), InstallError> {
        let (snapshot, mut progress) = (self.verified(partition, folder).await?, None);
        tracing::debug!(part = %partition, "a snapshot was verified");
        let state = self.partition(partition);
        let install = self.in_steps(move |applier| match state.applied().last {
            Some(applied) if snapshot.manifest.last.is_none_or(|last| last.index < applied.index) => {
                Ok(Some(Err(InstallError::Behind(applied))))
            }
            _ => Ok(applier.install(&snapshot, &mut progress)?.map(Ok)),
        });
        let request = install.await??;
        tracing::debug!(part = %partition, "a snapshot's rows were written");
        self.0.shared.checkpoints.wait_for_request(request).await?;
        tracing::debug!(part = %partition, "a snapshot's rows are there for good");
        Ok(())
    }

    /// Does in steps what the partition's next entry would do at once. That entry also reports any failure.
    pub(super) async fn discard_staged(&self, partition: PartitionId) {
        let mut sweep = None;
        let _ = self.in_steps(move |applier| applier.discard_step(partition, &mut sweep)).await;
    }

    async fn stage_rows(&self, incoming: Arc<Incoming>, least_bytes: usize) -> Result<(), InstallError> {
        let Some(mut batches) = incoming.take_rows(least_bytes) else { return Ok(()) };
        let (part, rows) = (incoming.part, batches.iter().map(|(_, batch)| batch.num_rows()).sum::<usize>());
        self.in_steps(move |applier| applier.stage_rows(&incoming, &mut batches)).await?;
        tracing::debug!(%part, rows, "a snapshot's new rows were staged");
        Ok(())
    }

    async fn verified(&self, partition: PartitionId, folder: &Path) -> Result<VerifiedSnapshot, InstallError> {
        let folder = folder.to_path_buf();
        self.on_thread(move |shared| install::verify(shared, &folder, partition)).await?
    }

    /// Calls `step` on the apply thread until it has a result. Entries are applied between the calls.
    async fn in_steps<T: Send + 'static>(
        &self,
        mut step: impl FnMut(&mut Applier) -> Result<Option<T>, Fault> + Send + 'static,
    ) -> Result<T, InstallError> {
        loop {
            let taken = self.step(INSTALLING, move |applier| {
                // The last step's files are deleted with it, which must not keep an asynchronous thread.
                let outcome = step(applier)?.ok_or(step);
                Ok((outcome, applier.needs_checkpoint()?))
            });
            let (outcome, needs_checkpoint) = taken.await?.map_err(InstallError::Rows)?;
            if needs_checkpoint {
                self.checkpoint().await?;
            }
            match outcome {
                Ok(done) => return Ok(done),
                Err(next) => step = next,
            }
        }
    }

    async fn on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Shared) -> T + Send + 'static,
    ) -> Result<T, InstallError> {
        let ((finished, done), shared) = (oneshot::channel(), Arc::clone(self.shared()));
        let run = move || {
            nice::lower_this_thread(Priority::Engine);
            drop(finished.send(work(&shared)));
        };
        nice::spawn_for_statements("install", run).map_err(|error| Fault::Storage(error.to_string()))?;
        Ok(done.await.map_err(|_| self.0.shared.halted())?)
    }
}
