//! A store's volume: a folder with the store's identity, its cluster membership, the replicas that it holds, and a lock
//! that keeps two processes from opening it at once.
//!
//! The records are small JSON files with a format number. They are replaced atomically: written to a temporary file,
//! synced, renamed, and then the folder is synced. The tests check their exact text.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use backon::BlockingRetryable;
use raftduck_model::{ClusterId, GroupId, LogId, StoreId};
use raftduck_replica::{Membership, Replicas};
use raftduck_wire::listen::lock_retry;
use rustix::fs::FlockOperation;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use uuid::Uuid;

pub(crate) mod clear_retired;
mod meta;
mod retired;
pub(crate) mod space;

const FORMAT: u32 = 1;
const LOCK_FILE: &str = "lock";
const STORE_FILE: &str = "store.json";
const CLUSTER_FILE: &str = "cluster.json";
const REPLICAS_FILE: &str = "replicas.json";
const PASSED_FILE: &str = "passed.json";
/// The plan of a `raftduck recover` that has begun. No worker opens the volume until the recovery is finished.
const RECOVERY_FILE: &str = "recovery.json";
/// The file names of finished recovery plans begin with this, followed by the plan's id.
const RECOVERED_PREFIX: &str = "recovered-";
pub(crate) const LOG_FOLDER: &str = "log";
pub(crate) const ROWS_FOLDER: &str = "rows";
pub(crate) const SPILL_FOLDER: &str = "spill";
pub(crate) const INCOMING_FOLDER: &str = "incoming";
pub(crate) const EXCHANGE_FOLDER: &str = "exchange";
pub(crate) const CACHE_FOLDER: &str = "cache";
const META_FOLDER: &str = "meta";
/// Everything that a store creates here besides its lock and its identity. It is set aside when the store is retired.
/// Other files in the folder do not belong to the store.
const DATA_NAMES: [&str; 11] = [
    CLUSTER_FILE,
    REPLICAS_FILE,
    PASSED_FILE,
    RECOVERY_FILE,
    LOG_FOLDER,
    ROWS_FOLDER,
    SPILL_FOLDER,
    INCOMING_FOLDER,
    EXCHANGE_FOLDER,
    CACHE_FOLDER,
    META_FOLDER,
];

/// Why a folder cannot serve as a store's volume.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// A file system operation failed.
    #[error("{action} {}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    /// Another process has it open.
    #[error("{} is in use by another worker: give each worker a directory of its own", .0.display())]
    InUse(PathBuf),
    /// A record cannot be read.
    #[error(
        "{} is damaged ({reason}): put this file back, or set the directory aside and let the store join empty. Do \
         not restore the whole directory from a backup: docs/operating/recovery.md says why",
        path.display()
    )]
    Damaged { path: PathBuf, reason: String },
    /// The data was written by a newer release, and its upgrade was finalised.
    #[error("{} is at level {found}, this build knows {known}: run a newer release", path.display())]
    TooNew {
        path: PathBuf,
        found: u32,
        /// The level this build writes.
        known: u32,
    },
    #[error("{} holds no store: name the directory that was a worker's --data", .0.display())]
    NoStore(PathBuf),
    /// A manual recovery was begun and not finished.
    #[error("recovery {plan} of {} was begun and not finished: `raftduck recover --data {} --apply {plan}`", path.display(), path.display())]
    HalfRecovered { path: PathBuf, plan: String },
    #[error("this volume belongs to cluster {found}, not {asked}: give the worker its own volume, or an empty one")]
    OtherCluster {
        found: ClusterId,
        /// The cluster that the store was asked to join.
        asked: ClusterId,
    },
}

/// Log entries that this volume's replicas pass over, see `pass_over`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PassedOver {
    /// Each entry's group and log id.
    pub entries: BTreeSet<(GroupId, LogId)>,
}

/// An open volume. Its lock is held until this is dropped.
#[derive(Debug)]
pub(crate) struct Volume {
    folder: PathBuf,
    store: StoreId,
    level: u32,
    _lock: File,
}

/// Access to the records of an open volume, for tasks that end before the volume is unlocked.
#[derive(Clone, Debug)]
pub(crate) struct Records {
    pub folder: PathBuf,
}

#[derive(Serialize, Deserialize)]
struct Record<T> {
    format: u32,
    #[serde(flatten)]
    content: T,
}

#[derive(Serialize, Deserialize)]
struct StoreRecord {
    store: StoreId,
}

/// The part of a recovery plan that identifies it.
#[derive(Deserialize)]
struct PlanId {
    id: String,
}

impl Volume {
    /// Opens the folder. If it holds no store, a new store is created there.
    ///
    /// A volume whose level is above `level` is refused: a newer release has finalised an upgrade on it.
    pub(crate) fn open(folder: &Path, level: u32) -> Result<Self, VolumeError> {
        fs::create_dir_all(folder).map_err(|source| failed("cannot create", folder, source))?;
        let lock = lock(folder)?;
        check_record_exists(folder, STORE_FILE)?;
        let store = match read::<StoreRecord>(&folder.join(STORE_FILE))? {
            Some(record) => record.store,
            None => {
                let store = StoreId(Uuid::now_v7());
                write(folder, STORE_FILE, StoreRecord { store })?;
                store
            }
        };
        let mut volume = Self { folder: folder.to_owned(), store, level, _lock: lock };
        volume.finish_setting_aside()?;
        check_record_exists(folder, CLUSTER_FILE)?;
        match volume.records().recovery::<PlanId>()? {
            Some(plan) => Err(VolumeError::HalfRecovered { path: folder.to_owned(), plan: plan.id }),
            None => Ok(volume),
        }
    }

    /// Opens the volume of an existing store for manual recovery, also if a recovery was begun and not finished.
    pub(crate) fn open_to_recover(folder: &Path, level: u32) -> Result<Self, VolumeError> {
        let none = || VolumeError::NoStore(folder.to_owned());
        let path = folder.join(STORE_FILE);
        // The remains of a store must not be reported as an empty folder, since people would throw them away.
        check_record_exists(folder, STORE_FILE)?;
        if !exists(&path)? {
            return Err(none());
        }
        let lock = lock(folder)?;
        check_record_exists(folder, CLUSTER_FILE)?;
        let store = read::<StoreRecord>(&path)?.ok_or_else(none)?.store;
        Ok(Self { folder: folder.to_owned(), store, level, _lock: lock })
    }

    pub(crate) fn store(&self) -> StoreId {
        self.store
    }

    pub(crate) fn records(&self) -> Records {
        Records { folder: self.folder.clone() }
    }

    pub(crate) fn subfolder(&self, name: &str) -> Result<PathBuf, VolumeError> {
        self.records().subfolder(name)
    }

    /// The cluster that this store belongs to. None if the store is empty.
    pub(crate) fn membership(&self) -> Result<Option<Membership>, VolumeError> {
        let record = self.records().membership()?;
        record.iter().try_for_each(|record| self.check_level(record))?;
        Ok(record)
    }

    fn check_level(&self, membership: &Membership) -> Result<(), VolumeError> {
        match membership.level {
            found if found <= self.level => Ok(()),
            found => Err(VolumeError::TooNew { path: self.folder.join(CLUSTER_FILE), found, known: self.level }),
        }
    }

    /// Records the cluster that this store joins. Afterwards, only the same cluster is accepted.
    pub(crate) fn join(&self, membership: &Membership) -> Result<Membership, VolumeError> {
        self.check_level(membership)?;
        match self.membership()? {
            Some(found) if found.cluster == membership.cluster => Ok(found),
            Some(found) => Err(VolumeError::OtherCluster { found: found.cluster, asked: membership.cluster }),
            None => {
                write(&self.folder, CLUSTER_FILE, membership)?;
                Ok(membership.clone())
            }
        }
    }
}

impl Records {
    /// A subfolder of the volume, which is created if it does not exist.
    pub(crate) fn subfolder(&self, name: &str) -> Result<PathBuf, VolumeError> {
        let path = self.folder.join(name);
        fs::create_dir_all(&path).map_err(|source| failed("cannot create", &path, source))?;
        Ok(path)
    }

    /// The recorded cluster membership, whatever its level.
    pub(crate) fn membership(&self) -> Result<Option<Membership>, VolumeError> {
        read(&self.folder.join(CLUSTER_FILE))
    }

    /// Records the cluster's current membership and the addresses of its stores.
    pub(crate) fn set_membership(&self, membership: &Membership) -> Result<(), VolumeError> {
        write(&self.folder, CLUSTER_FILE, membership)
    }

    /// The replicas whose data is on this volume. None if the volume is older than this record.
    pub(crate) fn replicas(&self) -> Result<Option<Replicas>, VolumeError> {
        read(&self.folder.join(REPLICAS_FILE))
    }

    /// The manual recovery that was begun here and not finished.
    pub(crate) fn recovery<P: DeserializeOwned>(&self) -> Result<Option<P>, VolumeError> {
        read(&self.folder.join(RECOVERY_FILE))
    }

    /// Records that a recovery begins. From now on, no worker opens the volume.
    pub(crate) fn begin_recovery(&self, plan: &impl Serialize) -> Result<(), VolumeError> {
        write(&self.folder, RECOVERY_FILE, plan)
    }

    /// Records that the recovery with this id is finished. Its plan is kept under a name of its own.
    pub(crate) fn end_recovery(&self, id: &str) -> Result<(), VolumeError> {
        let path = self.folder.join(RECOVERY_FILE);
        let renamed = fs::rename(&path, self.recovered_file(id)).and_then(|()| File::open(&self.folder)?.sync_all());
        renamed.map_err(|source| failed("cannot rename", &path, source))
    }

    /// The plan of the recovery with this id, if it was finished here.
    pub(crate) fn recovered<P: DeserializeOwned>(&self, id: &str) -> Result<Option<P>, VolumeError> {
        read(&self.recovered_file(id))
    }

    fn recovered_file(&self, id: &str) -> PathBuf {
        self.folder.join(format!("{RECOVERED_PREFIX}{id}.json"))
    }

    /// The log entries that are passed over here.
    pub(crate) fn passed(&self) -> Result<PassedOver, VolumeError> {
        Ok(read(&self.folder.join(PASSED_FILE))?.unwrap_or_default())
    }

    pub(crate) fn set_passed(&self, passed: &PassedOver) -> Result<(), VolumeError> {
        write(&self.folder, PASSED_FILE, passed)
    }

    pub(crate) fn set_replicas(&self, replicas: &Replicas) -> Result<(), VolumeError> {
        write(&self.folder, REPLICAS_FILE, replicas)
    }
}

/// Whether the folder holds a store that belongs to a cluster. Its worker may be running.
pub fn is_member(folder: &Path) -> Result<bool, VolumeError> {
    exists(&folder.join(CLUSTER_FILE))
}

/// Whether a store's data may have this name.
fn is_data(name: &str) -> bool {
    DATA_NAMES.contains(&name) || name.strip_prefix(RECOVERED_PREFIX).is_some_and(|rest| rest.ends_with(".json"))
}

/// Refuses a volume that has data but lost the record `name`, which says whose data it is. Its replicas would vote, and
/// their rows count, as those of another store or cluster.
fn check_record_exists(folder: &Path, name: &str) -> Result<(), VolumeError> {
    let is_there = |name: &str| exists(&folder.join(name));
    if is_there(name)? || !is_there(CLUSTER_FILE)? && !is_there(LOG_FOLDER)? {
        return Ok(());
    }
    Err(VolumeError::Damaged { path: folder.join(name), reason: "it is missing, but other data is there".to_owned() })
}

/// Locks the folder against other processes until the returned file is dropped.
fn lock(folder: &Path) -> Result<File, VolumeError> {
    let path = folder.join(LOCK_FILE);
    let lock = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .map_err(|source| failed("cannot open", &path, source))?;
    match rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(lock),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(VolumeError::InUse(folder.to_owned())),
        Err(error) => Err(failed("cannot lock", &path, error.into())),
    }
}

fn exists(path: &Path) -> Result<bool, VolumeError> {
    path.try_exists().map_err(|source| failed("cannot read", path, source))
}

fn failed(action: &'static str, path: &Path, source: io::Error) -> VolumeError {
    VolumeError::Io { action, path: path.to_owned(), source }
}

fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, VolumeError> {
    let text = match fs::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(failed("cannot read", path, source)),
    };
    let damaged = |reason: String| VolumeError::Damaged { path: path.to_owned(), reason };
    let record: Record<T> = serde_json::from_slice(&text).map_err(|error| damaged(error.to_string()))?;
    match record.format {
        FORMAT => Ok(Some(record.content)),
        other => Err(VolumeError::TooNew { path: path.to_owned(), found: other, known: FORMAT }),
    }
}

fn write<T: Serialize>(folder: &Path, name: &str, content: T) -> Result<(), VolumeError> {
    let path = folder.join(name);
    let record = Record { format: FORMAT, content };
    let text = serde_json::to_vec_pretty(&record)
        .map_err(|error| VolumeError::Damaged { path: path.clone(), reason: error.to_string() })?;
    replace_file(folder, name, &text).map_err(|source| failed("cannot write", &path, source))
}

/// Replaces `folder/name` atomically: a crash leaves either the old content or the new.
fn replace_file(folder: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    let beside = folder.join(format!("{name}.new"));
    let mut file = File::create(&beside)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&beside, folder.join(name))?;
    File::open(folder)?.sync_all()
}

/// Calls `open` until it succeeds, for as long as `is_in_use` says that the error is a lock of another process, up to a
/// limit. A killed process of the same store may still have its files locked.
pub(crate) fn retry_while_locked<T, E>(
    open: impl FnMut() -> Result<T, E>,
    is_in_use: impl FnMut(&E) -> bool,
) -> Result<T, E> {
    open.retry(lock_retry()).when(is_in_use).call()
}

#[cfg(test)]
mod tests;
