//! Merges the reports of all stores into one view. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use raftduck_model::meta::Meta;
use raftduck_model::{Epoch, GroupId, ReplicaId, StoreId};
use raftduck_wire::proto::store::{GroupStatus, Role, WatchUpdate};

use super::rollback::is_behind;
use super::{ClusterView, GroupView, Leader, StoreView};

/// Everything that the stores have reported so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Merge {
    meta: Arc<Meta>,
    /// `meta` as it was received. Every store sends each new state, and parsing a large catalog takes long.
    text: Bytes,
    stores: BTreeMap<StoreId, StoreView>,
    /// The epoch and catalog version in the last report of each connected store.
    told: BTreeMap<StoreId, (Epoch, u64)>,
    /// Stores of other clusters. An address may now belong to another cluster, and the previous release answers
    /// everyone who has the same token.
    foreign_stores: BTreeSet<StoreId>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum UpdateError {
    #[error("{0:?} is not the id of a store")]
    Store(String),
    #[error("the cluster state cannot be read")]
    Meta(#[from] serde_json::Error),
}

impl Merge {
    /// Adds a store's report, and returns that store's id.
    pub(crate) fn update(&mut self, update: &WatchUpdate) -> Result<StoreId, UpdateError> {
        let store: StoreId = update.store.parse().map_err(|_| UpdateError::Store(update.store.clone()))?;
        if !update.meta.is_empty() {
            let told = match &update.meta {
                text if *text == self.text => self.meta.clone(),
                text => Arc::new(Meta::from_json(text)?),
            };
            let (state, newest) = ((told.epoch, told.catalog_version), (self.meta.epoch, self.meta.catalog_version));
            if told.cluster.zip(self.meta.cluster).is_some_and(|(theirs, ours)| theirs != ours) {
                self.foreign_stores.insert(store);
            } else {
                // A store starts with the state on its volume. A store whose volume has another history than the
                // cluster reports that state, and then exits at once. If that state were adopted, no connected store
                // would report it any more. A state that is right is soon reported by other stores.
                let is_doubtful = !self.told.contains_key(&store)
                    && self.has_voter_majority()
                    && self.told.values().all(|known| is_behind(*known, &told));
                self.told.insert(store, state);
                // A store that lags reports an old state, so a state is only ever replaced by a newer one.
                let is_newer = state != newest && !is_behind(state, &self.meta);
                if self.meta.cluster.is_none() || (is_newer && !is_doubtful) {
                    self.meta = told;
                    self.text = update.meta.clone();
                }
            }
        }
        if self.foreign_stores.contains(&store) {
            return Ok(store);
        }
        let entry = self.stores.entry(store).or_default();
        entry.connected = true;
        entry.tight = update.tight;
        entry.lacks_room_to_split = update.lacks_room_to_split;
        entry.slow = update.slow.iter().filter_map(|store| store.parse().ok()).collect();
        if !update.groups.is_empty() {
            entry.groups = update.groups.iter().map(|status| (GroupId(status.group), group_view(status))).collect();
        }
        Ok(store)
    }

    /// Marks a store as disconnected. Its last report is kept for now.
    pub(crate) fn lost(&mut self, store: StoreId) {
        self.told.remove(&store);
        if let Some(entry) = self.stores.get_mut(&store) {
            entry.connected = false;
        }
    }

    /// Discards the last report about a store's groups, because the store has been disconnected for long. The map
    /// stays.
    pub(crate) fn forget(&mut self, store: StoreId) {
        if let Some(entry) = self.stores.get_mut(&store).filter(|entry| !entry.connected) {
            entry.groups.clear();
        }
    }

    /// The newest map that any store has reported.
    pub(crate) fn meta(&self) -> &Meta {
        &self.meta
    }

    /// The newest state, if the cluster may have lost it: no connected store reports it any more, although most of the
    /// catalog's voters are connected.
    pub(crate) fn possibly_lost(&self) -> Option<&Arc<Meta>> {
        let is_told = self.told.values().any(|told| !is_behind(*told, &self.meta));
        (!is_told && self.has_voter_majority()).then_some(&self.meta)
    }

    /// Whether most of the catalog's voters are connected.
    fn has_voter_majority(&self) -> bool {
        let voters = &self.meta.replicas;
        let connected = voters.iter().filter(|voter| self.told.contains_key(&voter.store)).count();
        2 * connected > voters.len()
    }

    pub(crate) fn view(&self) -> ClusterView {
        let mut leaders: BTreeMap<GroupId, Leader> = BTreeMap::new();
        for (store, said) in &self.stores {
            for (group, status) in &said.groups {
                let Some(claim) = self.claim(*store, *group, status) else { continue };
                let known = leaders.get(group).map(|known| (known.term, known.ready));
                if known.is_none_or(|known| known < (claim.term, claim.ready)) {
                    leaders.insert(*group, claim);
                }
            }
        }
        ClusterView { meta: self.meta.clone(), leaders, stores: self.stores.clone() }
    }

    /// The leader of a group according to one replica.
    fn claim(&self, store: StoreId, group: GroupId, status: &GroupView) -> Option<Leader> {
        if status.role == Role::Leader {
            return Some(Leader { store, term: status.term, ready: status.ready });
        }
        let (voters, _) = self.meta.group(group)?;
        let leader = voters.iter().find(|replica| Some(replica.id) == status.leader)?;
        Some(Leader { store: leader.store, term: status.term, ready: false })
    }
}

fn group_view(status: &GroupStatus) -> GroupView {
    // The previous release does not report the commit index or the log's length.
    let committed = status.committed.max(status.applied);
    GroupView {
        role: status.role(),
        term: status.term,
        leader: (status.leader_replica != 0).then_some(ReplicaId(status.leader_replica)),
        applied: status.applied,
        committed,
        entries: status.entries.max(committed.saturating_add(1)),
        ready: status.ready,
        copied_bytes: status.copied_bytes,
    }
}

#[cfg(test)]
mod tests {
    use raftduck_model::ClusterId;
    use uuid::Uuid;

    use super::*;
    use crate::testkit::{partition, store};

    fn meta(epoch: u64, catalog_version: u64) -> Meta {
        Meta {
            cluster: Some(ClusterId(Uuid::nil())),
            epoch: Epoch(epoch),
            catalog_version,
            partitions: vec![partition(1)],
            ..Meta::default()
        }
    }

    fn update(from: u128, meta: Option<Meta>, status: Option<(Role, u64, u64)>) -> WatchUpdate {
        WatchUpdate {
            meta: meta.map(|meta| serde_json::to_vec(&meta).unwrap()).unwrap_or_default().into(),
            store: store(from).to_string(),
            groups: status
                .map(|(role, term, leader_replica)| GroupStatus {
                    group: 1,
                    replica: from as u64,
                    role: role.into(),
                    term,
                    leader_replica,
                    ready: role == Role::Leader,
                    ..GroupStatus::default()
                })
                .into_iter()
                .collect(),
            ..WatchUpdate::default()
        }
    }

    /// A store reports a state of this epoch and catalog version, whose voters are the stores 1 to 3. Without one, it
    /// disconnects.
    fn tell(merge: &mut Merge, from: u128, state: Option<(u64, u64)>) {
        let Some((epoch, catalog_version)) = state else { return merge.lost(store(from)) };
        let state = Meta { replicas: partition(1).replicas, ..meta(epoch, catalog_version) };
        assert_eq!(merge.update(&update(from, Some(state), None)).unwrap(), store(from));
    }

    fn leader(merge: &Merge) -> Option<(StoreId, u64)> {
        merge.view().leader(GroupId(1)).map(|leader| (leader.store, leader.term))
    }

    #[test]
    fn the_report_with_the_highest_term_determines_the_leader() {
        let mut merge = Merge::default();
        merge.update(&update(1, Some(meta(1, 1)), Some((Role::Leader, 4, 1)))).unwrap();
        assert_eq!(leader(&merge), Some((store(1), 4)));
        merge.update(&update(2, None, Some((Role::Follower, 5, 3)))).unwrap();
        assert_eq!(leader(&merge), Some((store(3), 5)), "a follower knows of a newer leader");
        merge.update(&update(3, None, Some((Role::Leader, 5, 3)))).unwrap();
        assert!(merge.view().leader(GroupId(1)).unwrap().ready, "its own word says that it is ready");
    }

    #[test]
    fn the_progress_of_a_replica_is_the_one_that_it_reported() {
        let far = |status: GroupStatus| {
            let GroupView { applied, committed, entries, .. } = group_view(&status);
            (applied, committed, entries)
        };
        let status = GroupStatus { applied: 5, committed: 7, entries: 10, ..GroupStatus::default() };
        assert_eq!(far(status), (5, 7, 10));
        assert_eq!(far(GroupStatus { committed: 0, entries: 0, ..status }), (5, 5, 6), "from the release before");
    }

    #[test]
    fn the_last_report_of_a_lost_store_counts_until_it_is_forgotten_and_the_map_stays() {
        let mut merge = Merge::default();
        merge.update(&update(1, Some(meta(1, 1)), Some((Role::Leader, 4, 1)))).unwrap();
        merge.lost(store(1));
        assert_eq!(leader(&merge), Some((store(1), 4)));
        assert_eq!(merge.view().connected().count(), 0);
        merge.forget(store(1));
        assert_eq!(leader(&merge), None);
        assert_eq!(merge.view().meta.partitions.len(), 1);
        merge.update(&update(1, None, Some((Role::Leader, 4, 1)))).unwrap();
        merge.forget(store(1));
        assert_eq!(leader(&merge), Some((store(1), 4)), "a store that came back is not forgotten");
    }

    #[test]
    fn a_store_that_lags_does_not_replace_a_newer_catalog() {
        let mut merge = Merge::default();
        let states = [((1, 5), (1, 5)), ((1, 4), (1, 5)), ((2, 5), (2, 5)), ((1, 5), (2, 5))];
        // An old copy of a store continued alone, and changed the map.
        let copy = ((3, 4), (2, 5));
        for (told, kept) in states.into_iter().chain([copy]) {
            merge.update(&update(1, Some(meta(told.0, told.1)), None)).unwrap();
            let meta = merge.view().meta;
            assert_eq!((meta.epoch.0, meta.catalog_version), kept);
        }
    }

    #[test]
    fn the_newest_state_is_possibly_lost_if_most_voters_are_connected_and_no_store_reports_it() {
        let mut merge = Merge::default();
        for (from, state, possibly_lost) in [
            (1, Some((2, 5)), false),
            (2, Some((2, 5)), false),
            // One lags, or is a copy.
            (1, Some((1, 5)), false),
            (2, None, false),
            (3, Some((3, 4)), true),
            (4, Some((2, 5)), false),
            (4, None, true),
            (3, None, false),
        ] {
            tell(&mut merge, from, state);
            assert_eq!(merge.possibly_lost().is_some(), possibly_lost, "{from} {state:?}");
        }
    }

    /// Otherwise, each start of that store would end every gateway, see `rollback`.
    #[test]
    fn a_new_state_from_a_starting_store_needs_confirmation_by_another_store() {
        let mut merge = Merge::default();
        for (from, epoch, known) in [
            (1, Some(2), 2),
            (2, Some(2), 2),
            (3, Some(4), 2),
            (3, None, 2),
            // Now the cluster itself reaches that state.
            (3, Some(4), 2),
            (1, Some(4), 4),
            (2, None, 4),
            // Only the first voter can still be asked.
            (3, None, 4),
            (3, Some(5), 5),
        ] {
            tell(&mut merge, from, epoch.map(|epoch| (epoch, 5)));
            assert_eq!((merge.meta().epoch, merge.possibly_lost()), (Epoch(known), None), "{from} {epoch:?}");
        }
    }

    #[test]
    fn a_state_that_several_stores_tell_is_read_once() {
        let mut merge = Merge::default();
        let told = update(1, Some(meta(1, 1)), Some((Role::Leader, 4, 1)));
        merge.update(&told).unwrap();
        assert_eq!(merge.text, told.meta);
        // This text could not be parsed again.
        merge.text = b"{".to_vec().into();
        merge.update(&WatchUpdate { meta: merge.text.clone(), ..update(2, None, None) }).unwrap();
        assert_eq!(merge.view().connected().count(), 2);
        assert_eq!(merge.view().meta.catalog_version, 1);
    }

    #[test]
    fn reports_of_other_clusters_are_ignored() {
        let mut merge = Merge::default();
        merge.update(&update(1, Some(meta(1, 1)), Some((Role::Leader, 4, 1)))).unwrap();
        let before = merge.view();
        let other = Meta { cluster: Some(ClusterId(Uuid::from_u128(2))), ..meta(9, 9) };
        merge.update(&update(7, Some(other), None)).unwrap();
        merge.update(&update(7, None, Some((Role::Leader, 9, 7)))).unwrap();
        assert_eq!(merge.view(), before);
    }

    #[test]
    fn an_update_that_cannot_be_read_changes_nothing() {
        let mut merge = Merge::default();
        merge.update(&update(1, Some(meta(1, 1)), Some((Role::Leader, 4, 1)))).unwrap();
        let before = merge.view();
        let broken = [
            WatchUpdate { store: "nobody".to_owned(), ..WatchUpdate::default() },
            WatchUpdate { meta: b"{".to_vec().into(), ..update(1, None, None) },
        ];
        broken.iter().for_each(|update| assert!(merge.update(update).is_err()));
        assert_eq!(merge.view(), before);
    }
}
