//! Stores in one process, over real loopback gRPC and real logs.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_consensus::{AddressBook, Group, Host, HostConfig, ProposeError, Role, Status, Timing};
use raftduck_model::meta::Replica;
use raftduck_model::{ClusterId, GroupId, LogIndex, ReplicaId, StoreId};
use raftduck_wal::testing::open_folder;
use raftduck_wal::{Options, Wal};
use raftduck_wire::credential::Credential;
use raftduck_wire::rpc::WINDOW_BYTES;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::transport::server::TcpIncoming;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128;

use super::machine::{MemoryMachine, State};
use super::proxy::Proxy;

/// How long anything may take before a test fails.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const TOKEN: &str = "the cluster's token";
/// The group for tests that need only one.
pub(crate) const GROUP: GroupId = GroupId(1);

#[derive(Default)]
pub(crate) struct Addresses(pub Mutex<HashMap<StoreId, String>>);

impl AddressBook for Addresses {
    fn address(&self, store: StoreId) -> Option<String> {
        self.0.lock().get(&store).cloned()
    }
}

/// Timeouts that are three times longer than a store's, because a machine that runs tests is busy.
pub(crate) fn slow_timing() -> Timing {
    slower(3)
}

/// Timeouts so long that no election happens unless a test causes it, however busy the machine is. Unexpected elections
/// would fail most tests.
pub(crate) fn very_slow_timing() -> Timing {
    slower(8)
}

fn slower(times: u32) -> Timing {
    let usual = Timing::default();
    Timing {
        heartbeat: times * usual.heartbeat,
        election_min: times * usual.election_min,
        election_max: times * usual.election_max,
        quorum_loss_probe: times * usual.quorum_loss_probe,
    }
}

/// Derives a cluster id from the folder. A store may get a port that a store of another test has just used, so clusters
/// need different ids.
pub(crate) fn cluster_id(folder: &Path) -> ClusterId {
    ClusterId(Uuid::from_u128(xxh3_128(folder.as_os_str().as_encoded_bytes())))
}

pub(crate) struct Cluster {
    pub folder: TempDir,
    pub addresses: Arc<Addresses>,
    pub nodes: BTreeMap<usize, Node>,
    pub timing: Timing,
}

pub(crate) struct Node {
    pub host: Host,
    pub wal: Wal,
    pub groups: BTreeMap<GroupId, (Group, Arc<MemoryMachine>)>,
    /// The store accepts entries of fewer bytes than this.
    pub accepts: Arc<AtomicUsize>,
    server: JoinHandle<()>,
}

pub(crate) fn store(number: usize) -> StoreId {
    StoreId(Uuid::from_u128(0x500 + number as u128))
}

pub(crate) fn replica(group: GroupId, number: usize) -> Replica {
    Replica { id: ReplicaId(u64::from(group.0) * 100 + number as u64), store: store(number) }
}

impl Cluster {
    pub(crate) fn new(timing: Timing) -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self { folder, addresses: Arc::default(), nodes: BTreeMap::new(), timing }
    }

    /// Three stores with `groups` groups, initialised, each with a leader.
    pub(crate) async fn start(groups: u32) -> Self {
        Self::start_with(groups, very_slow_timing()).await
    }

    pub(crate) async fn start_with(groups: u32, timing: Timing) -> Self {
        let mut cluster = Self::new(timing);
        for number in 1..=3 {
            cluster.open(number, groups).await;
        }
        cluster.initialize(groups).await;
        cluster
    }

    /// Like [`Cluster::start_with`], with a [`Proxy`] in front of each store.
    pub(crate) async fn start_behind_proxies(groups: u32, timing: Timing) -> (Self, BTreeMap<usize, Proxy>) {
        let mut cluster = Self::new(timing);
        let mut proxies = BTreeMap::new();
        for number in 1..=3 {
            cluster.open(number, groups).await;
            proxies.insert(number, cluster.insert_proxy(number).await);
        }
        cluster.initialize(groups).await;
        (cluster, proxies)
    }

    async fn initialize(&self, groups: u32) {
        for group in (1..=groups).map(GroupId) {
            let members = (1..=3).map(|number| replica(group, number)).collect();
            let first = 1 + group.0 as usize % 3;
            self.group(first, group).initialize(members).await.unwrap();
        }
        for group in (1..=groups).map(GroupId) {
            self.leader(group).await;
        }
    }

    /// Puts a proxy in front of a store, for new connections.
    pub(crate) async fn insert_proxy(&self, number: usize) -> Proxy {
        let direct = self.addresses.0.lock()[&store(number)].clone();
        let proxy = Proxy::start(direct).await;
        self.addresses.0.lock().insert(store(number), proxy.address.clone());
        proxy
    }

    pub(crate) fn path(&self, number: usize, name: &str) -> PathBuf {
        self.folder.path().join(format!("store-{number}")).join(name)
    }

    /// Opens a store on its own port, with its existing log and new, empty state machines.
    pub(crate) async fn open(&mut self, number: usize, groups: u32) {
        self.open_with(number, groups, HashMap::new()).await;
    }

    /// Like [`Cluster::open`], with state machines that kept their state.
    pub(crate) async fn open_with(
        &mut self,
        number: usize,
        groups: u32,
        mut kept: HashMap<GroupId, Arc<MemoryMachine>>,
    ) {
        let wal = open_log(&self.path(number, "log"));
        let accepts = Arc::new(AtomicUsize::new(usize::MAX));
        let says = accepts.clone();
        let config = HostConfig {
            cluster: cluster_id(self.folder.path()),
            store: store(number),
            timing: self.timing.clone(),
            credential: Credential::new(TOKEN),
            accepts_entries: Arc::new(move |_, bytes| bytes < says.load(Ordering::Relaxed)),
            snapshots: self.path(number, "incoming"),
        };
        let host = Host::new(config, wal.clone(), self.addresses.clone());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        self.addresses.0.lock().insert(store(number), listener.local_addr().unwrap().to_string());
        let server = tokio::spawn(serve(host.clone(), listener));
        let mut running = BTreeMap::new();
        for group in (1..=groups).map(GroupId) {
            let machine = kept
                .remove(&group)
                .unwrap_or_else(|| Arc::new(MemoryMachine::new(&self.path(number, &format!("machine-{group}")))));
            let opened = host.open(group, replica(group, number).id, machine.clone()).await.unwrap();
            running.insert(group, (opened, machine));
        }
        let node = Node { host, wal, groups: running, accepts, server };
        assert!(self.nodes.insert(number, node).is_none(), "store {number} runs already");
    }

    /// Stops a store, and returns its state machines.
    pub(crate) async fn stop(&mut self, number: usize) -> HashMap<GroupId, Arc<MemoryMachine>> {
        let node = self.nodes.remove(&number).unwrap();
        node.server.abort();
        node.host.shutdown().await;
        node.wal.close();
        node.groups.into_iter().map(|(group, (_, machine))| (group, machine)).collect()
    }

    pub(crate) fn group(&self, number: usize, group: GroupId) -> Group {
        self.nodes[&number].groups[&group].0.clone()
    }

    pub(crate) fn machine(&self, number: usize, group: GroupId) -> Arc<MemoryMachine> {
        self.nodes[&number].groups[&group].1.clone()
    }

    /// The store whose replica leads `group`, confirmed by a read index.
    pub(crate) async fn leader(&self, group: GroupId) -> usize {
        let search = async {
            loop {
                for number in self.nodes.keys() {
                    let candidate = self.group(*number, group);
                    let leads = candidate.status().borrow().role == Role::Leader;
                    if leads && candidate.read_index().await.is_ok() {
                        return *number;
                    }
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(TIMEOUT, search).await.unwrap_or_else(|_| panic!("nobody leads {group}: {:#?}", self.statuses(group)))
    }

    /// Like [`Cluster::leader`], with the leading replica.
    pub(crate) async fn leading(&self, group: GroupId) -> (usize, Group) {
        let leader = self.leader(group).await;
        (leader, self.group(leader, group))
    }

    pub(crate) fn statuses(&self, group: GroupId) -> Vec<Status> {
        self.nodes.keys().map(|number| self.group(*number, group).status().borrow().clone()).collect()
    }

    /// Writes a command through the leader of `group`, and repeats that until it is committed.
    pub(crate) async fn write(&self, group: GroupId, command: &[u8]) -> LogIndex {
        let write = async {
            loop {
                let (_, leader) = self.leading(group).await;
                // A late command is written again, and may then be there twice. A busy disk may take seconds.
                match timeout(Duration::from_secs(15), leader.propose(command).committed()).await {
                    Ok(Ok(id)) => return LogIndex(id.index),
                    Ok(Err(ProposeError::TooLarge { .. })) => panic!("the command is too large"),
                    Ok(Err(_)) | Err(_) => {}
                }
            }
        };
        timeout(TIMEOUT, write).await.expect("a write is committed in time")
    }

    /// Writes until the leader has not heard from a store for `millis`. Each write updates the leader's status.
    pub(crate) async fn until_silent(&self, leader: &Group, number: usize, millis: u64) {
        let silent = replica(GROUP, number);
        let is_silent = |status: &Status| {
            let follower = status.followers.iter().find(|follower| follower.replica == silent);
            follower.and_then(|follower| follower.silent_millis).is_some_and(|silent| silent > millis)
        };
        let notice = async {
            while !is_silent(&leader.status().borrow()) {
                self.write(GROUP, b"meanwhile").await;
            }
        };
        timeout(TIMEOUT, notice).await.expect("the leader notices");
    }

    /// Stops the leader while one of its followers accepts no entries. So the other one leads, and has its own first
    /// entry alone. Returns its replica, and the limit of what the third store accepts.
    pub(crate) async fn lead_without_commit(&mut self) -> (Group, Arc<AtomicUsize>) {
        let old = self.leader(GROUP).await;
        let (full, next) = (1 + old % 3, 1 + (old + 1) % 3);
        let accepts = self.nodes[&full].accepts.clone();
        accepts.store(0, Ordering::Relaxed);
        // The new leader's first entry follows this one, which its follower does not accept.
        let before = self.write(GROUP, b"while one is full").await;
        timeout(TIMEOUT, self.group(next, GROUP).wait_applied(before)).await.expect("applied in time").unwrap();
        self.stop(old).await;
        (self.leading(GROUP).await.1, accepts)
    }

    /// Waits until the files of all snapshots that were sent to a store are removed.
    pub(crate) async fn until_nothing_incoming(&self, number: usize) {
        let left = || std::fs::read_dir(self.path(number, "incoming")).map_or(0, |files| files.count());
        let gone = async {
            while left() > 0 {
                tokio::task::yield_now().await;
            }
        };
        timeout(TIMEOUT, gone).await.expect("their files go");
    }

    /// Waits until all running stores have applied everything that is committed. Returns their common state.
    pub(crate) async fn settled(&self, group: GroupId) -> State {
        let index = loop {
            if let Ok(id) = self.leading(group).await.1.read_index().await {
                break LogIndex(id.index);
            }
        };
        for number in self.nodes.keys() {
            let applied = timeout(TIMEOUT, self.group(*number, group).wait_applied(index)).await;
            applied.unwrap_or_else(|_| panic!("store {number} lags: {:#?}", self.statuses(group))).unwrap();
        }
        let states = || self.nodes.keys().map(|number| self.machine(*number, group).state()).collect::<Vec<State>>();
        // An election adds an entry, which the stores apply at different times.
        let same = async {
            loop {
                let states = states();
                if states.iter().all(|state| *state == states[0]) {
                    return states[0].clone();
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(TIMEOUT, same).await.unwrap_or_else(|_| panic!("{group} differs: {:#?}", states()))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Close the logs before the folder is removed, since a log that cannot be written ends the process.
        for node in self.nodes.values() {
            node.server.abort();
            node.wal.close();
        }
    }
}

pub(crate) fn open_log(folder: &Path) -> Wal {
    open_folder(folder, Options { segment_bytes: 16 << 20, ..Options::default() }).unwrap()
}

pub(crate) async fn serve(host: Host, listener: TcpListener) {
    // The server's own `tcp_nodelay` affects only listeners that it creates itself.
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    tonic::transport::Server::builder()
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .add_service(host.service())
        .serve_with_incoming(incoming)
        .await
        .unwrap();
}

/// Waits until the group's status fulfils a condition.
pub(crate) async fn until(group: &Group, what: &str, is_so: impl FnMut(&Status) -> bool) -> Status {
    let mut status = group.status();
    let seen = timeout(TIMEOUT, status.wait_for(is_so)).await;
    match seen {
        Ok(Ok(status)) => status.clone(),
        Ok(Err(_)) => panic!("the group ended before {what}"),
        Err(_) => panic!("not in time: {what}: {:#?}", group.status().borrow()),
    }
}
