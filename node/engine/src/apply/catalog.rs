//! The tables of a store: which versions each partition has learned from its log, and the physical tables that all
//! partitions share.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use arrow::array::{Array as _, ArrayRef, RecordBatch, UInt32Array, new_null_array};
use arrow::compute::take;
use arrow::datatypes::{Fields, Schema, SchemaRef};
use arrow::error::ArrowError;
use parking_lot::RwLock;
use raftduck_model::table::HIDDEN_COLUMNS;
use raftduck_model::{Column, ColumnType, PartitionId, SchemaVersion, Table, TableId};

use raftduck_rows::arrow_schema;

use super::padding::PaddedTables;
use crate::expression_columns::ExpressionColumns;
use crate::store::options::StoreOptions;

/// The name of a physical table's column at this position. Users' column names exist only in the views over the table.
/// So they cannot conflict with hidden columns, and renaming a column rewrites nothing.
pub(crate) fn physical_column(table: &Table, place: usize) -> String {
    format!("c{}", table.column_id(place).0)
}

/// The physical table's own columns: the hidden ones, and then the table's under their physical names.
pub(crate) fn physical_columns(table: &Table) -> Table {
    let hidden = HIDDEN_COLUMNS.into_iter().zip([ColumnType::UInteger, ColumnType::UBigInt, ColumnType::UInteger]);
    let hidden = hidden.map(|(name, kind)| Column::new(name, kind));
    let own = table.columns.iter().enumerate();
    let own = own.map(|(place, column)| Column::new(physical_column(table, place), column.kind.clone()));
    Table { id: table.id, columns: hidden.chain(own).collect(), ..Table::default() }
}

/// A physical table, at the newest version that any partition here has learned. An older version follows
/// from it, and needs no definition of its own. When each version of each partition had one, a wide table that changed
/// often took gigabytes.
#[derive(Clone, Debug)]
pub(crate) struct PhysicalTable {
    pub definition: Arc<Table>,
    pub schema: SchemaRef,
    pub expressions: ExpressionColumns,
    /// The default of each column, as an array with one row. Rows of older versions get it. None stands for NULL.
    defaults: Vec<Option<ArrayRef>>,
    /// The memory that each default takes.
    default_bytes: Vec<usize>,
}

impl PhysicalTable {
    pub(crate) fn new(definition: Table, defaults: Vec<Option<ArrayRef>>) -> Self {
        let schema = arrow_schema::of_table(&definition);
        let default_bytes = schema.fields().iter().enumerate().map(|(place, field)| {
            let value = defaults.get(place).cloned().flatten().unwrap_or_else(|| new_null_array(field.data_type(), 1));
            value.to_data().get_slice_memory_size().unwrap_or_default()
        });
        let (default_bytes, expressions) = (default_bytes.collect(), ExpressionColumns::default());
        Self { default_bytes, schema, definition: Arc::new(definition), expressions, defaults }
    }

    /// The table whose columns rows of `version` are widened to: this one, unless they need a conversion
    /// ([`crate::apply::conversion`]).
    pub(crate) fn layout(&self, version: SchemaVersion) -> Cow<'_, Self> {
        if self.definition.is_revised_since(version) {
            Cow::Owned(Self::new(self.definition.at(version), Vec::new()))
        } else {
            Cow::Borrowed(self)
        }
    }

    /// The schema of a version that has this [`Self::layout`].
    pub(crate) fn schema_at(&self, version: SchemaVersion) -> SchemaRef {
        match self.definition.width_at(version) {
            width if width == self.schema.fields().len() => Arc::clone(&self.schema),
            width => Arc::new(Schema::new(self.schema.fields().iter().take(width).cloned().collect::<Fields>())),
        }
    }

    /// The size of the columns that a row lacks if it has only the first `width`, in bytes: their defaults and NULLs.
    pub(crate) fn missing_bytes(&self, width: usize) -> usize {
        self.default_bytes.iter().skip(width).sum()
    }

    /// Adds the missing columns to rows of an older version.
    pub(crate) fn widen(&self, batch: &RecordBatch) -> Result<Vec<ArrayRef>, ArrowError> {
        let rows = batch.num_rows();
        let missing =
            self.schema.fields().iter().enumerate().skip(batch.num_columns()).map(|(place, field)| {
                match self.defaults.get(place).and_then(Option::as_ref) {
                    Some(value) => take(value, &UInt32Array::from_value(0, rows), None),
                    None => Ok(new_null_array(field.data_type(), rows)),
                }
            });
        batch.columns().iter().map(|column| Ok(Arc::clone(column))).chain(missing).collect()
    }
}

const STAGING: u32 = 1 << 30;

/// The number under which the tables of a partition's staged rows are known. So they outlast a restart and the other
/// partitions, and the partition's own state stays as it is.
pub(crate) fn staging_id(part: PartitionId) -> PartitionId {
    PartitionId(part.0 | STAGING)
}

/// The tables that partitions have learned of, for all threads. The apply thread keeps this up to date.
#[derive(Debug, Default)]
pub(crate) struct KnownSchemas {
    /// Which versions of which tables each partition has learned.
    versions: RwLock<BTreeMap<(PartitionId, TableId), BTreeSet<SchemaVersion>>>,
    definitions: RwLock<HashMap<TableId, Arc<Table>>>,
    expressions: RwLock<HashMap<TableId, ExpressionColumns>>,
    /// The width of each physical table, in units of [`column_weight`].
    weights: RwLock<HashMap<TableId, usize>>,
    pub pads: PaddedTables,
    /// The tables that have a past table.
    pub pasts: RwLock<BTreeSet<TableId>>,
    /// The number of values in large tables that were widened, as far as the attachment has not counted them yet.
    pub rewritten_values: AtomicU64,
    /// Whether the last attempt to add a column found no room to spill it. The next attempt then rewrites the table
    /// instead.
    pub spill_was_full: AtomicBool,
}

impl KnownSchemas {
    pub(crate) fn knows(&self, part: PartitionId, table: TableId, version: SchemaVersion) -> bool {
        self.versions.read().get(&(part, table)).is_some_and(|versions| versions.contains(&version))
    }

    /// Whether the partition may have rows beyond its applied position: see [`crate::apply::staging`].
    pub(crate) fn is_staged(&self, part: PartitionId) -> bool {
        self.versions.read().range(all_of(staging_id(part))).next().is_some()
    }

    pub(crate) fn is_any_staged(&self) -> bool {
        self.versions.read().last_key_value().is_some_and(|((part, _), _)| part.0 >= STAGING)
    }

    pub(crate) fn has_past(&self, table: TableId) -> bool {
        self.pasts.read().contains(&table)
    }

    /// The newest version of the table that the partition has learned.
    pub(crate) fn newest(&self, part: PartitionId, table: TableId) -> Option<SchemaVersion> {
        self.versions.read().get(&(part, table)).and_then(|versions| versions.last().copied())
    }

    pub(crate) fn tables(&self, part: PartitionId) -> Vec<TableId> {
        self.versions.read().range(all_of(part)).map(|((_, table), _)| *table).collect()
    }

    /// The tables that the partition has learned, and all versions of them that it has learned. Each table is at its
    /// newest version there, or at the later one that its rows were converted to.
    pub(crate) fn known(&self, part: PartitionId) -> (Vec<Table>, BTreeSet<(TableId, SchemaVersion)>) {
        let definitions = self.definitions.read();
        let (mut tables, mut known) = (Vec::new(), BTreeSet::new());
        for ((_, table), versions) in self.versions.read().range(all_of(part)) {
            let newest = definitions.get(table).zip(versions.last());
            tables.extend(newest.map(|(definition, version)| {
                definition.at(if definition.is_revised_since(*version) { definition.version } else { *version })
            }));
            known.extend(versions.iter().map(|version| (*table, *version)));
        }
        (tables, known)
    }

    /// The cluster's level. It determines which kinds of rows and tables the file may contain.
    pub(crate) fn level(&self) -> u32 {
        self.pads.level.load(Relaxed)
    }

    pub(crate) fn set_level(&self, level: u32) {
        self.pads.level.store(level, Relaxed);
    }

    /// Records how wide a table is, or is about to become. The next checkpoint makes row groups small enough for that.
    pub(crate) fn set_weight(&self, definition: &Table) {
        let weight = definition.columns.iter().map(|column| column_weight(&column.kind)).sum::<usize>();
        let weight = weight + self.expressions(definition.id).0.len();
        self.weights.write().insert(definition.id, weight);
    }

    /// The width of the widest table, in units of [`column_weight`].
    pub(crate) fn widest(&self) -> usize {
        self.weights.read().values().copied().max().unwrap_or_default()
    }

    pub(crate) fn definition(&self, table: TableId) -> Option<Arc<Table>> {
        self.definitions.read().get(&table).cloned()
    }

    pub(crate) fn expressions(&self, table: TableId) -> ExpressionColumns {
        self.expressions.read().get(&table).cloned().unwrap_or_default()
    }

    /// The version of the physical table, if there is one.
    pub(crate) fn stored_version(&self, table: TableId) -> Option<SchemaVersion> {
        self.definitions.read().get(&table).map(|definition| definition.version)
    }

    /// The physical table, if this version of the table has the same values in their common columns.
    pub(crate) fn as_stored(&self, table: &Table) -> Option<Arc<Table>> {
        self.definition(table.id).filter(|it| !table.is_provisional() && !table.converts_since(it.version))
    }

    /// Whether this version of the table can no longer be made of the physical one.
    pub(crate) fn is_outdated(&self, table: &Table) -> bool {
        self.definitions.read().get(&table.id).is_some_and(|stored| {
            stored.is_revised_since(table.version) || table.is_provisional() && stored.version > table.stored_version()
        })
    }

    /// The number of columns of the physical table, without the hidden ones. None if there is no physical table.
    pub(crate) fn width(&self, table: TableId) -> Option<usize> {
        self.definitions.read().get(&table).map(|definition| definition.columns.len())
    }
}

/// The range of [`KnownSchemas::versions`] that belongs to one partition.
fn all_of(part: PartitionId) -> RangeInclusive<(PartitionId, TableId)> {
    (part, TableId(0))..=(part, TableId(u32::MAX))
}

/// The apply thread's view of all tables.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    pub learned: Arc<KnownSchemas>,
    physical: BTreeMap<TableId, PhysicalTable>,
    /// How much DuckDB may hold in memory, and how much it may spill.
    pub memory_bytes: u64,
    pub spill_bytes: u64,
}

/// The factor by which a list in a column increases the column's weight. DuckDB keeps separate blocks for lists,
/// however short they are: 200 such columns took more than 128 MiB.
pub(crate) const LIST_WEIGHT: usize = 10;

/// How many simple columns take as much memory as one of this type while DuckDB writes a row group, which it holds
/// uncompressed. [`crate::store::attachment`] does the same calculation in SQL.
pub(crate) fn column_weight(kind: &ColumnType) -> usize {
    fn leaves(kind: &ColumnType, lists: &mut bool) -> usize {
        match kind {
            ColumnType::Struct(fields) => fields.iter().map(|(_, kind)| leaves(kind, lists)).sum(),
            ColumnType::List(_) | ColumnType::Array(..) | ColumnType::Map(..) => {
                *lists = true;
                kind.children().into_iter().map(|item| leaves(item, lists)).sum()
            }
            _ => 1,
        }
    }
    let mut lists = false;
    let leaves = leaves(kind, &mut lists);
    if lists { LIST_WEIGHT * leaves } else { leaves }
}

impl Catalog {
    /// An empty catalog for a store with these options.
    pub(crate) fn of(options: &StoreOptions) -> Self {
        let learned = KnownSchemas { pads: PaddedTables::at(options.level), ..KnownSchemas::default() };
        let (memory_bytes, spill_bytes) = (options.memory_bytes, options.assured_spill_bytes());
        Self { learned: Arc::new(learned), memory_bytes, spill_bytes, ..Self::default() }
    }

    /// Whether the partition has learned of the table and not dropped it.
    pub(crate) fn knows(&self, part: PartitionId, table: TableId) -> bool {
        self.learned.versions.read().contains_key(&(part, table))
    }

    pub(crate) fn others_know(&self, part: PartitionId, table: TableId) -> bool {
        let versions = self.learned.versions.read();
        // Jump from partition to partition: each may know thousands of tables, and each calls this when a table is
        // dropped.
        let first = |from: PartitionId| versions.range((from, TableId(0))..).next().map(|((found, _), _)| *found);
        let after = |last: &PartitionId| first(PartitionId(last.0.checked_add(1)?));
        let mut partitions = std::iter::successors(first(PartitionId(0)), after);
        partitions.any(|other| other != part && versions.contains_key(&(other, table)))
    }

    pub(crate) fn physical(&self, table: TableId) -> Option<&PhysicalTable> {
        self.physical.get(&table)
    }

    pub(crate) fn tables(&self) -> impl Iterator<Item = TableId> {
        self.physical.keys().copied()
    }

    pub(crate) fn set_physical(&mut self, physical: PhysicalTable) {
        let definition = &physical.definition;
        self.learned.expressions.write().insert(definition.id, physical.expressions.clone());
        self.learned.set_weight(definition);
        self.learned.definitions.write().insert(definition.id, Arc::clone(definition));
        self.physical.insert(definition.id, physical);
    }

    pub(crate) fn learn(&mut self, part: PartitionId, table: TableId, version: SchemaVersion) {
        self.learned.versions.write().entry((part, table)).or_default().insert(version);
    }

    pub(crate) fn forget(&mut self, part: PartitionId, table: TableId) {
        self.learned.versions.write().remove(&(part, table));
        if !self.others_know(part, table) {
            self.physical.remove(&table);
            self.learned.definitions.write().remove(&table);
            self.learned.expressions.write().remove(&table);
            self.learned.weights.write().remove(&table);
            self.learned.pasts.write().remove(&table);
        }
    }

    pub(crate) fn forget_partition(&mut self, part: PartitionId) {
        for table in self.learned.tables(part) {
            self.forget(part, table);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_others_while_any_other_partition_knows_it() {
        let mut catalog = Catalog::default();
        let (one, seven, last) = (PartitionId(1), PartitionId(7), PartitionId(u32::MAX));
        for (part, table) in [(one, 1), (one, 2), (seven, 3), (last, 2)] {
            catalog.learn(part, TableId(table), SchemaVersion(1));
        }
        for (part, table, expected) in [(one, 1, false), (one, 2, true), (seven, 1, true), (last, 4, false)] {
            assert_eq!(catalog.others_know(part, TableId(table)), expected, "{part} {table}");
        }
        catalog.forget(last, TableId(2));
        assert!(!catalog.others_know(one, TableId(2)));
    }
}
