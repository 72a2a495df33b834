//! A simulated machine with a volume: the state that survives a crash, and the machine's current faults.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_model::{ClusterId, GroupId, LogId, StoreId};
use raftduck_replica::Member;
use raftduck_wal::Driver;
use raftduck_wal::testing::MemDisk;
use raftduck_wire::credential::Credential;
use uuid::Uuid;

use crate::bug::InjectedBug;
use crate::check::Checker;
use crate::network::PORT;
use crate::random::Random;
use crate::records::MemoryRecords;
use crate::rows::MemoryRows;

/// How long each store holds committed entries back before it applies them, unless a caller waits for them.
const APPLY_DELAYS: [Duration; 3] = [Duration::ZERO, Duration::from_millis(50), Duration::from_secs(2)];

pub struct Machine {
    pub store: StoreId,
    /// The host's name on the network.
    pub name: String,
    pub check: Arc<Checker>,
    pub bug: Option<InjectedBug>,
    pub random: Random,
    /// The folder for files that are not on the simulated disk.
    pub folder: PathBuf,
    pub rows: MemoryRows,
    pub records: MemoryRecords,
    /// The offset of the wall clock, in microseconds.
    pub clock: Arc<AtomicI64>,
    /// For how long to suspend the machine, so that its clock jumps forward. The process does this at its next check.
    pub suspension: Mutex<Duration>,
    /// The time until which syncs do not complete.
    pub stalled_until: Mutex<Duration>,
    /// Whether the volume is full.
    pub full: AtomicBool,
    pub disk: Mutex<MemDisk>,
    pub process: Mutex<Option<Process>>,
    /// A power cut is in progress, so failures of the log are expected.
    is_losing_power: AtomicBool,
}

pub struct Process {
    pub member: Arc<Member>,
    pub log: Driver,
}

/// The id of every simulation's cluster.
pub fn cluster() -> ClusterId {
    ClusterId(Uuid::from_u128(0xC1))
}

/// The credential that the cluster's processes share.
pub fn credential() -> Credential {
    Credential::new("the cluster's token")
}

impl Machine {
    pub fn new(
        number: usize,
        seed: u64,
        folder: &Path,
        check: Arc<Checker>,
        bug: Option<InjectedBug>,
    ) -> std::io::Result<Self> {
        let folder = folder.join(format!("store-{number}"));
        std::fs::create_dir_all(&folder)?;
        let store = StoreId(Uuid::from_u128(0x500 + number as u128));
        let random = Random::new(seed, 100 + number as u64);
        let apply_delay = APPLY_DELAYS[((seed % 3) as usize + number) % 3];
        Ok(Self {
            store,
            name: format!("store-{number}"),
            rows: MemoryRows::new(store, check.clone(), folder.clone(), random.clone(), apply_delay),
            records: MemoryRecords::new(store, check.clone(), folder.clone(), random.clone()),
            check,
            bug,
            random,
            folder,
            clock: Arc::default(),
            suspension: Mutex::default(),
            stalled_until: Mutex::default(),
            full: AtomicBool::new(false),
            disk: Mutex::new(MemDisk::new()),
            process: Mutex::default(),
            is_losing_power: AtomicBool::new(false),
        })
    }

    pub fn address(&self) -> String {
        format!("{}:{PORT}", self.name)
    }

    pub fn member(&self) -> Option<Arc<Member>> {
        self.process.lock().as_ref().map(|process| process.member.clone())
    }

    /// Called when the log cannot continue.
    pub fn log_ended(&self, why: &raftduck_wal::Fatal) {
        if !self.is_losing_power.load(Ordering::Relaxed) {
            self.check.fail(format!("{}: the log has ended: {why}", self.store));
        }
    }

    /// Cuts the power: each sector that was not synced may or may not be on the disk. The caller ends the process
    /// itself. With `while_writing`, this happens while the log is being written.
    pub fn power_cut(&self, while_writing: bool) {
        self.is_losing_power.store(true, Ordering::Relaxed);
        let process = self.process.lock().take();
        let mut disk = self.disk.lock();
        if let Some(mut process) = process.filter(|_| while_writing) {
            // The waiting requests are written, but their sync does not complete.
            disk.fail_sync(0);
            process.log.round();
        }
        let survivor = disk.crash(|| self.random.percent(50));
        *disk = survivor;
        self.rows.crash();
        self.is_losing_power.store(false, Ordering::Relaxed);
        self.check.crashed(self.store);
    }

    /// Records how much of each group's log is durable. Call it after the log was synced.
    pub fn note_durable(&self, member: &Member) {
        for group in member.wal.groups() {
            self.check.durable(self.store, group, member.wal.group(group).state().last);
        }
    }

    /// The last entry that this store has of the group, in its log or in its rows, even if no process is running.
    pub fn holds(&self, group: GroupId) -> Option<LogId> {
        let rows = group.partition().and_then(|partition| self.rows.durable_last(partition));
        rows.max(self.check.durable_last(self.store, group))
    }
}
