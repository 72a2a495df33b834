//! Stores as separate processes, which can be killed and frozen. Each runs its share of the load and reports the
//! results on its standard output.

use std::collections::{BTreeMap, HashMap};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use raftduck_consensus::{AddressBook, Group, Host, HostConfig, ProposeError, Role, Timing, exclude_pauses};
use raftduck_model::{GroupId, StoreId};
use raftduck_wal::Options;
use raftduck_wal::testing::open_folder;
use raftduck_wire::credential::Credential;
use tokio::net::TcpListener;

use super::cluster::{TIMEOUT, TOKEN, cluster_id, replica, serve, store, very_slow_timing};
use super::machine::MemoryMachine;

const STORE: &str = "RAFTDUCK_TEST_STORE";
/// A folder, the number of groups, the clients per group on each store, the bytes per command, and "slow" or "usual"
/// timing.
const CONFIG: &str = "RAFTDUCK_TEST_PLACE";

/// The configuration of all stores.
#[derive(Clone)]
pub(crate) struct LoadPlan {
    pub folder: PathBuf,
    pub groups: u32,
    pub clients: u32,
    pub bytes: usize,
    pub slow_timing: bool,
}

/// One line that a store reported, and when it was received.
#[derive(Clone, Debug)]
pub(crate) struct Event {
    #[allow(dead_code, reason = "for `benches/failover.rs`")]
    pub at: Instant,
    pub store: usize,
    pub words: Vec<String>,
}

impl Event {
    pub(crate) fn is(&self, first: &str, group: u32) -> bool {
        self.words[0] == first && self.words[1] == group.to_string()
    }

    pub(crate) fn number(&self, word: usize) -> u64 {
        self.words[word].parse().unwrap()
    }
}

/// Everything that the stores have reported, in the order in which it was received.
#[derive(Default)]
pub(crate) struct EventLog {
    seen: Mutex<Vec<Event>>,
    more: Condvar,
}

impl EventLog {
    /// The number of events so far.
    pub(crate) fn now(&self) -> usize {
        self.seen.lock().len()
    }

    pub(crate) fn since(&self, from: usize) -> Vec<Event> {
        self.seen.lock()[from..].to_vec()
    }

    /// Waits until `enough` accepts the events since `from`.
    pub(crate) fn until(&self, what: &str, from: usize, enough: impl Fn(&[Event]) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        let mut seen = self.seen.lock();
        while !enough(&seen[from..]) {
            let late = self.more.wait_until(&mut seen, deadline).timed_out();
            assert!(!late, "not in time: {what}: {:#?}", seen.iter().rev().take(30).collect::<Vec<_>>());
        }
    }
}

pub(crate) struct Store {
    child: Child,
}

impl Store {
    pub(crate) fn start(number: usize, plan: &LoadPlan, arguments: &[&str], events: &Arc<EventLog>) -> Self {
        let LoadPlan { folder, groups, clients, bytes, slow_timing } = plan;
        let timing = if *slow_timing { "slow" } else { "usual" };
        let config_text = format!("{} {groups} {clients} {bytes} {timing}", folder.display());
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(arguments)
            .envs([(STORE, number.to_string()), (CONFIG, config_text)])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let events = events.clone();
        std::thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                if let Some(line) = line.strip_prefix("> ") {
                    let words = line.split(' ').map(str::to_owned).collect();
                    events.seen.lock().push(Event { at: Instant::now(), store: number, words });
                    events.more.notify_all();
                }
            }
        });
        Self { child }
    }

    pub(crate) fn ask(&mut self, what: &str) {
        writeln!(self.child.stdin.as_mut().unwrap(), "{what}").unwrap();
    }

    /// Kills the process with SIGKILL, and waits for its end.
    pub(crate) fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    pub(crate) fn freeze(&self) {
        self.signal("-STOP");
    }

    pub(crate) fn resume(&self) {
        self.signal("-CONT");
    }

    fn signal(&self, signal: &str) {
        assert!(Command::new("kill").args([signal, &self.child.id().to_string()]).status().unwrap().success());
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        // The process may have been killed already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// If this process was started as a store, runs that store until its standard input ends.
pub(crate) fn run_store_if_requested() {
    let (Ok(number), Ok(config_text)) = (std::env::var(STORE), std::env::var(CONFIG)) else { return };
    let words: Vec<&str> = config_text.split(' ').collect();
    let plan = LoadPlan {
        folder: words[0].into(),
        groups: words[1].parse().unwrap(),
        clients: words[2].parse().unwrap(),
        bytes: words[3].parse().unwrap(),
        slow_timing: words[4] == "slow",
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(run_store(number.parse().unwrap(), plan));
    std::process::exit(0);
}

fn report(line: std::fmt::Arguments<'_>) {
    // A single write, so that a killed process leaves only complete lines. The reader may have gone.
    let _ = std::io::stdout().write_all(format!("\n> {line}\n").as_bytes());
}

/// An address book of files, into which the stores write their addresses.
struct AddressFiles(PathBuf);

impl AddressBook for AddressFiles {
    fn address(&self, store: StoreId) -> Option<String> {
        std::fs::read_to_string(self.0.join(format!("address-{store}"))).ok()
    }
}

async fn run_store(number: usize, plan: LoadPlan) {
    exclude_pauses();
    let folder = plan.folder.join(format!("store-{number}"));
    let options = Options { segment_bytes: 8 << 20, ..Options::default() };
    let wal = open_folder(&folder.join("log"), options).unwrap();
    let config = HostConfig {
        cluster: cluster_id(&plan.folder),
        store: store(number),
        timing: if plan.slow_timing { very_slow_timing() } else { Timing::default() },
        credential: Credential::new(TOKEN),
        accepts_entries: Arc::new(|_, _| true),
        snapshots: folder.join("incoming"),
    };
    let host = Host::new(config, wal, Arc::new(AddressFiles(plan.folder.clone())));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    publish(&plan.folder, number, &listener.local_addr().unwrap().to_string());
    tokio::spawn(serve(host.clone(), listener));
    let paused = Arc::new(AtomicBool::new(false));
    let mut groups = BTreeMap::new();
    for id in 1..=plan.groups {
        let machine = Arc::new(MemoryMachine::new(&folder.join(format!("machine-{id}"))));
        machine.keeps_commands.store(plan.slow_timing, Ordering::Relaxed);
        let group = host.open(GroupId(id), replica(GroupId(id), number).id, machine.clone()).await.unwrap();
        if 1 + id as usize % 3 == number {
            // Repeated calls are refused and change nothing.
            let _ = group.initialize((1..=3).map(|number| replica(GroupId(id), number)).collect()).await;
        }
        tokio::spawn(report_roles(group.clone()));
        for client in 0..plan.clients {
            tokio::spawn(write(
                group.clone(),
                format!("{number}.{}.{client}", std::process::id()),
                plan.bytes,
                paused.clone(),
            ));
        }
        groups.insert(id, (group, machine));
    }
    let (sender, mut asked) = tokio::sync::mpsc::unbounded_channel();
    std::thread::spawn(move || std::io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
    while let Some(line) = asked.recv().await {
        match line.as_str() {
            "pause" => paused.store(true, Ordering::Relaxed),
            "state" => groups.values().for_each(|(group, machine)| {
                let (state, status) = (machine.state(), group.status().borrow().clone());
                let index = state.last.map_or(0, |last| last.index);
                let last = status.last.map_or(0, |last| last.0);
                report(format_args!("state {} {index} {last} {} {}", group.id(), state.commands, state.digest));
            }),
            "dump" => groups.values().for_each(|(group, machine)| {
                let serial = |command: &bytes::Bytes| {
                    String::from_utf8_lossy(command.split(|byte| *byte == b' ').next().unwrap()).into_owned()
                };
                let commands: Vec<_> = machine.commands.lock().iter().map(serial).collect();
                report(format_args!("dump {} {}", group.id(), commands.join(" ")));
            }),
            other => panic!("{other}"),
        }
    }
}

fn publish(folder: &Path, number: usize, address: &str) {
    let file = folder.join(format!("address-{}", store(number)));
    let new = file.with_extension("new");
    std::fs::write(&new, address).unwrap();
    std::fs::rename(new, file).unwrap();
}

async fn report_roles(group: Group) {
    let mut status = group.status();
    let mut before = None;
    loop {
        let (role, term) = {
            let status = status.borrow_and_update();
            (status.role, status.term)
        };
        if before != Some((role, term)) {
            before = Some((role, term));
            report(format_args!("role {} {term} {role:?}", group.id()));
        }
        if status.changed().await.is_err() {
            return;
        }
    }
}

/// Proposes one command after another while this store leads. Each has a unique serial.
async fn write(group: Group, client: String, bytes: usize, paused: Arc<AtomicBool>) {
    let mut status = group.status();
    for number in 0_u64.. {
        if status.wait_for(|status| status.role == Role::Leader).await.is_err() || paused.load(Ordering::Relaxed) {
            return;
        }
        let serial = format!("{client}.{number}");
        let mut command = format!("{serial} ").into_bytes();
        command.resize(bytes.max(command.len()), b'.');
        let mut proposal = group.propose(command);
        match tokio::time::timeout(Duration::from_secs(5), proposal.committed()).await {
            Ok(Ok(_)) => report(format_args!("ack {} {serial}", group.id())),
            Ok(Err(ProposeError::NotLeader)) => {
                report(format_args!("refused {} {serial}", group.id()));
                // An expired lease is reported immediately and without a change of the role.
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            Ok(Err(_)) | Err(_) => report(format_args!("unknown {} {serial}", group.id())),
        }
    }
}

/// The last role that each store reported for a group, with its term.
pub(crate) fn roles(seen: &[Event], group: u32) -> HashMap<usize, (u64, String)> {
    let roles = seen.iter().filter(|event| event.is("role", group));
    roles.map(|event| (event.store, (event.number(2), event.words[3].clone()))).collect()
}
