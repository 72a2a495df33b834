//! Clients that exchange coins in transactions, through gateways that drive a [`Coordinator`] and may die at any time.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use futures::future::join_all;
use parking_lot::Mutex;
use raftduck_model::ledger::{KeyedRequest, LedgerOp, Owner, TxnId};
use raftduck_model::{BodyDigest, Feature, KeyDigest, PartitionId, Partitioning, RowIds, Stamp, Table};
use raftduck_txn::{ABANDONED_AFTER, Call, Coordinator, Reply, Savepoint, Verdict};
use raftduck_wire::proto::store::RowsPart;
use raftduck_wire::proto::store::refused::Code;
use tokio::time::{sleep, timeout};

use super::snapshots::Snapshot;
use super::{Clients, PAUSE, Write};
use crate::bug::InjectedBug;
use crate::gateway::Gateway;
use crate::history::{Coin, Writes, sum};
use crate::rows::FoundRow;

/// With more coins than this, an exchange leaves fewer.
const FEW_COINS: usize = 60;
const MAX_STATEMENTS: usize = 3;
/// How often a write is sent while another transaction is in its way.
const MAX_ATTEMPTS: usize = 2;
const RENEWAL_INTERVAL: Duration = Duration::from_millis(800);
/// The time within which a gateway dies, stalls, or has its transaction ended by an operator, if that happens.
const MISHAP_TIME: Duration = Duration::from_millis(400);

/// Counts a running transaction.
pub struct Running<'a>(&'a AtomicUsize);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// One write to one partition.
struct Change {
    table: Table,
    splits: u32,
    partition: PartitionId,
    inserted: Vec<Coin>,
    deleted: Vec<FoundRow>,
}

impl Change {
    fn part(&self, key: u64) -> RowsPart {
        let rows = self.inserted.iter().map(|coin| coin.value).collect();
        let write = Write { table: self.table.clone(), partition: self.partition.0, key, rows };
        let mut gone = BytesMut::new();
        if !self.deleted.is_empty() {
            RowIds::new(self.deleted.iter().map(|row| row.id).collect()).encode(&mut gone);
        }
        RowsPart { gone: gone.freeze(), splits: Some(self.splits), ..write.part(&self.table) }
    }

    fn add_to(&self, writes: &mut Writes) {
        writes.inserted.extend(&self.inserted);
        writes.deleted.extend(self.deleted.iter().map(FoundRow::coin));
    }
}

struct Transaction<'a> {
    clients: &'a Clients,
    gateway: &'a Gateway,
    tables: &'a [Table],
    id: TxnId,
    coordinator: Mutex<Coordinator>,
    /// Whether the gateway passes on the stamps that it has heard of. One that has just started knows none.
    knows_stamps: bool,
}

impl Clients {
    pub(super) async fn wait_for_transactions(&self) {
        while !self.gateways.iter().all(|gateway| gateway.has(Feature::Transactions)) {
            sleep(PAUSE).await;
        }
    }

    pub(super) fn begin_transaction(&self) -> Running<'_> {
        self.transactions.fetch_add(1, Ordering::Relaxed);
        Running(&self.transactions)
    }

    pub(super) async fn run_transactions(self: Arc<Self>, tables: Vec<Table>) {
        self.wait_for_transactions().await;
        let mut request = None;
        while !self.is_finishing() {
            let _running = self.begin_transaction();
            sleep(self.random.up_to(PAUSE)).await;
            if self.random.percent(15) {
                self.exchange_in_one_entry(&tables).await;
                continue;
            }
            let (key, home) = request.unwrap_or_else(|| {
                (KeyDigest(self.number().into()), self.gateway().map().ancestor(self.random_slice()))
            });
            let is_done = if self.random.percent(5) {
                // The gateway is cut off, so the client goes on without it.
                let (clients, tables) = (self.clone(), tables.clone());
                tokio::spawn(async move { clients.transact(&tables, key, home, true).await });
                false
            } else {
                let life = if self.random.percent(8) { self.random.up_to(MISHAP_TIME) } else { Duration::MAX };
                timeout(life, self.transact(&tables, key, home, false)).await == Ok(Some(()))
            };
            // The client tries again if it has no answer, or has lost it.
            request = (!is_done || self.random.percent(10)).then_some((key, home));
        }
    }

    /// Returns None unless the key is known to have a commit.
    async fn transact(&self, tables: &[Table], key: KeyDigest, home: PartitionId, stalls: bool) -> Option<()> {
        let (_running, id) = (self.begin_transaction(), TxnId { home, number: self.number() });
        let coordinator = Mutex::new(Coordinator::new(id));
        let txn = Transaction {
            clients: self,
            gateway: self.gateway(),
            tables,
            id,
            coordinator,
            knows_stamps: self.random.percent(50),
        };
        let renewals = async {
            if !stalls || self.random.percent(50) {
                txn.renew().await;
            }
            pending().await
        };
        tokio::select! {
            biased;
            done = txn.run(key, stalls) => done,
            never = renewals => never,
            never = txn.meddle() => never,
        }
    }

    /// A write to one partition, which commits by itself.
    async fn exchange_in_one_entry(&self, tables: &[Table]) -> Option<()> {
        let (gateway, key) = (self.gateway(), self.number());
        let (map, partition) = (gateway.map(), gateway.map().ancestor(self.random_slice()));
        let table = tables[self.random.below(tables.len())].clone();
        let mut deleted = self.read_coins(gateway, std::slice::from_ref(&table), Snapshot::Shared, None).await?;
        deleted.retain(|row| row.partition == partition && self.random.percent(30));
        let mut coins =
            std::iter::repeat_with(|| Coin::new(self.number(), sum(deleted.iter().map(FoundRow::coin)), table.id));
        let inserted = vec![coins.find(|coin| coin.partition(map) == partition)?];
        let (change, mut writes) =
            (Change { table, partition, splits: map.splits, inserted, deleted }, Writes::default());
        change.add_to(&mut writes);
        self.check.history().committing(key, writes);
        // A late copy of a write that was refused may still commit.
        self.deliver(gateway, change.part(key)).await?.ok()?;
        self.check.history().answered(key, true);
        Some(())
    }

    /// Changes that replace some of these rows by others with the same sum.
    fn exchange(&self, map: Partitioning, tables: &[Table], mut rows: Vec<FoundRow>) -> Vec<Change> {
        let most = if rows.len() > FEW_COINS { 5 } else { 2 };
        let count = rows.len().min(1 + self.random.below(most));
        let deleted: Vec<_> = (0..count).map(|_| rows.swap_remove(self.random.below(rows.len()))).collect();
        let share = self.random.below(1000) as i32 + 1;
        let coin = |amount| Coin::new(self.number(), amount, tables[self.random.below(tables.len())].id);
        let inserted = [share, sum(deleted.iter().map(FoundRow::coin)).wrapping_sub(share)].map(coin);
        let places = tables.iter().flat_map(|table| map.partitions().map(move |partition| (table, partition)));
        let change = |(table, partition): (&Table, PartitionId)| {
            let is_here = |coin: &Coin| (coin.table, coin.partition(map)) == (table.id, partition);
            let deleted = deleted.iter().filter(|row| is_here(&row.coin())).copied().collect();
            Change {
                table: table.clone(),
                partition,
                splits: map.splits,
                inserted: inserted.into_iter().filter(is_here).collect(),
                deleted,
            }
        };
        places.map(change).filter(|change| change.inserted.len() + change.deleted.len() > 0).collect()
    }
}

impl Transaction<'_> {
    async fn run(&self, key: KeyDigest, stalls: bool) -> Option<()> {
        let Self { clients, id, .. } = *self;
        let Some(writes) = self.run_statements(stalls).await.filter(|_| !clients.random.percent(10)) else {
            self.roll_back().await;
            return None;
        };
        clients.check.history().committing(id.number, writes);
        // As in a group commit, other requests may come first.
        let keys = (0..clients.random.below(3)).map(|_| KeyDigest(clients.number().into())).chain([key]);
        let requests = keys.map(|key| KeyedRequest { key, body: BodyDigest(0), rows: 1 }).collect();
        let mut call = self.coordinator.lock().commit(requests, self.known_stamp());
        if let (Some(InjectedBug::CommitBelowWrites), Call::Propose { after, .. }) = (clients.bug, &mut call) {
            *after = Stamp::default();
        }
        let verdict = self.propose(id.home, &call).await?;
        match verdict {
            Verdict::Committed(_) => clients.check.history().answered(id.number, true),
            Verdict::Aborted => clients.check.history().answered(id.number, false),
            _ => {}
        }
        match verdict {
            Verdict::Committed(stamp) if clients.random.percent(30) => {
                let calls = self.coordinator.lock().settle(stamp);
                join_all(calls.iter().map(|(partition, call)| self.propose(*partition, call))).await;
            }
            Verdict::Committed(_) => {}
            _ => self.roll_back().await,
        }
        (verdict != Verdict::Aborted).then_some(())
    }

    /// None if the transaction cannot go on.
    async fn run_statements(&self, stalls: bool) -> Option<Writes> {
        let Self { clients, gateway, tables, id, .. } = *self;
        let random = &clients.random;
        let repeatable = if random.percent(30) { Some(clients.newest_snapshot(gateway).await?) } else { None };
        let (mut writes, mut savepoints) = (Writes::default(), Vec::new());
        for _ in 0..=random.below(MAX_STATEMENTS) {
            savepoints.push((self.coordinator.lock().savepoint(), writes.clone()));
            let snapshot = repeatable.unwrap_or([Snapshot::OfOneStore, Snapshot::Shared][random.below(2)]);
            let rows = if random.percent(35) {
                Vec::new()
            } else {
                clients.read_coins(gateway, tables, snapshot, Some((id, &writes))).await.unwrap_or_default()
            };
            let changes = clients.exchange(gateway.map(), tables, rows);
            // A statement that times out leaves its writes on their way.
            let time = if random.percent(10) { random.up_to(PAUSE) } else { Duration::MAX };
            let written = timeout(time, join_all(changes.iter().map(|change| self.write(change)))).await;
            changes.iter().for_each(|change| change.add_to(&mut writes));
            if !written.is_ok_and(|written| written.iter().all(Option::is_some)) || random.percent(10) {
                savepoints.truncate(savepoints.len() - random.below(savepoints.len()) * random.below(2));
                let (savepoint, before) = savepoints.pop()?;
                self.roll_back_to(savepoint).await?;
                writes = before;
            }
            if stalls && random.percent(60) {
                let until = clients.random.between(ABANDONED_AFTER - PAUSE * 10, ABANDONED_AFTER + PAUSE * 40);
                timeout(until, clients.wait_for_finish()).await.err()?;
            }
        }
        Some(writes)
    }

    async fn write(&self, change: &Change) -> Option<()> {
        let Self { clients, gateway, .. } = *self;
        let part = change.part(clients.number());
        for _ in 0..MAX_ATTEMPTS {
            self.coordinator.lock().follow(gateway.map());
            let (writer, after) = self.coordinator.lock().send_to(change.partition);
            let (txn, after) = (Some(writer.txn.into()), after.max(self.known_stamp()).0);
            match clients.deliver(gateway, RowsPart { txn, epoch: writer.epoch, after, ..part.clone() }).await? {
                Ok(written) => {
                    self.observe(written.begun, written.stamp);
                    return Some(());
                }
                Err(refused) if refused.code() == Code::Blocked && !clients.is_finishing() => {
                    self.observe(refused.begun, refused.begun);
                    if let Some(holder) = refused.holder {
                        clients.call(gateway, change.partition, &Call::Await(holder.into())).await?;
                    }
                }
                Err(_) => break,
            }
        }
        None
    }

    fn known_stamp(&self) -> Stamp {
        if self.knows_stamps { self.gateway.stamp() } else { Stamp::default() }
    }

    fn observe(&self, begun: u64, stamp: u64) {
        if begun > 0 {
            self.coordinator.lock().observe(Stamp(begun), Stamp(stamp));
        }
    }

    async fn propose(&self, to: PartitionId, call: &Call) -> Option<Verdict> {
        self.propose_by(None, to, call).await
    }

    async fn propose_by(&self, splits: Option<u32>, to: PartitionId, call: &Call) -> Option<Verdict> {
        loop {
            let (Reply::Verdict(verdict), written) = self.clients.call_by(self.gateway, splits, to, call).await? else {
                return None;
            };
            self.observe(written.begun, written.stamp);
            if verdict != Verdict::Unfinished {
                return Some(verdict);
            }
        }
    }

    async fn roll_back_to(&self, savepoint: Savepoint) -> Option<()> {
        let map = self.gateway.map();
        self.coordinator.lock().follow(map);
        let mut calls = self.coordinator.lock().roll_back_to(savepoint);
        if self.clients.bug == Some(InjectedBug::PartialRollback) {
            calls.pop();
        }
        let verdicts =
            join_all(calls.iter().map(|(partition, call)| self.propose_by(Some(map.splits), *partition, call))).await;
        verdicts.iter().all(|verdict| *verdict == Some(Verdict::Done)).then_some(())
    }

    async fn roll_back(&self) {
        let mut calls = self.coordinator.lock().roll_back();
        let forget = Call::Propose { op: LedgerOp::Forget { txns: vec![self.id] }, after: Stamp::default() };
        calls.extend(self.clients.random.percent(30).then_some((self.id.home, forget)));
        join_all(calls.iter().map(|(partition, call)| self.propose(*partition, call))).await;
    }

    /// Ignores the answers, so only the home keeps a transaction from committing that it has given up.
    async fn renew(&self) {
        loop {
            sleep(self.clients.random.up_to(RENEWAL_INTERVAL)).await;
            let tick = Call::Propose { op: LedgerOp::Tick, after: self.known_stamp() };
            if self.coordinator.lock().begun().is_none()
                && let Some((_, written)) = self.clients.call(self.gateway, self.id.home, &tick).await
            {
                self.observe(written.stamp, written.stamp);
            }
            let Some(call) = self.coordinator.lock().renewal(None, Owner::default()) else { continue };
            self.propose(self.id.home, &call).await;
        }
    }

    /// Sometimes ends the transaction from outside, as an operator would. Never returns.
    async fn meddle<T>(&self) -> T {
        let random = &self.clients.random;
        if random.percent(8) {
            sleep(random.up_to(MISHAP_TIME)).await;
            let renewal = self.coordinator.lock().renewal(None, Owner::default());
            if let Some(Call::Propose { op: LedgerOp::Renew { txn, begun, .. }, .. }) = renewal {
                let op = LedgerOp::Abandon { txn, begun, forced: true };
                self.propose(txn.home, &Call::Propose { op, after: begun }).await;
            }
        }
        pending().await
    }
}
