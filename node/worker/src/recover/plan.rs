//! Makes the recovery plan for the cluster from the reports of all remaining stores.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::hash::body_digest;
use raftduck_model::meta::{
    LEVEL, Meta, MetaCommand, MetaError, PartitionState, RecoveredPartition, Recovery, Replica,
};
use raftduck_model::{ClusterId, Epoch, GroupId, LogId, PartitionId, ReplicaId, Split, StoreId, Table, TableId};
use serde::{Deserialize, Serialize};

use crate::recover::report::{ReplicaReport, Report};
use crate::recover::transactions::{self, Incomplete};

/// The plan for all remaining stores. The same reports make the same plan.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecoveryPlan {
    /// Identifies the plan. It is a hash of the plan's content, so other reports give another id.
    pub id: String,
    pub cluster: ClusterId,
    pub level: u32,
    /// The command that changes the meta group's state.
    pub recovery: Recovery,
    /// Every group, the meta group first.
    pub groups: Vec<GroupPlan>,
    /// The stores that are given up, with their last addresses.
    pub given_up: Vec<(StoreId, String)>,
    /// The remaining stores, with their last known addresses.
    pub seeds: Vec<(StoreId, String)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incomplete: Option<Incomplete>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GroupPlan {
    pub group: GroupId,
    /// The group's only voter: a new replica, on the store with the newest remaining log.
    pub replica: Replica,
    /// The term in which the new replica appears as the leader. It is higher than any that the group had.
    pub term: u64,
    /// The last entry of that log. None if nothing of the group is left, and it begins empty.
    pub last: Option<LogId>,
    /// The last entry that this store knew to be committed. Later ones were perhaps never acknowledged, but are kept.
    pub committed: Option<LogId>,
    /// Whether the remaining stores are no majority of the group, so that it may have acknowledged more than they have.
    pub lost_quorum: bool,
    /// Whether the chosen replica was a voter, as far as it knew. One without a vote may be far behind.
    pub voted: bool,
    /// The stores with remaining logs of the group, each with its last entry. The chosen one comes first.
    pub logs: Vec<(StoreId, Option<LogId>)>,
}

impl GroupPlan {
    /// Whether the group had data of which nothing is left.
    pub fn is_lost(&self) -> bool {
        self.last.is_none() && self.lost_quorum
    }
}

/// Why there is no plan.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PlanError {
    #[error(
        "the remaining volumes have partition {0} and the partition map from different sides of a split: add another \
             volume that has the partition, or restore a backup"
    )]
    TornSplit(PartitionId),
    #[error("the reports are of clusters {0} and {1}: give those of one cluster")]
    OtherCluster(ClusterId, ClusterId),
    #[error("there are two reports of store {0}: give one, made after its worker ended")]
    DuplicateReport(StoreId),
    /// A newer release has finalised an upgrade of the cluster.
    #[error("the cluster is at level {0}, this build knows {LEVEL}: recover with the release that it ran")]
    TooNew(u32),
    /// No remaining store has the catalog and the partition map.
    #[error(
        "none of these stores has a replica of the meta group, which holds the tables and who has what: \
         find a volume that has one; without it nothing here can be served"
    )]
    NoMeta,
    /// The cluster has retired a store that has a report.
    #[error("store {0} was retired: leave its report out, and start it empty afterwards")]
    Retired(StoreId),
    /// Every group still has a quorum.
    #[error("every group has a majority on these stores: nothing is lost. Start them, with the others or without")]
    NothingLost,
    /// The cluster's state rejects the plan.
    #[error(transparent)]
    Meta(#[from] MetaError),
}

/// Makes the plan from the reports of all remaining stores.
pub fn plan(reports: &[Report]) -> Result<RecoveryPlan, PlanError> {
    let mut reports: Vec<&Report> = reports.iter().collect();
    reports.sort_by_key(|report| report.store);
    for (a, b) in reports.iter().zip(reports.iter().skip(1)) {
        if a.store == b.store {
            return Err(PlanError::DuplicateReport(a.store));
        }
        if a.cluster != b.cluster {
            return Err(PlanError::OtherCluster(a.cluster, b.cluster));
        }
    }
    let newest = newest_logs(&reports, GroupId::META).first().and_then(|(report, _)| report.meta.as_ref());
    let state = newest.ok_or(PlanError::NoMeta)?;
    let Some(cluster) = state.cluster else { return Err(MetaError::NotBootstrapped.into()) };
    if state.level > LEVEL {
        return Err(PlanError::TooNew(state.level));
    }
    if let Some(retired) = reports.iter().find(|report| state.retired.contains(&report.store)) {
        return Err(PlanError::Retired(retired.store));
    }

    let stores: BTreeSet<StoreId> = reports.iter().map(|report| report.store).collect();
    let mut ids = first_free_id(state, &reports)..;
    let mut held: BTreeMap<StoreId, usize> = stores.iter().map(|store| (*store, 0)).collect();
    let mut groups = Vec::new();
    let tables = tables(state, &reports);
    // The partition of replicated tables is created with the first such table, and that entry may be lost.
    let is_new = state.everywhere.is_none() && tables.iter().any(Table::is_replicated);
    check_splits(state, &reports)?;
    let replicated = state.partitioning().filter(|_| is_new).map(|map| map.replicated().group());
    for group in BTreeSet::from_iter(state.groups().chain(replicated)) {
        let id = ReplicaId(ids.next().unwrap_or(u64::MAX));
        groups.push(plan_group(state, &reports, group, id, &mut held));
    }
    let is_whole = |group: &GroupPlan| !group.lost_quorum && !has_diverged(&reports, group.group);
    if groups.iter().all(is_whole) && !is_half_done(state, &reports) {
        return Err(PlanError::NothingLost);
    }
    let recovery = recovery(state, &reports, stores, &groups, tables, ReplicaId(ids.next().unwrap_or(u64::MAX)));
    let mut recovered = state.clone();
    recovered.apply(MetaCommand::Recover(recovery.clone()))?;
    let store_address = |(store, info): (&StoreId, &raftduck_model::meta::StoreInfo)| (*store, info.address.clone());
    let mut plan = RecoveryPlan {
        id: String::new(),
        cluster,
        level: state.level,
        given_up: state
            .stores
            .iter()
            .filter(|(store, _)| !recovered.stores.contains_key(store))
            .map(store_address)
            .collect(),
        seeds: recovered.stores.iter().map(store_address).collect(),
        incomplete: incomplete(&recovered, &reports, &groups),
        recovery,
        groups,
    };
    // A plan can always be encoded as JSON.
    plan.id = format!("{:016x}", body_digest(&serde_json::to_vec(&plan).unwrap_or_default()).0);
    Ok(plan)
}

/// A parent from before a cut would have its child's rows too, and a map from before would lose them.
fn check_splits(state: &Meta, reports: &[&Report]) -> Result<(), PlanError> {
    let Some(map) = state.partitioning() else { return Ok(()) };
    let last = |id: PartitionId| newest_logs(reports, id.group()).first().and_then(|(_, replica)| replica.last);
    let is_torn = |split: &Split| match state.split_record(*split) {
        Some(record) => last(split.parent).is_some_and(|last| last.index < record.cut.0),
        None => last(split.child).is_some(),
    };
    let torn = map.at(state.growth.wanted.max(map.splits + 1)).splits_since(0).find(is_torn);
    torn.map_or(Ok(()), |split| Err(PlanError::TornSplit(split.parent)))
}

fn incomplete(recovered: &Meta, reports: &[&Report], groups: &[GroupPlan]) -> Option<Incomplete> {
    // Volumes that contradict each other are of different times, and so may be those of any two partitions.
    let has_diverged = groups.iter().any(|group| has_diverged(reports, group.group));
    let ledgers = groups.iter().filter(|group| group.group != GroupId::META).map(|group| {
        let ledger = newest_logs(reports, group.group).first().and_then(|(_, replica)| replica.ledger.as_ref());
        (ledger, group.lost_quorum || has_diverged)
    });
    transactions::incomplete(recovered, &ledgers.collect::<Vec<_>>())
}

/// The group's remaining logs, the newest first. They are compared as in Raft, so the first one has everything that a
/// quorum of the remaining stores acknowledged.
fn newest_logs<'a>(reports: &[&'a Report], group: GroupId) -> Vec<(&'a Report, &'a ReplicaReport)> {
    let replicas = reports.iter().filter_map(|report| Some((*report, report.replica(group)?)));
    let mut logs: Vec<_> = replicas.filter(|(_, replica)| replica.last.is_some()).collect();
    // The sort is stable, so among equal logs the first store's comes first. A copy that an earlier recovery left
    // behind comes last.
    logs.sort_by_key(|(_, replica)| std::cmp::Reverse((replica.last, !replica.voters.is_empty())));
    logs
}

/// Plans one group, with the new replica `id` as its only voter. It is placed on the store with the newest log. If no
/// log is left, it is placed on the store with the fewest partitions according to `held`, which then counts this one
/// too.
fn plan_group(
    state: &Meta,
    reports: &[&Report],
    group: GroupId,
    id: ReplicaId,
    held: &mut BTreeMap<StoreId, usize>,
) -> GroupPlan {
    let logs = newest_logs(reports, group);
    let seen = reports.iter().filter_map(|report| report.replica(group)).map(|replica| replica.term).max();
    let fewest = held.iter().min_by_key(|(store, count)| (**count, **store)).map(|(store, _)| *store);
    let best = logs.first().copied();
    let store = best.map(|(report, _)| report.store).or(fewest).unwrap_or(StoreId(uuid::Uuid::nil()));
    *held.entry(store).or_default() += usize::from(group != GroupId::META);
    let partition = group.partition().and_then(|id| state.partition(id));
    GroupPlan {
        group,
        replica: Replica { id, store },
        term: seen.unwrap_or_default().saturating_add(Recovery::ID_GAP.into()),
        last: best.and_then(|(_, replica)| replica.last),
        committed: best.and_then(|(_, replica)| replica.committed),
        lost_quorum: match best {
            Some((_, replica)) => !has_quorum(&replica.voters, &logs) || is_begun_elsewhere(state, reports, replica),
            // A partition that was not created yet has lost nothing.
            None => partition.is_none_or(|partition| partition.state == PartitionState::Created),
        },
        voted: best
            .is_some_and(|(_, replica)| replica.voters.iter().flatten().any(|voter| voter.id == replica.replica)),
        logs: logs.iter().map(|(report, replica)| (report.store, replica.last)).collect(),
    }
}

/// Whether an earlier recovery restarted the group from the copy of a store that is lost now. This replica is from
/// before that, and the majority that it knows no longer counts.
fn is_begun_elsewhere(state: &Meta, reports: &[&Report], replica: &ReplicaReport) -> bool {
    let Some((voters, _)) = state.group(replica.group) else { return false };
    let known: Vec<Replica> = replica.voters.iter().flatten().copied().collect();
    let is_left = |voter: &Replica| reports.iter().any(|report| report.store == voter.store);
    missed_recovery(&known, voters) && !voters.iter().any(is_left)
}

fn has_quorum(voters: &[Vec<Replica>], logs: &[(&Report, &ReplicaReport)]) -> bool {
    let left = |voter: &&Replica| {
        logs.iter().any(|(report, replica)| report.store == voter.store && replica.replica == voter.id)
    };
    !voters.is_empty() && voters.iter().all(|set| set.iter().filter(left).count() * 2 > set.len())
}

/// Whether a replica has an entry that no majority can have. If the volumes were restored from snapshots of different
/// times, the entry may have been acknowledged nevertheless, since a volume learns late which entries are committed.
/// After a crash it never was, but the volumes look the same. A store without a report may have the entry, and counts
/// as if it had.
fn has_diverged(reports: &[&Report], group: GroupId) -> bool {
    let logs = newest_logs(reports, group);
    let Some((_, best)) = logs.first() else { return false };
    let lacks = |voter: &&Replica| {
        logs.iter().any(|(report, log)| (report.store, log.replica) == (voter.store, voter.id) && log.last < best.last)
    };
    // During a membership change there are two sets of voters, and the newer one may not have voted on the entry.
    !best.voters.is_empty() && best.voters.iter().all(|set| set.iter().filter(lacks).count() * 2 >= set.len())
}

/// Whether only some of the volumes have done their part of a recovery. Workers on them would form two clusters, or
/// delete the copies from which the new one was to begin.
fn is_half_done(state: &Meta, reports: &[&Report]) -> bool {
    let epochs = epochs(state, reports);
    let ends = epochs.last().zip(epochs.first());
    ends.is_some_and(|(newest, oldest)| newest.0 - oldest.0 >= u64::from(Recovery::ID_GAP))
}

/// Whether a volume missed a recovery of its cluster. `own` are the meta group's replicas that it knows, and `told`
/// those that others know. Only a recovery skips so many replica ids.
pub(crate) fn missed_recovery(own: &[Replica], told: &[Replica]) -> bool {
    let newest_id = |replicas: &[Replica]| replicas.iter().map(|replica| replica.id.0).max();
    newest_id(own)
        .zip(newest_id(told))
        .is_some_and(|(own, told)| told.saturating_sub(own) >= u64::from(Recovery::ID_GAP))
}

/// The last partition map versions that the volumes used.
fn epochs(state: &Meta, reports: &[&Report]) -> BTreeSet<Epoch> {
    reports.iter().filter_map(|report| report.epoch).chain([state.epoch]).collect()
}

/// The first replica id that was certainly never used.
fn first_free_id(state: &Meta, reports: &[&Report]) -> u64 {
    let replicas = reports.iter().flat_map(|report| &report.replicas);
    let seen = replicas.flat_map(|replica| {
        let members = replica.voters.iter().flatten().chain(&replica.learners).map(|member| member.id.0);
        members.chain([replica.replica.0])
    });
    let next = seen.max().map_or(0, |id| id.saturating_add(1));
    next.max(state.next_replica.0).saturating_add(skip_distance(state, reports))
}

/// How far this recovery advances ids and versions beyond the state. If the state is an older copy that an earlier
/// recovery left behind, then that recovery skipped as much as this one, and the cluster has continued from there.
/// Gateways that keep running know the versions that it used.
fn skip_distance(state: &Meta, reports: &[&Report]) -> u64 {
    let newest = epochs(state, reports).last().map_or(0, |newest| newest.0);
    newest.saturating_sub(state.epoch.0).saturating_add(Recovery::ID_GAP.into())
}

fn recovery(
    state: &Meta,
    reports: &[&Report],
    stores: BTreeSet<StoreId>,
    groups: &[GroupPlan],
    tables: Vec<Table>,
    next_replica: ReplicaId,
) -> Recovery {
    let one = |group: &GroupPlan| RecoveredPartition { replica: group.replica, empty: group.last.is_none() };
    let known = reports.iter().flat_map(|report| &report.tables).map(|table| table.id.0.saturating_add(1)).max();
    let next_table = state.next_table.0.max(known.unwrap_or_default());
    let skipped = skip_distance(state, reports);
    let ledgers = reports.iter().flat_map(|report| &report.replicas).filter_map(|replica| replica.ledger.as_ref());
    Recovery {
        stores,
        meta: groups
            .first()
            .map_or(Replica { id: ReplicaId(0), store: StoreId(uuid::Uuid::nil()) }, |meta| meta.replica),
        partitions: groups.iter().skip(1).map(one).collect(),
        tables,
        epoch: Epoch(state.epoch.0.saturating_add(skipped)),
        catalog_version: state.catalog_version.saturating_add(skipped),
        next_replica,
        next_table: TableId(next_table.saturating_add(u32::try_from(skipped).unwrap_or(Recovery::ID_GAP))),
        stamp: ledgers.map(|ledger| ledger.stamp).max().unwrap_or_default(),
    }
}

/// Tables of which partitions know a newer version than the catalog, whose last entries may be lost. Without these
/// versions, their rows would be deleted like a dropped table's.
fn tables(state: &Meta, reports: &[&Report]) -> Vec<Table> {
    let mut newest: BTreeMap<TableId, Table> = BTreeMap::new();
    for table in reports.iter().flat_map(|report| &report.tables) {
        table.clone().join(&mut newest);
    }
    newest.retain(|id, table| match state.stored_table(*id) {
        Some(known) => known.version < table.version,
        None => *id >= state.next_table,
    });
    let others = state.tables.values().filter(|table| !newest.contains_key(&table.id));
    let mut names: BTreeSet<String> = others.map(|table| table.qualified_name().sql().to_ascii_lowercase()).collect();
    names.extend(state.views().map(|(view, _)| view.name.sql().to_ascii_lowercase()));
    let named = newest.into_values().map(|mut table| {
        // The older table with this name was dropped or renamed by an entry that is lost. Both tables are kept.
        while !names.insert(table.qualified_name().sql().to_ascii_lowercase()) {
            table.name = format!("{}_{}", table.name, table.id);
        }
        table
    });
    named.collect()
}

#[cfg(test)]
mod tests;
