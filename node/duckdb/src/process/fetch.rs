//! The parent's side of reading files in place: it fetches the ranges that the child asks for, since the child can open
//! neither files nor connections.

use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::ProcessError;

/// The longest range that a child may ask for.
pub const MAX_RANGE_BYTES: u64 = 4 << 20;
/// Further requests wait in the pipe.
const CONCURRENT_RANGES: usize = 16;

/// Returns exactly this range of the file with this number. An error ends the statement.
pub type Fetcher =
    Arc<dyn Fn(usize, Range<u64>) -> Pin<Box<dyn Future<Output = Result<Bytes, ProcessError>> + Send>> + Send + Sync>;

#[derive(Serialize, Deserialize)]
pub(super) struct RangeRequest {
    /// Precedes the bytes in the response, little-endian.
    pub id: u64,
    /// The number of the set of files, in the order of announcement.
    pub set: usize,
    pub file: usize,
    pub range: Range<u64>,
}

/// Dropping it aborts those that are under way.
#[derive(Default)]
pub(super) struct Fetches {
    pub sets: Vec<Fetcher>,
    running: JoinSet<Result<(u64, Bytes), ProcessError>>,
}

impl Fetches {
    pub(super) fn start(&mut self, request: &[u8]) -> Result<(), ProcessError> {
        let invalid = || ProcessError::Broken("it asked for an invalid range".to_owned());
        let RangeRequest { id, set, file, range } = serde_json::from_slice(request).map_err(|_| invalid())?;
        let is_short = range.end.saturating_sub(range.start) <= MAX_RANGE_BYTES;
        let fetched = self.sets.get(set).filter(|_| is_short).ok_or_else(invalid)?(file, range);
        self.running.spawn(async move { Ok((id, fetched.await?)) });
        Ok(())
    }

    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    pub(super) fn has_room(&self) -> bool {
        self.running.len() < CONCURRENT_RANGES
    }

    /// The next response, with the id of its request.
    pub(super) async fn next(&mut self) -> Result<(u64, Bytes), ProcessError> {
        let ended = self.running.join_next().await.and_then(Result::ok);
        ended.ok_or_else(|| ProcessError::Broken("a fetch has ended early".to_owned()))?
    }
}
