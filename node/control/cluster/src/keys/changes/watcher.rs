//! Key watches that go through this gateway. All watchers of a partition share one stream of its changes. A watcher
//! that falls behind the shared buffer reads from a store by itself until it has caught up.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use raftduck_duckdb::{FairQueue, QueuePermit};
use raftduck_jobs::{ALL_JOBS_PREFIX, parse_job_change};
use raftduck_model::kv::KeyEvent;
use raftduck_model::{LogIndex, PartitionId};
use raftduck_request::caller::Caller;
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::KeyInfo;
use raftduck_wire::proto::store::{KeyChanged, KeyWithValue};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::recent::{KeyFilter, RecentChanges};
use super::{Changes, revision_gone};
use crate::control::Control;
use crate::keys::info;

/// The memory for the recent changes of all watched partitions, in bytes. They get equal shares. With hundreds of
/// partitions, a store may send more at once than a share can hold: then the watchers read from stores by themselves.
const REMEMBERED_BYTES: usize = 64 << 20;
const LEAST_SHARE: usize = 64 << 10;
/// How many watchers of one partition may read from a store by themselves at the same time. Each uses up to 2 MiB until
/// its client has received the changes, so clients with the same token never use all of these places.
const ALONE: usize = 4;
/// After this time without changes, the client gets an empty message.
const QUIET_TIME: Duration = Duration::from_secs(5);

/// The kind of keys that is watched.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Kind {
    Keys,
    Jobs,
}

impl Kind {
    /// The prefix of all keys of this kind.
    pub fn prefix(self) -> Bytes {
        Bytes::from_static(match self {
            Self::Keys => b"",
            Self::Jobs => ALL_JOBS_PREFIX,
        })
    }

    /// Converts a change to its notification: JSON, which all watchers share. `None` if watchers are not notified of
    /// the change.
    fn notification(self, KeyChanged { revision, key, value }: KeyChanged) -> Option<KeyEvent> {
        // Copies the key, since a slice would keep the whole message in memory.
        let place = Bytes::copy_from_slice(&key);
        let text = match self {
            Self::Keys => {
                let is_deleted = value.is_none();
                let value = value.unwrap_or_default();
                let told = info(KeyWithValue { key, value, revision, ..KeyWithValue::default() });
                serde_json::to_vec(&if is_deleted { KeyInfo { value: None, ..told } } else { told })
            }
            Self::Jobs => serde_json::to_vec(&parse_job_change(&key, value.as_deref()?)?.1),
        };
        Some(KeyEvent { revision: LogIndex(revision), key: place, value: Some(text.ok()?.into()) })
    }

    fn notifications(self, changes: Vec<KeyChanged>) -> Vec<KeyEvent> {
        changes.into_iter().filter_map(|change| self.notification(change)).collect()
    }
}

#[derive(Clone, Default)]
pub struct Streams(Arc<Mutex<HashMap<Watched, Weak<Shared>>>>);

/// A partition and its generation.
type Place = (PartitionId, u32);
type Watched = (Place, Kind);

fn place_of(control: &Control, name: &str) -> Place {
    let map = control.router.map();
    let partition = map.of_name(name);
    (partition, map.generation(partition))
}

/// A stream of one partition's changes. It ends when its last watcher is dropped.
pub struct Shared {
    /// `None` until the stream has begun.
    recent: watch::Receiver<Option<RecentChanges>>,
    alone: FairQueue,
    _following: AbortOnDropHandle<()>,
}

impl Streams {
    pub fn get(&self, control: &Arc<Control>, what: Watched) -> Arc<Shared> {
        let mut streams = self.0.lock();
        if let Some(shared) = streams.get(&what).and_then(Weak::upgrade) {
            return shared;
        }
        streams.retain(|_, shared| shared.strong_count() > 0);
        let (publish, recent) = watch::channel(None);
        let following = tokio::spawn(follow(control.clone(), what, self.clone(), publish));
        let alone = FairQueue::new(ALONE, 1);
        let shared = Arc::new(Shared { recent, alone, _following: AbortOnDropHandle::new(following) });
        streams.insert(what, Arc::downgrade(&shared));
        shared
    }
}

/// Reads a partition's changes as fast as they arrive, until it is unknown which change comes next. Watchers notice the
/// end when `publish` is dropped, and new watchers start another stream.
async fn follow(control: Arc<Control>, what: Watched, streams: Streams, publish: watch::Sender<Option<RecentChanges>>) {
    let (place, kind) = what;
    let mut changes = Changes::new(control, place, kind.prefix(), None);
    while let Ok(told) = changes.next(None).await {
        let (upto, told) = (LogIndex(told.revision), kind.notifications(told.changes));
        let share = share(streams.0.lock().len());
        // The buffer does not contain changes before the first answer.
        publish
            .send_modify(|recent| recent.get_or_insert_with(|| RecentChanges::since(upto)).extend(told, upto, share));
    }
    streams.0.lock().remove(&what);
}

/// The memory for each of this many streams, in bytes.
fn share(streams: usize) -> usize {
    (REMEMBERED_BYTES / streams.max(1)).max(LEAST_SHARE)
}

/// A single watcher, see the module's documentation.
pub struct Watcher {
    control: Arc<Control>,
    caller: Caller,
    streams: Streams,
    /// It decides the keys' partition.
    name: String,
    place: Place,
    kind: Kind,
    keys: KeyFilter,
    /// All changes up to this revision were returned.
    after: LogIndex,
    shared: Arc<Shared>,
    recent: watch::Receiver<Option<RecentChanges>>,
    /// Held until the client has received the changes that this watcher read by itself.
    alone: Option<QueuePermit>,
    /// A read of its own that no replica has answered in time. The next call continues it.
    asked: Option<Changes>,
}

impl Watcher {
    /// Watches keys, after a revision or from now on. If the shared buffer does not have the first changes, they are
    /// returned at once.
    ///
    /// # Errors
    /// If the changes right after the revision are in no replica's history, or if no replica answers in time. Also if
    /// the revision is newer than the newest one.
    pub async fn begin(
        streams: &Streams,
        control: &Arc<Control>,
        caller: Caller,
        (name, kind): (&str, Kind),
        keys: KeyFilter,
        behind: Option<u64>,
    ) -> Result<(Self, Vec<KeyEvent>), Problem> {
        let deadline = control.deadline();
        let (place, streams, name) = (place_of(control, name), streams.clone(), name.to_owned());
        let (control, shared) = (control.clone(), streams.get(control, (place, kind)));
        let recent = shared.recent.clone();
        let (after, alone, asked) = (LogIndex(0), None, None);
        let mut watcher =
            Self { control, caller, streams, name, place, kind, keys, after, shared, recent, alone, asked };
        // A replica confirms the newest revision, so that no change is returned that was acknowledged before the watch.
        let now = watcher.changes(None).next(Some(deadline)).await?.revision;
        if let Some(ahead) = behind.filter(|behind| *behind > now) {
            // The client's revision is from a cluster that was created anew since. It would get no changes until this
            // cluster has as many revisions.
            return Err(revision_gone(format!("there is no revision {ahead} yet: the newest is {now}")));
        }
        watcher.after = LogIndex(behind.unwrap_or(now));
        let _ = timeout_at(deadline, watcher.recent.wait_for(Option::is_some)).await;
        let first = if watcher.buffered().is_none() { watcher.read_alone(deadline).await? } else { Vec::new() };
        Ok((watcher, first))
    }

    /// The revision up to which all changes were returned.
    pub fn after(&self) -> u64 {
        self.after.0
    }

    /// The next changes, in whole revisions. Empty if there were none for a while.
    ///
    /// # Errors
    /// If they are in no replica's history.
    pub async fn next(&mut self) -> Result<Vec<KeyEvent>, Problem> {
        loop {
            match self.next_in_place().await {
                Err(_) if place_of(&self.control, &self.name) != self.place => {
                    // Both halves of a partition go on with its revisions, and have its history.
                    (self.place, self.asked) = (place_of(&self.control, &self.name), None);
                    self.shared = self.streams.get(&self.control, (self.place, self.kind));
                    self.recent = self.shared.recent.clone();
                    let _ = timeout_at(self.control.deadline(), self.recent.wait_for(Option::is_some)).await;
                }
                changes => return changes,
            }
        }
    }

    async fn next_in_place(&mut self) -> Result<Vec<KeyEvent>, Problem> {
        self.alone = None;
        let until = Instant::now() + QUIET_TIME;
        loop {
            let Some((changes, upto)) = self.buffered() else {
                if self.recent.has_changed().is_err() {
                    return Err(self.lost());
                }
                let told = self.read_alone(until).await;
                // A late answer is waited for in the next call.
                return told.or_else(|problem| match problem.code() {
                    Code::RevisionGone => Err(problem),
                    _ => Ok(Vec::new()),
                });
            };
            self.after = upto;
            if !changes.is_empty() {
                return Ok(changes);
            }
            match timeout_at(until, self.recent.changed()).await {
                Ok(changed) => changed.map_err(|_| self.lost())?,
                Err(_) => return Ok(changes),
            }
        }
    }

    /// The error after the shared stream has ended.
    fn lost(&self) -> Problem {
        revision_gone(format!("it is unknown what came after revision {}", self.after))
    }

    /// The next changes in the shared buffer, and the revision up to which they are complete.
    fn buffered(&mut self) -> Option<(Vec<KeyEvent>, LogIndex)> {
        self.recent.borrow_and_update().as_ref()?.next(self.after, &self.keys)
    }

    /// Reads the next changes from a store.
    async fn read_alone(&mut self, deadline: Instant) -> Result<Vec<KeyEvent>, Problem> {
        let turn = timeout_at(deadline, self.shared.alone.take(self.caller.number())).await;
        let busy = || Problem::busy("others who watch keys of this partition have fallen behind and read slowly");
        self.alone = Some(turn.ok().flatten().ok_or_else(busy)?);
        let after = Some(self.after.0);
        let asked = self.asked.take().filter(|asked| asked.after == after);
        let asked = asked.unwrap_or_else(|| self.changes(after));
        let mut told = self.asked.insert(asked).next(Some(deadline)).await?;
        self.asked = None;
        self.after = LogIndex(told.revision);
        told.changes.retain(|change| self.keys.matches(&change.key));
        Ok(self.kind.notifications(told.changes))
    }

    fn changes(&self, after: Option<u64>) -> Changes {
        Changes::new(self.control.clone(), self.place, self.keys.prefix.clone(), after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_and_jobs_of_512_partitions_take_no_more_than_those_of_one() {
        for streams in [1, 2, 1_024] {
            assert!(streams * share(streams) <= REMEMBERED_BYTES, "{streams}");
        }
    }
}
