//! The folder of a local cluster: its identity, its secret, its volumes and its processes' logs.

use std::ffi::OsString;
use std::fs::{File, OpenOptions, TryLockError};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use raftduck_worker::is_member;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The content of `cluster.json`: the options that must stay the same at every start.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Identity {
    version: u32,
    cluster: Uuid,
    /// The number of workers with which the cluster was created.
    workers: u16,
    base_port: u16,
    /// The number of workers that joined it later.
    #[serde(default)]
    joined: u16,
}

const VERSION: u32 = 1;

/// An open folder of a local cluster. It is locked until this is dropped.
pub(crate) struct DataFolder {
    pub path: PathBuf,
    /// The cluster's UUID, which is created at the first start.
    pub cluster: Uuid,
    /// Whether this is the first start.
    pub new: bool,
    /// With how many workers the cluster was created. The others join it.
    pub first_workers: u16,
    _lock: File,
}

impl DataFolder {
    /// Opens the folder's cluster, or creates one if the folder is empty. If the cluster has fewer than `workers`
    /// workers, it gets more.
    ///
    /// # Errors
    /// If another process uses the folder, or if its cluster has more workers or another base port. The stores know
    /// each other by their addresses, and the rows of a removed worker would be missing.
    pub(crate) fn open(folder: &Path, workers: u16, base_port: u16) -> anyhow::Result<Self> {
        std::fs::create_dir_all(folder).with_context(|| format!("cannot make the directory {}", folder.display()))?;
        let folder = std::path::absolute(folder)?;
        let lock = OpenOptions::new().create(true).truncate(false).write(true).open(folder.join("lock"));
        let lock = lock.with_context(|| format!("cannot write in the directory {}", folder.display()))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                bail!("{} is in use by another raftduck: stop it, or pass another --data", folder.display())
            }
            Err(TryLockError::Error(error)) => return Err(error).context("cannot lock the data directory"),
        }
        let path = folder.join("cluster.json");
        let found = match std::fs::read(&path) {
            Ok(bytes) => Some(serde_json::from_slice::<Identity>(&bytes).with_context(|| path.display().to_string())?),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
        };
        let new = found.is_none();
        let made = Identity { version: VERSION, cluster: Uuid::new_v4(), workers, base_port, joined: 0 };
        let mut identity = found.unwrap_or(made);
        if identity.version != VERSION {
            bail!(
                "{} has version {}, this raftduck knows {VERSION}: use a newer release",
                path.display(),
                identity.version
            );
        }
        let existing = identity.workers.saturating_add(identity.joined);
        let place = folder.display();
        if base_port != identity.base_port {
            bail!("the cluster in {place} has --base-port {}: pass that, or another --data", identity.base_port);
        }
        if workers < existing {
            bail!("the cluster in {place} has --workers {existing}: pass that or more, or another --data");
        }
        let is_growing = workers > existing;
        identity.joined = workers - identity.workers;
        let first_workers = identity.workers;
        let home = Self { path: folder, cluster: identity.cluster, new, first_workers, _lock: lock };
        if !home.token_file().exists() {
            write_atomically(&home.token_file(), format!("{}\n", Uuid::new_v4().simple()).as_bytes())?;
        }
        if new || is_growing {
            write_atomically(&path, &serde_json::to_vec_pretty(&identity)?)?;
        }
        Ok(home)
    }

    pub(crate) fn volume(&self, number: u16) -> PathBuf {
        self.path.join(format!("store-{number}"))
    }

    /// Whether worker 1 has lost its volume, or had its data set aside. It joins the cluster before the others do, so
    /// it should be a member if any of them is.
    pub(crate) fn has_lost_first(&self, workers: u16) -> anyhow::Result<bool> {
        for worker in 1..=workers {
            if is_member(&self.volume(worker))? {
                return Ok(worker > 1);
            }
        }
        Ok(false)
    }

    /// The folder for exports of scheduled queries.
    pub(crate) fn exports(&self) -> PathBuf {
        self.path.join("exports")
    }

    /// The log file of the child process `name`.
    pub(crate) fn log(&self, name: &str) -> PathBuf {
        self.path.join(format!("{name}.log"))
    }

    /// The file with the cluster token, which is created at the first start.
    pub(crate) fn token_file(&self) -> PathBuf {
        self.path.join("cluster-token")
    }

    pub(crate) fn cluster_token(&self) -> anyhow::Result<String> {
        let text = std::fs::read_to_string(self.token_file()).context("cannot read the cluster token")?;
        Ok(text.trim().to_owned())
    }
}

/// The default folder of `raftduck dev`.
pub(crate) fn default_folder() -> anyhow::Result<PathBuf> {
    let data = user_folder("XDG_DATA_HOME", ".local/share", |name| std::env::var_os(name));
    Ok(data.context("neither XDG_DATA_HOME nor HOME is set: pass --data DIR")?.join("raftduck/dev"))
}

/// The user's folder in the environment variable `name`, or else `below` in the home folder. An empty variable counts
/// as not set.
pub(crate) fn user_folder(name: &str, below: &str, var: impl Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    let set = |name: &str| var(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    set(name).or_else(|| Some(set("HOME")?.join(below)))
}

/// Writes a file that is complete or unchanged after a crash, and that only its owner can read.
fn write_atomically(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    let write = || {
        let beside = path.with_extension("new");
        let mut file = OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).open(&beside)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        std::fs::rename(&beside, path)?;
        path.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    /// Opens a folder again. A process that another test starts at this moment holds its lock until it executes its
    /// program.
    fn open_again(folder: &Path, workers: u16) -> anyhow::Result<DataFolder> {
        let deadline = Instant::now() + Duration::from_secs(10);
        loop {
            match DataFolder::open(folder, workers, 8080) {
                Err(error) if error.to_string().contains("in use") && Instant::now() < deadline => {
                    std::thread::yield_now()
                }
                opened => return opened,
            }
        }
    }

    #[test]
    fn an_empty_setting_names_no_folder() {
        let folder = |settings: &[(&str, &str)]| {
            let setting = |name: &str| settings.iter().find(|(known, _)| *known == name);
            let var = |name: &str| setting(name).map(|(_, value)| OsString::from(value));
            user_folder("XDG_STATE_HOME", ".local/state", var)
        };
        assert_eq!(folder(&[("XDG_STATE_HOME", ""), ("HOME", "/home/a")]), Some("/home/a/.local/state".into()));
        assert_eq!(folder(&[("XDG_STATE_HOME", "/state"), ("HOME", "/home/a")]), Some("/state".into()));
        assert_eq!(folder(&[("XDG_STATE_HOME", ""), ("HOME", "")]), None);
    }

    #[test]
    fn a_second_start_finds_the_same_cluster_and_secret() {
        let folder = tempfile::tempdir().unwrap();
        let first = DataFolder::open(folder.path(), 3, 8080).unwrap();
        assert!(first.new);
        let (cluster, token) = (first.cluster, first.cluster_token().unwrap());
        drop(first);
        let second = open_again(folder.path(), 3).unwrap();
        assert!(!second.new);
        assert_eq!((second.cluster, second.cluster_token().unwrap()), (cluster, token));
    }

    #[test]
    fn a_cluster_grows_and_does_not_shrink() {
        let folder = tempfile::tempdir().unwrap();
        for workers in [3, 3, 5, 5] {
            let home = open_again(folder.path(), workers).unwrap();
            assert_eq!(home.first_workers, 3);
        }
        let error = open_again(folder.path(), 4).err().unwrap().to_string();
        assert!(error.contains("--workers 5"), "{error}");
    }

    #[test]
    fn a_lost_first_volume_is_detected() {
        let folder = tempfile::tempdir().unwrap();
        let home = DataFolder::open(folder.path(), 3, 8080).unwrap();
        assert!(!home.has_lost_first(3).unwrap());
        for (joins, has_lost) in [(3, true), (1, false)] {
            std::fs::create_dir(home.volume(joins)).unwrap();
            std::fs::write(home.volume(joins).join("cluster.json"), "").unwrap();
            assert_eq!(home.has_lost_first(3).unwrap(), has_lost, "{joins}");
        }
    }

    #[test]
    fn a_folder_in_use_and_other_options_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let first = DataFolder::open(folder.path(), 3, 8080).unwrap();
        assert!(DataFolder::open(folder.path(), 3, 8080).err().unwrap().to_string().contains("in use"));
        drop(first);
        let error = open_again(folder.path(), 2).err().unwrap().to_string();
        assert!(error.contains("--workers 3"), "{error}");
        // For example if another user created the folder.
        std::fs::remove_file(folder.path().join("lock")).unwrap();
        std::fs::create_dir(folder.path().join("lock")).unwrap();
        let error = DataFolder::open(folder.path(), 3, 8080).err().unwrap().to_string();
        assert!(error.contains(folder.path().to_str().unwrap()), "{error}");
    }
}
