//! Guesses where the rows that an UPDATE replaces lie in a sorted table. Their ids say little about that.

use std::collections::BTreeSet;

use arrow::util::display::{ArrayFormatter, FormatOptions};
use raftduck_model::{ColumnId, ColumnType};

use crate::apply::catalog::{PhysicalTable, physical_column};
use crate::apply::decode::EncodedRows;

/// Larger rows are not decoded once more for a hint.
const MAX_BYTES: usize = 1 << 20;
/// More values leave too little of a run to skip.
const MAX_VALUES: usize = 4;

/// The values that deleted rows probably have in the first column of the sort key.
pub(super) struct SortHint {
    /// Has the values as its parameters. As a condition of the join, it would exclude row groups, but no rows in them.
    pub condition: String,
    pub values: Vec<String>,
}

impl SortHint {
    /// The values that these replacements have in `column`, if they are few. An UPDATE rarely changes them.
    pub(super) fn of<'a>(
        replacements: impl Iterator<Item = &'a EncodedRows>,
        physical: &PhysicalTable,
        column: ColumnId,
    ) -> Option<Self> {
        let table = &physical.definition;
        let position = table.position_of(column)?;
        let kind = &table.columns.get(position)?.kind;
        if !kind.is_integer() && !matches!(kind, ColumnType::Varchar | ColumnType::Uuid) {
            return None;
        }
        let mut values = BTreeSet::new();
        for rows in replacements {
            if rows.count == 0 || rows.version != table.version || rows.bytes > MAX_BYTES {
                return None;
            }
            let batch = rows.read(physical).ok()?;
            let texts = ArrayFormatter::try_new(batch.columns().get(position)?, &FormatOptions::new()).ok()?;
            for row in 0..batch.num_rows() {
                values.insert(texts.value(row).try_to_string().ok()?);
                if values.len() > MAX_VALUES {
                    return None;
                }
            }
        }
        let parameters = vec![format!("TRY_CAST(? AS {kind})"); values.len()].join(", ");
        let condition = format!("t.{} IN ({parameters})", physical_column(table, position));
        (!values.is_empty()).then(|| Self { condition, values: values.into_iter().collect() })
    }
}
