//! The call WatchKeys: streams the changes of a partition's keys.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use raftduck_model::kv::{self, KeyEvent};
use raftduck_model::{GroupId, LogIndex};
use raftduck_wire::proto::store::{KeyChanged, KeysChanged, WatchKeysRequest};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::MOVED;
use crate::admission::permits;
use crate::local_replica::LocalReplica;
use crate::lookahead::Lookahead;
use crate::member::Member;
use crate::read_index;
use crate::rows::PartitionRows;

/// How often a watcher gets a message if nothing changes. This replica first checks that it is up to date.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// How long that may take.
const CATCH_UP: Duration = Duration::from_secs(10);
/// Once a message has so many bytes of changes, it gets no further revisions. A single revision may have 1.5 MiB.
const MESSAGE_BYTES: usize = 256 << 10;
/// Smaller messages do not count towards [`Member::watch_budget`].
const SMALL_BYTES: usize = 64 << 10;

struct Watcher {
    member: Arc<Member>,
    local: LocalReplica,
    rows: Arc<Lookahead>,
    prefix: Vec<u8>,
    splits: Option<u32>,
    /// Up to where the caller knows the changes. None before the first answer, if the request did not say.
    seen: Option<LogIndex>,
    has_sent: bool,
    /// The permit for the last message, and whether an empty message was sent after it.
    room: Option<(OwnedSemaphorePermit, bool)>,
}

/// Streams the changes of keys with a prefix.
///
/// # Errors
/// If the partition is not here.
pub(crate) fn watch_keys(
    member: Arc<Member>,
    request: WatchKeysRequest,
) -> Result<impl Stream<Item = Result<KeysChanged, Status>> + Send + use<>, Status> {
    let local = member.group(GroupId(request.partition));
    let local = local.ok_or_else(|| Status::failed_precondition("this store does not hold the partition"))?;
    let rows = local.rows.clone().ok_or_else(|| Status::invalid_argument("the meta group has no keys"))?;
    let (prefix, seen) = (request.prefix.to_vec(), request.after.map(LogIndex));
    let watcher = Watcher { member, local, rows, prefix, splits: request.splits, seen, has_sent: false, room: None };
    Ok(futures::stream::unfold(Some(watcher), |watcher| async move {
        let mut watcher = watcher?;
        let stop = watcher.member.stop.clone();
        let next = stop.run_until_cancelled(watcher.next()).await?;
        // An error ends the stream: the caller then asks another replica.
        let after = next.is_ok().then_some(watcher);
        Some((next, after))
    }))
}

impl Watcher {
    async fn next(&mut self) -> Result<KeysChanged, Status> {
        // A connection takes one message more than it can send, and no other until that one's turn. So an empty message
        // follows a large one: when the next one is requested, the large one has left.
        match self.room.take() {
            Some((room, false)) => {
                self.room = Some((room, true));
                return Ok(KeysChanged { revision: self.seen.unwrap_or_default().0, changes: Vec::new() });
            }
            // Otherwise, the next changes would share a packet with the empty message.
            Some((_room, true)) => yield_now().await,
            None => {}
        }
        let began = Instant::now();
        loop {
            let next = LogIndex(self.position().0 + 1);
            let is_keepalive_due = !self.has_sent || began.elapsed() >= KEEPALIVE;
            if is_keepalive_due {
                let sure = read_index::catch_up_keys(&self.member, &self.local, Instant::now() + CATCH_UP).await;
                sure.ok_or_else(|| Status::unavailable("the partition has no leader, or this store is behind"))?;
            }
            // The revision is not lost if the keys have moved.
            self.check_map()?;
            let gone = || Status::out_of_range("what came right after the revision is forgotten here");
            if is_keepalive_due && is_lost(self.seen, self.position()) {
                return Err(gone());
            }
            let after = self.seen.unwrap_or(LogIndex(u64::MAX));
            let (changes, upto) = self.rows.changes(after, &self.prefix).ok_or_else(gone)?;
            let (changes, cut) = kv::page(&changes, MESSAGE_BYTES);
            // A new watcher starts with the current keys.
            let upto = cut.unwrap_or_else(|| if self.seen.is_none() { self.position() } else { upto });
            self.check_map()?;
            self.seen = Some(upto);
            if is_keepalive_due || !changes.is_empty() {
                self.room = self.room_for(&changes).await?;
                self.has_sent = true;
                let changed =
                    |change: KeyEvent| KeyChanged { revision: change.revision.0, key: change.key, value: change.value };
                return Ok(KeysChanged { revision: upto.0, changes: changes.into_iter().map(changed).collect() });
            }
            let left = KEEPALIVE.saturating_sub(began.elapsed());
            if let Ok(Err(_)) = timeout(left, self.local.wait_previewed(next)).await {
                return Err(Status::unavailable("the replica has ended"));
            }
        }
    }

    fn check_map(&self) -> Result<(), Status> {
        if self.member.has_split(&self.local, self.splits) { Err(Status::aborted(MOVED)) } else { Ok(()) }
    }

    /// Reserves memory for a large message. A slow reader keeps it for long.
    async fn room_for(&self, changes: &[KeyEvent]) -> Result<Option<(OwnedSemaphorePermit, bool)>, Status> {
        let size = |change: &KeyEvent| change.key.len() + change.value.as_ref().map_or(0, Bytes::len);
        let bytes: usize = changes.iter().map(size).sum();
        // A gateway has one stream for all keys and one for all jobs, which all its watchers share and which it reads
        // at once.
        let is_shared = self.prefix.is_empty() || self.prefix == kv::JOBS;
        if bytes < SMALL_BYTES || is_shared {
            return Ok(None);
        }
        let room = timeout(KEEPALIVE, self.member.watch_budget.clone().acquire_many_owned(permits(bytes))).await;
        let room = room.ok().and_then(Result::ok).map(|room| (room, false));
        room.map(Some).ok_or_else(|| Status::unavailable("others who watch keys here take them too slowly"))
    }

    fn position(&self) -> LogIndex {
        self.rows.position().unwrap_or_default()
    }
}

/// Whether the caller knows a newer revision than this up-to-date replica. `raftduck recover` may have restarted the
/// partition without its last entries. Their revisions are used again, so the watcher would miss changes.
fn is_lost(seen: Option<LogIndex>, applied: LogIndex) -> bool {
    seen.is_some_and(|seen| seen > applied)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watcher_that_knows_a_newer_revision_than_the_partition_is_refused() {
        for (seen, expected) in [(None, false), (Some(7), false), (Some(8), true)] {
            assert_eq!(is_lost(seen.map(LogIndex), LogIndex(7)), expected, "{seen:?}");
        }
    }
}
