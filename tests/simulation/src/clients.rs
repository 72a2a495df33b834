//! The cluster's clients: writers that retry until they are answered, readers, one that alters and drops the table, and
//! an operator. The modules below have more of their methods.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use raftduck_model::catalog::{CatalogOp, TableChange};
use raftduck_model::meta::{LEVEL, MetaCommand, MetaReply, PartitionTarget, StoreInfo};
use raftduck_model::{Column, PartitionId, Partitioning, Stamp, StoreId, Table};
use raftduck_replica::Membership;
use raftduck_wire::proto::store::query_error::Code;
use raftduck_wire::proto::store::query_frame::Frame;
use raftduck_wire::proto::store::{Consistency, PartitionBound, QueryRequest, RowsPart, part_outcome, refused};
use raftduck_wire::rpc;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::bug::InjectedBug;
use crate::check::Checker;
use crate::gateway::{COIN_TABLES, Gateway, QUIET_TABLE, TABLE, leader};
use crate::machine::cluster;
use crate::random::Random;
use crate::rows::{FoundRow, encode};
use crate::slices::{SLICES, slice_of, slices_of};

mod bystander;
mod calls;
mod counters;
mod jobs;
mod snapshots;
mod tiering;
mod transactions;

use bystander::Bystander;
use calls::LateCopies;
use counters::Counters;
use jobs::Jobs;

pub const READ_TIMEOUT: Duration = Duration::from_millis(1000);
/// The longest pause between two writes of a writer.
pub const PAUSE: Duration = Duration::from_millis(60);
/// The share of the writes that goes to [`QUIET_TABLE`].
const QUIET_PERCENT: u32 = 15;
/// The share of the reads that goes on with the other table.
const CONTINUED_PERCENT: u32 = 30;
const WRITERS: u64 = 5;
const READERS: u64 = 3;
const COUNTERS: u64 = 2;
const WORKERS: u64 = 3;
const TRANSACTIONS: u64 = 7;
const SNAPSHOT_READERS: u64 = 4;
const GATEWAYS: u64 = 3;
/// How many stores a read asks before it gives up.
const MAX_READ_ATTEMPTS: usize = 5;
/// The number of parts of a large request, all for one partition.
const PARTS_PER_LARGE_REQUEST: usize = 4;
/// A cluster that begins at an earlier level is raised within this time, unless the faults end first.
const MAX_UPGRADE_TIME: Duration = Duration::from_secs(10);

/// All clients. They run on one host.
pub struct Clients {
    pub check: Arc<Checker>,
    pub bug: Option<InjectedBug>,
    pub random: Random,
    pub counters: Counters,
    pub jobs: Jobs,
    pub bystander: Bystander,
    gateways: Vec<Arc<Gateway>>,

    /// No new writes and no drains are started any more.
    pub finishing: AtomicBool,
    /// The number of writes that wait for an answer.
    pub pending: AtomicUsize,
    /// The number of transactions whose gateways may still send something.
    pub transactions: AtomicUsize,
    late_copies: LateCopies,
    next: AtomicU64,
}

/// The rows of one request for one partition, or a part of them.
#[derive(Clone)]
struct Write {
    table: Table,
    partition: u32,
    key: u64,
    rows: Vec<u64>,
}

impl Write {
    fn part(&self, table: &Table) -> RowsPart {
        let data = encode(self.rows.iter().copied());
        RowsPart {
            partition: self.partition,
            table: table.id.0,
            schema_version: table.version.0,
            key: Bytes::copy_from_slice(&u128::from(self.key).to_le_bytes()),
            body_digest: xxhash_rust::xxh3::xxh3_64(&data),
            rows: self.rows.len() as u32,
            data,
            ..RowsPart::default()
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WriteResult {
    Written(u64),
    KeyReused,
    Dropped,
    /// The client gave up waiting.
    Unanswered,
}

/// A store's answer to a query.
enum QueryResult {
    Rows(Answer),
    /// The store does not have these partitions.
    NotHere(Vec<u32>),
}

#[derive(Default)]
struct Answer {
    /// The entry of each partition as of which the rows are right.
    bounds: Vec<PartitionBound>,
    stamp: Stamp,
    rows: Vec<FoundRow>,
}

impl Clients {
    pub fn new(seed: u64, membership: &Membership, check: Arc<Checker>, bug: Option<InjectedBug>) -> Self {
        let gateway = |number| Arc::new(Gateway::new(membership, Random::new(seed, 10 + number)));
        Self {
            check,
            bug,
            random: Random::new(seed, 1),
            counters: Counters::default(),
            jobs: Jobs::default(),
            bystander: Bystander::default(),
            gateways: (0..GATEWAYS).map(gateway).collect(),
            finishing: AtomicBool::new(false),
            pending: AtomicUsize::new(0),
            transactions: AtomicUsize::new(0),
            late_copies: LateCopies::default(),
            next: AtomicU64::new(1),
        }
    }

    /// Creates the cluster from the first stores, then starts all clients.
    pub async fn run(self: Arc<Self>, membership: Membership) -> anyhow::Result<()> {
        let first = membership.meta.iter().map(|replica| replica.store);
        let address =
            |store: StoreId| membership.seeds.iter().find(|(seed, _)| *seed == store).map(|(_, at)| at.clone());
        let info = |store| (store, StoreInfo { address: address(store).unwrap_or_default(), level: membership.level });
        let bootstrap = MetaCommand::Bootstrap {
            cluster: cluster(),
            stores: first.map(info).collect(),
            replicas: membership.meta.clone(),
            partitions: SLICES.buckets.get(),
            replication: 3,
            placement: Default::default(),
        };
        self.gateway().command(&bootstrap).await?;
        let (table, quiet) = (self.create(TABLE).await?, self.create(QUIET_TABLE).await?);
        let coins = vec![self.create(COIN_TABLES[0]).await?, self.create(COIN_TABLES[1]).await?];
        tokio::spawn(self.clone().run_bystander(quiet, coins.clone()));
        self.gateways.iter().for_each(|gateway| _ = tokio::spawn(gateway.clone().follow_catalog()));
        for _ in 0..WRITERS {
            tokio::spawn(self.clone().run_writer());
        }
        for _ in 0..READERS {
            tokio::spawn(self.clone().run_reader());
        }
        for _ in 0..COUNTERS {
            tokio::spawn(self.clone().run_counter());
        }
        for _ in 0..WORKERS {
            tokio::spawn(self.clone().run_jobs());
        }
        for _ in 0..TRANSACTIONS {
            tokio::spawn(self.clone().run_transactions(coins.clone()));
        }
        for _ in 0..SNAPSHOT_READERS {
            tokio::spawn(self.clone().run_snapshot_reader(coins.clone()));
        }
        tokio::spawn(self.clone().send_late_copies());
        tokio::spawn(self.clone().raise_level(membership.level, coins[1].clone()));
        tokio::spawn(self.clone().drain_stores());
        tokio::spawn(self.clone().resize());
        tokio::spawn(self.clone().change_tiering());
        tokio::spawn(self.clone().delete_dead_files());
        self.change_schema(table).await?;
        std::future::pending().await
    }

    /// The gateway for the next call.
    pub fn gateway(&self) -> &Gateway {
        &self.gateways[self.random.below(self.gateways.len())]
    }

    pub fn is_finishing(&self) -> bool {
        self.finishing.load(Ordering::Relaxed)
    }

    async fn wait_for_finish(&self) {
        while !self.is_finishing() {
            sleep(PAUSE).await;
        }
    }

    fn random_slice(&self) -> PartitionId {
        SLICES.nth(self.random.below(SLICES.count() as usize) as u32)
    }

    /// A new row of this slice.
    fn row_in(&self, slice: u32) -> u64 {
        std::iter::repeat_with(|| self.number()).find(|row| slice_of(*row).0 == slice).unwrap_or_default()
    }

    pub fn number(&self) -> u64 {
        self.next.fetch_add(1, Ordering::Relaxed)
    }

    async fn run_writer(self: Arc<Self>) {
        while !self.is_finishing() {
            sleep(self.random.up_to(PAUSE)).await;
            let name = if self.random.percent(QUIET_PERCENT) { QUIET_TABLE } else { TABLE };
            let Some(table) = self.gateway().table(name) else { continue };
            let partition = self.random_slice().0;
            let chunks = if self.random.percent(15) { PARTS_PER_LARGE_REQUEST } else { 1 };
            let write = |_| {
                let rows = (0..=self.random.below(3)).map(|_| self.row_in(partition)).collect();
                Write { table: table.clone(), partition, key: self.number(), rows }
            };
            let writes: Vec<Write> = (0..chunks).map(write).collect();
            let max_unanswered = if self.random.percent(10) { 1 } else { usize::MAX };
            let answers = join_all(writes.iter().map(|write| self.send(write, max_unanswered))).await;
            for (write, answer) in writes.into_iter().zip(answers) {
                let WriteResult::Written(index) = answer else { continue };
                self.check.answered(write.table.id, PartitionId(partition), &write.rows, index, false);
                if self.random.percent(25) {
                    tokio::spawn(self.clone().check_retry(write, index));
                }
            }
        }
    }

    /// Repeats an acknowledged write some time later, which must be answered in the same way. Then sends its key with
    /// other rows, which must be refused.
    async fn check_retry(self: Arc<Self>, write: Write, index: u64) {
        sleep(self.random.up_to(Duration::from_secs(4))).await;
        let answer = self.send(&write, usize::MAX).await;
        if answer == WriteResult::Dropped {
            return;
        }
        self.check.answered(write.table.id, PartitionId(write.partition), &write.rows, index, true);
        if answer != WriteResult::Written(index) {
            let Write { partition, key, .. } = write;
            self.check
                .fail(format!("2: key {key} of partition {partition} at {index} is answered by {answer:?} again"));
        }
        let other = Write { rows: vec![self.row_in(write.partition)], ..write };
        let answer = self.send(&other, usize::MAX).await;
        if !matches!(answer, WriteResult::KeyReused | WriteResult::Dropped) {
            self.check.fail(format!("2: key {} is accepted for other rows: {answer:?}", other.key));
        }
    }

    /// Sends a write until it is answered, or until `max_unanswered` attempts got no answer.
    async fn send(&self, write: &Write, max_unanswered: usize) -> WriteResult {
        self.pending.fetch_add(1, Ordering::Relaxed);
        let (mut to, mut unanswered) = (self.gateway().random_store(), 0);
        let answer = loop {
            if unanswered >= max_unanswered {
                break WriteResult::Unanswered;
            }
            let gateway = self.gateway();
            // The gateway may know columns that were added since. The rows stay the same.
            let Some(table) = gateway.newest_version(&write.table) else { break WriteResult::Dropped };
            let part = gateway.routed(write.part(&table));
            match gateway.append(to, part.clone()).await {
                Some(part_outcome::Outcome::Written(written)) => {
                    self.check.logged(PartitionId(part.partition), written.log_index);
                    break WriteResult::Written(written.log_index);
                }
                Some(part_outcome::Outcome::NotLeader(hint)) => {
                    to = leader(&hint, to).unwrap_or_else(|| gateway.random_store());
                }
                Some(part_outcome::Outcome::Refused(refused)) => match refused.code() {
                    refused::Code::KeyReused => break WriteResult::KeyReused,
                    refused::Code::TableDropped => break WriteResult::Dropped,
                    refused::Code::UnknownOutcome => unanswered += 1,
                    _ => {}
                },
                None => {
                    unanswered += 1;
                    to = gateway.random_store();
                }
            }
            sleep(Duration::from_millis(10) + self.random.up_to(PAUSE)).await;
        };
        self.pending.fetch_sub(1, Ordering::Relaxed);
        answer
    }

    /// Reads every partition once, from as many stores as necessary. Like a statement with several fragments, it then
    /// reads the other table at the same store, which does not ask the leaders again.
    async fn run_reader(self: Arc<Self>) {
        loop {
            sleep(self.random.up_to(if self.is_finishing() { 20 * PAUSE } else { PAUSE })).await;
            let gateway = self.gateway();
            let Some((mut first, mut second)) = gateway.table(TABLE).zip(gateway.table(QUIET_TABLE)) else { continue };
            if self.random.percent(50) {
                (first, second) = (second, first);
            }
            let (mut left, of_second) = (self.begin_read(&first), self.begin_read(&second));
            let map = gateway.map();
            for _ in 0..MAX_READ_ATTEMPTS {
                let store = gateway.random_store();
                let bounds = self.read(gateway, map, store, &first, &mut left).await;
                if !bounds.is_empty()
                    && self.random.percent(CONTINUED_PERCENT)
                    && let Some(QueryResult::Rows(found)) =
                        self.query(gateway, store, request(map, [&second], bounds, Consistency::Continued)).await
                {
                    self.end_read(map, store, &second, &mut of_second.clone(), found);
                }
                if left.is_empty() {
                    break;
                }
            }
        }
    }

    /// How many rows of each slice a read has to see.
    fn begin_read(&self, table: &Table) -> BTreeMap<u32, usize> {
        SLICES.partitions().map(|slice| (slice.0, self.check.begin_read(table.id, slice))).collect()
    }

    /// Checks the rows of some partitions, and removes these from `left`.
    fn end_read(
        &self,
        map: Partitioning,
        store: StoreId,
        table: &Table,
        left: &mut BTreeMap<u32, usize>,
        found: Answer,
    ) {
        if found.rows.iter().any(|row| map.ancestor(slice_of(row.value)) != row.partition) {
            self.check.fail(format!("4: {store} answers with rows of another partition"));
        }
        for PartitionId(partition) in found.bounds.iter().flat_map(|bound| slices_of(map, PartitionId(bound.partition)))
        {
            let rows =
                Vec::from_iter(found.rows.iter().map(|row| row.value).filter(|row| slice_of(*row).0 == partition));
            match left.remove(&partition) {
                Some(begun) => self.check.end_read(store, table.id, PartitionId(partition), begun, &rows),
                None => self.check.fail(format!("4: {store} answers for partition {partition} unasked")),
            }
        }
    }

    /// Reads and checks those of the partitions that a store has, and returns how far. Incomplete answers are ignored.
    async fn read(
        &self,
        gateway: &Gateway,
        map: Partitioning,
        store: StoreId,
        table: &Table,
        left: &mut BTreeMap<u32, usize>,
    ) -> Vec<PartitionBound> {
        let mut asked: Vec<_> = left
            .keys()
            .filter(|slice| map.ancestor(PartitionId(**slice)).0 == **slice)
            .map(|id| PartitionBound { partition: *id, least_index: 0 })
            .collect();
        while !asked.is_empty() {
            match self.query(gateway, store, request(map, [table], asked.clone(), self.consistency())).await {
                Some(QueryResult::Rows(found)) => {
                    let bounds = found.bounds.clone();
                    self.end_read(map, store, table, left, found);
                    return bounds;
                }
                Some(QueryResult::NotHere(missing)) if asked.iter().any(|it| missing.contains(&it.partition)) => {
                    asked.retain(|bound| !missing.contains(&bound.partition));
                }
                Some(QueryResult::NotHere(_)) | None => break,
            }
        }
        Vec::new()
    }

    pub fn consistency(&self) -> Consistency {
        match self.bug {
            Some(InjectedBug::ReadWithoutIndex) => Consistency::Stale,
            _ => Consistency::Linearizable,
        }
    }

    async fn query(&self, gateway: &Gateway, store: StoreId, request: QueryRequest) -> Option<QueryResult> {
        timeout(2 * READ_TIMEOUT, Self::result_of(gateway.directory.client(store).ok()?, request)).await.ok()?
    }

    async fn result_of(mut store: rpc::Store, request: QueryRequest) -> Option<QueryResult> {
        let (has_rows, mut answer) = (!request.snapshot_only, Answer::default());
        let mut frames = store.query(request).await.ok()?.into_inner();
        while let Some(frame) = frames.message().await.ok()? {
            match frame.frame? {
                Frame::Start(start) => {
                    (answer.bounds, answer.stamp) = (start.answered, Stamp(start.snapshot));
                    if !has_rows {
                        return Some(QueryResult::Rows(answer));
                    }
                }
                Frame::Batch(batch) => answer.rows.extend(FoundRow::of_batch(&batch)),
                Frame::Error(error) if error.code() == Code::NotHere => {
                    return Some(QueryResult::NotHere(error.partitions));
                }
                Frame::Error(_) => return None,
                Frame::End(_) => return Some(QueryResult::Rows(answer)),
            }
        }
        None
    }

    /// Ends an upgrade, if there is one, under load and faults. Then the table can get a short history.
    async fn raise_level(self: Arc<Self>, from: u32, table: Table) {
        if from < LEVEL {
            sleep(self.random.up_to(MAX_UPGRADE_TIME)).await;
        }
        for to in from..=LEVEL {
            let raise = MetaCommand::RaiseLevel { to, at: None };
            while !self.is_finishing() && self.gateway().command(&raise).await.is_err() {
                sleep(PAUSE).await;
            }
        }
        let change = TableChange::SetOptions([("history".to_owned(), Some("2 seconds".to_owned()))].into());
        let ops = vec![CatalogOp::AlterTable { table: table.qualified_name(), change }];
        if !self.is_finishing()
            && let Err(error) = self.change_catalog(MetaCommand::ChangeCatalog { ops }).await
        {
            self.check.fail(format!("the history cannot be set: {error}"));
        }
    }

    /// Creates the table if it does not exist.
    async fn create(&self, name: &str) -> anyhow::Result<Table> {
        let columns = vec![column("row", false)?, Column::new("time", "TIMESTAMP".parse()?)];
        let command = MetaCommand::CreateTable { name: name.to_owned(), columns, key: Some(0), if_not_exists: true };
        match self.change_catalog(command).await? {
            MetaReply::Table { table } => Ok(table),
            other => anyhow::bail!("creating the table was answered with {other:?}"),
        }
    }

    /// Changes the catalog once, even if the command arrives several times.
    async fn change_catalog(&self, change: MetaCommand) -> anyhow::Result<MetaReply> {
        let (gateway, request) = (self.gateway(), Uuid::from_u128(self.number().into()));
        let command =
            MetaCommand::ChangeOnce { request, since: gateway.catalog_version(), change: Box::new(change), at: None };
        Ok(gateway.command(&command).await?)
    }

    /// Adds columns to the table. Sometimes drops it, and creates another one with the same name.
    async fn change_schema(&self, mut table: Table) -> anyhow::Result<()> {
        while !self.is_finishing() {
            sleep(self.random.between(Duration::from_millis(200), Duration::from_millis(1500))).await;
            if self.random.percent(30) {
                self.check.dropping(table.id);
                self.change_catalog(MetaCommand::DropTable { name: TABLE.to_owned(), if_exists: true }).await?;
                table = self.create(TABLE).await?;
            } else {
                let column = column(&format!("added_{}", self.number()), true)?;
                self.change_catalog(MetaCommand::AddColumn { table: TABLE.to_owned(), column, if_not_exists: true })
                    .await?;
            }
        }
        Ok(())
    }

    /// Asks for splits, and in some runs for other replication factors.
    async fn resize(self: Arc<Self>) {
        self.wait_for_transactions().await;
        let mut partitions = Some(PartitionTarget::Count(SLICES.count() - self.random.below(3) as u32));
        let changes_replication = self.random.percent(20);
        while !self.is_finishing() && (partitions.is_some() || changes_replication) {
            let replication = partitions.is_none().then(|| 3 + self.random.below(2) as u32);
            // This is refused if there are too few stores.
            let _ = self.gateway().command(&MetaCommand::Resize { partitions: partitions.take(), replication }).await;
            sleep(self.random.up_to(Duration::from_secs(4))).await;
        }
    }

    /// Drains a store from time to time, and then takes it back.
    async fn drain_stores(self: Arc<Self>) {
        let mut draining = None;
        while !self.is_finishing() {
            sleep(self.random.between(Duration::from_millis(500), Duration::from_secs(3))).await;
            let gateway = self.gateway();
            let (store, drain) = match draining.take() {
                Some(store) => (store, false),
                None => (gateway.random_store(), true),
            };
            draining = drain.then_some(store);
            // This is refused if too few stores would be left, or if the store has not registered yet.
            let _ = gateway.command(&MetaCommand::DrainStore { store, draining: drain }).await;
        }
        if let Some(store) = draining.filter(|_| self.random.percent(50)) {
            let _ = self.gateway().command(&MetaCommand::DrainStore { store, draining: false }).await;
        }
    }
}

fn request<'a>(
    map: Partitioning,
    tables: impl IntoIterator<Item = &'a Table>,
    partitions: Vec<PartitionBound>,
    consistency: Consistency,
) -> QueryRequest {
    QueryRequest {
        tables: tables.into_iter().map(|table| serde_json::to_vec(table).unwrap_or_default().into()).collect(),
        splits: map.splits,
        partitions,
        consistency: consistency.into(),
        timeout_ms: READ_TIMEOUT.as_millis() as u32,
        ..QueryRequest::default()
    }
}

fn column(name: &str, nullable: bool) -> anyhow::Result<Column> {
    Ok(Column { nullable, ..Column::new(name, "BIGINT".parse()?) })
}
