//! Describes the views of a query's tables: which rows each has, and where these are.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftduck_duckdb::Fault;
use raftduck_duckdb::time_zone::zone_of;
use raftduck_model::table::QueryZone;
use raftduck_model::{LogIndex, PartitionId, SchemaVersion, Table};
use raftduck_txn::Visibility;

use super::buffered::BufferedRows;
use super::changes::Changes;
use super::expressions::ViewExpressions;
use super::moved::{MovedRows, MovedView, Reader};
use super::snapshot::Filter;
use super::spec::{QuerySpec, Tiers};
use super::unapplied::UnappliedRows;
use super::view::{self, Shown};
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
    zone: QueryZone,
    pub rows: TableRows,
    pub filter: Option<Filter>,
    /// For a table of changes.
    changes: Option<Changes>,
    /// The physical table, if it has rows in the write buffer.
    buffered: Option<Arc<Table>>,
    moved: Option<MovedView>,
    is_only_moved: bool,
    /// Whether it has further rows in [`QuerySpec::unapplied`].
    pub has_unapplied: bool,
    pub expressions: Option<ViewExpressions>,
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

    /// Those of each table.
    pub(super) fn moved_rows(&self, reader: &Arc<Reader>) -> Result<Vec<MovedRows>, Fault> {
        let of = |view: &TableView| Some(MovedRows::new(view.moved.as_ref()?, view.snapshot(), view.zone, reader));
        self.tables.iter().map(|view| of(view).unwrap_or_else(|| Ok(MovedRows::default()))).collect()
    }
}

impl TableView {
    fn current(shared: &Shared, spec: &QuerySpec, table: &Table, parts: &Arc<[PartitionId]>) -> Self {
        let own = spec.table_snapshots.get(&table.name);
        let visibility = own.map_or(&spec.visibility, |own| &own.visibility);
        let filter = Filter::new(shared, visibility, table.id, parts.iter().copied());
        let changes = own.and_then(|own| Changes::new(table, own));
        let mut view = Self {
            table: table.clone(),
            stored: shared.schemas.stored_version(table.id),
            zone: if zone_of(&spec.sql).is_none_or(|zone| zone == "UTC") { QueryZone::Utc } else { QueryZone::Other },
            rows: shared.table_rows(table.id, Arc::clone(parts)),
            filter,
            changes,
            buffered: shared.buffer.definition(table.id),
            moved: MovedView::current(shared, table, parts, &spec.tiers),
            is_only_moved: matches!(spec.tiers, Tiers::Moved(_)),
            has_unapplied: spec.unapplied.iter().any(|entry| entry.table == table.id),
            expressions: ViewExpressions::current(shared, spec, table),
        };
        if let Some(snapshot) = view.snapshot() {
            view.rows = view.rows.clone().at_snapshot(snapshot);
        }
        view
    }

    /// Rows that are deleted where they are count as live unless this sees their deletion.
    fn snapshot(&self) -> Option<&Visibility> {
        let filter = self.filter.as_ref().filter(|_| self.changes.as_ref().is_none_or(|it| it.after.is_none()));
        filter.map(|filter| &filter.visibility)
    }

    /// The version of the physical table and the rows that the query sees, if there is one.
    pub(super) fn scan(
        &self,
        shown: &Shown,
        buffered: &[BufferedRows],
        moved: &MovedRows,
    ) -> Option<(SchemaVersion, Scan)> {
        self.scan_where(shown, (buffered, moved), None, None)
    }

    fn scan_where(
        &self,
        shown: &Shown,
        (buffered, moved): (&[BufferedRows], &MovedRows),
        indexed: Option<&[String]>,
        condition: Option<String>,
    ) -> Option<(SchemaVersion, Scan)> {
        let buffered = buffered.iter().find_map(|rows| rows.select(self.table.id));
        let local = (!self.is_only_moved).then(|| self.live(shown, indexed, condition, buffered));
        Some((self.stored?, self.at_snapshot(shown, both(local, moved.live(), "rowid")?, moved)))
    }

    /// Its SELECT. Of the file, it needs only the rows that meet one of the conditions in `indexed`.
    pub(super) fn select(
        &self,
        shown: &Shown,
        elsewhere: (&[BufferedRows], &MovedRows),
        unapplied: Option<&UnappliedRows>,
        indexed: Option<&[String]>,
    ) -> String {
        let stored = self.expressions.as_ref().and_then(|it| it.stored.as_ref());
        let lacks_values = stored.map(|stored| format!("{} IS NULL", stored.newest));
        let rows = self.scan_where(shown, elsewhere, indexed, lacks_values);
        let mut select = view::select_with(&self.table, rows, self.zone, &[]);
        if let Some(rows) = unapplied {
            select = format!("{select} UNION ALL {}", rows.scan.select(&self.table));
        }
        if let Some(expressions) = &self.expressions {
            select = format!("SELECT *, {} FROM ({select})", expressions.computed.join(", "));
        }
        // DuckDB reads a column for all rows of a scan. So only a scan of their own spares these rows the source.
        if let Some((stored, version)) = stored.zip(self.stored) {
            let live = self.live(shown, indexed, Some(format!("{} IS NOT NULL", stored.newest)), None);
            let live = live.filter_all(self.filter.as_ref().map(|filter| &filter.live));
            let first = view::select_with(&self.table, Some((version, live)), self.zone, &stored.values);
            select = format!("{first} UNION ALL {select}");
        }
        select
    }

    /// The rows that are not deleted: those of the file that meet the conditions, and the buffered ones.
    fn live(
        &self,
        shown: &Shown,
        indexed: Option<&[String]>,
        condition: Option<String>,
        buffered: Option<String>,
    ) -> Scan {
        let file = || Scan::of(self.rows.file()).filter_all(&condition);
        let scans = match indexed {
            None => vec![file()],
            Some([]) => vec![file().filter("false")],
            Some(conditions) => conditions.iter().map(|condition| file().filter(condition)).collect(),
        };
        let columns = if buffered.is_some() { STORED_COLUMNS } else { "*" };
        let all = if indexed.is_none() && buffered.is_none() && condition.is_none() {
            file()
        } else {
            Scan::union(scans.iter().map(|scan| scan.select(format!("{columns}, rowid"))).chain(buffered))
        };
        self.visible(shown, self.rows.live_in(all.to_string()))
    }

    fn visible(&self, shown: &Shown, rows: Scan) -> Scan {
        self.rows.aliases.resolve(shown.restrict(rows))
    }

    /// The rows that the query sees, of these and the deleted ones.
    fn at_snapshot(&self, shown: &Shown, live: Scan, moved: &MovedRows) -> Scan {
        let visible = |rows| self.visible(shown, rows);
        if let Some(changes @ Changes { after: Some(after), .. }) = &self.changes {
            let deleted = both(self.rows.deleted(changes.first_write()).map(visible), moved.deleted(), "_del");
            return changes.since(*after, &live, deleted.as_ref());
        }
        let mut rows = live.filter_all(self.filter.as_ref().map(|filter| &filter.live));
        if let Some((condition, past)) =
            self.filter.as_ref().and_then(|it| it.past.as_ref()).zip(self.rows.past_table())
        {
            let deleted = visible(past).filter(condition).select(format!("{STORED_COLUMNS}, {NO_ROWID}"));
            rows = Scan::union([rows.select(format!("{STORED_COLUMNS}, rowid")), deleted]);
        }
        self.changes.as_ref().map(|changes| changes.of_snapshot(&rows)).unwrap_or(rows)
    }
}

/// The rows on the volume and the moved ones, with the columns of the physical table and a further one.
fn both(local: Option<Scan>, moved: Option<Scan>, column: &str) -> Option<Scan> {
    let Some(moved) = moved else { return local };
    Some(Scan::union(local.iter().chain([&moved]).map(|rows| rows.select(format!("{STORED_COLUMNS}, {column}")))))
}
