//! Workers that run in the test's process, and the requests that a gateway would send them.

mod admin;
pub(crate) mod rows;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::iter::repeat_with;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use raftduck_model::meta::{LEVEL, Meta};
use raftduck_model::{KeyDigest, StoreId};
use raftduck_wire::credential::Credential;
use raftduck_wire::proto::store::{IdentifyRequest, Role, WatchRequest};
use raftduck_wire::rpc;
use raftduck_worker::{Timing, WorkerConfig, run};
use tokio::net::TcpSocket;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The time limit of each wait. Only a very busy machine comes near it.
const TIMEOUT: Duration = Duration::from_secs(90);
/// The interval at which a state is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
pub(crate) const TOKEN: &str = "a cluster token";

/// Repeats `attempt` until it succeeds. At the time limit, the test fails with the last error.
pub(crate) async fn eventually<T, E: Display>(attempt: impl AsyncFn() -> Result<T, E>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt().await {
            Ok(found) => return found,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Addresses on which nobody listens. Their ports are below those that the system gives to outgoing connections and to
/// port 0, and each is used once. So the port of a worker that is stopped for a moment stays free.
fn free_addresses(count: usize) -> Vec<SocketAddr> {
    static GIVEN: AtomicU32 = AtomicU32::new(0);
    let next = || 12_000 + (std::process::id() * 64 + GIVEN.fetch_add(1, Ordering::Relaxed)) % 20_000;
    let addresses = repeat_with(|| SocketAddr::from((Ipv4Addr::LOCALHOST, next() as u16)));
    addresses.filter(is_free).take(count).collect()
}

/// Binds without listening: a child process that another test is starting has a copy of the socket for a moment.
fn is_free(address: &SocketAddr) -> bool {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).and_then(|()| socket.bind(*address)).is_ok()
}

struct Worker {
    address: SocketAddr,
    folder: tempfile::TempDir,
    /// The volume, while the worker has lost it.
    away: Option<tempfile::TempDir>,
    level: u32,
    join: Vec<String>,
    stop: CancellationToken,
    running: Option<JoinHandle<anyhow::Result<()>>>,
}

impl Worker {
    /// Starts a worker on the volume in `folder`.
    fn start_on(folder: tempfile::TempDir, address: SocketAddr, join: Vec<String>) -> Self {
        let (stop, running, away) = (CancellationToken::new(), None, None);
        let mut worker = Self { address, folder, away, level: LEVEL, join, stop, running };
        worker.start();
        worker
    }

    fn start(&mut self) {
        let config = WorkerConfig {
            data: self.folder.path().to_owned(),
            listen: self.address,
            advertise: self.address.to_string(),
            join: self.join.clone(),
            zone: None,
            replace_after: Duration::from_secs(600),
            credential: Credential::new(TOKEN),
            memory_bytes: 256 << 20,
            threads: 1,
            max_memory_bytes: 0,
            spill_bytes: 64 << 20,
            log_bytes: 256 << 20,
            apply_delay: Duration::from_millis(50),
            apply_bytes: 4 << 20,
            compaction: Default::default(),
            history_bytes: 8 << 20,
            history_age: Duration::MAX,
            answer_bytes: 4 << 20,
            locations: Default::default(),
            cache_bytes: None,
            timing: Timing::default(),
            name: "store".to_owned(),
            extra_routes: Default::default(),
            level: self.level,
        };
        self.stop = CancellationToken::new();
        self.running = Some(tokio::spawn(run(config, self.stop.clone())));
    }
}

pub(crate) struct Workers(Vec<Worker>);

impl Workers {
    /// Starts workers that belong to no cluster yet.
    pub(crate) fn start_empty(stores: usize) -> Self {
        let begin = |address| Worker::start_on(tempfile::tempdir().unwrap(), address, Vec::new());
        Self(free_addresses(stores).into_iter().map(begin).collect())
    }

    /// Starts a cluster and waits until every partition takes writes.
    pub(crate) async fn start(stores: usize, partitions: u32) -> Self {
        let workers = Self::start_empty(stores);
        workers.bootstrap(partitions, stores.min(3)).await;
        workers.wait(|leaders| leaders.len() == partitions as usize).await;
        workers
    }

    async fn bootstrap(&self, partitions: u32, replication: usize) {
        let body = serde_json::json!({
            "cluster_uuid": uuid::Uuid::now_v7(),
            "stores": self.0.iter().map(|worker| worker.address.to_string()).collect::<Vec<_>>(),
            "partitions": partitions,
            "replication": replication,
        });
        let (status, text) = self.admin_with(0, reqwest::Method::POST, "bootstrap", Some(body)).await;
        assert_eq!(status, 204, "bootstrap: {text}");
    }

    /// Starts another worker on an empty volume, which joins the cluster. Returns its number.
    pub(crate) async fn add(&mut self) -> usize {
        let join = self.0.iter().map(|worker| worker.address.to_string()).collect();
        self.0.push(Worker::start_on(tempfile::tempdir().unwrap(), free_addresses(1)[0], join));
        let store = self.0.len() - 1;
        eventually(async || self.watch(store).await.ok_or(format!("store {store} is not taken in"))).await;
        store
    }

    /// Starts another worker on an empty volume, which does not join the cluster by itself. Returns its number.
    pub(crate) fn add_empty(&mut self) -> usize {
        self.0.push(Worker::start_on(tempfile::tempdir().unwrap(), free_addresses(1)[0], Vec::new()));
        self.0.len() - 1
    }

    /// The store's volume.
    pub(crate) fn folder(&self, store: usize) -> &Path {
        self.0[store].folder.path()
    }

    pub(crate) async fn id(&self, store: usize) -> StoreId {
        let answer = eventually(async || self.client(store).identify(IdentifyRequest {}).await).await;
        answer.into_inner().store.parse().unwrap()
    }

    /// The cluster's state as the store knows it.
    pub(crate) async fn meta(&self, store: usize) -> Meta {
        let update = eventually(async || {
            let mut updates = self.client(store).watch(WatchRequest::default()).await?.into_inner();
            let update = updates.message().await?.filter(|update| !update.meta.is_empty());
            update.ok_or(tonic::Status::unavailable("no state"))
        });
        serde_json::from_slice(&update.await.meta).unwrap()
    }

    /// Waits until the cluster's state, as the store knows it, meets the condition `wanted`.
    pub(crate) async fn wait_meta(&self, store: usize, wanted: impl Fn(&Meta) -> bool) -> Meta {
        eventually(async || {
            let meta = self.meta(store).await;
            if wanted(&meta) { Ok(meta) } else { Err(format!("{meta:?}")) }
        })
        .await
    }

    /// The store's `host:port`.
    pub(crate) fn address(&self, store: usize) -> String {
        self.0[store].address.to_string()
    }

    pub(crate) async fn stop(&mut self, store: usize) {
        let worker = &mut self.0[store];
        worker.stop.cancel();
        timeout(TIMEOUT, worker.running.take().unwrap()).await.unwrap().unwrap().unwrap();
    }

    /// Stops all workers, and starts them at new addresses. Each gets the others' new addresses as `--join`.
    pub(crate) async fn move_all(&mut self) {
        for store in 0..self.0.len() {
            self.stop(store).await;
        }
        let addresses = free_addresses(self.0.len());
        for (worker, address) in self.0.iter_mut().zip(&addresses) {
            worker.address = *address;
            worker.join = addresses.iter().map(ToString::to_string).collect();
        }
        for store in 0..self.0.len() {
            self.restart(store).await;
        }
    }

    /// Starts the worker again, as a release with another level.
    pub(crate) async fn restart_at(&mut self, store: usize, level: u32) {
        self.0[store].level = level;
        self.restart(store).await;
    }

    /// Starts the worker as a release that the cluster refuses, and returns the error with which it ended.
    pub(crate) async fn start_refused(&mut self, store: usize, level: u32) -> String {
        let deadline = Instant::now() + TIMEOUT;
        self.0[store].level = level;
        loop {
            self.0[store].start();
            let why = self.wait_for_exit(store).await;
            // The last tasks of the previous worker may still hold its port and its volume.
            let is_held = why.contains("another process") || why.contains("another worker");
            if !is_held || Instant::now() > deadline {
                return why;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts another worker on a copy of the volume's records, in which the store's address is `was_at`. Returns the
    /// error with which it ended.
    pub(crate) async fn start_copy(&mut self, store: usize, was_at: &str) -> String {
        let folder = tempfile::tempdir().unwrap();
        for name in ["store.json", "cluster.json"] {
            let text = std::fs::read_to_string(self.folder(store).join(name)).unwrap();
            std::fs::write(folder.path().join(name), text.replace(&self.address(store), was_at)).unwrap();
        }
        self.0.push(Worker::start_on(folder, free_addresses(1)[0], Vec::new()));
        self.wait_for_exit(self.0.len() - 1).await
    }

    /// Waits until a record on the store's volume contains `wanted`.
    pub(crate) async fn wait_record(&self, store: usize, name: &str, wanted: &str) {
        let path = self.folder(store).join(name);
        eventually(async || match std::fs::read_to_string(&path) {
            Ok(text) if text.contains(wanted) => Ok(()),
            other => Err(format!("{}: {other:?}", path.display())),
        })
        .await
    }

    /// Stops a worker and takes its volume away.
    pub(crate) async fn lose(&mut self, store: usize) {
        self.stop(store).await;
        let away = tempfile::tempdir().unwrap();
        std::fs::rename(self.folder(store), away.path().join("volume")).unwrap();
        self.0[store].away = Some(away);
    }

    /// Starts the worker on the volume that was taken away. Returns once it knows its cluster.
    pub(crate) async fn bring_back(&mut self, store: usize) {
        let away = self.0[store].away.take().unwrap();
        std::fs::rename(away.path().join("volume"), self.folder(store)).unwrap();
        self.restart(store).await;
    }

    /// Waits until the worker ends by itself, and returns its error.
    pub(crate) async fn wait_for_exit(&mut self, store: usize) -> String {
        let ended = timeout(TIMEOUT, self.0[store].running.take().unwrap()).await.unwrap().unwrap();
        format!("{:#}", ended.unwrap_err())
    }

    /// Starts the worker, and again if it ends, as Kubernetes would. Since the process continues, a worker that ended
    /// with an error releases its port and its volume a little later.
    pub(crate) async fn restart(&mut self, store: usize) {
        let deadline = Instant::now() + TIMEOUT;
        let mut why = "nothing".to_owned();
        self.0[store].start();
        while self.watch(store).await.is_none() {
            if self.0[store].running.as_ref().is_some_and(JoinHandle::is_finished) {
                why = self.wait_for_exit(store).await;
                self.0[store].start();
            }
            assert!(Instant::now() < deadline, "store {store} does not come back; it last ended by {why}");
            sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) fn client(&self, store: usize) -> rpc::Store {
        rpc::store(&self.0[store].address.to_string(), &Credential::new(TOKEN)).unwrap()
    }

    /// The partitions that a store leads and takes writes for. None if it does not answer.
    async fn watch(&self, store: usize) -> Option<Vec<u32>> {
        self.0[store].running.as_ref()?;
        let mut updates = self.client(store).watch(WatchRequest::default()).await.ok()?.into_inner();
        let update = updates.message().await.ok()??;
        let leads = update.groups.iter().filter(|group| group.role() == Role::Leader && group.ready && group.group > 0);
        Some(leads.map(|group| group.group).collect())
    }

    async fn leaders(&self) -> BTreeMap<u32, usize> {
        let mut leaders = BTreeMap::new();
        for store in 0..self.0.len() {
            leaders.extend(self.watch(store).await.unwrap_or_default().into_iter().map(|group| (group, store)));
        }
        leaders
    }

    /// Waits until the partitions' leaders (partition to store) meet the condition `wanted`.
    pub(crate) async fn wait(&self, wanted: impl Fn(&BTreeMap<u32, usize>) -> bool) {
        eventually(async || {
            let leaders = self.leaders().await;
            if wanted(&leaders) { Ok(()) } else { Err(format!("leaders: {leaders:?}")) }
        })
        .await;
    }

    async fn partitions(&self) -> u32 {
        let running = self.0.iter().position(|worker| worker.running.is_some()).unwrap();
        self.meta(running).await.partitions.len() as u32
    }
}

pub(crate) fn key(partition: u32, number: u32) -> KeyDigest {
    KeyDigest(u128::from(partition) << 64 | u128::from(number))
}
