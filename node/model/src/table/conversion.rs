//! The SQL that converts rows of an earlier version of a table to a later one. Validation, apply and queries all take
//! it from here, so they compute the same values.

use super::history::{Conversion, Step};
use super::{Column, Table};
use crate::column::ColumnType;
use crate::ident::quote;
use crate::ids::SchemaVersion;

/// How many bytes USING may add to a text. Stores lay rows out by their length when they are written, so that any 2,048
/// of them fit into memory.
const TEXT_GROWTH: usize = 16 << 10;

/// A SELECT list with an item for each column of a table, and what it selects from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Projection {
    pub values: Vec<String>,
    /// The text after FROM.
    pub from: String,
}

#[derive(Clone, Copy, PartialEq)]
enum OnError {
    Fail,
    Null,
}

/// A column in the course of a conversion.
struct Slot {
    name: String,
    value: String,
    is_converted: bool,
    may_be_null: bool,
}

impl Table {
    /// Converts `rows` of `version` to this version, in UTC. The columns `carried` can still be selected afterwards.
    ///
    /// A value that does not convert becomes NULL. Only a row that was deleted before the change can have one, on a
    /// replica that has not applied the deletion yet.
    pub fn convert(&self, version: SchemaVersion, rows: Projection, carried: &[&str]) -> Projection {
        let (slots, from) = self.replay(version, rows, carried, OnError::Null);
        Projection { values: slots.into_iter().map(|slot| slot.value).collect(), from }
    }

    /// Whether a column's values were converted after `version`.
    pub fn converts_since(&self, version: SchemaVersion) -> bool {
        let converts = |step: &Step| match step {
            Step::Change { revision, after } => {
                revision.conversion.using().is_some() || revision.before.kind != after.kind
            }
            _ => false,
        };
        // Queries ask this, and rewinding copies the table.
        self.is_revised_since(version) && self.rewind(version).1.iter().any(converts)
    }

    /// A SELECT that fails if one of the `rows` of `version` is no valid row of this version. None if all must be.
    pub fn validation(&self, version: SchemaVersion, rows: Projection) -> Option<String> {
        let (slots, from) = self.replay(version, rows, &[], OnError::Fail);
        let mut checks = Vec::new();
        for (Slot { value, is_converted, may_be_null, .. }, column) in slots.into_iter().zip(&self.columns) {
            if is_converted {
                checks.push(format!("max(hash({}))", within_range(&value, &column.kind)));
            }
            if may_be_null && !column.nullable {
                let error = error(&format!("NOT NULL constraint failed: column {:?} has a NULL", column.name));
                checks.push(format!("max(CASE WHEN {value} IS NULL THEN {error} ELSE 0 END)"));
            }
        }
        (!checks.is_empty()).then(|| format!("SELECT {} FROM {from}", checks.join(", ")))
    }

    fn replay(
        &self,
        version: SchemaVersion,
        rows: Projection,
        carried: &[&str],
        on_error: OnError,
    ) -> (Vec<Slot>, String) {
        let (old, steps) = self.rewind(version);
        let Projection { values, mut from } = rows;
        let slots = old.columns.into_iter().zip(values);
        let mut slots: Vec<Slot> = slots
            .map(|(column, value)| Slot { name: column.name, value, is_converted: false, may_be_null: column.nullable })
            .collect();
        for step in steps {
            match step {
                Step::Add(column) => {
                    let value = cast(column.default.as_deref().unwrap_or("NULL"), &column.kind);
                    slots.push(Slot { name: column.name, value, is_converted: false, may_be_null: column.nullable });
                }
                Step::Drop(position) => drop(slots.remove(position)),
                Step::Change { revision, after } => {
                    if revision.conversion != Conversion::Cast {
                        from = name_values(&mut slots, &from, carried);
                    }
                    let slot = &mut slots[revision.position];
                    slot.name = after.name;
                    if revision.conversion.using().is_none() && revision.before.kind == after.kind {
                        continue;
                    }
                    let value = cast(revision.conversion.using().unwrap_or(&slot.value), &after.kind);
                    slot.value = match on_error {
                        OnError::Null => format!("TRY({value})"),
                        OnError::Fail if revision.conversion.using().is_some() && after.kind == ColumnType::Varchar => {
                            within_growth(&value, &slot.value)
                        }
                        OnError::Fail if revision.conversion == Conversion::Exact => {
                            unrounded(&value, &slot.value, &revision.before)
                        }
                        OnError::Fail => value,
                    };
                    (slot.is_converted, slot.may_be_null) = (true, true);
                }
            }
        }
        (slots, from)
    }
}

/// Returns a subquery that has the values under their columns' names, and makes the slots refer to it.
fn name_values(slots: &mut [Slot], from: &str, carried: &[&str]) -> String {
    let items = slots.iter_mut().map(|slot| {
        let value = std::mem::replace(&mut slot.value, quote(&slot.name).into_owned());
        format!("{value} AS {}", slot.value)
    });
    let items: Vec<String> = items.chain(carried.iter().map(ToString::to_string)).collect();
    format!("(SELECT {} FROM {from})", items.join(", "))
}

fn cast(value: &str, kind: &ColumnType) -> String {
    format!("CAST(({value}\n) AS {kind})")
}

fn error(text: &str) -> String {
    format!("error('{}')", text.replace('\'', "''"))
}

fn unrounded(new: &str, old: &str, before: &Column) -> String {
    let error = error(&format!("a value of column {:?} would be rounded", before.name));
    format!("CASE WHEN TRY_CAST({new} AS {}) IS DISTINCT FROM {old} THEN {error} ELSE {new} END", before.kind)
}

fn within_growth(new: &str, old: &str) -> String {
    let error = error(&format!("USING makes a text more than {TEXT_GROWTH} bytes longer: use UPDATE for that"));
    let most = format!("{TEXT_GROWTH} + coalesce(strlen(CAST({old} AS VARCHAR)), 0)");
    format!("CASE WHEN strlen({new}) > {most} THEN {error} ELSE {new} END")
}

/// An expression that fails for values that DuckDB holds and Arrow does not: results and snapshots could not have them.
fn within_range(value: &str, kind: &ColumnType) -> String {
    match kind {
        ColumnType::HugeInt => format!("CAST({value} AS DECIMAL(38,0))"),
        // Arrow counts an interval's time in nanoseconds.
        ColumnType::Interval => format!("(abs(hour({value})) + 1) * 3600000000000"),
        ColumnType::Map(key, item) => {
            let entry = ColumnType::Struct(vec![("key".to_owned(), *key.clone()), ("value".to_owned(), *item.clone())]);
            within_range(&format!("map_entries({value})"), &ColumnType::List(Box::new(entry)))
        }
        ColumnType::List(item) | ColumnType::Array(item, _) => match within_range("item", item).as_str() {
            "item" => value.to_owned(),
            check => format!("list_transform({value}, lambda item: {check})"),
        },
        ColumnType::Struct(fields) => {
            let checks = fields.iter().filter_map(|(name, kind)| {
                let field = format!("struct_extract({value}, '{}')", name.replace('\'', "''"));
                Some(within_range(&field, kind)).filter(|check| *check != field)
            });
            checks.fold(value.to_owned(), |all, check| format!("hash({all}, {check})"))
        }
        _ => value.to_owned(),
    }
}
