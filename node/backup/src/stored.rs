//! The JSON files of a backup.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use raftduck_model::access::{Access, Securable};
use raftduck_model::catalog::{Catalog, NextValues, Object, Schema, SchemaName};
use raftduck_model::{PartitionId, Table, TableId};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::error::Error;
use crate::manifest::{File, Index, KeyLayer, Manifest, PendingWrites, Point, Positions, Segment, checksum};

/// Raised when an older release would misread a backup.
const FORMAT: u32 = 1;

/// How the names of the schemas begin in which a restore keeps its tables until they are complete.
pub const STAGING_PREFIX: &str = "raftduck_restore_";

/// Whether backups have the objects of this schema.
pub fn is_backed_up(schema: &SchemaName) -> bool {
    !schema.is_temporary() && !schema.starts_with(STAGING_PREFIX)
}

/// The file of a point. No other file has its checksum, so it has its own.
#[derive(Serialize, Deserialize)]
struct Envelope {
    format: u32,
    xxh3: String,
    manifest: Box<RawValue>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredManifest {
    pub point: Point,
    pub timeline: u64,
    pub positions: Positions,
    pub catalog: File,
    pub index: Option<File>,
    /// The tables whose segments differ from those in the index.
    tables: BTreeMap<TableId, Vec<Run>>,
    pub keys: BTreeMap<PartitionId, Vec<KeyLayer>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub next_values: NextValues,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pending: BTreeMap<TableId, Vec<PendingWrites>>,
}

/// Consecutive segments of a table.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Run {
    /// A half-open range of its segments in the index.
    Indexed(usize, usize),
    Segment(Segment),
}

impl StoredManifest {
    pub(crate) fn new(Manifest { point, catalog_file, contents, index, .. }: &Manifest) -> Self {
        let mut tables: BTreeMap<_, _> = index.tables.keys().map(|table| (*table, Vec::new())).collect();
        for (table, segments) in &contents.tables {
            match index.tables.get(table).map_or(&[][..], Vec::as_slice) {
                indexed if indexed == segments => tables.remove(table),
                indexed => tables.insert(*table, runs(segments, indexed)),
            };
        }
        Self {
            point: point.clone(),
            timeline: contents.timeline,
            positions: contents.positions.clone(),
            catalog: catalog_file.clone(),
            index: index.file.clone(),
            tables,
            keys: contents.keys.clone(),
            next_values: contents.next_values.clone(),
            pending: contents.pending.clone(),
        }
    }

    /// A measure of how much it differs from its index.
    pub(crate) fn run_count(&self) -> usize {
        self.tables.values().map(Vec::len).sum()
    }

    /// The segments of all tables. None if the index lacks some.
    pub(crate) fn segments(&self, index: &Index) -> Option<BTreeMap<TableId, Vec<Segment>>> {
        let mut tables = index.tables.clone();
        for (table, runs) in &self.tables {
            let indexed = tables.remove(table).unwrap_or_default();
            for run in runs {
                tables.entry(*table).or_default().extend_from_slice(match run {
                    Run::Indexed(start, end) => indexed.get(*start..*end)?,
                    Run::Segment(segment) => std::slice::from_ref(segment),
                });
            }
        }
        Some(tables)
    }

    pub(crate) fn encode(&self) -> Result<Bytes, Error> {
        let manifest = serde_json::value::to_raw_value(self).map_err(Error::encode)?;
        json(&Envelope { format: FORMAT, xxh3: checksum(manifest.get().as_bytes()), manifest })
    }

    /// `file` is the name for errors.
    pub(crate) fn decode(content: &[u8], file: &str) -> Result<Self, Error> {
        let damaged = |reason: String| Error::Damaged { file: file.to_owned(), reason };
        let envelope: Envelope = serde_json::from_slice(content).map_err(|error| damaged(error.to_string()))?;
        if envelope.format > FORMAT {
            return Err(Error::NewerFormat { file: file.to_owned() });
        }
        if checksum(envelope.manifest.get().as_bytes()) != envelope.xxh3 {
            return Err(damaged("its checksum is wrong".to_owned()));
        }
        serde_json::from_str(envelope.manifest.get()).map_err(|error| damaged(error.to_string()))
    }
}

fn runs(segments: &[Segment], indexed: &[Segment]) -> Vec<Run> {
    fn name(segment: &Segment) -> Option<&String> {
        segment.files.first().map(|file| &file.name)
    }
    let places: HashMap<_, usize> = indexed.iter().map(name).zip(0..).collect();
    let mut runs = Vec::new();
    for segment in segments {
        match (places.get(&name(segment)).copied().filter(|place| indexed[*place] == *segment), runs.last_mut()) {
            (Some(place), Some(Run::Indexed(_, end))) if *end == place => *end += 1,
            (Some(place), _) => runs.push(Run::Indexed(place, place + 1)),
            (None, _) => runs.push(Run::Segment(segment.clone())),
        }
    }
    runs
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredCatalog {
    schemas: Vec<Schema>,
    tables: Vec<Table>,
    objects: Vec<Object>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    access: Option<Access>,
}

impl From<&Catalog> for StoredCatalog {
    /// Leaves out what is temporary, dropped or pending.
    fn from(catalog: &Catalog) -> Self {
        let staged = catalog.materialized_views().filter(|view| !is_backed_up(&view.object.name.schema));
        let staged: Vec<&str> = staged.map(|view| view.key()).collect();
        let is_staged =
            |table: &Table| table.schema.is_storage() && staged.iter().any(|key| table.name.starts_with(key));
        let tables = catalog.tables.values().filter(|table| is_backed_up(&table.schema) && !is_staged(table));
        let objects = catalog.objects.iter().filter(|object| is_backed_up(&object.name.schema));
        let mut access = Access::clone(&catalog.access);
        access.acls.retain(|on, _| match on {
            Securable::Schema(schema) | Securable::Object { schema, .. } => is_backed_up(&schema.as_str().into()),
            on => !matches!(on, Securable::Dropped(_)),
        });
        Self {
            schemas: catalog.schemas.iter().filter(|schema| is_backed_up(&schema.name)).cloned().collect(),
            tables: tables.map(|table| table.at(table.version)).collect(),
            objects: objects.map(|object| Object::clone(object)).collect(),
            access: Some(access).filter(|access| !access.is_empty()),
        }
    }
}

impl From<StoredCatalog> for Catalog {
    fn from(StoredCatalog { schemas, tables, objects, access }: StoredCatalog) -> Self {
        let tables = tables.into_iter().map(|table| (table.id, table)).collect();
        Self {
            schemas,
            tables,
            objects: objects.into_iter().map(Arc::new).collect(),
            access: Arc::new(access.unwrap_or_default()),
            ..Self::default()
        }
    }
}

pub(crate) fn json(value: &impl Serialize) -> Result<Bytes, Error> {
    serde_json::to_vec(value).map(Bytes::from).map_err(Error::encode)
}

#[cfg(test)]
mod tests {
    use super::*;

    const POINT: &str = include_str!("../../../tests/fixtures/backup-format-1/archive/points/0000000008.json");

    #[test]
    fn a_point_keeps_its_bytes_and_any_change_of_them_is_noticed() {
        let decode = |text: &str| StoredManifest::decode(text.as_bytes(), "point");
        assert_eq!(decode(POINT).unwrap().encode().unwrap(), POINT);
        for damaged in [&POINT[1..], &POINT[..POINT.len() / 2], &POINT.replace("\"rows\":", "\"rows\":1")] {
            assert!(matches!(decode(damaged), Err(Error::Damaged { .. })));
        }
        assert!(matches!(decode(&POINT.replace("\"format\":1", "\"format\":2")), Err(Error::NewerFormat { .. })));
    }

    #[test]
    fn segments_that_the_index_has_are_named_by_ranges() {
        let segment = |rows| Segment {
            splits: 0,
            version: Default::default(),
            upto: Positions::default(),
            rows,
            files: vec![File::new(1, "t1.parquet", b"", rows)],
            live: Vec::new(),
        };
        let indexed: Vec<Segment> = (1..100).map(segment).collect();
        let mut segments = indexed.clone();
        segments.remove(10);
        segments[50].rows -= 1;
        segments.push(segment(7));
        let tables = [(TableId(1), runs(&segments, &indexed)), (TableId(2), Vec::new())].into();
        let stored = StoredManifest { tables, ..StoredManifest::decode(POINT.as_bytes(), "point").unwrap() };
        let index = Index { file: None, tables: [1, 2, 3].map(|id| (TableId(id), indexed.clone())).into() };
        assert_eq!(stored.run_count(), 5);
        assert_eq!(stored.segments(&index), Some([(TableId(1), segments), (TableId(3), indexed)].into()));
        assert_eq!(stored.segments(&Index::default()), None);
    }
}
