//! The state that a host's groups and its peers' streams share.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Once};

use parking_lot::{Mutex, RwLock};
use raftduck_model::{GroupId, StoreId};
use raftduck_wal::Wal;
use tokio::sync::{Semaphore, watch};

use crate::applier::ApplyBudget;
use crate::config::HostConfig;
use crate::group::Group;
use crate::storage::PassedOver;
use crate::transport::Links;

pub(crate) struct HostInner {
    pub config: HostConfig,
    pub stop: watch::Sender<bool>,
    /// Limits how many snapshots are received at the same time.
    pub snapshot_permits: Arc<Semaphore>,
    pub next_snapshot: AtomicU64,
    pub streams: ControlStreams,
    pub wal: Wal,
    /// Shared by the partitions. The meta group has its own.
    pub budget: ApplyBudget,
    pub passed: PassedOver,
    pub links: Arc<Links>,
    /// The value is none while a group is being opened.
    pub groups: RwLock<BTreeMap<GroupId, Option<Group>>>,
    /// Starts `timer::run` with the first group, since [`super::Host::new`] may run outside of the runtime.
    pub timer: Once,
}

impl HostInner {
    pub(crate) fn group(&self, group: GroupId) -> Option<Group> {
        self.groups.read().get(&group)?.clone()
    }

    pub(crate) fn groups(&self) -> Vec<Group> {
        self.groups.read().values().flatten().cloned().collect()
    }
}

/// The number of open control streams (votes and heartbeats) from each peer.
#[derive(Default)]
pub(crate) struct ControlStreams(Mutex<HashMap<StoreId, usize>>);

impl ControlStreams {
    pub(crate) fn begin(&self, peer: StoreId) {
        *self.0.lock().entry(peer).or_default() += 1;
    }

    pub(crate) fn end(&self, peer: StoreId) {
        self.0.lock().entry(peer).and_modify(|open| *open -= 1);
    }

    pub(crate) fn is_disconnected(&self, peer: StoreId) -> bool {
        self.0.lock().get(&peer).is_none_or(|open| *open == 0)
    }
}
