//! Finds the columns that a table needs for rows whose fields have changed.

use raftduck_model::{ColumnType, Table};

use crate::body::Body;
use crate::error::{IngestError, MemoryReserver};
use crate::parse::MESSAGE_BYTES;

impl Body {
    /// The table with a column for each new field, and with wider types for the columns that refuse a value.
    ///
    /// # Errors
    /// If no such table accepts all rows.
    pub fn evolve(&self, table: &Table, room: &MemoryReserver) -> Result<Table, IngestError> {
        let (seen, mut evolved) = (self.plan(None, false)?.table, table.clone());
        loop {
            let Err(error) = self.read(&evolved, MESSAGE_BYTES, room) else { return Ok(evolved) };
            if extend(&mut evolved, &seen, &error).is_none() {
                return Err(error);
            }
        }
    }
}

/// Changes the table so that it may accept what it has refused. `seen` has the types that the rows suggest.
fn extend(table: &mut Table, seen: &Table, error: &IngestError) -> Option<()> {
    match error {
        IngestError::Several { first: error, .. } | IngestError::Member { error, .. } => extend(table, seen, error),
        IngestError::UnknownColumn { .. } => {
            let new: Vec<_> = seen.columns.iter().filter(|it| table.column(&it.name).is_none()).cloned().collect();
            (!new.is_empty()).then(|| table.columns.extend(new))
        }
        IngestError::Value { column, .. } | IngestError::Unsupported { column, .. } => {
            let ((position, old), (_, seen)) = table.column(column).zip(seen.column(column))?;
            // A new field is no reason to widen the numbers beside it.
            let mut kinds = [false, true].into_iter().map(|numbers| widened(&old.kind, &seen.kind, numbers));
            table.columns[position].kind = kinds.find(|kind| *kind != old.kind)?;
            Some(())
        }
        _ => None,
    }
}

/// The type `old` with the fields that only `seen` has, and if `numbers` is set, with room for its numbers.
fn widened(old: &ColumnType, seen: &ColumnType, numbers: bool) -> ColumnType {
    use ColumnType::{BigInt, Decimal, Double, Float, HugeInt, List, Struct};
    let is_number = seen.holds_numbers_of(seen);
    match (old, seen) {
        (List(old), List(seen)) => List(Box::new(widened(old, seen, numbers))),
        (Struct(fields), Struct(more)) => {
            let mut fields = fields.clone();
            for (name, seen) in more {
                match fields.iter_mut().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
                    Some((_, old)) => *old = widened(old, seen, numbers),
                    None => fields.push((name.clone(), seen.clone())),
                }
            }
            Struct(fields)
        }
        _ if !numbers || !is_number || old.holds_numbers_of(seen) => old.clone(),
        (Float, _) => Double,
        (Decimal { scale, .. }, _) => Decimal { precision: 38, scale: *scale },
        _ if !old.is_integer() => old.clone(),
        (_, Decimal { scale, .. }) => Decimal { precision: 38, scale: *scale },
        (_, Float | Double) => Double,
        _ if BigInt.holds_numbers_of(old) && BigInt.holds_numbers_of(seen) => BigInt,
        _ => HugeInt,
    }
}
