//! Shows a query the rows in files, as if they were in their physical table. See [`raftduck_model::tier`].

mod source;

use std::collections::BTreeMap;
use std::sync::Arc;

use raftduck_duckdb::source_scan::{Source, SourceScan};
use raftduck_duckdb::{Fault, QueryError, ScanStats};
use raftduck_model::bounds::{Bounds, Value};
use raftduck_model::table::{Projection, QueryZone};
use raftduck_model::tier::{ROWID, Slice, Slices};
use raftduck_model::{Column, ColumnType, PartitionId, SchemaVersion, Table};
use raftduck_tier::{Files, HeldSlice, Layout};
use raftduck_txn::Visibility;

pub(crate) use self::source::Reader;
use self::source::VersionSource;
use super::spec::Tiers;
use crate::apply::catalog::physical_column;
use crate::apply::conversion;
use crate::past::HIDDEN_COLUMNS;
use crate::scan::Scan;
use crate::store::shared::Shared;

/// The slices that a view's partitions have of its table.
#[derive(Clone)]
pub(crate) struct MovedView {
    physical: Arc<Table>,
    slices: Vec<(PartitionId, Slices)>,
    files: Option<Files>,
}

impl MovedView {
    /// None without slices.
    pub(super) fn current(shared: &Shared, table: &Table, parts: &[PartitionId], tiers: &Tiers) -> Option<Self> {
        let of = |part: &PartitionId| match tiers {
            Tiers::Both => Some((*part, shared.partitions.get(*part).slices(table.id))),
            Tiers::Local => None,
            Tiers::Moved(slices) => Some((*part, Arc::clone(slices))),
        };
        let slices = Vec::from_iter(parts.iter().filter_map(of).filter(|(_, slices)| !slices.is_empty()));
        let physical = slices.first().and_then(|_| shared.schemas.definition(table.id))?;
        Some(Self { physical, slices, files: shared.options.files.clone() })
    }
}

/// A partition makes a new list whenever its slices change.
impl PartialEq for MovedView {
    fn eq(&self, other: &Self) -> bool {
        let lists = |view: &Self| Vec::from_iter(view.slices.iter().map(|(part, all)| (*part, all.as_ptr())));
        lists(self) == lists(other) && self.physical.version == other.physical.version
    }
}

impl std::fmt::Debug for MovedView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.slices.iter().map(|(part, slices)| (part, slices.len()))).finish()
    }
}

/// The scans of a view's moved rows: one for each version of their files.
#[derive(Default)]
pub(crate) struct MovedRows {
    /// Each with its SELECT, which has the columns of the past table and a `rowid`.
    live: Vec<(SourceScan, String)>,
    deleted: Vec<(SourceScan, String)>,
}

impl MovedRows {
    /// Slices whose deletion the `snapshot` does not see count as live. Without one, it sees all.
    pub(super) fn new(
        view: &MovedView,
        snapshot: Option<&Visibility>,
        zone: QueryZone,
        reader: &Arc<Reader>,
    ) -> Result<Self, Fault> {
        let MovedView { physical, slices, files } = view;
        let mut groups = BTreeMap::<(bool, SchemaVersion), Vec<HeldSlice>>::new();
        for (part, slices) in slices {
            let is_seen = |write| snapshot.is_none_or(|it| it.sees(physical.id, *part, write));
            for slice in slices.iter() {
                let Slice { deleted_by, file, .. } = &**slice;
                let group = groups.entry((deleted_by.is_some_and(is_seen), file.version)).or_default();
                group.push(HeldSlice(*part, Arc::clone(slice)));
            }
        }
        let mut rows = Self::default();
        for ((is_deleted, version), slices) in groups {
            let stored = physical.at(version);
            let layout = Arc::new(Layout::new(&stored).map_err(|error| Fault::Statement(error.to_string()))?);
            let (files, reader) = (files.clone(), Arc::clone(reader));
            let source = Arc::new(VersionSource { files, layout: Arc::clone(&layout), slices, reader });
            let scan = SourceScan::new(Arc::clone(&layout.scanned), Arc::clone(&source) as _)?;
            let from = Scan::of(format!("({})", scan.select(&scanned(&stored)))).filter_all(newest(&stored, &source));
            let read = conversion::stored_rows(&stored, from.to_string());
            let Projection { values, from } = physical.convert_in(zone, version, read, &HIDDEN_COLUMNS);
            let values = values.iter().enumerate();
            let values = values.map(|(place, value)| format!("{value} AS {}, ", physical_column(physical, place)));
            let select = format!(
                "SELECT {}, {}{ROWID} AS rowid FROM {from}",
                HIDDEN_COLUMNS.join(", "),
                String::from_iter(values)
            );
            if is_deleted { &mut rows.deleted } else { &mut rows.live }.push((scan, select));
        }
        Ok(rows)
    }

    pub(super) fn live(&self) -> Option<Scan> {
        union(&self.live)
    }

    pub(super) fn deleted(&self) -> Option<Scan> {
        union(&self.deleted)
    }

    /// What was read since the last call.
    pub(super) fn take_read(&self) -> ScanStats {
        let mut read = ScanStats::default();
        self.live.iter().chain(&self.deleted).for_each(|(scan, _)| read += scan.take_read());
        read
    }

    /// Replaces the error of a statement if one of these scans has caused it.
    pub(super) fn explain(all: &[Self], error: QueryError) -> QueryError {
        let mut scans = all.iter().flat_map(|rows| rows.live.iter().chain(&rows.deleted));
        scans.find_map(|(scan, _)| scan.take_failure()).map_or(error, QueryError::Location)
    }
}

fn union(scans: &[(SourceScan, String)]) -> Option<Scan> {
    (!scans.is_empty()).then(|| Scan::union(scans.iter().map(|(_, select)| select.clone())))
}

/// The columns of [`Layout::scanned`], under their physical names.
fn scanned(table: &Table) -> Table {
    use ColumnType::{UBigInt, UInteger};
    let hidden = [("_part", UInteger), ("_del", UBigInt), ("_idx", UBigInt), ("_ord", UInteger)];
    let own =
        table.columns.iter().enumerate().map(|(place, it)| Column::new(physical_column(table, place), it.kind.clone()));
    Table {
        columns: hidden.into_iter().map(|(name, kind)| Column::new(name, kind)).chain(own).collect(),
        ..Table::default()
    }
}

/// Conditions that all of the rows meet. They contradict a query for newer ones, whose plan is then that of a table
/// without moved rows.
fn newest(table: &Table, source: &VersionSource) -> Vec<String> {
    let condition = |(place, column): (usize, &Column)| {
        let (function, infinity) = match column.kind {
            ColumnType::Date => ("DATE 'epoch' + ", i32::MAX.into()),
            ColumnType::Timestamp => ("make_timestamp", i64::MAX),
            ColumnType::TimestampTz => ("make_timestamptz", i64::MAX),
            ColumnType::TimestampNs => ("make_timestamp_ns", i64::MAX),
            _ => return None,
        };
        let bounds = source.bounds(Layout::FIRST_OWN + place)?;
        let Bounds { max: Some(Value::Int(max)), has_nulls: false, .. } = bounds else { return None };
        (max.abs() < i128::from(infinity)).then(|| format!("{} <= {function}({max})", physical_column(table, place)))
    };
    table.columns.iter().enumerate().filter_map(condition).collect()
}
