//! How a worker becomes a member of a cluster, when it starts or when a bootstrap request arrives.

pub(crate) mod bootstrap;
pub(crate) mod invite;
mod moved;

use std::sync::{Arc, OnceLock};

use anyhow::Context;
use raftduck_model::{ClusterId, StoreId};
use raftduck_replica::Membership;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use crate::config::WorkerConfig;
use crate::store::{Store, follow_layouts, follow_level};
use crate::volume::{Volume, clear_retired};

/// A worker process: its volume and configuration, and its store once the volume belongs to a cluster. It joins a
/// cluster only once, however often it is asked to.
pub(crate) struct Worker {
    volume: Volume,
    /// The options that this worker was started with.
    pub config: WorkerConfig,
    opened: OnceLock<Arc<Store>>,
    stop: CancellationToken,
    /// Held while the volume's log and rows are opened, so that concurrent calls do not open them twice.
    opening: Mutex<()>,
}

impl Worker {
    pub(crate) fn new(volume: Volume, config: WorkerConfig, stop: CancellationToken) -> Self {
        Self { volume, config, opened: OnceLock::new(), stop, opening: Mutex::default() }
    }

    pub(crate) fn store(&self) -> StoreId {
        self.volume.store()
    }

    /// The store of this process, once its volume belongs to a cluster.
    pub(crate) fn opened(&self) -> Option<&Arc<Store>> {
        self.opened.get()
    }

    /// The cluster that this store is a member of.
    pub(crate) fn membership(&self) -> Option<&Membership> {
        self.opened().map(|store| &store.member.membership)
    }

    /// The membership that the volume records. It is known even while the log and the rows are being opened.
    pub(crate) fn recorded(&self) -> Option<Membership> {
        self.membership().cloned().or_else(|| self.volume.membership().ok().flatten())
    }

    /// The cluster that the volume belongs to.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.recorded().map(|membership| membership.cluster)
    }

    /// Rejoins the cluster that the volume records, if there is one.
    pub(crate) async fn resume(self: &Arc<Self>) -> anyhow::Result<Option<Arc<Store>>> {
        match self.volume.membership()? {
            Some(membership) => self.join(membership).await.map(Some),
            None => Ok(None),
        }
    }

    /// Joins a cluster. Joining the same cluster again changes nothing. The work continues even if the caller stops
    /// waiting for it, and the next call then finds it done.
    ///
    /// # Errors
    /// If the volume belongs to another cluster, or if its log or rows cannot be opened.
    pub(crate) async fn join(self: &Arc<Self>, membership: Membership) -> anyhow::Result<Arc<Store>> {
        tokio::spawn(self.clone().open(membership)).await.context("the store was not opened")?
    }

    async fn open(self: Arc<Self>, membership: Membership) -> anyhow::Result<Arc<Store>> {
        let _guard = self.opening.lock().await;
        let membership = self.volume.join(&membership)?;
        if let Some(store) = self.opened() {
            return Ok(store.clone());
        }
        // The log and the rows may take long to open, and must not block the runtime's threads meanwhile.
        let this = self.clone();
        let open = move || Store::open(&this.volume, membership, &this.config, this.stop.clone());
        let store = spawn_blocking(open).await.context("the store was not opened")??;
        store.member.start().await?;
        let addresses = &self.config.join;
        if !addresses.is_empty() {
            let searching =
                moved::find_moved_stores(store.member.clone(), addresses.clone(), self.config.credential.clone());
            store.member.spawn("look for stores that moved", searching);
        }
        let levels = follow_level(store.member.clone(), store.engine.clone(), store.records.clone());
        store.member.spawn("follow the cluster's level", levels);
        store
            .member
            .spawn("follow the sort keys and indexes", follow_layouts(store.member.clone(), store.engine.clone()));
        store.member.spawn("delete retired data", clear_retired::run(store.member.clone(), store.records.clone()));
        Ok(self.opened.get_or_init(|| Arc::new(store)).clone())
    }
}
