//! A store that belongs to a cluster: the state that its replicas, calls and background tasks share. It owns the
//! replicas, and they and their leaderships use it, so these modules refer to each other.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use raftduck_consensus::{Group, Host, HostConfig, Timing};
use raftduck_model::meta::Meta;
use raftduck_model::{GroupId, StoreId};
use raftduck_wal::{Room, Wal};
use raftduck_wire::credential::Credential;
use raftduck_wire::http::Space;
use raftduck_wire::proto::store::NotLeader;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::admission::Budget;
use crate::directory::{Directory, MetaView, Network};
use crate::follower_memory::FollowerMemory;
use crate::local_replica::LocalReplica;
use crate::meta::{MetaMachine, publish};
use crate::records::{Membership, VolumeRecords};
use crate::replica_registry::ReplicaRegistry;
use crate::rows::RowStore;
use crate::shared_rounds::SharedRounds;
use crate::shared_run::SharedRun;
use crate::speculation::Speculation;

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
    pub(crate) unapplied_budget: Budget,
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
            unapplied_budget: Budget::of_store(config.max_unapplied_bytes),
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

    /// Bytes of rows that were admitted here and are not applied yet.
    pub fn unapplied_bytes(&self) -> usize {
        self.unapplied_budget.used_bytes()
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

pub(crate) type SpaceNow = Arc<dyn Fn() -> Space + Send + Sync>;

/// How full the fullest volume is that the group's next entry needs, as far as this leader knows. `now` returns the
/// space on this store's volume.
pub(crate) fn space_for(group: &Group, now: &SpaceNow) -> Space {
    if group.followers_lack_space() { now().max(Space::Full) } else { now() }
}

/// Whether a store accepts an entry of this size from a partition's leader. The leader itself refuses rows if its own
/// volume has no room.
fn accepts(space: Space, bytes: usize) -> bool {
    match space {
        Space::Enough | Space::Tight => true,
        // Entries that free space are small.
        Space::Full => bytes <= SMALL_BYTES,
        Space::Spent => false,
    }
}

/// Whether a leader may propose an entry with so many bytes of content. Followers whose volumes are as full have to
/// accept the whole entry, which is a little longer. While they refuse it, no later entry gets through either.
pub(crate) fn may_propose(space: Space, bytes: usize) -> bool {
    accepts(space, bytes + bytes / 16 + KIB)
}

/// The most bytes that one proposal may have: `most` if there is space, and less on a full volume. None if the volume
/// is so full that nothing may be proposed.
pub(crate) fn proposal_bytes(space: Space, most: usize) -> Option<usize> {
    match space {
        Space::Spent => None,
        space if may_propose(space, most) => Some(most),
        // Followers whose volumes are as full have to accept the proposal, even if one more part was added to it.
        _ => Some(SMALL_BYTES / 4),
    }
}

/// The largest entry that a full volume accepts. It is enough to drop a table, change voters, delete keys, keep a lock
/// alive or finish a job.
pub(crate) const SMALL_BYTES: usize = 64 << 10;
pub(crate) const KIB: usize = 1024;
/// How many long parts are checked at once. That is faster than the one thread that applies them.
const CHECK_THREADS: usize = 4;
/// See [`Member::watch_budget`]: a dozen of the largest messages.
const WATCH_BYTES: usize = 32 << 20;
/// See [`Member::reply_budget`]: a few of the largest replies. Serialising and sending each takes as much memory again.
pub(crate) const REPLY_BYTES: usize = 16 << 20;

/// How many permits of a budget, which counts KiB, `bytes` need.
pub fn permits(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(KIB).max(1)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_volume_takes_what_makes_room_until_it_is_spent() {
        for (space, small, large) in
            [(Space::Tight, true, true), (Space::Full, true, false), (Space::Spent, false, false)]
        {
            assert_eq!((accepts(space, 100), accepts(space, 1 << 20)), (small, large), "{space:?}");
        }
    }

    #[test]
    fn a_proposal_that_grows_stays_so_small_that_full_volumes_take_it() {
        assert_eq!(proposal_bytes(Space::Tight, 1 << 20), Some(1 << 20));
        assert!(proposal_bytes(Space::Full, 1 << 20).is_some_and(|bytes| may_propose(Space::Full, 3 * bytes)));
        assert_eq!(proposal_bytes(Space::Spent, 1 << 20), None);
    }
}
