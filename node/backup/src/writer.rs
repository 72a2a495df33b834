//! Brings a backup up to date with snapshots of its cluster, and commits restore points.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use raftduck_model::catalog::Catalog;
use raftduck_model::{ClusterId, TableId};
use raftduck_objects::Error as StorageError;
use serde::Serialize;
use uuid::Uuid;

use crate::backup::{Backup, SCRIPT, point_path};
use crate::error::Error;
use crate::manifest::{Contents, File, Index, KeyLayer, Manifest, Point, row_count};
use crate::parquet_file::to_parquet;
use crate::retention;
use crate::snapshot::{KeyExport, Since, Snapshot};
use crate::stored::{self, StoredCatalog, StoredManifest};

mod gaps;
mod merge;
mod queries;
mod script_file;
mod tables;
mod uploads;

use script_file::ScriptFile;
use tables::TableCopier;
pub use uploads::Progress;
use uploads::Uploads;

/// A point that differs from its index in more runs of segments gets a new index.
const MAX_RUNS: usize = 32;

/// Call [`Self::copy`] with new snapshots until it returns a point, and then [`Self::commit`]. What was copied is kept
/// after an error, so a long copy goes on where it was.
pub struct Writer {
    backup: Backup,
    cluster: ClusterId,
    is_continuous: bool,
    progress: Arc<Progress>,
    last: Option<Manifest>,
    /// Whether `read.sql` is known to be that of `last`.
    has_script: bool,
    script: ScriptFile,
    draft: Draft,
}

/// The next point, as far as it is uploaded.
#[derive(Clone, Default)]
struct Draft {
    catalog: Catalog,
    contents: Contents,
    /// The tables whose segments are those at `contents.positions`. Others may lack newer rows and deletions.
    current: BTreeSet<TableId>,
}

impl Writer {
    /// Writes a backup with one point.
    pub fn single(backup: Backup, cluster: ClusterId, progress: Arc<Progress>) -> Self {
        Self { is_continuous: false, ..Self::continuous(backup, cluster, None, progress) }
    }

    /// Writes an archive. `last` is its newest point, which must be of this very cluster's past.
    pub fn continuous(backup: Backup, cluster: ClusterId, last: Option<Manifest>, progress: Arc<Progress>) -> Self {
        let draft = last.as_ref().map_or_else(Draft::default, |last| Draft {
            catalog: last.catalog.clone(),
            contents: last.contents.clone(),
            current: last.catalog.tables.keys().copied().collect(),
        });
        Self {
            backup,
            cluster,
            is_continuous: true,
            progress,
            last,
            has_script: false,
            script: ScriptFile::default(),
            draft,
        }
    }

    pub fn last(&self) -> Option<&Point> {
        self.last.as_ref().map(|last| &last.point)
    }

    /// The size of what is uploaded for the next point, including what it shares with the last.
    pub fn copied_bytes(&self) -> u64 {
        self.draft.contents.files().map(|file| file.bytes).sum()
    }

    fn next_number(&self) -> u64 {
        self.last().map_or(1, |last| last.number + 1)
    }

    /// Checks that the storage answers, and that nobody else has added a point or deleted the backup. `backup` is
    /// the same one, with current credentials.
    pub async fn reconnect(&mut self, backup: Backup) -> Result<(), Error> {
        self.backup = backup;
        self.check_unchanged().await
    }

    async fn check_unchanged(&self) -> Result<(), Error> {
        let next = self.next_number();
        if self.backup.has_point(next).await? || next > 1 && !self.backup.has_point(next - 1).await? {
            return Err(self.conflict());
        }
        Ok(())
    }

    fn conflict(&self) -> Error {
        Error::Conflict(format!("somebody else has written to the backup {}, or deleted it", self.backup.id()))
    }

    /// What the next snapshot has to be opened with.
    pub fn since(&self) -> Since {
        let Contents { positions, keys, .. } = &self.draft.contents;
        let mut since = Since { rows: positions.clone(), keys: positions.clone() };
        for (partition, layers) in keys {
            let sizes: Vec<u64> = layers.iter().map(|layer| row_count(&layer.files)).collect();
            if let Some(start) = merge::start(&sizes, u64::MAX) {
                since.keys.set(*partition, layers[..start].last().map_or(0, |layer| layer.upto));
            }
        }
        since
    }

    /// Uploads what has changed. Returns no point if there is more than should be read from one snapshot.
    pub async fn copy(&mut self, mut snapshot: Snapshot) -> Result<Option<Point>, Error> {
        let Contents { timeline, positions, .. } = &self.draft.contents;
        let is_rewound = positions.partitions().any(|id| snapshot.positions.get(id) < positions.get(id));
        if is_rewound || *timeline != snapshot.meta.timeline() {
            // The ids of the copied rows may name other rows now.
            self.draft = Draft::default();
            self.draft.contents.timeline = snapshot.meta.timeline();
            return Ok(None);
        }
        let mut uploads = Uploads::new(self.backup.folder.clone(), self.next_number(), self.progress.clone());
        let mut draft = self.draft.clone();
        if let Some(map) = snapshot.meta.partitioning() {
            draft.contents.follow(map);
        }
        draft.contents.next_values = snapshot.next_values.clone();
        draft.copy_keys(&mut snapshot, &self.since(), &mut uploads).await?;
        let is_complete = draft.copy_tables(&mut snapshot, &mut uploads).await;
        draft.contents.tables.retain(|_, segments| !segments.is_empty());
        // The stores need not wait for the storage.
        drop(snapshot.source);
        uploads.finish().await?;
        self.draft = draft;
        Ok(is_complete?.then(|| self.point(snapshot.began, snapshot.ended)))
    }

    fn point(&self, began: Timestamp, ended: Timestamp) -> Point {
        let contents = &self.draft.contents;
        Point {
            cluster: self.cluster,
            is_continuous: self.is_continuous,
            number: self.next_number(),
            id: Uuid::new_v4(),
            began,
            // Points are searched by this time, and clocks may step back.
            ended: self.last().map_or(ended, |last| last.ended.max(ended)),
            rows: contents.tables.values().flatten().map(|segment| segment.rows).sum(),
            bytes: self.copied_bytes(),
        }
    }

    /// Whether a commit would add nothing but a later time.
    pub fn is_unchanged(&self) -> bool {
        let Draft { catalog, contents, .. } = &self.draft;
        let is_same = |last: &Manifest| {
            last.catalog == *catalog
                && last.contents.next_values == contents.next_values
                && last.contents.files().eq(contents.files())
        };
        self.has_script && self.last.as_ref().is_some_and(is_same)
    }

    /// Makes the point restorable that the last call of [`Self::copy`] returned.
    pub async fn commit(&mut self, point: Point) -> Result<(), Error> {
        let Draft { catalog, contents, .. } = self.draft.clone();
        let catalog_file = match &self.last {
            Some(last) if last.catalog == catalog => last.catalog_file.clone(),
            _ => self.put_json("catalog.json", &StoredCatalog::from(&catalog)).await?,
        };
        let index = self.last.as_ref().map(|last| last.index.clone()).unwrap_or_default();
        let mut manifest = Manifest { point, catalog, catalog_file, contents, index };
        if StoredManifest::new(&manifest).run_count() > MAX_RUNS {
            let tables = manifest.contents.tables.clone();
            manifest.index = Index { file: Some(self.put_json("index.json", &tables).await?), tables };
        }
        // Some servers ignore the condition of `create`.
        self.check_unchanged().await?;
        if self.is_continuous {
            self.has_script = false;
            self.script.write(&self.backup, &manifest).await?;
        }
        let folder = &self.backup.folder;
        match folder.create(&point_path(manifest.point.number), StoredManifest::new(&manifest).encode()?).await {
            Err(StorageError::Exists(_)) => return Err(self.conflict()),
            created => created?,
        }
        self.has_script = true;
        let manifest = self.last.insert(manifest);
        if self.is_continuous { Ok(()) } else { self.backup.finish(manifest).await }
    }

    async fn put_json(&self, suffix: &str, value: &(impl Serialize + Sync)) -> Result<File, Error> {
        let content = stored::json(value)?;
        let file = File::new(self.next_number(), suffix, &content, 0);
        self.backup.folder.create(&file.name, content).await?;
        Ok(file)
    }
}

impl Backup {
    /// Does what follows the commit of a single backup, and may be repeated: writes `read.sql`, and deletes the files
    /// that interrupted attempts have left, if the storage allows that.
    pub async fn finish(&self, manifest: &Manifest) -> Result<(), Error> {
        match self.folder.size(SCRIPT).await {
            Err(StorageError::NotFound(_)) => self.folder.create(SCRIPT, manifest.read_sql().into()).await?,
            found => _ = found?,
        }
        retention::refusal_of(retention::delete_unused(self, manifest).await).map(drop)
    }
}

impl Draft {
    async fn copy_keys(&mut self, snapshot: &mut Snapshot, since: &Since, uploads: &mut Uploads) -> Result<(), Error> {
        for (&partition, &export) in &snapshot.changed_keys {
            let files = uploads.write("keys", to_parquet(snapshot.source.keys(partition))).await?;
            let layers = self.contents.keys.entry(partition).or_default();
            layers.retain(|layer| export == KeyExport::Changes && layer.upto <= since.keys.get(partition));
            if !files.is_empty() {
                layers.push(KeyLayer { upto: snapshot.positions.get(partition), files });
            }
        }
        self.contents.keys.retain(|_, layers| !layers.is_empty());
        Ok(())
    }

    /// Returns whether all tables are current.
    async fn copy_tables(&mut self, snapshot: &mut Snapshot, uploads: &mut Uploads) -> Result<bool, Error> {
        let catalog: Catalog = StoredCatalog::from(&snapshot.meta.catalog).into();
        self.current.retain(|id| {
            let version = |catalog: &Catalog| catalog.tables.get(id).map(|table| table.version);
            let may_differ = snapshot.changed_tables.contains(id) || self.contents.pending.contains_key(id);
            version(&catalog) == version(&self.catalog) && !may_differ
        });
        self.contents.tables.retain(|id, _| catalog.tables.contains_key(id));
        self.contents.pending.retain(|id, _| catalog.tables.contains_key(id));
        (self.catalog, self.contents.positions) = (catalog, snapshot.positions.clone());
        let mut copier = TableCopier::new(snapshot, uploads);
        for (id, table) in &self.catalog.tables {
            if self.current.contains(id) {
                continue;
            }
            let Contents { tables, pending, .. } = &mut self.contents;
            let copied = copier.copy(table, tables.entry(*id).or_default(), pending).await;
            let name_table = |error| match error {
                Error::Cluster(why) => Error::Cluster(format!("table {:?} cannot be copied: {why}", table.name)),
                error => error,
            };
            if !copied.map_err(name_table)? {
                return Ok(false);
            }
            self.current.insert(*id);
        }
        Ok(true)
    }
}
