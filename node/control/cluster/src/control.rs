//! The gateway's shared state, which every request handler uses.

use std::net::SocketAddr;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use anyhow::Context;
use raftduck_duckdb::resources::query_processes;
use raftduck_duckdb::{ProcessShares, SpillFolder, is_in_memory, spill_limit};
use raftduck_model::Feature;
use raftduck_model::access::Rights;
use raftduck_objects::Locations;
use raftduck_request::caller::AnswerMemory;
use raftduck_request::config::{ControlConfig, Limits, SpillConfig};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::archive_status::ArchiveView;
use crate::audit::AuditQueue;
use crate::catalog::freshness::Freshness;
use crate::catalog::rounds::VersionRounds;
use crate::catalog::scope::Scope;
use crate::catalog::temporary::TemporarySchemas;
use crate::history_holds::HistoryHolds;
use crate::insert_queue::InsertQueues;
use crate::keeper::Party;
use crate::metrics::Metrics;
use crate::query_log::entries::QueryLog;
use crate::route::Router;
use crate::running::{ListedSession, Running};
use crate::scratch::ScratchPool;
use crate::table_locks::TableLocks;
use crate::view::{self, ClusterView, Stores, ViewTask};
use crate::waiter::{WaitOptions, Waiter};

/// A handle of one gateway, which may belong to a transaction. It then sees and changes the catalog within that.
#[derive(Clone)]
pub struct Control {
    shared: Arc<Shared>,
    transaction: Option<Arc<dyn Scope>>,
    /// The role with whose rights it changes the catalog. None for the cluster's own.
    pub actor: Option<Arc<Rights>>,
    /// That of the statement to which it belongs.
    waiter: Option<Arc<Waiter>>,
    /// The session under which its transactions and waits are listed.
    pub(crate) session: Weak<ListedSession>,
}

impl Deref for Control {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

impl From<Shared> for Control {
    fn from(shared: Shared) -> Self {
        Self { shared: Arc::new(shared), transaction: None, actor: None, waiter: None, session: Weak::new() }
    }
}

/// All of its parts are safe for concurrent use.
pub struct Shared {
    view: watch::Receiver<Arc<ClusterView>>,
    /// The newest catalog version that answers may use, see [`crate::catalog::settle_updates`].
    pub(crate) usable_catalog_version: watch::Sender<u64>,
    pub(crate) version_rounds: VersionRounds,
    pub(crate) freshness: Freshness,
    pub audit: AuditQueue,
    pub temporary_schemas: TemporarySchemas,
    pub history_holds: HistoryHolds,
    pub stores: Arc<Stores>,
    pub table_locks: TableLocks,
    /// Requests for a named lock take one of these, by its hash. At once, all but one would have to try again.
    pub(crate) lock_turns: [tokio::sync::Mutex<()>; 32],
    pub(crate) insert_queues: InsertQueues,
    pub router: Router,
    /// DuckDB processes without data, which parse statements and read types.
    pub scratch: ScratchPool,
    /// This process's name in answers.
    pub name: String,
    pub limits: Limits,
    pub answers: AnswerMemory,
    pub(crate) query_log: QueryLog,
    pub metrics: Arc<Metrics>,
    pub running: Arc<Running>,
    /// The memory limit of statements in this process and its children together, in bytes.
    pub memory_bytes: u64,
    pub process_shares: ProcessShares,
    /// The number of threads for such statements.
    pub threads: usize,
    /// Where such statements write what exceeds their memory.
    pub spill: Option<SpillFolder>,
    /// The buckets and directories for backups and `COPY`.
    pub locations: Locations,
    pub archive: ArchiveView,
}

impl Control {
    /// Starts to follow the cluster, until `stop`. The second value is the task that updates the view.
    pub(crate) fn start(config: &ControlConfig, stop: CancellationToken) -> anyhow::Result<(Arc<Self>, ViewTask)> {
        let scratch = ScratchPool::open(config.threads).context("a scratch database cannot be opened")?;
        let stores = Arc::new(Stores::new(config.credential.clone()));
        let metrics = Arc::new(Metrics::new().context("the metrics cannot be set up")?);
        let running = Arc::new(Running::new(config.name.clone()));
        let listening = running.clone();
        let listener = Arc::new(move |store| listening.clone().listen(store));
        let (view, following) = view::watch(config.stores.clone(), stores.clone(), Some(listener), stop.clone());
        let shared = Shared {
            router: Router::new(view.clone(), stores.clone(), metrics.clone(), config.limits.busy_wait),
            view,
            usable_catalog_version: watch::Sender::new(0),
            version_rounds: VersionRounds::default(),
            freshness: Freshness::default(),
            audit: AuditQueue::default(),
            temporary_schemas: TemporarySchemas::default(),
            history_holds: HistoryHolds::default(),
            table_locks: TableLocks::default(),
            lock_turns: Default::default(),
            insert_queues: InsertQueues::default(),
            stores,
            scratch,
            name: config.name.clone(),
            limits: config.limits,
            answers: AnswerMemory::new(config.limits.bodies_bytes),
            query_log: QueryLog::default(),
            metrics,
            running,
            memory_bytes: config.memory_bytes,
            process_shares: ProcessShares::of_gateway(config.memory_bytes, config.max_memory_bytes, config.threads),
            threads: config.threads,
            spill: config.spill.as_ref().and_then(|spill| spill_folder(spill, config)),
            locations: config.locations.clone(),
            archive: ArchiveView::new(config.archive.clone()),
        };
        let control = Self::from(shared);
        let renewing = control.clone();
        tokio::spawn(async move {
            let renewal =
                renewing.history_holds.renew(&renewing.router, || renewing.view().meta.has(Feature::Transactions));
            stop.run_until_cancelled(renewal).await
        });
        Ok((Arc::new(control), following))
    }

    pub fn within(&self, transaction: Option<Arc<impl Scope + 'static>>) -> Self {
        Self { transaction: transaction.map(|transaction| transaction as _), ..self.clone() }
    }

    /// A handle that belongs to no transaction.
    pub fn outside(&self) -> Self {
        Self { transaction: None, ..self.clone() }
    }

    /// A handle outside of any transaction, for the work of a session.
    pub fn for_session(&self, session: &Arc<ListedSession>) -> Self {
        Self { session: Arc::downgrade(session), ..self.outside() }
    }

    /// A handle for work that several sessions share, and none of them may end.
    pub(crate) fn without_session(&self) -> Self {
        Self { session: Weak::new(), ..self.with_waiter(None) }
    }

    pub(crate) fn note_transaction(&self, party: Party) {
        if let Some(session) = self.session.upgrade() {
            session.note_transaction(party);
        }
    }

    /// A handle for one statement or request. That keeps its places in the queues until the last copy is dropped.
    pub fn for_statement(self, options: WaitOptions) -> Self {
        Self { waiter: Some(Arc::new(Waiter::new(options))), ..self }
    }

    /// A handle outside of any transaction, which belongs to this statement or to none.
    pub(crate) fn with_waiter(&self, waiter: Option<Arc<Waiter>>) -> Self {
        Self { waiter, ..self.outside() }
    }

    /// Outside of a statement, each wait has one of its own.
    pub fn waiter(&self) -> Arc<Waiter> {
        self.waiter.clone().unwrap_or_else(|| Arc::new(Waiter::new(WaitOptions::default())))
    }

    pub(crate) fn scope(&self) -> Option<&dyn Scope> {
        self.transaction.as_deref()
    }

    /// The newest known state of the cluster.
    pub fn view(&self) -> Arc<ClusterView> {
        let committed = self.view.borrow().clone();
        match &self.transaction {
            Some(transaction) => transaction.view_of(committed),
            None => committed,
        }
    }

    /// The version of the cluster's catalog. That in a transaction's view cannot be compared with it.
    pub fn catalog_version(&self) -> u64 {
        self.view.borrow().meta.catalog_version
    }

    /// A receiver of the cluster's state outside of any transaction, which is notified of changes.
    pub fn watch(&self) -> watch::Receiver<Arc<ClusterView>> {
        self.view.clone()
    }

    /// The deadline of a request that begins now.
    pub fn deadline(&self) -> Instant {
        Instant::now() + self.limits.append_time
    }

    /// A gateway for tests: its view is what `view` contains, and it connects to no cluster.
    #[allow(clippy::unwrap_used)]
    pub fn scripted(view: watch::Receiver<Arc<ClusterView>>, stores: Arc<Stores>) -> Self {
        let metrics = Arc::new(Metrics::new().unwrap());
        Self::from(Shared {
            router: Router::new(view.clone(), stores.clone(), metrics.clone(), Limits::default().busy_wait),
            view,
            usable_catalog_version: watch::Sender::new(u64::MAX),
            version_rounds: VersionRounds::default(),
            freshness: Freshness::default(),
            audit: AuditQueue::default(),
            temporary_schemas: TemporarySchemas::default(),
            history_holds: HistoryHolds::default(),
            table_locks: TableLocks::default(),
            lock_turns: Default::default(),
            insert_queues: InsertQueues::default(),
            stores,
            scratch: ScratchPool::in_this_process().unwrap(),
            name: "control".to_owned(),
            limits: Limits::default(),
            answers: AnswerMemory::new(Limits::default().bodies_bytes),
            query_log: QueryLog::default(),
            metrics,
            running: Arc::default(),
            memory_bytes: 0,
            process_shares: ProcessShares::of_gateway(0, 0, 1),
            threads: 1,
            spill: None,
            locations: Locations::default(),
            archive: ArchiveView::new(None),
        })
    }

    /// For tests, before there is a second handle.
    #[allow(clippy::unwrap_used)]
    pub fn shared_mut(&mut self) -> &mut Shared {
        Arc::get_mut(&mut self.shared).unwrap()
    }
}

/// Prepares the folder to which statements spill. Returns none if it would take memory, or cannot be used.
fn spill_folder(SpillConfig { folder, bytes }: &SpillConfig, config: &ControlConfig) -> Option<SpillFolder> {
    if is_in_memory(folder) {
        info!(folder = %folder.display(), "statements must fit into memory: files in this directory take memory too");
        return None;
    }
    let process_bytes = spill_limit(folder, *bytes) / query_processes(config.memory_bytes, config.threads) as u64;
    let spill = SpillFolder::create(own_folder(folder, config.listen), process_bytes);
    spill.inspect_err(|error| warn!(folder = %folder.display(), %error, "statements must fit into memory")).ok()
}

/// The folder of one gateway, which it empties when it starts. Other gateways of this machine may use the same parent,
/// and the same port at another address.
fn own_folder(parent: &Path, listen: SocketAddr) -> PathBuf {
    parent.join(format!("raftduck-spill-{listen}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateways_on_one_port_of_two_addresses_do_not_spill_to_one_folder() {
        let folder = |listen: &str| own_folder(Path::new("/tmp"), listen.parse().unwrap());
        assert_ne!(folder("10.0.0.1:8080"), folder("10.0.0.2:8080"));
    }
}
