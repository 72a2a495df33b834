//! Describes the views of a query's tables: which rows each has, and where these are.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftduck_duckdb::Fault;
use raftduck_model::{LogIndex, PartitionId, SchemaVersion, Table};

use super::buffered::BufferedRows;
use super::changes::Changes;
use super::snapshot::Filter;
use super::spec::QuerySpec;
use super::view::Shown;
use crate::scan::Scan;
use crate::store::shared::Shared;
use crate::table_rows::{NO_ROWID, STORED_COLUMNS, TableRows};

/// The views that a session has under the tables' public names.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Views {
    pub tables: Vec<TableView>,
    pub shown: Shown,
    /// Whether some of the tables have long rows, and so padding rows.
    pub long: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct TableView {
    pub table: Table,
    /// The version of the physical table, or `None` if the store does not have it.
    pub stored: Option<SchemaVersion>,
    pub rows: TableRows,
    pub filter: Option<Filter>,
    /// For a table of changes.
    changes: Option<Changes>,
    /// The physical table, if it has rows in the write buffer.
    buffered: Option<Arc<Table>>,
    /// Whether it has further rows in [`QuerySpec::unapplied`].
    pub has_unapplied: bool,
}

impl Views {
    /// Those that the query needs now, and the last applied entry of each partition that it reads.
    pub(super) fn current(shared: &Shared, spec: &QuerySpec) -> (Self, BTreeMap<PartitionId, LogIndex>) {
        let (mut others, is_any_staged) = (shared.partitions.indexes(), shared.schemas.is_any_staged());
        if is_any_staged {
            others.retain(|partition, _| !shared.schemas.is_staged(*partition));
        }
        let applied: BTreeMap<_, _> = match &spec.partitions {
            // Not the reverse: a search for each held partition in the list takes long if there are many, and commits wait.
            Some(named) => named.iter().filter_map(|partition| others.remove_entry(partition)).collect(),
            None => std::mem::take(&mut others),
        };
        let aliases = shared.aliases();
        let [wanted, others] =
            [&applied, &others].map(|parts| parts.keys().flat_map(|part| aliases.labels(*part)).collect());
        // There may be rows of a partition without an applied index, while it is removed or installed in steps.
        let shown = if !is_any_staged && shared.inconsistent.lock().is_empty() {
            Shown::cheapest(wanted, others)
        } else {
            Shown::Only(wanted)
        };
        let long = spec.tables.iter().any(|table| shared.schemas.pads.are_in(table.id));
        let parts = applied.keys().copied().collect();
        let tables = spec.tables.iter().map(|table| TableView::current(shared, spec, table, &parts)).collect();
        (Self { tables, shown, long }, applied)
    }

    pub(super) fn buffered_rows(&self) -> Result<Vec<BufferedRows>, Fault> {
        self.tables.iter().filter_map(|view| view.buffered.as_deref()).map(BufferedRows::new).collect()
    }
}

impl TableView {
    fn current(shared: &Shared, spec: &QuerySpec, table: &Table, parts: &Arc<[PartitionId]>) -> Self {
        let own = spec.table_snapshots.get(&table.name);
        let visibility = own.map_or(&spec.visibility, |own| &own.visibility);
        let filter = Filter::new(shared, visibility, table.id, parts.iter().copied());
        let changes = own.and_then(|own| Changes::new(table, own));
        let mut rows = shared.table_rows(table.id, Arc::clone(parts));
        if let Some(filter) = filter.as_ref().filter(|_| changes.as_ref().is_none_or(|it| it.after.is_none())) {
            rows = rows.at_snapshot(&filter.visibility);
        }
        Self {
            table: table.clone(),
            stored: shared.schemas.stored_version(table.id),
            rows,
            filter,
            changes,
            buffered: shared.buffer.definition(table.id),
            has_unapplied: spec.unapplied.iter().any(|entry| entry.table == table.id),
        }
    }

    /// The version of the physical table and the rows that the query sees, if there is one. Of the file, it needs only the
    /// rows that meet one of the conditions in `indexed`.
    pub(super) fn scan(
        &self,
        shown: &Shown,
        buffered: &[BufferedRows],
        indexed: Option<&[String]>,
    ) -> Option<(SchemaVersion, Scan)> {
        let (version, file) = (self.stored?, || Scan::of(self.rows.file()));
        let buffered = buffered.iter().find_map(|rows| rows.select(self.table.id));
        let scans = match indexed {
            None => vec![file()],
            Some([]) => vec![file().filter("false")],
            Some(conditions) => conditions.iter().map(|condition| file().filter(condition)).collect(),
        };
        let all = if indexed.is_none() && buffered.is_none() {
            file()
        } else {
            Scan::union(scans.iter().map(|scan| scan.select("*, rowid")).chain(buffered))
        };
        let visible = |rows: Scan| self.rows.aliases.resolve(shown.restrict(rows));
        let live = visible(self.rows.live_in(all.to_string()));
        if let Some(changes @ Changes { after: Some(after), .. }) = &self.changes {
            let deleted = self.rows.deleted(changes.first_write()).map(visible);
            return Some((version, changes.since(*after, &live, deleted.as_ref())));
        }
        let mut rows = live.filter_all(self.filter.as_ref().map(|filter| &filter.live));
        if let Some((condition, past)) =
            self.filter.as_ref().and_then(|it| it.past.as_ref()).zip(self.rows.past_table())
        {
            let deleted = visible(past).filter(condition).select(format!("{STORED_COLUMNS}, {NO_ROWID}"));
            rows = Scan::union([rows.select(format!("{STORED_COLUMNS}, rowid")), deleted]);
        }
        Some((version, self.changes.as_ref().map(|changes| changes.of_snapshot(&rows)).unwrap_or(rows)))
    }
}
