//! A simulated gateway. There are several, and each knows the catalog that some store told it last.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_model::meta::{Meta, MetaCommand};
use raftduck_model::{Feature, PartitionId, Partitioning, Stamp, StoreId, Table};
use raftduck_replica::meta::{MetaOutcome, publish, send};
use raftduck_replica::{Directory, Membership, MetaView};
use raftduck_wire::proto::store::{AppendRequest, NotLeader, RowsPart, WatchRequest, part_outcome};
use raftduck_wire::rope::grpc::append_request;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::machine::credential;
use crate::network::Connector;
use crate::random::Random;
use crate::slices::SLICES;

/// The longest time for which a gateway follows the catalog at one store. That store may know an older catalog than
/// others.
const MAX_FOLLOW_TIME: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(50);
/// The timeout of a call to a store.
pub const CALL_TIMEOUT: Duration = Duration::from_millis(250);
/// How long some rows may wait for admission, in milliseconds.
const ADMIT_MS: u32 = 20;
/// The timeout of one attempt to send a command.
const COMMAND_TIMEOUT: Duration = Duration::from_millis(1000);
/// The table that clients write to.
pub const TABLE: &str = "rows";
/// A second one, which gets few rows and is never changed.
pub const QUIET_TABLE: &str = "quiet";
/// The tables of transactions. The history of the second is short.
pub const COIN_TABLES: [&str; 2] = ["checking", "savings"];

pub struct Gateway {
    pub directory: Directory,
    meta: MetaView,
    publish: watch::Sender<Arc<Meta>>,
    stores: Vec<StoreId>,
    random: Random,
    leaders: Mutex<BTreeMap<PartitionId, StoreId>>,
    stamp: Mutex<Stamp>,
}

impl Gateway {
    /// A gateway that only knows the stores' addresses.
    pub fn new(membership: &Membership, random: Random) -> Self {
        let (publish, meta) = watch::channel(Arc::new(Meta::default()));
        let seeds = membership.seeds.iter().cloned();
        let directory = Directory::new(meta.clone(), seeds, credential(), Arc::new(Connector));
        let stores = membership.seeds.iter().map(|(store, _)| *store).collect();
        Self { directory, meta, publish, stores, random, leaders: Mutex::default(), stamp: Mutex::default() }
    }

    pub fn random_store(&self) -> StoreId {
        self.stores[self.random.below(self.stores.len())]
    }

    /// The store that probably leads the partition.
    pub fn leader_of(&self, partition: PartitionId) -> StoreId {
        *self.leaders.lock().entry(partition).or_insert_with(|| self.random_store())
    }

    pub fn set_leader(&self, partition: PartitionId, leader: Option<StoreId>) {
        self.leaders.lock().insert(partition, leader.unwrap_or_else(|| self.random_store()));
    }

    pub fn replicas(&self, partition: PartitionId) -> Vec<StoreId> {
        let meta = self.meta.borrow();
        meta.group(partition.group()).into_iter().flat_map(|(replicas, _)| replicas).map(|it| it.store).collect()
    }

    /// The highest stamp that this gateway has heard of.
    pub fn stamp(&self) -> Stamp {
        *self.stamp.lock()
    }

    pub fn observe(&self, stamp: Stamp) {
        let mut highest = self.stamp.lock();
        *highest = stamp.max(*highest);
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.meta.borrow().has(feature)
    }

    pub fn map(&self) -> Partitioning {
        SLICES.at(self.meta.borrow().splits())
    }

    /// A slice's partition, and the version of the map.
    pub fn route(&self, slice: u32) -> (u32, u32) {
        (self.map().ancestor(PartitionId(slice)).0, self.map().splits)
    }

    /// Addresses a part that names a slice.
    pub fn routed(&self, part: RowsPart) -> RowsPart {
        let (partition, splits) = self.route(part.partition);
        RowsPart { partition, splits: Some(splits), ..part }
    }

    pub fn catalog_version(&self) -> u64 {
        self.meta.borrow().catalog_version
    }

    /// A table, as this gateway knows it.
    pub fn table(&self, name: &str) -> Option<Table> {
        self.meta.borrow().table(name).cloned()
    }

    /// The newest version of the table that this gateway knows. None if it knows that the table was dropped.
    pub fn newest_version(&self, table: &Table) -> Option<Table> {
        let meta = self.meta.borrow();
        if meta.next_table <= table.id { Some(table.clone()) } else { meta.tables.get(&table.id).cloned() }
    }

    /// Follows the catalog, at one store after the other.
    pub async fn follow_catalog(self: Arc<Self>) {
        loop {
            let until = Instant::now() + self.random.up_to(MAX_FOLLOW_TIME);
            if let Ok(mut store) = self.directory.client(self.random_store())
                && let Ok(Ok(stream)) = timeout(COMMAND_TIMEOUT, store.watch(WatchRequest::default())).await
            {
                let mut stream = stream.into_inner();
                while let Ok(Ok(Some(update))) = tokio::time::timeout_at(until, stream.message()).await {
                    if let Ok(meta) = serde_json::from_slice::<Meta>(&update.meta) {
                        publish(&self.publish, &meta);
                    }
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Asks a store to append rows or to run a transaction. None if it does not answer.
    pub async fn append(&self, to: StoreId, part: RowsPart) -> Option<part_outcome::Outcome> {
        // Some rows are not worth a wait, like those of a request that the gateway may refuse as a whole.
        let admit_ms = part.rows % 2 * ADMIT_MS;
        let request = AppendRequest { parts: vec![part], timeout_ms: CALL_TIMEOUT.as_millis() as u32, admit_ms };
        let mut store = self.directory.client(to).ok()?;
        let response = timeout(CALL_TIMEOUT, store.append(append_request(request))).await.ok()?.ok()?;
        response.into_inner().outcomes.into_iter().next()?.outcome
    }

    /// Sends a command to the meta group until it is answered.
    pub async fn command(&self, command: &MetaCommand) -> MetaOutcome {
        loop {
            if let Ok(outcome) = send(&self.directory, command, Instant::now() + COMMAND_TIMEOUT).await {
                return outcome;
            }
        }
    }
}

/// The leader that a store names in its answer, unless that is the store itself.
pub fn leader(hint: &NotLeader, asked: StoreId) -> Option<StoreId> {
    hint.leader_store.parse().ok().filter(|leader| *leader != asked)
}
