//! Streams the changes of a partition's keys from any of its replicas.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftduck_model::meta::Recovery;
use raftduck_model::{PartitionId, ReplicaId, StoreId};
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::proto::store::{KeysChanged, WatchKeysRequest};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code as Status, Streaming};

use super::unanswered;
use crate::control::Control;

mod recent;
mod watcher;

pub use recent::KeyFilter;
pub use watcher::{Kind, Streams, Watcher};

/// A replica that sends nothing for this long is given up. It sends something every five seconds, but may have to catch
/// up before its first message.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(12);
const PAUSE: Duration = Duration::from_millis(50);

/// The changes of a partition's keys with a prefix. Each change is returned exactly once, even if stores fail.
struct Changes {
    control: Arc<Control>,
    partition: PartitionId,
    /// The changes end with the partition's next split.
    generation: u32,
    prefix: Bytes,
    /// The revision up to which all changes were returned. `None` before the first answer, if the watch starts with the
    /// newest revision.
    after: Option<u64>,
    stream: Option<Streaming<KeysChanged>>,
    turn: usize,
    /// Replicas that have answered since then that their history no longer has the next change.
    forgotten: usize,
    /// The newest replica of the partition that was seen so far.
    newest: Option<ReplicaId>,
}

impl Changes {
    /// The changes after the revision `after`, or from now on.
    pub(crate) fn new(
        control: Arc<Control>,
        (partition, generation): (PartitionId, u32),
        prefix: Bytes,
        after: Option<u64>,
    ) -> Self {
        Self { control, partition, generation, prefix, after, stream: None, turn: 0, forgotten: 0, newest: None }
    }

    /// The next changes, in whole revisions. Every few seconds without changes, the result is empty.
    ///
    /// # Errors
    /// If the next changes are in no replica's history, or if no replica answers before the deadline: the next call
    /// then continues with the other replicas. Also after `raftduck recover`.
    pub(crate) async fn next(&mut self, deadline: Option<Instant>) -> Result<KeysChanged, Problem> {
        loop {
            if self.was_recovered() && self.after.is_some() {
                return Err(revision_gone(
                    "the cluster was recovered, and may give revisions a second time".to_owned(),
                ));
            }
            let stores = self.control.view().stores_of(self.partition);
            if self.stream.is_none() {
                let has_split = self.control.router.map().generation(self.partition) > self.generation;
                if has_split || deadline.is_some_and(|deadline| deadline <= Instant::now()) {
                    return Err(unanswered(self.partition));
                }
                self.stream = self.ask(&stores).await;
            }
            let told = match &mut self.stream {
                Some(stream) => timeout(REPLICA_TIMEOUT, stream.message()).await,
                None => Ok(Ok(None)),
            };
            match told {
                Ok(Ok(Some(changed))) => {
                    (self.after, self.forgotten) = (Some(changed.revision), 0);
                    return Ok(changed);
                }
                Ok(Err(status)) if status.code() == Status::OutOfRange => self.forgotten += 1,
                Ok(Ok(None) | Err(_)) | Err(_) => {}
            }
            if self.forgotten > stores.len() {
                let detail = format!(
                    "the history no longer has the changes right after revision {}",
                    self.after.unwrap_or_default()
                );
                return Err(revision_gone(detail));
            }
            self.stream = None;
            self.turn += 1;
            sleep(PAUSE).await;
        }
    }

    /// Whether the cluster was recovered since the last call. The last changes may then be lost, and their revisions
    /// used for other changes.
    fn was_recovered(&mut self) -> bool {
        let view = self.control.view();
        let replicas = view.meta.partition(self.partition).into_iter().flat_map(|partition| &partition.replicas);
        let ids: Vec<ReplicaId> = replicas.map(|replica| replica.id).collect();
        let (Some(oldest), Some(newest)) = (ids.iter().min(), ids.iter().max()) else { return false };
        let before = self.newest.replace(*newest).unwrap_or(*newest);
        oldest.0.saturating_sub(before.0) >= u64::from(Recovery::ID_GAP)
    }

    async fn ask(&self, stores: &[StoreId]) -> Option<Streaming<KeysChanged>> {
        let mut store = self.control.stores.client(*stores.get(self.turn % stores.len().max(1))?)?;
        let request = WatchKeysRequest {
            partition: self.partition.0,
            prefix: self.prefix.clone(),
            after: self.after,
            splits: Some(self.generation),
        };
        Some(timeout(REPLICA_TIMEOUT, store.watch_keys(request)).await.ok()?.ok()?.into_inner())
    }
}

/// The error of a watch if it is unknown which changes came next.
fn revision_gone(detail: String) -> Problem {
    Problem::new(Code::RevisionGone, detail)
        .hint("watch from now on, and then read everything again: so no change is missed")
}

pub mod testkit;
#[cfg(test)]
mod tests;
