//! Finds out which writes a snapshot has.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftduck_model::ledger::TxnId;
use raftduck_model::{GroupId, PartitionId, Stamp, TableId};
use raftduck_txn::{Call, CommittedSpan, Intent, Ledger, Reply, Status, Visibility};
use tokio::time::Instant;

use super::leaders;
use crate::Indexes;
use crate::local_replica::LocalReplica;
use crate::member::Member;
use crate::read_index::{read_indexes, wait_for_each};

/// How long a partition may be without a leader before the read fails.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(3);

/// The groups that have no leader, or are too far behind here.
type Unavailable = Vec<GroupId>;
/// An intent's transaction and first stamp. A late write can begin another intent, which has another status.
type IntentId = (TxnId, Stamp);

/// A read of some tables in some of this store's partitions.
#[derive(Clone, Copy)]
pub struct Reader<'a> {
    pub member: &'a Member,
    pub groups: &'a [LocalReplica],
    pub tables: &'a [TableId],
    /// Without one, the snapshot has all commits from before the read.
    pub stamp: Option<Stamp>,
    pub own: Option<TxnId>,
    pub deadline: Instant,
}

impl Reader<'_> {
    /// The snapshot, and up to which entries the partitions have to be read for it. `fresh` are their read indexes.
    ///
    /// # Errors
    /// The groups that have no leader, or are too far behind here.
    pub async fn snapshot(self, mut fresh: Indexes) -> Result<(Visibility, Indexes), Unavailable> {
        // A home also forgets a commit once all partitions have settled it. So a transaction of which it knows nothing is
        // aborted only if its intents are still there afterwards.
        let mut aborted = BTreeSet::new();
        loop {
            self.reach(&fresh).await?;
            let mut unknown = BTreeSet::new();
            let stamp = match self.stamp {
                Some(stamp) => stamp,
                None => self.newest(&aborted, &mut unknown).await?,
            };
            self.close(stamp).await?;
            let visibility = self.visibility(stamp, &aborted, &mut unknown).await?;
            if unknown.is_empty() {
                self.reach(&fresh).await?;
                return Ok((visibility, self.positions()));
            }
            aborted.append(&mut unknown);
            fresh = read_indexes(self.member, self.groups, self.deadline).await?;
        }
    }

    /// A stamp at which the tables have all commits from before the read, for a snapshot that several stores share.
    pub(crate) async fn newest_commit(self, mut fresh: Indexes) -> Result<Stamp, Unavailable> {
        let mut aborted = BTreeSet::new();
        loop {
            self.reach(&fresh).await?;
            let mut unknown = BTreeSet::new();
            let stamp = self.newest(&aborted, &mut unknown).await?;
            if unknown.is_empty() {
                self.reach(&fresh).await?;
                return Ok(stamp);
            }
            aborted.append(&mut unknown);
            fresh = read_indexes(self.member, self.groups, self.deadline).await?;
        }
    }

    /// The transactions that have committed writes to the tables after a stamp, and up to that of a snapshot which the
    /// caller has taken.
    pub(crate) async fn commits_between(self, after: Stamp, closed: Stamp) -> Result<Vec<CommittedSpan>, Unavailable> {
        let mut aborted = BTreeSet::new();
        loop {
            // The intents come first, since one may be settled meanwhile.
            let (mut intents, mut unknown) = (self.intents(), BTreeSet::new());
            intents.retain(|(_, intent)| intent.first <= closed);
            let stamps = self.commits(&intents, Some(closed), &aborted, &mut unknown).await?;
            if unknown.is_empty() {
                let committed = intents.iter().zip(stamps).filter_map(|(intent, stamp)| Some((intent, stamp?)));
                let unsettled = committed.flat_map(|((partition, intent), stamp)| {
                    intent.spans(*partition).map(move |span| CommittedSpan { span, stamp })
                });
                let settled = |ledger: Ledger<'_>| {
                    Vec::from_iter(self.tables.iter().flat_map(|table| ledger.committed_after(*table, after)))
                };
                let mut all: Vec<_> = self.each(settled).flatten().chain(unsettled).collect();
                all.retain(|it| self.tables.contains(&it.span.table) && after < it.stamp && it.stamp <= closed);
                all.sort_unstable();
                all.dedup_by_key(|CommittedSpan { span, .. }| (span.table, span.partition, span.slot, span.first));
                return Ok(all);
            }
            aborted.append(&mut unknown);
            self.reach(&read_indexes(self.member, self.groups, self.deadline).await?).await?;
        }
    }

    /// The newest snapshot of what this store knows, if that takes no call.
    pub(crate) fn known(self) -> Option<Visibility> {
        let stamp = self.newest_settled();
        let is_closed = self.groups.iter().all(|local| local.closed_at(stamp).is_some());
        (self.stamp.is_none() && self.intents().is_empty() && is_closed).then(|| Visibility::at(stamp))
    }

    /// All that this store has, without the writes that are not settled here. It is no snapshot.
    pub(crate) fn stale(self) -> Visibility {
        let own = self.intents().into_iter().filter(|(_, intent)| Some(intent.txn) == self.own);
        let mut own: Vec<_> = own.flat_map(|(partition, intent)| Vec::from_iter(intent.spans(partition))).collect();
        own.retain(|span| self.tables.contains(&span.table));
        Visibility { own, is_stale: true, ..Visibility::ALL }
    }

    /// Whether the tables still have their history from this stamp on. Ask after the read has begun.
    pub fn has_history(self, stamp: Stamp) -> bool {
        self.each(|ledger| self.tables.iter().all(|table| ledger.history(*table).horizon <= stamp)).all(|has| has)
    }

    fn each<T>(self, read: impl Fn(Ledger<'_>) -> T) -> impl Iterator<Item = T> {
        self.groups.iter().filter_map(move |local| Some(local.rows.as_ref()?.with_ledger(&read)))
    }

    fn positions(self) -> Indexes {
        self.groups.iter().filter_map(|local| Some((local.id(), local.rows.as_ref()?.position()?))).collect()
    }

    /// Waits for these entries, and checks that no replica is being removed or replaced.
    async fn reach(self, indexes: &Indexes) -> Result<(), Unavailable> {
        wait_for_each(self.member, self.groups, indexes, self.deadline, LocalReplica::wait_previewed).await?;
        for (local, rows) in self.groups.iter().filter_map(|local| Some((local, local.rows.as_ref()?))) {
            if !rows.has_keys_of(indexes.get(&local.id()).copied()).await {
                return Err(vec![local.id()]);
            }
        }
        Ok(())
    }

    fn intents(self) -> Vec<(PartitionId, Intent)> {
        let of = |ledger: Ledger<'_>| {
            let is_read = |intent: &Intent| intent.tables.iter().any(|table| self.tables.contains(table));
            Vec::from_iter(ledger.intents().into_iter().filter(is_read).map(|intent| (ledger.partition, intent)))
        };
        self.each(of).flatten().collect()
    }

    fn newest_settled(self) -> Stamp {
        let of = |ledger: Ledger<'_>| self.tables.iter().map(|table| ledger.history(*table).committed).max();
        self.each(of).flatten().max().unwrap_or_default()
    }

    /// The stamp of the newest commit to the tables.
    async fn newest(
        self,
        aborted: &BTreeSet<IntentId>,
        unknown: &mut BTreeSet<IntentId>,
    ) -> Result<Stamp, Unavailable> {
        // The intents come first, since one may be settled meanwhile.
        let commits = self.commits(&self.intents(), None, aborted, unknown).await?;
        Ok(commits.into_iter().flatten().fold(self.newest_settled(), Stamp::max))
    }

    /// Makes sure that this store has all entries of the partitions up to a stamp, and that no further one comes.
    async fn close(self, stamp: Stamp) -> Result<(), Unavailable> {
        let open: Vec<_> = self.groups.iter().filter(|local| local.closed_at(stamp).is_none()).collect();
        let replies =
            self.ask(open.iter().map(|local| (PartitionId(local.id().0), Call::Close(stamp))).collect()).await?;
        for (local, reply) in open.iter().zip(replies) {
            if let (Some(rows), Reply::Closed(index)) = (&local.rows, reply) {
                rows.note_closed(stamp, index);
            }
        }
        let closed = self.groups.iter().map(|local| Ok((local.id(), local.closed_at(stamp).ok_or(vec![local.id()])?)));
        let closed = closed.collect::<Result<Indexes, Unavailable>>()?;
        wait_for_each(self.member, self.groups, &closed, self.deadline, LocalReplica::wait_previewed).await
    }

    async fn visibility(
        self,
        stamp: Stamp,
        aborted: &BTreeSet<IntentId>,
        unknown: &mut BTreeSet<IntentId>,
    ) -> Result<Visibility, Unavailable> {
        let (own, mut others): (Vec<_>, Vec<_>) = self.intents().into_iter().partition(|it| Some(it.1.txn) == self.own);
        others.retain(|(_, intent)| intent.first <= stamp);
        let later =
            self.each(|ledger| Vec::from_iter(self.tables.iter().flat_map(|it| ledger.committed_later(*it, stamp))));
        let mut hidden: Vec<_> = later.flatten().collect();
        let commits = self.commits(&others, Some(stamp), aborted, unknown).await?;
        let open = others.iter().zip(commits).filter(|(_, commit)| commit.is_none_or(|commit| commit > stamp));
        hidden.extend(open.flat_map(|((partition, intent), _)| intent.spans(*partition)));
        let mut own: Vec<_> = own.iter().flat_map(|(partition, intent)| intent.spans(*partition)).collect();
        for spans in [&mut hidden, &mut own] {
            spans.retain(|span| self.tables.contains(&span.table) && span.first <= span.last);
        }
        Ok(Visibility { hidden, own, ..Visibility::at(stamp) })
    }

    /// The stamp with which each of these intents has committed: up to `closed`, or else before the read. The homes among
    /// the read's own partitions have got that far. Adds those that their home does not know to `unknown`.
    async fn commits(
        self,
        intents: &[(PartitionId, Intent)],
        closed: Option<Stamp>,
        aborted: &BTreeSet<IntentId>,
        unknown: &mut BTreeSet<IntentId>,
    ) -> Result<Vec<Option<Stamp>>, Unavailable> {
        let mut by_home: BTreeMap<PartitionId, Vec<IntentId>> = BTreeMap::new();
        for (_, Intent { txn, first, is_aborted, .. }) in intents {
            if !is_aborted && Some(*txn) != self.own {
                by_home.entry(txn.home).or_default().push((*txn, *first));
            }
        }
        let mut statuses = BTreeMap::new();
        for (local, rows) in self.groups.iter().filter_map(|local| Some((local, local.rows.as_ref()?))) {
            let txns = by_home.remove(&PartitionId(local.id().0)).unwrap_or_default();
            statuses.extend(txns.into_iter().map(|it| (it, rows.with_ledger(|ledger| ledger.status(it.0, it.1)))));
        }
        let calls = by_home.iter().map(|(home, txns)| (*home, Call::Status { txns: txns.clone(), closed })).collect();
        // Without their home, the partitions with these intents cannot be read.
        let waiting = |homes: Unavailable| {
            let waiting = intents.iter().filter(|(_, intent)| homes.contains(&intent.txn.home.group()));
            Vec::from_iter(BTreeSet::from_iter(waiting.map(|(partition, _)| partition.group())))
        };
        for (txns, reply) in by_home.into_values().zip(self.ask(calls).await.map_err(waiting)?) {
            if let Reply::Statuses(found) = reply {
                statuses.extend(txns.into_iter().zip(found));
            }
        }
        let commit = |(_, Intent { txn, first, .. }): &(PartitionId, Intent)| match statuses.get(&(*txn, *first))? {
            Status::Committed(stamp) => Some(*stamp),
            Status::Gone if !aborted.contains(&(*txn, *first)) => {
                unknown.insert((*txn, *first));
                None
            }
            Status::Gone | Status::Open { .. } | Status::Unrecorded => None,
        };
        Ok(intents.iter().map(commit).collect())
    }

    async fn ask(self, calls: Vec<(PartitionId, Call)>) -> Result<Vec<Reply>, Unavailable> {
        if calls.is_empty() {
            return Ok(Vec::new());
        }
        let groups: Vec<GroupId> = calls.iter().map(|(partition, _)| partition.group()).collect();
        let deadline = self.deadline.min(Instant::now() + LEADERLESS_TIMEOUT);
        let replies = Box::pin(leaders::ask(self.member, calls, deadline)).await;
        let silent: Vec<_> = groups.into_iter().zip(&replies).filter(|(_, it)| it.is_none()).map(|it| it.0).collect();
        if silent.is_empty() { Ok(replies.into_iter().flatten().collect()) } else { Err(silent) }
    }
}
