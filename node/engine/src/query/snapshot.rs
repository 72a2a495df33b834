//! The conditions by which a view has the rows of a snapshot.

use raftduck_model::{PartitionId, Slot, Stamp, TableId};
use raftduck_txn::{Span, Visibility};

use crate::store::shared::Shared;

/// For a table whose stored rows differ from those of the snapshot.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Filter {
    /// The condition for the rows of the physical table.
    pub live: String,
    /// That for the rows of its past table, if it may have any.
    pub past: Option<String>,
    /// As far as it concerns the table.
    pub visibility: Visibility,
}

impl Filter {
    /// None if the snapshot has exactly the table's applied rows in these partitions.
    pub(crate) fn new(
        shared: &Shared,
        visibility: &Visibility,
        table: TableId,
        partitions: impl Iterator<Item = PartitionId>,
    ) -> Option<Self> {
        let (mut written, mut deleted, mut intents) = (Stamp::default(), Stamp::default(), Vec::new());
        for partition in partitions.filter(|_| *visibility != Visibility::ALL) {
            let (history, unsettled) = shared.partitions.get(partition).with_ledger(partition, |ledger| {
                (ledger.history(table), if visibility.is_stale { ledger.intents() } else { Vec::new() })
            });
            intents.extend(unsettled.into_iter().map(|intent| (partition, intent)));
            (written, deleted) = (written.max(history.written), deleted.max(history.deleted));
        }
        let mut visibility = visibility.as_applied(table, intents);
        if visibility.sees_all(table, written) {
            return None;
        }
        visibility.hidden.retain(|span| span.table == table);
        visibility.own.retain(|span| span.table == table);
        let (settled, sees) = (visibility.settled(table), |column| sees(&visibility, table, column));
        let live = if visibility.is_speculative { "true".to_owned() } else { sees("_idx") };
        let past = (deleted > settled && shared.schemas.has_past(table))
            .then(|| format!("_del > {} AND {live} AND NOT ({})", settled.last_row_index(), sees("_del")));
        Some(Self { live, past, visibility })
    }
}

/// The condition that the snapshot has the write in this column. DuckDB compares only constants with the statistics of
/// row groups, so these come first.
fn sees(visibility: &Visibility, table: TableId, column: &str) -> String {
    let any = |spans: &[Span]| {
        let spans = spans.iter().filter(|span| span.table == table);
        let terms: Vec<_> =
            spans.map(|span| format!("_part = {} AND {}", span.partition, is_in(column, span))).collect();
        (!terms.is_empty()).then(|| terms.join(" OR "))
    };
    let mut condition = format!("{column} <= {}", visibility.stamp.last_row_index());
    if let Some(hidden) = any(&visibility.hidden) {
        let settled = visibility.settled(table).last_row_index();
        condition = format!("{condition} AND ({column} <= {settled} OR NOT ({hidden}))");
    }
    any(&visibility.own).map_or(condition.clone(), |own| format!("({condition} OR {own})"))
}

/// The condition that the write in this column is one of the span's, for rows of its partition.
pub(crate) fn is_in(column: &str, Span { slot, first, last, .. }: &Span) -> String {
    let (low, high) = (first.row_index(*slot), last.row_index(*slot));
    if low == high {
        return format!("{column} = {low}");
    }
    format!("{column} BETWEEN {low} AND {high} AND ({column} & {}) = {}", Slot::MAX.0, slot.0)
}
