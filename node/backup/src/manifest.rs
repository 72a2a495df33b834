//! What a restore point consists of. The fields' names are in backups: add new ones, and never rename or reuse one.

use std::collections::BTreeMap;

use jiff::Timestamp;
use raftduck_model::catalog::{Catalog, NextValues};
use raftduck_model::{ClusterId, PartitionId, Partitioning, SchemaVersion, Split, TableId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

pub(crate) const DATA_FOLDER: &str = "data";

/// A state of a cluster that can be restored.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Point {
    pub cluster: ClusterId,
    /// Whether it belongs to an archive, which gets further points.
    pub is_continuous: bool,
    /// A backup's points are numbered from 1, without gaps.
    pub number: u64,
    pub id: Uuid,
    /// It has every write that was acknowledged before this time.
    pub began: Timestamp,
    /// It has no write that began after this time.
    pub ended: Timestamp,
    /// The number of rows in all tables.
    pub rows: u64,
    /// The size of its Parquet files.
    pub bytes: u64,
}

#[derive(Clone, Debug)]
pub struct Manifest {
    pub point: Point,
    /// It has nothing that is temporary or dropped. For its sequences, see [`Self::next_values`].
    pub catalog: Catalog,
    pub(crate) catalog_file: File,
    pub(crate) contents: Contents,
    pub(crate) index: Index,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Contents {
    /// See [`raftduck_model::meta::Meta::timeline`].
    pub timeline: u64,
    pub positions: Positions,
    /// Each table's segments, in the order of the logs. No list is empty.
    pub tables: BTreeMap<TableId, Vec<Segment>>,
    /// See [`crate::Snapshot::pending`], as of the snapshot from which each table was copied last.
    pub pending: BTreeMap<TableId, Vec<PendingWrites>>,
    /// Each partition's layers, the oldest first. No list is empty.
    pub keys: BTreeMap<PartitionId, Vec<KeyLayer>>,
    /// They are not in the catalog's file, which would otherwise be written again for most points.
    pub next_values: NextValues,
}

/// A file with the segments of an earlier point. Later points refer to these by their place in it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Index {
    pub file: Option<File>,
    pub tables: BTreeMap<TableId, Vec<Segment>>,
}

/// A log index or an `_idx` for each partition.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Positions(Vec<u64>);

/// A transaction's writes to a table in one partition, which a snapshot does not have since they were not committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PendingWrites {
    pub partition: PartitionId,
    /// The `_idx` of the first and of the last. The others lie between them, and have the same slot.
    pub first: u64,
    pub last: u64,
}

/// A table's rows from a range of `_idx` in each partition. The range begins after that of the previous segment.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Segment {
    /// The version of the table whose columns the files have.
    pub(crate) version: SchemaVersion,
    pub(crate) upto: Positions,
    /// The version of the map by which `_part` names partitions in its files and bitmaps.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) splits: u32,
    /// The number of its rows that are not deleted.
    pub rows: u64,
    pub files: Vec<File>,
    /// Bitmaps of those rows. Empty if no row of `files` is deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) live: Vec<File>,
}

/// The keys of a partition that were written or deleted after the previous layer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct KeyLayer {
    pub upto: u64,
    pub files: Vec<File>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct File {
    /// Its path in the backup's folder. No other file ever has the same.
    pub name: String,
    pub bytes: u64,
    /// The number of its rows, including deleted ones.
    pub rows: u64,
    pub(crate) xxh3: String,
}

impl Manifest {
    pub fn segments(&self, table: TableId) -> &[Segment] {
        self.contents.tables.get(&table).map_or(&[], Vec::as_slice)
    }

    /// Where the sequences go on. The first release with backups did not record that.
    pub fn next_values(&self) -> &NextValues {
        &self.contents.next_values
    }

    /// The partitions that may have keys.
    pub fn key_partitions(&self) -> Vec<PartitionId> {
        self.contents.keys.keys().copied().collect()
    }

    /// All files that the point needs, besides its own.
    pub fn files(&self) -> impl Iterator<Item = &File> {
        self.contents.files().chain([&self.catalog_file]).chain(&self.index.file)
    }
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl Contents {
    /// What was copied of a partition counts for those that have split off from it since.
    pub(crate) fn follow(&mut self, map: Partitioning) {
        let known = self.positions.0.len() as u32;
        for Split { parent, child, .. } in map.splits_since(0).filter(|split| split.child.0 > known) {
            for Segment { upto, .. } in self.tables.values_mut().flatten() {
                upto.set(child, upto.get(parent));
            }
            for writes in self.pending.values_mut() {
                let inherited = writes
                    .iter()
                    .filter(|it| it.partition == parent)
                    .map(|it| PendingWrites { partition: child, ..*it });
                writes.extend(Vec::from_iter(inherited));
            }
        }
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &File> {
        let segments = self.tables.values().flatten();
        segments.flat_map(|segment| segment.files.iter().chain(&segment.live)).chain(self.key_files())
    }

    pub(crate) fn key_files(&self) -> impl Iterator<Item = &File> {
        self.keys.values().flatten().flat_map(|layer| &layer.files)
    }
}

impl Segment {
    /// Stands for a range whose rows are still to be copied. No point has one.
    pub(crate) fn gap(version: SchemaVersion, upto: Positions) -> Self {
        Self { version, upto, splits: 0, rows: 0, files: Vec::new(), live: Vec::new() }
    }

    pub(crate) fn is_gap(&self) -> bool {
        self.files.is_empty()
    }
}

impl Positions {
    /// 0 if it was never set.
    pub fn get(&self, partition: PartitionId) -> u64 {
        self.0.get((partition.0 as usize).wrapping_sub(1)).copied().unwrap_or_default()
    }

    pub fn set(&mut self, partition: PartitionId, index: u64) {
        let Some(place) = (partition.0 as usize).checked_sub(1) else { return };
        self.0.resize(self.0.len().max(place + 1), 0);
        self.0[place] = index;
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (1..=self.0.len() as u32).map(PartitionId)
    }
}

impl File {
    /// Names a file that is written for the point with this number.
    pub(crate) fn new(point: u64, suffix: &str, content: &[u8], rows: u64) -> Self {
        let name = format!("{DATA_FOLDER}/{point:010}-{}-{suffix}", Uuid::new_v4().simple());
        Self { name, bytes: content.len() as u64, rows, xxh3: checksum(content) }
    }

    /// The number of the point for which the file of this name was written.
    pub(crate) fn first_point(name: &str) -> Option<u64> {
        name.strip_prefix(DATA_FOLDER)?.strip_prefix('/')?.split_once('-')?.0.parse().ok()
    }
}

pub(crate) fn checksum(content: &[u8]) -> String {
    format!("{:016x}", xxh3_64(content))
}

pub(crate) fn row_count(files: &[File]) -> u64 {
    files.iter().map(|file| file.rows).sum()
}
