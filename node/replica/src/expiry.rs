//! Deletes expired values. The partition's leader does this.
//!
//! A value that expires has a mark: an internal key that says after which time. The leader has a timer for each mark. A
//! new leader knows from [`TimePoints`] how much of the time has passed at least. So a value may live a few minutes
//! longer than intended, but never shorter.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use raftduck_model::hash::key_digest;
use raftduck_model::kv::{Change, Compare, Expected, Expiry, TimePoint, Transaction};
use raftduck_model::{BodyDigest, CommandBody, KeyDigest, LogIndex, TableId};
use raftduck_wire::http::Space;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use self::time_points::TimePoints;
use crate::leadership::clock::LogClock;
use crate::leadership::context::LeaderContext;
use crate::rows::{Decision, PartitionRows, read_all};

mod time_points;

/// The most values that are deleted at the same time.
const MAX_DELETIONS: usize = 256;
/// The longest wait if no timer ends and nothing changes.
const MAX_SLEEP: Duration = Duration::from_secs(60 * 60);
/// How long changes of keys are collected before their marks get timers.
const CHANGE_DELAY: Duration = Duration::from_millis(25);
/// The wait after a deletion that failed, or for which there was no space.
const RETRY: Duration = Duration::from_secs(1);
/// How often a time point is written while some value has longer than this to live. The time since the last entry is
/// lost when the leader changes, and values then end later by as much.
const POINT_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
struct Timers {
    /// When each marked key expires, and the entry that set its mark.
    marks: HashMap<Bytes, (Instant, LogIndex)>,
    due: BTreeSet<(Instant, Bytes)>,
}

impl Timers {
    fn set(&mut self, key: Bytes, at: Instant, revision: LogIndex) {
        self.forget(&key);
        self.due.insert((at, key.clone()));
        self.marks.insert(key, (at, revision));
    }

    /// The entry that set the mark of this key.
    fn revision(&self, key: &Bytes) -> Option<LogIndex> {
        self.marks.get(key).map(|(_, revision)| *revision)
    }

    fn forget(&mut self, key: &Bytes) {
        if let Some((at, _)) = self.marks.remove(key) {
            self.due.remove(&(at, key.clone()));
        }
    }
}

/// Deletes expired values until the leadership has ended. Its first entry follows `upto`.
pub(crate) async fn run(context: LeaderContext, upto: LogIndex, ended: CancellationToken) {
    let expire = async {
        // Marks of earlier leaders that are only seen later would count as new.
        if context.rows.reach(&context.group, upto).await.is_ok() {
            expire(&context).await;
        }
    };
    ended.run_until_cancelled(expire).await;
}

async fn expire(context: &LeaderContext) {
    let (rows, mut key_changes) = (&*context.rows, context.rows.key_changes());
    let mut timers = Timers::default();
    let mut seen = None;
    let mut next_point = Instant::now();
    loop {
        key_changes.mark_unchanged();
        match seen.and_then(|seen| rows.changes(seen, Expiry::PREFIX)) {
            Some((changes, upto)) => {
                for change in changes {
                    let value = change.value.unwrap_or_default();
                    match Expiry::read(&change.key, &value) {
                        Some(mark) if timers.revision(&mark.key) >= Some(change.revision) => {}
                        Some(mark) => timers.set(mark.key, Instant::now() + mark.after, change.revision),
                        None => timers.forget(&change.key.slice(Expiry::PREFIX.len()..)),
                    }
                }
                seen = Some(upto);
            }
            None => {
                // Marks that are set meanwhile are seen twice.
                seen = Some(rows.position().unwrap_or_default());
                timers = read_marks(rows, context.clock, timers).await;
            }
        }
        let now = Instant::now();
        let may_propose = timers.due.is_empty() || context.space() != Space::Spent;
        let due = timers.due.iter().take_while(|(at, _)| may_propose && *at <= now);
        let due: Vec<Bytes> = due.take(MAX_DELETIONS).map(|(_, key)| key.clone()).collect();
        let level = context.meta.borrow().level;
        let deletions = due.iter().filter_map(|key| Some((timers.revision(key)?, key.clone())));
        let deletions = deletions.map(|(revision, key)| {
            // Nobody retries this request, so its name only has to be unique.
            let name = format!("{}/{}/{revision}/{key:?}", context.term, context.clock.at(Instant::now()).0);
            let request = key_digest(TableId::OF_EXPIRY, &name);
            let mut proposal = context.propose(delete(rows, &key, revision, request, level));
            async move { (key, revision, proposal.applied().await) }
        });
        for (key, revision, applied) in join_all(deletions).await {
            match applied.map(Decision::from_bytes) {
                Ok(Decision::Done { held: true, .. }) => timers.forget(&key),
                // The key was changed meanwhile, or the outcome is unknown.
                Ok(_) | Err(_) => timers.set(key, Instant::now() + RETRY, revision),
            }
        }
        let is_lasting = timers.due.last().is_some_and(|(at, _)| *at > now + POINT_INTERVAL);
        if is_lasting && next_point <= now {
            next_point = now + POINT_INTERVAL;
            if may_propose {
                context.propose(time_point(context, &timers, seen.unwrap_or_default(), level).await);
            }
        }
        let next = timers.due.first().map_or(now + MAX_SLEEP, |(at, _)| if may_propose { *at } else { now + RETRY });
        let next = if is_lasting { next.min(next_point) } else { next };
        let changed = async {
            let _ = key_changes.changed().await;
            sleep(CHANGE_DELAY).await;
        };
        let _ = timeout_at(next, changed).await;
    }
}

/// Reads all marks. A mark that is in `known` keeps its timer. Any other gets one for the time that is left at most.
async fn read_marks(rows: &dyn PartitionRows, clock: LogClock, known: Timers) -> Timers {
    let (mut timers, points) = (Timers::default(), TimePoints::read(rows).await);
    read_all(rows, Expiry::PREFIX, |key, stored| {
        let Some(mark) = Expiry::read(&key, &stored.value) else { return };
        let at = match known.marks.get(&mark.key) {
            Some((at, revision)) if *revision == stored.revision => *at,
            _ => {
                let now = Instant::now();
                now + mark.after.saturating_sub(points.least_age(stored.revision, clock.at(now)))
            }
        };
        timers.set(mark.key, at, stored.revision);
    })
    .await;
    timers
}

/// The command that writes a time point at this entry, which is committed, and deletes those that no mark needs.
async fn time_point(context: &LeaderContext, timers: &Timers, entry: LogIndex, level: u32) -> CommandBody {
    let point = TimePoint { entry, time: context.clock.at(Instant::now()) };
    let revisions = timers.marks.values().map(|(_, revision)| *revision).collect();
    let unneeded = TimePoints::read(&*context.rows).await.unneeded(revisions).await;
    let then = unneeded.into_iter().map(TimePoint::deletion).chain([point.change()]).collect();
    let request = key_digest(TableId::OF_EXPIRY, &format!("{}/{}", context.term, point.time));
    let body = BodyDigest(0);
    CommandBody::maintenance(Transaction { request, body, compare: Vec::new(), then, otherwise: Vec::new() }, level)
}

/// The command that deletes a key's mark, and the key itself if it still has the value that the mark is for. Each key
/// has a command of its own, so that a key that was changed meanwhile does not stop the others.
fn delete(rows: &dyn PartitionRows, key: &Bytes, revision: LogIndex, request: KeyDigest, level: u32) -> CommandBody {
    let of = |key: &Bytes| Compare { key: key.clone(), expected: Expected::Revision(revision) };
    let mark = Expiry::mark(key);
    let is_there = rows.value(key).is_some_and(|stored| stored.revision == revision);
    let gone = |key: &Bytes| Change { key: key.clone(), value: None };
    let (compare, then) = if is_there {
        (vec![of(key), of(&mark)], vec![gone(key), gone(&mark)])
    } else {
        (vec![of(&mark)], vec![gone(&mark)])
    };
    CommandBody::maintenance(Transaction { request, body: BodyDigest(0), compare, then, otherwise: Vec::new() }, level)
}

#[cfg(test)]
mod tests {
    use raftduck_model::{Feature, LogTime};

    use super::*;
    use crate::testing::NoRows;

    #[tokio::test]
    async fn the_timer_of_a_mark_that_is_gone_goes_too() {
        let mut timers = Timers::default();
        timers.set("gone".into(), Instant::now(), LogIndex(7));
        let timers = read_marks(&NoRows, LogClock::start(LogTime(0), 0), timers).await;
        assert!(timers.marks.is_empty() && timers.due.is_empty());
    }

    #[tokio::test]
    async fn a_deletion_takes_no_idempotency_key_where_every_release_knows_that() {
        let deleted = |level| delete(&NoRows, &"gone".into(), LogIndex(7), KeyDigest(1), level);
        assert!(matches!(deleted(Feature::Maintenance.level()), CommandBody::Maintenance(_)));
        assert!(matches!(deleted(Feature::Maintenance.level() - 1), CommandBody::Transaction(_)));
    }
}
