//! Checks the rules continuously, with knowledge of all stores and clients.
//!
//! The numbers are those in ARCHITECTURE.md under "What must stay true".

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use raftduck_model::meta::Meta;
use raftduck_model::tier::FileName;
use raftduck_model::{GroupId, LogId, LogIndex, PartitionId, ReplicaId, Stamp, StoreId, TableId};
use raftduck_replica::LocalReplica;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::bucket::Bucket;
use crate::clock;
use crate::history::History;

/// How far new leaders, suspensions and readers may move stamps ahead of the time. A wrong clock is off by hours.
const MAX_STAMP_LEAD: Duration = Duration::from_secs(30 * 60);

/// How often things happened in a simulation.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct EventCounts {
    /// Writes that were acknowledged.
    pub acknowledged: u64,
    /// Writes that were sent again under the same key, and acknowledged again.
    pub repeated: u64,
    /// Linearizable reads of one partition.
    pub reads: u64,
    /// Entries that were applied, on all stores together.
    pub applied: u64,
    /// Crashes of processes.
    pub crashes: u64,
    /// Those that were done before the faults ended.
    pub splits: u64,
    /// Other faults.
    pub faults: u64,
    /// Replicas that were deleted because others replaced them.
    pub removed: u64,
    /// Tables that were dropped.
    pub drops: u64,
    /// Transactions that committed, those whose homes refused that, and reads of their tables.
    pub commits: u64,
    pub aborts: u64,
    pub snapshots: u64,
    /// Rows that have moved to files, and those that have returned, on all stores together.
    pub moved: u64,
    pub recalled: u64,
}

impl fmt::Display for EventCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            acknowledged,
            repeated,
            reads,
            applied,
            crashes,
            splits,
            faults,
            removed,
            drops,
            commits,
            aborts,
            snapshots,
            moved,
            recalled,
        } = self;
        write!(f, "acknowledged {acknowledged} repeated {repeated} reads {reads} applied {applied} ")?;
        write!(f, "crashes {crashes} splits {splits} faults {faults} removed {removed} drops {drops} ")?;
        write!(f, "commits {commits} aborts {aborts} snapshots {snapshots} moved {moved} recalled {recalled}")
    }
}

#[derive(Default)]
pub struct Checker(Mutex<State>);

#[derive(Default)]
struct State {
    violations: Vec<String>,
    trace: Xxh3,
    counts: EventCounts,
    /// The entry at each index of each group, and a hash of its content, once a replica has applied it.
    applied: BTreeMap<(GroupId, u64), (LogId, u64)>,
    /// A hash of each partition's state after each index.
    states: BTreeMap<(PartitionId, u64), u64>,
    /// A hash of each version of the cluster state.
    metas: BTreeMap<(u64, u64), u64>,
    /// The last durable entry of each group's log on each store.
    durable: BTreeMap<(StoreId, GroupId), LogId>,
    /// Deleted replicas that were not checked yet.
    removals: Vec<(StoreId, GroupId, ReplicaId)>,
    rows: BTreeMap<(PartitionId, TableId), KnownRows>,
    /// Each partition's newest entry with an acknowledged row.
    newest: BTreeMap<PartitionId, u64>,
    /// Tables whose DROP was sent. Their rows may disappear at any moment.
    dropped: BTreeSet<TableId>,
    history: History,
    bucket: Bucket,
    /// The stores whose clocks were ever hours ahead.
    fast_clocks: BTreeSet<StoreId>,
}

/// The rows of one table in one partition that clients know of.
#[derive(Default)]
struct KnownRows {
    /// The rows that were acknowledged or read, in that order.
    expected: Vec<u64>,
    known: BTreeSet<u64>,
}

impl KnownRows {
    fn learn(&mut self, row: u64) {
        if self.known.insert(row) {
            self.expected.push(row);
        }
    }
}

impl State {
    fn record(&mut self, what: &str, store: Option<StoreId>, numbers: &[u64]) {
        let now = clock::elapsed();
        let store = store.map_or(0, |store| store.0.as_u128() as u64);
        tracing::trace!(target: "simulation", ?now, what, store, ?numbers);
        self.trace.update(what.as_bytes());
        for number in [now.as_micros() as u64, store].iter().chain(numbers) {
            self.trace.update(&number.to_le_bytes());
        }
    }

    fn fail(&mut self, violation: String) {
        let violation = format!("{:?}: {violation}", clock::elapsed());
        tracing::error!(target: "simulation", violation);
        self.violations.push(violation);
    }
}

impl Checker {
    pub fn fail(&self, violation: String) {
        self.0.lock().fail(violation);
    }

    pub fn violations(&self) -> Vec<String> {
        self.0.lock().violations.clone()
    }

    pub fn has_passed(&self) -> bool {
        self.0.lock().violations.is_empty()
    }

    /// A hash of everything that happened, and when.
    pub fn trace(&self) -> u64 {
        self.0.lock().trace.digest()
    }

    pub fn counts(&self) -> EventCounts {
        let state = self.0.lock();
        let (commits, aborts, snapshots) = state.history.counts();
        EventCounts { commits, aborts, snapshots, ..state.counts }
    }

    /// Drop it before the next call.
    pub fn history(&self) -> MappedMutexGuard<'_, History> {
        MutexGuard::map(self.0.lock(), |state| &mut state.history)
    }

    /// The same.
    pub fn bucket(&self) -> MappedMutexGuard<'_, Bucket> {
        MutexGuard::map(self.0.lock(), |state| &mut state.bucket)
    }

    pub fn moved(&self, moved: usize, recalled: usize) {
        let counts = &mut self.0.lock().counts;
        (counts.moved, counts.recalled) = (counts.moved + moved as u64, counts.recalled + recalled as u64);
    }

    /// Rule 1: no partition names a file that was deleted.
    pub fn named(&self, files: &BTreeSet<FileName>) {
        let mut state = self.0.lock();
        if let Some(file) = files.iter().find(|file| state.bucket.is_dead(file)) {
            state.fail(format!("1: {} was deleted, and is still named", file.path));
        }
    }

    pub fn clock_is_fast(&self, store: StoreId) {
        self.0.lock().fast_clocks.insert(store);
    }

    /// A partition's stamps grow, and one wrong clock does not move them.
    pub fn stamped(&self, partition: PartitionId, index: u64, before: Stamp, stamp: Stamp) {
        let mut state = self.0.lock();
        state.history.stamped(partition, index, stamp);
        if stamp <= before {
            state.fail(format!("4: partition {partition} has the stamp {stamp} after {before}"));
        }
        if state.fast_clocks.len() < 2 && stamp > Stamp::at(clock::true_time()).later_by(MAX_STAMP_LEAD) {
            state.fail(format!("4: one clock has moved the stamps of partition {partition} to {stamp}"));
        }
    }

    /// Records that a fault starts or ends.
    pub fn fault(&self, what: &str, numbers: &[u64]) {
        let mut state = self.0.lock();
        state.counts.faults += 1;
        state.record(what, None, numbers);
    }

    pub fn split_under_faults(&self, splits: u32) {
        self.0.lock().counts.splits = splits.into();
    }

    pub fn crashed(&self, store: StoreId) {
        let mut state = self.0.lock();
        state.counts.crashes += 1;
        state.record("crash", Some(store), &[]);
    }

    /// Rule 3: every replica applies the same entry at an index.
    pub fn applied(&self, store: StoreId, group: GroupId, id: LogId, content: u64) {
        let mut state = self.0.lock();
        state.counts.applied += 1;
        state.record("applied", Some(store), &[group.0.into(), id.term, id.index, content]);
        let first = *state.applied.entry((group, id.index)).or_insert((id, content));
        if first != (id, content) {
            state.fail(format!("3: {store} applies {id} in group {group} where another applied {}", first.0));
        }
    }

    /// Rule 3: replicas with the same applied index hold the same rows.
    pub fn state(&self, store: StoreId, partition: PartitionId, last: LogId, digest: u64) {
        let mut state = self.0.lock();
        state.record("state", Some(store), &[partition.0.into(), last.index, digest]);
        if *state.states.entry((partition, last.index)).or_insert(digest) != digest {
            state.fail(format!("3: {store} has other rows of partition {partition} after {last} than another had"));
        }
    }

    /// Rules 3 and 5: stores that know the same version of the cluster state agree on it, and no partition has too few
    /// replicas.
    pub fn meta(&self, store: StoreId, meta: &Meta) {
        let digest = xxh3_64(&serde_json::to_vec(meta).unwrap_or_default());
        let mut state = self.0.lock();
        state.record("meta", Some(store), &[meta.epoch.0, meta.catalog_version, digest]);
        if *state.metas.entry((meta.epoch.0, meta.catalog_version)).or_insert(digest) != digest {
            state.fail(format!("3: {store} has another cluster state of epoch {}", meta.epoch));
        }
        for partition in meta.partitions.iter().filter(|found| found.replicas.len() < meta.replication.min(3) as usize)
        {
            let copies = partition.replicas.len();
            state.fail(format!("5: partition {} is down to {copies} copies in epoch {}", partition.id, meta.epoch));
        }
    }

    /// Records the last durable entry of a group's log on a store.
    pub fn durable(&self, store: StoreId, group: GroupId, last: Option<LogId>) {
        let mut state = self.0.lock();
        match last {
            Some(last) => state.durable.insert((store, group), last),
            None => state.durable.remove(&(store, group)),
        };
    }

    /// The last durable entry of a group's log on a store.
    pub fn durable_last(&self, store: StoreId, group: GroupId) -> Option<LogId> {
        self.0.lock().durable.get(&(store, group)).copied()
    }

    /// Rules 1 and 6: an acknowledged entry is on the disks of a quorum.
    pub fn acknowledged(&self, by: StoreId, local: &LocalReplica, index: LogIndex) {
        let members = local.group.members();
        let mut state = self.0.lock();
        state.record("acknowledged", Some(by), &[local.id().0.into(), index.0]);
        let has = |store: StoreId| state.durable.get(&(store, local.id())).is_some_and(|last| last.index >= index.0);
        let on = members.voters.iter().filter(|voter| has(voter.store)).count();
        // One voter is added in a single step. An entry that was committed before only has to be in every new majority.
        let is_earlier = members.at.is_some_and(|changed| index.0 < changed.index);
        let needed = (members.voters.len() + usize::from(!is_earlier)).div_ceil(2);
        // During a joint membership, a majority of both sets of voters is needed, and `members` does not separate these
        // sets.
        if !members.joint && on < needed {
            let voters = members.voters.len();
            state.fail(format!(
                "6: {by} acknowledges entry {index} of group {}, which is on the disks of {on} of {voters} voters",
                local.id()
            ));
        }
    }

    /// Records that a client's write was acknowledged.
    pub fn answered(&self, table: TableId, partition: PartitionId, rows: &[u64], index: u64, again: bool) {
        let mut state = self.0.lock();
        state.record("answered", None, &[partition.0.into(), index, rows.first().copied().unwrap_or_default()]);
        if again {
            state.counts.repeated += 1
        } else {
            state.counts.acknowledged += 1
        }
        let known = state.rows.entry((partition, table)).or_default();
        rows.iter().for_each(|row| known.learn(*row));
    }

    /// Records that a table's DROP is about to be sent.
    pub fn dropping(&self, table: TableId) {
        let mut state = self.0.lock();
        state.counts.drops += 1;
        state.record("dropping", None, &[table.0.into()]);
        state.dropped.insert(table);
    }

    /// How many rows a read of the partition that starts now has to see.
    pub fn begin_read(&self, table: TableId, partition: PartitionId) -> usize {
        self.0.lock().rows.get(&(partition, table)).map_or(0, |rows| rows.expected.len())
    }

    /// Rules 1 and 4: a read sees all rows that were acknowledged, or read by others, before it started.
    pub fn end_read(&self, store: StoreId, table: TableId, partition: PartitionId, begun: usize, seen: &[u64]) {
        let mut state = self.0.lock();
        if state.dropped.contains(&table) {
            return;
        }
        state.counts.reads += 1;
        state.record("read", Some(store), &[partition.0.into(), seen.len() as u64]);
        let (count, seen) = (seen.len(), seen.iter().copied().collect::<BTreeSet<u64>>());
        if seen.len() < count {
            state.fail(format!("4: a read of partition {partition} at {store} has rows twice"));
        }
        let rows = state.rows.entry((partition, table)).or_default();
        let missed = rows.expected.iter().take(begun).filter(|row| !seen.contains(row)).count();
        seen.iter().for_each(|row| rows.learn(*row));
        if missed > 0 {
            state.fail(format!("4: a read of partition {partition} at {store} misses {missed} of {begun} rows"));
        }
    }

    /// The rows of the table that every replica of the partition must hold at the end.
    pub fn expected_rows(&self, table: TableId, partition: PartitionId) -> Vec<u64> {
        self.0.lock().rows.get(&(partition, table)).map(|rows| rows.expected.clone()).unwrap_or_default()
    }

    /// A write was acknowledged with this entry.
    pub fn logged(&self, partition: PartitionId, index: u64) {
        self.0.lock().newest.entry(partition).and_modify(|newest| *newest = index.max(*newest)).or_insert(index);
    }

    /// The newest entry with an acknowledged row.
    pub fn newest(&self, partition: PartitionId) -> u64 {
        self.0.lock().newest.get(&partition).copied().unwrap_or_default()
    }

    /// Records that a store has deleted a replica.
    pub fn removed(&self, store: StoreId, group: GroupId, replica: ReplicaId) {
        let mut state = self.0.lock();
        state.counts.removed += 1;
        state.record("removed", Some(store), &[group.0.into(), replica.0]);
        state.removals.push((store, group, replica));
    }

    /// The replicas that were deleted since the last call.
    pub fn take_removals(&self) -> Vec<(StoreId, GroupId, ReplicaId)> {
        std::mem::take(&mut self.0.lock().removals)
    }
}
