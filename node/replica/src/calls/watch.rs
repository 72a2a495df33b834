//! The call Watch: streams the cluster's state, and the state of this store's groups.
//!
//! Updates are pushed when something changes: 64 workers and 512 partitions are silent while nothing happens.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use raftduck_consensus::Role;
use raftduck_model::meta::Meta;
use raftduck_model::placement::SplitReport;
use raftduck_wire::http::Space;
use raftduck_wire::proto::store::{self, WatchRequest, WatchUpdate};
use tokio::time::Instant;
use tonic::Status;

use crate::local_replica::LocalReplica;
use crate::member::Member;
use crate::watch::Watch;

/// How often log indexes are sent to those who ask for them. They change with every row.
const INDEX_INTERVAL: Duration = Duration::from_secs(1);

/// The stream of one watcher. A slow watcher gets fewer updates, but never an outdated one.
pub(crate) fn watch(
    member: Arc<Member>,
    request: WatchRequest,
) -> impl Stream<Item = Result<WatchUpdate, Status>> + Send + use<> {
    let state = Watcher {
        watch: Watch::start(&member),
        member,
        interval: request.indexes.then_some(INDEX_INTERVAL),
        sent_meta: None,
        sent_groups: None,
        sent_indexes: Vec::new(),
    };
    futures::stream::unfold(state, |mut watcher| async move {
        let update = watcher.next().await?;
        Some((update, watcher))
    })
}

struct Watcher {
    member: Arc<Member>,
    watch: Watch,
    /// How often indexes are sent by themselves, if at all.
    interval: Option<Duration>,
    sent_meta: Option<Arc<Meta>>,
    /// The last update, without its cluster state and its indexes.
    sent_groups: Option<WatchUpdate>,
    sent_indexes: Vec<store::GroupStatus>,
}

impl Watcher {
    /// The next update with something new. None once the store stops.
    async fn next(&mut self) -> Option<Result<WatchUpdate, Status>> {
        let began = Instant::now();
        loop {
            let meta = self.watch.latest();
            let groups: Vec<_> = self.member.replicas().iter().map(group_status).collect();
            let new_meta = self.sent_meta.as_ref().is_none_or(|sent| !Arc::ptr_eq(sent, &meta));
            let lasting = |group: &store::GroupStatus| store::GroupStatus {
                applied: 0,
                committed: 0,
                entries: 0,
                copied_bytes: None,
                ..*group
            };
            let lasting: Vec<_> = groups.iter().map(lasting).collect();
            let space = *self.member.space.borrow();
            // A store that cannot read some of its rows should not lead or get new replicas either.
            let spent = space == Space::Spent || self.member.is_damaged.load(Ordering::Relaxed);
            let tight = space != Space::Enough;
            let lost: Vec<u64> = self.member.registry.lost().iter().map(|replica| replica.0).collect();
            let slow = self.member.flow_control.slow_stores().iter().map(ToString::to_string).collect();
            let SplitReport { prepared: prepared_split, lacks_room: lacks_room_to_split, oversized_at } =
                self.member.split_report();
            let said = WatchUpdate {
                groups: lasting,
                tight,
                lost,
                spent,
                slow,
                prepared_split,
                lacks_room_to_split,
                oversized_at,
                ..WatchUpdate::default()
            };
            let new_groups = self.sent_groups.as_ref() != Some(&said);
            let is_due = self.interval.is_some_and(|interval| began.elapsed() >= interval);
            if new_meta || new_groups || (is_due && self.sent_indexes != groups) {
                let text = if new_meta {
                    text_of(&self.member, &meta).map_err(|error| Status::internal(error.to_string()))
                } else {
                    Ok(Bytes::new())
                };
                self.sent_meta = Some(meta);
                self.sent_groups = Some(said.clone());
                self.sent_indexes.clone_from(&groups);
                let store = self.member.store.to_string();
                return Some(text.map(|text| WatchUpdate { meta: text, store, groups, ..said }));
            }
            self.member.stop.run_until_cancelled(self.watch.changed(self.interval)).await?;
        }
    }
}

/// The state as JSON. All watchers share it, since a large catalog has megabytes and is sent again after each change.
fn text_of(member: &Member, meta: &Arc<Meta>) -> serde_json::Result<Bytes> {
    let mut told = member.meta_json.lock();
    if let Some((known, text)) = &*told
        && Arc::ptr_eq(known, meta)
    {
        return Ok(text.clone());
    }
    let text = Bytes::from(meta.to_json()?);
    *told = Some((meta.clone(), text.clone()));
    Ok(text)
}

fn group_status(local: &LocalReplica) -> store::GroupStatus {
    let (is_current, committed) = (local.is_current(), local.committed());
    let status = local.group.status();
    let status = status.borrow();
    store::GroupStatus {
        group: local.id().0,
        replica: local.replica.id.0,
        role: match status.role {
            Role::Learner => store::Role::Learner,
            Role::Follower => store::Role::Follower,
            Role::Candidate => store::Role::Candidate,
            Role::Leader => store::Role::Leader,
        }
        .into(),
        term: status.term,
        // A replica that names no leader is read from only if no other can be, and is not asked to lead. It still votes
        // and accepts entries, so it counts towards its group's majority.
        leader_replica: status.leader.filter(|_| is_current).map_or(0, |(replica, _)| replica.0),
        applied: status.applied.map_or(0, |index| index.0),
        ready: local.is_ready(),
        committed: committed.map_or(0, |index| index.0),
        entries: status.last.map_or(0, |index| index.0 + 1),
        copied_bytes: local.group.received_bytes(),
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;

    use super::*;
    use crate::replicas::tests::{leading, member};

    #[tokio::test]
    async fn leaders_are_to_leave_a_store_that_cannot_read_its_rows() {
        let member = member().await;
        let mut told = Box::pin(watch(member.clone(), WatchRequest::default()));
        assert!(!told.next().await.unwrap().unwrap().spent);
        member.is_damaged.store(true, Ordering::Relaxed);
        member.groups_changed.send_replace(());
        let update = told.next().await.unwrap().unwrap();
        assert!(update.spent && !update.tight, "its volume has room");
    }

    /// Regression: `raftduck partitions` and `/raft/status` showed the indexes of the last election.
    #[tokio::test]
    async fn indexes_are_sent_although_nothing_else_changes() {
        let member = member().await;
        let local = leading(&member).await;
        let mut told = Box::pin(watch(member, WatchRequest { indexes: true }));
        told.next().await.unwrap().unwrap();
        let index = local.group.propose(b"rows").committed().await.unwrap().index;
        let has_index = |update: WatchUpdate| update.groups.iter().any(|of| of.group == 2 && of.committed >= index);
        let arrived = async { while !has_index(told.next().await.unwrap().unwrap()) {} };
        tokio::time::timeout(Duration::from_secs(30), arrived).await.unwrap();
    }
}
