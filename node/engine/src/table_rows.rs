//! Says where a table's rows are. Whoever reads them starts here, and so sees past tombstones, hidden spans and aliases.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftduck_model::{PartitionId, TableId};
use raftduck_txn::Visibility;

use crate::apply::aliases::Aliases;
use crate::past;
use crate::ranges::{self, Ranges};
use crate::scan::Scan;
use crate::spans::{self, HiddenSpan};
use crate::store::shared::Shared;

/// A join that excludes rows with a tombstone. With a condition instead, DuckDB would copy the table.
const WITHOUT_TOMBSTONE: &str = " ANTI JOIN store.main.gone AS g ON g.part = _part AND g.idx = _idx AND g.ord = _ord";

/// The columns of a physical table, which its past table has too.
pub(crate) const STORED_COLUMNS: &str = "COLUMNS('^(_part|_idx|_ord|c[0-9]+)$')";
/// The `rowid` of rows that are not in the physical table: above those that are, and below that of moved rows.
pub(crate) const NO_ROWID: i64 = raftduck_model::tier::ROWID as i64 - 1;

/// The rows of a table in some partitions, as of one commit. Its scans may have rows of other partitions, and padding.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct TableRows {
    pub table: TableId,
    pub parts: Arc<[PartitionId]>,
    pub aliases: Aliases,
    spans: Arc<[HiddenSpan]>,
    has_tombstones: bool,
    has_past: bool,
}

impl Shared {
    /// Call it on the apply thread, or with the lock of `commits`.
    pub(crate) fn table_rows(&self, table: TableId, parts: impl Into<Arc<[PartitionId]>>) -> TableRows {
        let (parts, mut aliases) = (parts.into(), self.aliases());
        aliases.0.retain(|parent, _| parts.contains(parent));
        let has_tombstones = self.tombstones.lock().is_some_and(|(_, deleted_from)| deleted_from == table);
        let (spans, has_past) = (self.spans.of(table), self.schemas.has_past(table));
        TableRows { table, parts, aliases, spans, has_tombstones, has_past }
    }
}

impl TableRows {
    /// The physical table.
    pub(crate) fn file(&self) -> String {
        format!("store.main.{}", self.table.physical_name())
    }

    /// The rows that are not deleted.
    pub(crate) fn live(&self) -> Scan {
        self.live_in(self.file())
    }

    /// The same among the rows of a relation that stands for the physical table.
    pub(crate) fn live_in(&self, relation: String) -> Scan {
        Scan::of(relation + if self.has_tombstones { WITHOUT_TOMBSTONE } else { "" }).filter_all(self.not_hidden())
    }

    /// The condition that no span hides a row. That is all that a DELETE needs: tombstones are gone before the next one.
    pub(crate) fn not_hidden(&self) -> Option<String> {
        (!self.spans.is_empty()).then(|| ranges::outside(&self.hidden(), &self.aliases)).flatten()
    }

    /// The condition that a span hides a row.
    pub(crate) fn is_hidden(&self) -> Option<String> {
        ranges::inside(&self.hidden(), &self.aliases)
    }

    /// The `_idx` that spans hide in each partition.
    pub(crate) fn hidden(&self) -> BTreeMap<PartitionId, Ranges> {
        let mut hidden = BTreeMap::from_iter(self.parts.iter().map(|part| (*part, Ranges::default())));
        for span in self.spans.iter() {
            hidden.entry(span.part).and_modify(|ranges| _ = ranges.insert(span.first..=span.last));
        }
        hidden
    }

    /// Without the spans whose deletion a snapshot does not see, so that their rows count as live.
    pub(crate) fn at_snapshot(mut self, visibility: &Visibility) -> Self {
        let is_seen = |span: &HiddenSpan| visibility.sees(self.table, span.part, span.deleted_by);
        if !self.spans.iter().all(is_seen) {
            self.spans = self.spans.iter().copied().filter(is_seen).collect();
        }
        self
    }

    /// The past table, if there is one.
    pub(crate) fn past_table(&self) -> Option<Scan> {
        self.has_past.then(|| Scan::of(format!("store.main.{}", past::name(self.table))))
    }

    /// The rows that writes from this `_idx` on have deleted, with the columns of the past table. Older ones may be among
    /// them.
    pub(crate) fn deleted(&self, since: u64) -> Option<Scan> {
        let past = self.past_table()?;
        let mut pieces = spans::disjoint(&self.spans);
        pieces.retain(|piece| piece.deleted_by >= since && !piece.is_expired() && self.parts.contains(&piece.part));
        let newer = Self { spans: pieces.as_slice().into(), ..self.clone() };
        let Some(condition) = newer.is_hidden() else { return Some(past) };
        let columns = past::columns(&spans::deleted_by(&pieces, &self.aliases));
        let hidden = Scan::of(format!("{} AS t", self.file())).filter(condition);
        Some(Scan::union([past.select("*, rowid"), hidden.select(format!("{columns}, rowid"))]))
    }
}
