//! Cuts results into Parquet files, and uploads these in the background. Its memory does not depend on their number.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use arrow::array::RecordBatch;
use bytes::Bytes;
use futures::TryStreamExt;
use raftduck_objects::{Error as StorageError, Location};
use raftduck_rows::batch;
use tokio::task::{JoinHandle, JoinSet, spawn_blocking};
use tokio::time::timeout;

use crate::error::Error;
use crate::manifest::File;
use crate::parquet_file;
use crate::snapshot::Batches;

/// The size of a file's rows in Arrow format.
const FILE_BYTES: usize = 16 << 20;
const MAX_ENCODING: usize = 3;
const MAX_UPLOADS: usize = 16;
const MAX_UPLOAD_BYTES: u64 = 16 << 20;
/// How long a file waits for an earlier upload to end. Stores hold their read transactions meanwhile.
const STALL_TIME: Duration = Duration::from_secs(30);

/// What a writer has done so far.
#[derive(Debug, Default)]
pub struct Progress {
    /// The rows that it has read from tables.
    pub rows: AtomicU64,
    /// The size of the Parquet files that it has uploaded.
    pub bytes: AtomicU64,
}

pub(super) struct Uploads {
    folder: Location,
    /// The number of the point that the files are for.
    point: u64,
    pub progress: Arc<Progress>,
    /// Each returns its size.
    running: JoinSet<Result<u64, Error>>,
    running_bytes: u64,
    stall_time: Duration,
    failure: Option<Error>,
}

impl Uploads {
    pub(super) fn new(folder: Location, point: u64, progress: Arc<Progress>) -> Self {
        Self {
            folder,
            point,
            progress,
            running: JoinSet::new(),
            running_bytes: 0,
            stall_time: STALL_TIME,
            failure: None,
        }
    }

    /// Returns files with `label` in their names. They exist only once [`Self::finish`] has succeeded.
    pub(super) async fn write(&mut self, label: &str, mut batches: Batches<'_>) -> Result<Vec<File>, Error> {
        let (mut files, mut encoding, mut has_more) = (Vec::new(), VecDeque::new(), true);
        loop {
            while has_more && encoding.len() < MAX_ENCODING {
                let rows;
                (rows, has_more) = gather(&mut batches).await?;
                encoding.extend((!rows.is_empty()).then(|| self.encode(label, rows)));
            }
            let Some(encoded) = encoding.pop_front() else { return Ok(files) };
            let (file, content) = encoded.await.map_err(Error::encode)??;
            self.start(&file, content).await?;
            files.push(file);
        }
    }

    fn encode(&self, label: &str, batches: Vec<RecordBatch>) -> JoinHandle<Result<(File, Bytes), Error>> {
        let (point, suffix) = (self.point, format!("{label}.parquet"));
        spawn_blocking(move || {
            let rows = batches.iter().map(|batch| batch.num_rows() as u64).sum();
            let content = parquet_file::encode(batches).map_err(Error::encode)?;
            Ok((File::new(point, &suffix, &content, rows), content))
        })
    }

    async fn start(&mut self, file: &File, content: Bytes) -> Result<(), Error> {
        while self.running.len() >= MAX_UPLOADS || self.running_bytes >= MAX_UPLOAD_BYTES {
            let Ok(joined) = timeout(self.stall_time, self.join_one()).await else {
                let why = format!("{}: no upload has ended within {STALL_TIME:?}", self.folder);
                return Err(StorageError::Unavailable(why).into());
            };
            joined?;
        }
        let (folder, progress, File { name, bytes, .. }) = (self.folder.clone(), self.progress.clone(), file.clone());
        self.running_bytes += bytes;
        self.running.spawn(async move {
            folder.put(&name, content).await?;
            progress.bytes.fetch_add(bytes, Relaxed);
            Ok(bytes)
        });
        Ok(())
    }

    async fn join_one(&mut self) -> Result<(), Error> {
        if let Some(joined) = self.running.join_next().await {
            let uploaded = joined.unwrap_or_else(|error| Err(Error::encode(error)));
            self.running_bytes -= uploaded.inspect_err(|error| self.failure = Some(error.clone()))?;
        }
        Ok(())
    }

    /// Waits for all uploads. Fails if any has ever failed.
    pub(super) async fn finish(mut self) -> Result<(), Error> {
        while self.failure.is_none() && !self.running.is_empty() {
            self.join_one().await?;
        }
        self.failure.map_or(Ok(()), Err)
    }
}

/// The rows of the next file, and whether more may follow.
async fn gather(batches: &mut Batches<'_>) -> Result<(Vec<RecordBatch>, bool), Error> {
    let (mut gathered, mut bytes) = (Vec::new(), 0);
    while bytes < FILE_BYTES {
        let Some(rows) = batches.try_next().await? else { return Ok((gathered, false)) };
        bytes += batch::held_bytes(&rows);
        gathered.push(rows);
    }
    Ok((gathered, true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_does_not_wait_for_uploads_that_hang() {
        let mut uploads = Uploads::new(Location::directory(std::path::Path::new("/unused")), 1, Arc::default());
        uploads.running.spawn(std::future::pending());
        (uploads.running_bytes, uploads.stall_time) = (MAX_UPLOAD_BYTES, Duration::ZERO);
        let started = uploads.start(&File::new(1, "t1.parquet", b"", 0), Bytes::new()).await;
        assert!(matches!(started, Err(Error::Storage(StorageError::Unavailable(_)))), "{started:?}");
    }
}
