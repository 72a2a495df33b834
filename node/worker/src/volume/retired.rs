//! The data of retired stores that used this volume before. It is set aside, and deleted once nobody can need it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use raftduck_model::StoreId;
use raftduck_model::meta::Meta;
use raftduck_replica::Replicas;
use uuid::Uuid;

use super::{REPLICAS_FILE, Records, STORE_FILE, StoreRecord, Volume, VolumeError};
use super::{exists, failed, is_data, read, write};

/// Names of folders with a retired store's data begin with this, followed by the store's UUID.
const RETIRED_PREFIX: &str = "retired-";
/// The same while the folder is being deleted.
const DELETED_PREFIX: &str = "deleted-";

/// A retired store whose data is on this volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RetiredStore {
    pub store: StoreId,
    /// Whether the store had given all its replicas away before it was retired. Then nobody needs its data.
    pub was_emptied: bool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum DeleteRetiredError {
    #[error("store {0} was not retired by this cluster")]
    NotRetired(StoreId),
    #[error("the cluster does not have all of its copies: the data of store {0} may be needed")]
    CopiesMissing(StoreId),
    #[error(transparent)]
    Volume(#[from] VolumeError),
}

impl Volume {
    /// Moves the store's data to `retired-UUID/`, and gives this volume a new identity as an empty store. If the
    /// process is killed meanwhile, the next start finds a folder with the store's own id, and finishes the work.
    pub(crate) fn set_aside(&mut self) -> Result<PathBuf, VolumeError> {
        let aside = self.subfolder(&format!("{RETIRED_PREFIX}{}", self.store))?;
        sync_folder(&self.folder)?;
        self.finish_setting_aside()?;
        Ok(aside)
    }

    pub(super) fn finish_setting_aside(&mut self) -> Result<(), VolumeError> {
        let aside = self.records().retired_folder(self.store);
        if !exists(&aside)? {
            return Ok(());
        }
        // Data that was set aside is deleted later. The volume's folder may also contain the worker's secret, which
        // must not be moved.
        for name in file_names(&self.folder)?.into_iter().filter(|name| is_data(name)) {
            let path = self.folder.join(&name);
            fs::rename(&path, aside.join(&name)).map_err(|source| failed("cannot move", &path, source))?;
        }
        sync_folder(&aside)?;
        // The identity is replaced last, since the old one says that this work is not finished.
        let store = StoreId(Uuid::now_v7());
        write(&self.folder, STORE_FILE, StoreRecord { store })?;
        self.store = store;
        Ok(())
    }
}

impl Records {
    /// The retired stores whose data is on this volume.
    pub(crate) fn retired(&self) -> Result<Vec<RetiredStore>, VolumeError> {
        let stores =
            file_names(&self.folder)?.into_iter().filter_map(|name| name.strip_prefix(RETIRED_PREFIX)?.parse().ok());
        stores
            .map(|store| {
                let held = match read::<Replicas>(&self.retired_folder(store).join(REPLICAS_FILE)) {
                    // The store may have been retired because of this damage. It is not known to have been emptied.
                    Err(VolumeError::Damaged { .. } | VolumeError::TooNew { .. }) => None,
                    held => held?,
                };
                Ok(RetiredStore { store, was_emptied: held.is_some_and(|held| held.replicas.is_empty()) })
            })
            .collect()
    }

    /// Deletes a retired store's data.
    ///
    /// # Errors
    /// If the cluster has not retired the store, or may still need its data.
    pub(crate) fn delete_retired(&self, retired: &RetiredStore, meta: &Meta) -> Result<(), DeleteRetiredError> {
        let store = retired.store;
        if !meta.retired.contains(&store) {
            return Err(DeleteRetiredError::NotRetired(store));
        }
        if !retired.was_emptied && !meta.is_fully_replicated() {
            return Err(DeleteRetiredError::CopiesMissing(store));
        }
        let folder = self.retired_folder(store);
        // Rename the folder first, since a partly deleted one may no longer say which replicas it had.
        let renamed = self.folder.join(format!("{DELETED_PREFIX}{store}"));
        fs::rename(&folder, &renamed).map_err(|source| failed("cannot rename", &folder, source))?;
        Ok(self.finish_deleting()?)
    }

    /// Finishes deletions that a crash interrupted.
    pub(crate) fn finish_deleting(&self) -> Result<(), VolumeError> {
        for name in file_names(&self.folder)?.into_iter().filter(|name| name.starts_with(DELETED_PREFIX)) {
            let path = self.folder.join(name);
            fs::remove_dir_all(&path).map_err(|source| failed("cannot delete", &path, source))?;
        }
        Ok(())
    }

    fn retired_folder(&self, store: StoreId) -> PathBuf {
        self.folder.join(format!("{RETIRED_PREFIX}{store}"))
    }
}

fn file_names(folder: &Path) -> Result<Vec<String>, VolumeError> {
    let failed = |source| failed("cannot read", folder, source);
    let entries = fs::read_dir(folder).map_err(failed)?;
    entries.map(|entry| Ok(entry.map_err(failed)?.file_name().to_string_lossy().into_owned())).collect()
}

fn sync_folder(folder: &Path) -> Result<(), VolumeError> {
    let synced = File::open(folder).and_then(|folder| folder.sync_all());
    synced.map_err(|source| failed("cannot sync", folder, source))
}
