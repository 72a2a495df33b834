//! Indexes: Bloom filters that say which of a table's rows may have a key. They only spare reading the others.
//!
//! Each store builds its own (`apply::indexing`). They lie in files beside DuckDB's, so that memory holds only their headers.

mod bloom;
mod conversions;
pub(crate) mod key_set;
mod pack;
pub(crate) mod probe;
mod segment;
pub(crate) mod segments;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use raftduck_model::{ColumnId, LogIndex, PartitionId, Table, TableId};
use xxhash_rust::xxh3::xxh3_64;

use self::conversions::Conversions;
use self::segments::Segments;
use crate::apply::catalog::physical_column;
use crate::expression_columns::{ExpressionColumn, ExpressionColumns};
use crate::store::layout::IndexKeys;

const FOLDER: &str = "indexes";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct IndexId {
    pub table: TableId,
    /// A hash of all that its hashes depend on. So after a conversion of its columns, or with another DuckDB,
    /// it is another index.
    signature: u64,
}

/// An index of a physical table.
#[derive(Clone, Debug)]
pub(crate) struct Index {
    pub id: IndexId,
    pub key: Vec<ColumnId>,
    /// The physical names of these columns.
    pub columns: Vec<String>,
    /// If it is about this value of its one column.
    pub expression: Option<ExpressionColumn>,
}

impl Index {
    /// None if the physical table lacks a column.
    fn of(
        physical: &Table,
        conversions: &Conversions,
        key: &[ColumnId],
        expression: Option<&ExpressionColumn>,
    ) -> Option<Self> {
        let positions: Vec<usize> = key.iter().map(|id| physical.position_of(*id)).collect::<Option<_>>()?;
        let columns = Vec::from_iter(positions.iter().map(|place| physical_column(physical, *place)));
        let kinds = Vec::from_iter(positions.iter().map(|place| physical.columns[*place].kind.to_string()));
        let (build, converted) = (raftduck_duckdb::library_version(), conversions.last(physical, key).0);
        let sql = expression.map_or("", ExpressionColumn::sql);
        let signature = xxh3_64(format!("{build} {converted} {columns:?} {kinds:?}{sql}").as_bytes());
        let id = IndexId { table: physical.id, signature };
        Some(Self { id, key: key.to_vec(), columns, expression: expression.cloned() })
    }

    /// The SQL for what is hashed.
    pub(crate) fn values(&self) -> Vec<String> {
        self.expression.as_ref().map_or_else(|| self.columns.clone(), |it| vec![format!("TRY({})", it.sql())])
    }
}

pub(crate) struct Indexes {
    folder: PathBuf,
    pub wanted: Mutex<Arc<IndexKeys>>,
    /// Remembered, since each query asks for its tables' indexes.
    conversions: Mutex<BTreeMap<TableId, Arc<Conversions>>>,
    /// Only the apply thread changes it.
    built: Mutex<BTreeMap<(IndexId, PartitionId), Arc<Segments>>>,
}

impl Indexes {
    /// Reads the headers of the files in a store's folder. `applied` has the positions of its partitions.
    pub(crate) fn open(store: &Path, applied: &BTreeMap<PartitionId, LogIndex>) -> io::Result<Self> {
        let (folder, mut built) = (store.join(FOLDER), BTreeMap::new());
        fs::create_dir_all(&folder)?;
        for entry in fs::read_dir(&folder)? {
            let path = entry?.path();
            let Some((id, part)) = path.file_name().and_then(|name| parse_name(name.to_str()?)) else { continue };
            match applied.get(&part).and_then(|applied| Segments::open(&path, *applied).ok()) {
                Some(segments) => _ = built.insert((id, part), Arc::new(segments)),
                None => remove(&path)?,
            }
        }
        Ok(Self { folder, wanted: Mutex::default(), conversions: Mutex::default(), built: Mutex::new(built) })
    }

    /// Those that a physical table with these expressions should have.
    pub(crate) fn of(&self, physical: &Table, expressions: &ExpressionColumns) -> Vec<Index> {
        let wanted = Arc::clone(&self.wanted.lock());
        let keys = wanted.get(&physical.id).into_iter().flat_map(|indexes| &indexes.keys);
        let texts = expressions.0.iter().filter(|column| !column.is_json());
        let of = |key: &[ColumnId], expression: Option<&ExpressionColumn>| {
            Index::of(physical, &self.conversions_of(physical, &wanted), key, expression)
        };
        let of_texts = texts.filter_map(|column| of(&[column.source()?], Some(column)));
        keys.filter_map(|key| of(key, None)).chain(of_texts).collect()
    }

    fn conversions_of(&self, physical: &Table, wanted: &IndexKeys) -> Arc<Conversions> {
        let known = self.conversions.lock().get(&physical.id).cloned().unwrap_or_default();
        if known.covers(physical) {
            return known;
        }
        let extended = Arc::new(known.extended(physical));
        let mut all = self.conversions.lock();
        all.retain(|table, _| wanted.contains_key(table));
        all.insert(physical.id, Arc::clone(&extended));
        extended
    }

    pub(crate) fn get(&self, id: IndexId, part: PartitionId) -> Arc<Segments> {
        let built = self.built.lock().get(&(id, part)).cloned();
        built.unwrap_or_else(|| Arc::new(Segments::empty(self.path(id, part))))
    }

    pub(crate) fn set(&self, id: IndexId, part: PartitionId, segments: Segments) {
        self.built.lock().insert((id, part), Arc::new(segments));
    }

    pub(crate) fn all(&self) -> Vec<(IndexId, PartitionId, Arc<Segments>)> {
        self.built.lock().iter().map(|((id, part), segments)| (*id, *part, Arc::clone(segments))).collect()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.built.lock().values().map(|segments| segments.bytes()).sum()
    }

    pub(crate) fn bytes_by_table(&self) -> BTreeMap<TableId, u64> {
        let mut bytes = BTreeMap::new();
        for ((id, _), segments) in self.built.lock().iter() {
            *bytes.entry(id.table).or_default() += segments.bytes();
        }
        bytes
    }

    pub(crate) fn remove(&self, is_gone: impl Fn(IndexId, PartitionId) -> bool) -> io::Result<()> {
        let gone = Vec::from_iter(self.built.lock().extract_if(.., |(id, part), _| is_gone(*id, *part)));
        gone.into_iter().try_for_each(|((id, part), _)| remove(&self.path(id, part)))
    }

    fn of_all_partitions(&self, id: IndexId) -> BTreeMap<PartitionId, Arc<Segments>> {
        let built = self.built.lock();
        let own = built.range((id, PartitionId(0))..=(id, PartitionId(u32::MAX)));
        own.map(|((_, part), segments)| (*part, Arc::clone(segments))).collect()
    }

    fn path(&self, IndexId { table, signature }: IndexId, part: PartitionId) -> PathBuf {
        self.folder.join(format!("{}-{signature:016x}-{part}", table.0))
    }
}

fn parse_name(name: &str) -> Option<(IndexId, PartitionId)> {
    let [table, signature, part] = Vec::from_iter(name.split('-'))[..] else { return None };
    let id = IndexId { table: TableId(table.parse().ok()?), signature: u64::from_str_radix(signature, 16).ok()? };
    Some((id, PartitionId(part.parse().ok()?)))
}

/// For good: after a recovery, the partition may have other rows with the same `_idx`.
fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| File::open(path.parent().unwrap_or(path))?.sync_all()),
    }
}

#[cfg(test)]
mod tests {
    use raftduck_model::table::{ColumnChange, Conversion};
    use raftduck_model::{Column, ColumnType, Distribution, SchemaVersion};

    use super::*;

    #[test]
    fn an_index_is_another_only_after_its_column_was_converted() {
        let folder = tempfile::tempdir().unwrap();
        let [running, restarted] = [(); 2].map(|()| Indexes::open(folder.path(), &BTreeMap::new()).unwrap());
        let id = |indexes: &Indexes, table: &Table| {
            Index::of(table, &indexes.conversions_of(table, &IndexKeys::default()), &[ColumnId(2)], None).unwrap().id
        };
        let retype = |kind| ColumnChange::SetType { kind, conversion: Conversion::Cast };
        let using =
            |sql: &str| ColumnChange::SetType { kind: ColumnType::BigInt, conversion: Conversion::Using(sql.into()) };
        let columns = Vec::from(["p", "a", "k"].map(|name| Column::new(name, ColumnType::BigInt)));
        let (version, distribution) = (SchemaVersion(1), Distribution::Hash(0));
        let mut table = Table { name: "t".into(), version, columns, distribution, ..Table::default() };
        let mut seen = vec![(table.clone(), id(&running, &table))];
        for (column, change, is_kept) in [
            ("a", using("k + 1"), true),
            ("k", using("k + 1"), false),
            ("a", retype(ColumnType::Varchar), true),
            ("a", ColumnChange::Drop, true),
            ("k", ColumnChange::Rename { to: "a b".into() }, true),
            ("a b", retype(ColumnType::Double), false),
            ("a b", retype(ColumnType::BigInt), false),
        ] {
            table = table.with_change(column, change).unwrap();
            let new = id(&running, &table);
            assert_eq!(seen.iter().any(|(_, old)| *old == new), is_kept, "version {}", table.version.0);
            seen.push((table.clone(), new));
        }
        for (table, expected) in seen.iter().rev() {
            assert_eq!(id(&restarted, table), *expected);
        }
    }
}
