//! The volume's records as the replicas use them, and the meta group's state.

use std::fs;
use std::io;
use std::path::PathBuf;

use raftduck_replica::{Membership, Replicas};
use uuid::Uuid;

use super::{META_FOLDER, Records, failed, replace_file, space};
use crate::recover::missed_recovery;

const STATE_FILE: &str = "meta.json";
/// Names of folders with snapshots that are being sent begin with this, followed by a UUID.
const OUTGOING_PREFIX: &str = "outgoing-";

impl raftduck_replica::VolumeRecords for Records {
    fn replicas(&self) -> io::Result<Option<Replicas>> {
        self.replicas().map_err(io::Error::other)
    }

    fn set_replicas(&self, replicas: &Replicas) -> io::Result<()> {
        self.set_replicas(replicas).map_err(io::Error::other)
    }

    fn set_membership(&self, membership: &Membership) -> io::Result<()> {
        // A store that missed a manual recovery still reports the state from before it. If that were recorded, this
        // volume would count as the one that missed the recovery, and its worker would not start again.
        let known = self.membership().map_err(io::Error::other)?;
        if known.as_ref().is_some_and(|known| missed_recovery(&membership.meta, &known.meta)) {
            return Ok(());
        }
        // Right after a start, a store may not yet know that the last upgrade was finalised.
        let level = known.map_or(0, |known| known.level).max(membership.level);
        self.set_membership(&Membership { level, ..membership.clone() }).map_err(io::Error::other)
    }

    fn meta_state(&self) -> io::Result<Option<Vec<u8>>> {
        match fs::read(self.meta_folder()?.join(STATE_FILE)) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn set_meta_state(&self, state: &[u8]) -> io::Result<()> {
        replace_file(&self.meta_folder()?, STATE_FILE, state)
    }

    fn delete_meta_state(&self) -> io::Result<()> {
        let folder = self.meta_folder()?;
        let deleted = fs::remove_dir_all(&folder);
        deleted.map_err(|source| io::Error::other(failed("cannot delete", &folder, source)))
    }

    fn snapshot_folder(&self) -> io::Result<PathBuf> {
        let folder = self.meta_folder()?.join(format!("{OUTGOING_PREFIX}{}", Uuid::now_v7()));
        fs::create_dir(&folder)?;
        Ok(folder)
    }

    fn free_bytes(&self) -> Option<u64> {
        space::bytes(&self.folder).ok().map(|(_, free)| free)
    }
}

impl Records {
    /// Deletes the snapshots that were being sent when the last process ended.
    pub(crate) fn delete_unsent_snapshots(&self) -> io::Result<()> {
        for entry in fs::read_dir(self.meta_folder()?)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(OUTGOING_PREFIX) {
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(())
    }

    fn meta_folder(&self) -> io::Result<PathBuf> {
        self.subfolder(META_FOLDER).map_err(io::Error::other)
    }
}
