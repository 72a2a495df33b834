//! Reads the tables of transactions, in all the ways in which a gateway gets a snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use raftduck_model::ledger::TxnId;
use raftduck_model::{PartitionId, Stamp, StoreId, Table};
use raftduck_txn::{Call, Reply};
use raftduck_wire::proto::store::{Consistency, PartitionBound, QueryRequest};
use tokio::time::{sleep, timeout};

use super::{Clients, PAUSE, QueryResult, request};
use crate::bug::InjectedBug;
use crate::gateway::Gateway;
use crate::history::{Read, Writes, sum};
use crate::rows::FoundRow;

/// How many reads back a reader finds an old snapshot.
const OLD_READS: [usize; 2] = [5, 500];
/// How far from that it may read. A gateway's clock may be ahead of all stamps.
const MAX_SHIFT: Duration = Duration::from_millis(1500);
/// After this time, most readers turn to other stores.
const SHORT_WAIT: Duration = Duration::from_millis(300);

#[derive(Clone, Copy)]
pub enum Snapshot {
    /// One store chooses it, for the partitions that it has.
    OfOneStore,
    /// The highest of those that the stores name.
    Shared,
    /// With the number of acknowledged commits that it has to include.
    At(Stamp, usize),
    Stale,
}

impl Clients {
    pub(super) async fn run_snapshot_reader(self: Arc<Self>, tables: Vec<Table>) {
        self.wait_for_transactions().await;
        while !self.is_finishing() {
            sleep(self.random.up_to(2 * PAUSE)).await;
            let gateway = self.gateway();
            let snapshot = match self.random.below(10) {
                0..2 => Some(Snapshot::OfOneStore),
                2..4 => Some(Snapshot::Shared),
                4 => self.newest_snapshot(gateway).await,
                5 => Some(Snapshot::Stale),
                _ => self.old_snapshot(),
            };
            let first = self.random.below(tables.len());
            let tables = if self.random.percent(30) { &tables[first..=first] } else { &tables };
            if let Some(snapshot) = snapshot {
                self.read_coins(gateway, tables, snapshot, None).await;
            }
        }
    }

    /// As for REPEATABLE READ.
    pub(super) async fn newest_snapshot(&self, gateway: &Gateway) -> Option<Snapshot> {
        let acknowledged = self.check.history().acknowledged();
        let map = gateway.map();
        let replies =
            join_all(map.partitions().map(|id| self.call_by(gateway, Some(map.splits), id, &Call::Newest))).await;
        let stamps = replies.into_iter().map(|it| if let (Reply::Newest(stamp), _) = it? { Some(stamp) } else { None });
        Some(Snapshot::At(stamps.collect::<Option<Vec<_>>>()?.into_iter().max()?, acknowledged))
    }

    fn old_snapshot(&self) -> Option<Snapshot> {
        let back = self.random.below(OLD_READS[self.random.below(OLD_READS.len())]);
        let stamp = self.check.history().stamps().rev().take(back + 1).last()?;
        let shift = Stamp::default().later_by(self.random.up_to(MAX_SHIFT)).0;
        let stamp = match self.random.below(4) {
            0 => stamp.plus(shift),
            1 => Stamp(stamp.0.saturating_sub(shift)),
            _ => stamp,
        };
        Some(Snapshot::At(stamp, 0))
    }

    /// Reads the tables, and records that for the checks. None if a store does not answer.
    pub(super) async fn read_coins(
        &self,
        gateway: &Gateway,
        tables: &[Table],
        snapshot: Snapshot,
        own: Option<(TxnId, &Writes)>,
    ) -> Option<Vec<FoundRow>> {
        let mut acknowledged = self.check.history().acknowledged();
        let consistency = if matches!(snapshot, Snapshot::Stale) { Consistency::Stale } else { self.consistency() };
        let map = gateway.map();
        let stores = self.choose_stores(gateway, matches!(snapshot, Snapshot::OfOneStore));
        let ask = async |snapshot: Option<Stamp>, snapshot_only| {
            let (snapshot, txn) = (snapshot.map(|stamp| stamp.0), own.map(|(txn, _)| txn.into()));
            let queries = stores.iter().map(|(store, bounds)| {
                let request = request(map, tables, bounds.clone(), consistency);
                self.query(gateway, *store, QueryRequest { snapshot, snapshot_only, txn, ..request })
            });
            let answer = |result| if let QueryResult::Rows(answer) = result? { Some(answer) } else { None };
            let patience = if self.random.percent(80) { SHORT_WAIT } else { Duration::MAX };
            timeout(patience, join_all(queries)).await.ok()?.into_iter().map(answer).collect::<Option<Vec<_>>>()
        };
        let given = match snapshot {
            Snapshot::OfOneStore | Snapshot::Stale => None,
            Snapshot::Shared => {
                let stamps = ask(None, true).await?.into_iter().map(|answer| answer.stamp);
                if self.bug == Some(InjectedBug::LowestSnapshot) { stamps.min() } else { stamps.max() }
            }
            Snapshot::At(stamp, least) => {
                acknowledged = least;
                Some(stamp)
            }
        };
        let answers = ask(given, false).await?;
        let stamp = Some(given.unwrap_or(answers.first()?.stamp)).filter(|_| consistency != Consistency::Stale);
        stamp.inspect(|stamp| gateway.observe(*stamp));
        let rows: Vec<FoundRow> = answers.iter().flat_map(|answer| answer.rows.clone()).collect();
        let bounds = answers.iter().flat_map(|answer| &answer.bounds);
        let read = Read {
            stamp,
            map,
            tables: tables.iter().map(|table| table.id).collect(),
            partitions: bounds.map(|bound| (PartitionId(bound.partition), bound.least_index)).collect(),
            acknowledged,
            own: own.map(|(txn, writes)| (txn.number, writes.clone())),
            coins: rows.iter().map(FoundRow::coin).collect(),
        };
        let is_whole = tables.len() > 1 && read.partitions.len() == map.count() as usize && own.is_none();
        if let Some(stamp) = stamp.filter(|_| is_whole && sum(read.coins.iter().copied()) != 0) {
            self.check.fail(format!("4: the snapshot {stamp} has a part of a transaction"));
        }
        self.check.history().read(read);
        Some(rows)
    }

    /// A replica of each partition, or all replicas on one store.
    fn choose_stores(&self, gateway: &Gateway, is_one: bool) -> BTreeMap<StoreId, Vec<PartitionBound>> {
        let (mut chosen, one) = (BTreeMap::<_, Vec<_>>::new(), gateway.random_store());
        for partition in gateway.map().partitions() {
            let stores = gateway.replicas(partition);
            let store =
                if is_one { stores.iter().find(|it| **it == one) } else { stores.get(self.random.below(stores.len())) };
            if let Some(store) = store {
                chosen.entry(*store).or_default().push(PartitionBound { partition: partition.0, least_index: 0 });
            }
        }
        chosen
    }
}
