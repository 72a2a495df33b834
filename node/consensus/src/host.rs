//! All Raft replicas of a store: how they are opened, what they share, and how they are stopped.

pub(crate) mod inner;
mod timer;

use std::collections::btree_map::Entry;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use openraft::ConfigError;
use openraft::errors::RaftError;
use parking_lot::RwLock;
use raftduck_model::{GroupId, ReplicaId};
use raftduck_wal::Wal;
use raftduck_wire::proto::peer::peer_server::PeerServer;
use tokio::sync::{Semaphore, watch};

use crate::applier::{Applier, ApplyBudget, Raft};
use crate::config::{AddressBook, HostConfig};
use crate::frame::FRAME_BYTES;
use crate::group::{Group, GroupInner};
use crate::machine::{self, StateMachine};
use crate::runtime::read_clock_every;
use crate::service::PeerService;
use crate::status;
use crate::storage::{LogStore, PassedOver};
use crate::timing::TimingError;
use crate::transport::{Links, NetworkFactory, PendingReads, Purges, Refusals};
use crate::types::Types;
use inner::{ControlStreams, HostInner};

/// How many snapshots are received at the same time.
const MAX_INCOMING_SNAPSHOTS: usize = 2;
/// How long the groups may take to stop. What they have not finished is in the log.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a group was not opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("group {0} runs on this store already")]
    Already(GroupId),
    /// The host is shutting down.
    #[error("this store stops")]
    Stopping,
    #[error(transparent)]
    Timing(#[from] TimingError),
    /// The state machine did not report its applied state, or not in a format that this build can read.
    #[error("the state machine of group {group} does not say how far it is")]
    StateMachine {
        group: GroupId,
        #[source]
        source: io::Error,
    },
    /// The log and the state machine contradict each other, or one of them cannot be read.
    #[error("group {group} cannot start from what its log and its state machine hold: {reason}")]
    Start { group: GroupId, reason: Box<RaftError<Types, ConfigError>> },
}

/// All Raft replicas of a store. Clones share them. Everything runs on the runtime that calls [`Host::open`]. That
/// runtime should be used for Raft only, since blocking it stops the heartbeats.
#[derive(Clone)]
pub struct Host(Arc<HostInner>);

/// The reserved place of a group that is being opened. It is released if opening fails or is cancelled.
struct Opening<'a> {
    host: &'a HostInner,
    id: GroupId,
}

impl Opening<'_> {
    /// Registers the running group. Returns false if the host was stopped meanwhile.
    fn finish(self, group: &Group) -> bool {
        let mut groups = self.host.groups.write();
        // Checked under the lock: `shutdown` sets `stop` before it removes the groups, so none is added after that.
        let goes_on = !*self.host.stop.borrow();
        if goes_on {
            groups.insert(self.id, Some(group.clone()));
        }
        drop(groups);
        goes_on
    }
}

impl Drop for Opening<'_> {
    fn drop(&mut self) {
        let mut groups = self.host.groups.write();
        if let Some(None) = groups.get(&self.id) {
            groups.remove(&self.id);
        }
    }
}

impl Host {
    pub fn new(config: HostConfig, wal: Wal, book: Arc<dyn AddressBook>) -> Self {
        machine::remove(&config.snapshots);
        read_clock_every(config.timing.round());
        let (stop, stopped) = watch::channel(false);
        let links = Links::new(&config, book, stopped);
        Self(Arc::new(HostInner {
            config,
            stop,
            snapshot_permits: Arc::new(Semaphore::new(MAX_INCOMING_SNAPSHOTS)),
            next_snapshot: AtomicU64::new(0),
            streams: ControlStreams::default(),
            wal,
            budget: ApplyBudget::default(),
            passed: PassedOver::default(),
            links,
            groups: RwLock::default(),
            timer: Once::new(),
        }))
    }

    /// Starts this store's replica of a group from its log and `machine`. The group's other replicas need not run.
    pub fn open(
        &self,
        id: GroupId,
        replica: ReplicaId,
        machine: Arc<dyn StateMachine>,
    ) -> BoxFuture<'_, Result<Group, OpenError>> {
        Box::pin(async move {
            if *self.0.stop.borrow() {
                return Err(OpenError::Stopping);
            }
            match self.0.groups.write().entry(id) {
                Entry::Occupied(_) => return Err(OpenError::Already(id)),
                Entry::Vacant(slot) => slot.insert(None),
            };
            self.0.timer.call_once(|| {
                tokio::spawn(timer::run(Arc::downgrade(&self.0), self.0.config.timing.clone()));
            });
            let opening = Opening { host: &self.0, id };
            let group = self.start(id, replica, machine).await?;
            if opening.finish(&group) {
                return Ok(group);
            }
            group.shutdown().await;
            Err(OpenError::Stopping)
        })
    }

    async fn start(&self, id: GroupId, replica: ReplicaId, machine: Arc<dyn StateMachine>) -> Result<Group, OpenError> {
        let config = Arc::new(self.0.config.timing.config(&format!("{}/{id}", self.0.config.cluster))?);
        let log = LogStore::new(self.0.wal.group(id), self.0.passed.clone());
        // The meta group must not wait for partitions that apply rows.
        let budget = if id == GroupId::META { ApplyBudget::default() } else { self.0.budget.clone() };
        let started = Applier::start(machine, log.clone(), log.durable(), budget).await;
        let (applier, progress, task) = started.map_err(|source| OpenError::StateMachine { group: id, source })?;
        let (purges, reads, refusals) =
            (Arc::<Purges>::default(), Arc::<PendingReads>::default(), Arc::<Refusals>::default());
        let factory = NetworkFactory {
            group: id,
            replica,
            links: self.0.links.clone(),
            purges: purges.clone(),
            reads: reads.clone(),
            refusals: refusals.clone(),
            disk_hangs: progress.disk_hangs.clone(),
        };
        let raft = Raft::new(replica.0, config, factory, log.clone(), applier).await;
        let raft = raft.map_err(|reason| OpenError::Start { group: id, reason: Box::new(reason) })?;
        let status = status::follow(raft.clone(), &progress);
        refusals.follow(status.clone());
        let task = parking_lot::Mutex::new(Some(task));
        let heard = parking_lot::Mutex::new(tokio::time::Instant::now());
        let divergence = OnceLock::new();
        Ok(Group(Arc::new(GroupInner {
            id,
            replica,
            raft,
            log,
            progress,
            status,
            heard,
            purges,
            reads,
            refusals,
            divergence,
            task,
        })))
    }

    /// The log entries that are passed over, in all groups of this host. Add an entry only while its group is closed,
    /// since a running replica may have read it already.
    pub fn passed_over(&self) -> &PassedOver {
        &self.0.passed
    }

    /// This store's running replica of a group.
    pub fn group(&self, id: GroupId) -> Option<Group> {
        self.0.group(id)
    }

    /// Stops one replica. Frames for it are refused from then on, and its log stays. Does nothing while the replica is
    /// still being opened.
    pub fn close(&self, id: GroupId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(group) = self.group(id) else { return };
            self.0.groups.write().remove(&id);
            group.shutdown().await;
        })
    }

    /// Messages sent to other stores so far, without the answers to theirs.
    pub fn frames_sent(&self) -> u64 {
        self.0.links.sent.load(Ordering::Relaxed)
    }

    /// The service behind [`Host::service`], for a server that decides itself when to serve it.
    pub fn peers(&self) -> PeerService {
        PeerService(self.0.clone())
    }

    /// The gRPC service that peers call. The server's HTTP/2 windows should be [`raftduck_wire::rpc::WINDOW_BYTES`]:
    /// with the default of 64 KiB, every entry stalls.
    pub fn service(&self) -> PeerServer<PeerService> {
        PeerServer::new(self.peers()).max_decoding_message_size(FRAME_BYTES).max_encoding_message_size(FRAME_BYTES)
    }

    /// Stops every replica and connection. To avoid a pause in writes, transfer leaderships to other stores before.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.0.stop.send_replace(true);
            let groups = std::mem::take(&mut *self.0.groups.write());
            let ends = join_all(groups.values().flatten().map(Group::shutdown));
            if tokio::time::timeout(SHUTDOWN_TIMEOUT, ends).await.is_err() {
                tracing::warn!("a replica did not stop in time; its log has what it lacks");
            }
        })
    }
}
