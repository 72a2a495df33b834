//! A store that belongs to a cluster: the state that its replicas, calls and background tasks share.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use raftduck_consensus::{Group, Host, HostConfig, Timing, blocking};
use raftduck_model::meta::Meta;
use raftduck_model::placement::SplitReport;
use raftduck_model::{GroupId, Stamp, StoreId};
use raftduck_txn::{Holds, Stamper};
use raftduck_wal::{Room, Wal};
use raftduck_wire::credential::Credential;
use raftduck_wire::http::Space;
use raftduck_wire::proto::store::NotLeader;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::admission::{Budgets, KIB};
use crate::cluster_clock::ClusterClock;
use crate::directory::{Directory, MetaView, Network};
use crate::flow_control::FlowControl;
use crate::follower_memory::FollowerMemory;
use crate::leadership::clock::LogClock;
use crate::leadership::context::LeaderContext;
use crate::local_replica::LocalReplica;
use crate::lookahead::{KeyGrowth, Lookahead};
use crate::meta::machine::{MetaMachine, publish};
use crate::queues::REPLY_BYTES;
use crate::read_index::shared_rounds::SharedRounds;
use crate::records::{Membership, VolumeRecords};
use crate::replica_registry::ReplicaRegistry;
use crate::rows::RowStore;
use crate::shared_run::SharedRun;
use crate::space::{SpaceNow, accepts};
use crate::speculation::Speculation;
use crate::tier::progress::Progress;
use crate::transactions::queues::WaitQueues;
use crate::transactions::signals::Settler;

#[derive(Clone)]
pub struct Config {
    /// The address at which other processes reach this store: `host:port`.
    pub advertise: String,
    /// The zone that this store registers. None if the operator registers it, or if there are no zones.
    pub zone: Option<String>,
    /// The newest cluster level that this release supports.
    pub level: u32,
    /// How long a store may be silent before its replicas are replaced on other stores.
    pub replace_after: Duration,
    /// The size of the log on disk beyond which an unreachable replica gets a snapshot instead.
    pub log_bytes: u64,
    /// The most bytes of unpacked rows that were proposed here and are not applied yet. One partition may have half of
    /// them. Further writes wait, unless they are small.
    pub max_unapplied_bytes: usize,
    /// The most bytes of rows in requests that are not answered yet. Further requests are refused at once, to be
    /// retried.
    pub max_request_bytes: usize,
    pub timing: Timing,
    /// The credential in every call between the cluster's processes.
    pub credential: Credential,
    /// The folder for incoming snapshots, on the store's volume. Emptied at start.
    pub incoming: PathBuf,
    /// Returns this machine's time, in microseconds since the Unix epoch.
    pub wall_clock: fn() -> u64,
}

/// What [`Member::open`] needs.
pub struct MemberParts {
    pub store: StoreId,
    /// The volume's record of the cluster.
    pub membership: Membership,
    pub config: Config,
    /// The write-ahead log of all Raft groups.
    pub wal: Wal,
    pub rows: Arc<dyn RowStore>,
    pub records: Arc<dyn VolumeRecords>,
    pub network: Arc<dyn Network>,
    /// How full the volume is.
    pub space: watch::Receiver<Space>,
    /// Cancelled when the process has to end. A task that cannot continue cancels it too.
    pub stop: CancellationToken,
}

/// A running store of a cluster.
pub struct Member {
    pub store: StoreId,
    /// The volume's record of the cluster, as of the start.
    pub membership: Membership,
    /// The newest cluster state that this store knows.
    pub meta: MetaView,
    /// The addresses of the other stores.
    pub directory: Arc<Directory>,
    pub host: Host,
    /// The write-ahead log of all Raft groups.
    pub wal: Wal,
    /// How full the volume is.
    pub space: watch::Receiver<Space>,
    /// Notifies of changes of the volume's level, and of any group's role, term, leader or readiness.
    pub groups_changed: watch::Sender<()>,
    /// Cancelled when the process has to end.
    pub stop: CancellationToken,
    pub(crate) config: Config,
    pub(crate) space_now: SpaceNow,
    pub(crate) rows: Arc<dyn RowStore>,
    /// Whether some of the rows cannot be read: see [`RowStore::damaged`].
    pub(crate) is_damaged: AtomicBool,
    pub(crate) records: Arc<dyn VolumeRecords>,
    /// Which replicas have data on the volume.
    pub(crate) registry: Arc<ReplicaRegistry>,
    pub(crate) replicas: RwLock<BTreeMap<GroupId, LocalReplica>>,
    pub(crate) publish_meta: watch::Sender<Arc<Meta>>,
    /// The last cluster state that was sent to watchers of this store, and its JSON.
    pub(crate) meta_json: Mutex<Option<(Arc<Meta>, Bytes)>>,
    pub(crate) meta_machine: RwLock<Option<Arc<MetaMachine>>>,
    pub(crate) shared_rounds: SharedRounds,
    /// The runs of [`crate::read_index::catch_up_meta`].
    pub(crate) meta_catch_ups: SharedRun,
    pub(crate) speculation: Speculation,
    pub(crate) follower_memory: FollowerMemory,
    /// Enforces [`Config::max_unapplied_bytes`].
    pub(crate) budgets: Budgets,
    pub(crate) flow_control: FlowControl,
    pub(crate) settler: Settler,
    pub(crate) tiering: Progress,
    pub(crate) history_holds: Mutex<Holds>,
    pub(crate) wait_queues: WaitQueues,
    pub(crate) split_report: Mutex<SplitReport>,
    pub(crate) cluster_clock: ClusterClock,
    pub(crate) key_growth: KeyGrowth,
    /// Free KiB of [`Config::max_request_bytes`].
    pub(crate) request_budget: Arc<Semaphore>,
    /// Free threads of [`CHECK_THREADS`].
    pub(crate) check_threads: Arc<Semaphore>,
    /// Free KiB for changes on their way to watchers of keys.
    pub(crate) watch_budget: Arc<Semaphore>,
    /// Free KiB for jobs in replies that are not sent yet.
    pub(crate) reply_budget: Arc<Semaphore>,
}

impl Member {
    /// Creates a member without opening any Raft group.
    ///
    /// # Errors
    /// If the volume's records cannot be read.
    pub fn open(parts: MemberParts) -> io::Result<Arc<Self>> {
        let MemberParts { store, membership, config, wal, rows, records, network, space, stop } = parts;
        config.credential.set_cluster(membership.cluster);
        let (publish_meta, meta) = watch::channel(Arc::new(Meta::default()));
        let seeds = membership.seeds.iter().cloned();
        let directory = Arc::new(Directory::new(meta.clone(), seeds, config.credential.clone(), network));
        let (admits, volume) = (wal.clone(), space.clone());
        let host = Host::new(
            HostConfig {
                cluster: membership.cluster,
                store,
                timing: config.timing.clone(),
                credential: config.credential.clone(),
                snapshots: config.incoming.clone(),
                // The meta group's state is small, and freeing space begins there: by moves, new stores and dropped
                // tables.
                accepts_entries: Arc::new(move |group, bytes| {
                    admits.room() != Room::Full && (group == GroupId::META || accepts(*volume.borrow(), bytes))
                }),
            },
            wal.clone(),
            directory.clone(),
        );
        let (log, volume) = (wal.clone(), space.clone());
        Ok(Arc::new(Self {
            store,
            membership,
            meta,
            follower_memory: FollowerMemory::new(directory.clone()),
            directory,
            host,
            space,
            // If the log has no room for another entry, all space counts as spent: such an entry would end the store.
            space_now: Arc::new(move || if log.room() == Room::Full { Space::Spent } else { *volume.borrow() }),
            groups_changed: watch::Sender::new(()),
            stop,
            registry: Arc::new(ReplicaRegistry::read(records.clone(), wal.groups())?),
            wal,
            rows,
            is_damaged: AtomicBool::new(false),
            records,
            replicas: RwLock::default(),
            publish_meta,
            meta_json: Mutex::default(),
            meta_machine: RwLock::default(),
            shared_rounds: SharedRounds::default(),
            meta_catch_ups: SharedRun::default(),
            speculation: Speculation::default(),
            budgets: Budgets::of_store(config.max_unapplied_bytes),
            flow_control: FlowControl::default(),
            settler: Settler::default(),
            tiering: Progress::default(),
            history_holds: Mutex::default(),
            wait_queues: WaitQueues::default(),
            split_report: Mutex::default(),
            cluster_clock: ClusterClock::default(),
            key_growth: KeyGrowth::default(),
            request_budget: Arc::new(Semaphore::new(config.max_request_bytes / KIB)),
            check_threads: Arc::new(Semaphore::new(CHECK_THREADS)),
            watch_budget: Arc::new(Semaphore::new(WATCH_BYTES / KIB)),
            reply_budget: Arc::new(Semaphore::new(REPLY_BYTES / KIB)),
            config,
        }))
    }

    /// This store's running replica of the group, if there is one.
    pub fn group(&self, group: GroupId) -> Option<LocalReplica> {
        self.replicas.read().get(&group).cloned()
    }

    pub fn replicas(&self) -> Vec<LocalReplica> {
        self.replicas.read().values().cloned().collect()
    }

    /// The meta group's state machine, if this store has a replica of that group.
    pub fn meta_machine(&self) -> Option<Arc<MetaMachine>> {
        self.meta_machine.read().clone()
    }

    pub fn split_report(&self) -> SplitReport {
        *self.split_report.lock()
    }

    /// See [`VolumeRecords::free_bytes`].
    pub async fn free_bytes(&self) -> Option<u64> {
        let records = self.records.clone();
        blocking(move || records.free_bytes()).await.ok()?
    }

    /// Bytes of rows that were admitted here and are not applied yet.
    pub fn unapplied_bytes(&self) -> usize {
        self.budgets.used_bytes()
    }

    /// What the tasks of a leadership of `group` in `term` need of this store.
    pub(crate) fn leader_context(
        &self,
        group: Group,
        term: u64,
        rows: Arc<Lookahead>,
        clock: LogClock,
        last_stamp: Stamp,
    ) -> LeaderContext {
        let (wall_clock, meta, space) = (self.config.wall_clock, self.meta.clone(), self.space_now.clone());
        let (follower_memory, reply_budget) = (self.follower_memory.clone(), self.reply_budget.clone());
        let stamper = Arc::new(Mutex::new(Stamper::after(last_stamp)));
        LeaderContext {
            group,
            term,
            is_sealed: Arc::default(),
            rows,
            clock,
            stamper,
            wall_clock,
            cluster_clock: self.cluster_clock.clone(),
            meta,
            space,
            follower_memory,
            reply_budget,
        }
    }

    /// Whether a partition here has split since the map with so many `splits`. A reader asks after its read. A writer asks
    /// once it has the leadership that will propose, since that ends with a cut.
    pub fn has_split(&self, local: &LocalReplica, splits: Option<u32>) -> bool {
        let (Some(splits), Some(partition)) = (splits, local.id().partition()) else { return false };
        // After a recovery, the map may know more than a partition that began anew.
        local.lineage().generation() > splits || self.meta.borrow().generation(partition) > splits
    }

    /// The answer if another store leads.
    pub(crate) fn not_leader(&self, leader: Option<StoreId>) -> NotLeader {
        let leader_store = leader.map(|store| store.to_string()).unwrap_or_default();
        NotLeader { epoch: self.meta.borrow().epoch.0, leader_store }
    }

    /// Adopts a cluster state that another store sent, unless it is older or another cluster's, by which tables and
    /// replicas here would be deleted. Stores of an earlier release send theirs to any process with the same token.
    pub(crate) fn learn_meta(&self, told: &Meta) {
        if told.cluster == Some(self.membership.cluster) {
            publish(&self.publish_meta, told);
        }
    }
}

/// How many long parts are checked at once. That is faster than the one thread that applies them.
const CHECK_THREADS: usize = 4;
/// See [`Member::watch_budget`]: a dozen of the largest messages.
const WATCH_BYTES: usize = 32 << 20;
