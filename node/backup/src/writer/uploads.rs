//! Uploads Parquet files in the background. Its memory does not depend on their number.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use raftduck_objects::{Error as StorageError, Location};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::error::Error;
use crate::manifest::File;
use crate::parquet_file::ParquetFile;
use crate::snapshot::Files;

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
    pub(super) async fn write(&mut self, label: &str, mut encoded: Files<'_>) -> Result<Vec<File>, Error> {
        let mut files = Vec::new();
        while let Some(ParquetFile { content, rows }) = encoded.try_next().await? {
            let file = File::new(self.point, &format!("{label}.parquet"), &content, rows);
            self.start(&file, content).await?;
            files.push(file);
        }
        Ok(files)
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
            // Not `put`: a bucket's policy may allow only writes that cannot replace anything.
            folder.create(&name, content).await?;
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
