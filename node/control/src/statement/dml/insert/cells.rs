//! Casts the values of VALUES one by one, as an INSERT requires.
//!
//! DuckDB gives all values of a column a common type before the statement around them can cast them. So `(1), (2.5)`
//! would become `1.0` and `2.5` in a VARCHAR column, and a text beside `now()` would be refused.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use raftduck_engine::{Scratch, cast_sql};
use raftduck_model::{ColumnType, Table};
use raftduck_sql::Tree;
use serde_json::Value;

use crate::statement::StatementError;
use crate::statement::error::internal;

/// The number of digits that a DOUBLE holds exactly (`DBL_DIG`). Any DECIMAL holds them too.
const EXACT: usize = 15;

/// The node type of DEFAULT in a parsed statement.
const DEFAULT: &str = "VALUE_DEFAULT";

/// Replaces each DEFAULT in parsed VALUES by the column's default. `positions` has the table column of each value in a
/// row. Returns none if there is no DEFAULT.
pub(super) fn with_defaults(
    scratch: &Scratch,
    json: &str,
    table: &Table,
    positions: &[usize],
) -> Result<Option<String>, StatementError> {
    if !json.contains(DEFAULT) {
        return Ok(None);
    }
    let mut tree = Tree::parse(json)?;
    let mut known: BTreeMap<usize, Value> = BTreeMap::new();
    for row in tree.rows_mut() {
        for (cell, position) in row.as_array_mut().into_iter().flatten().zip(positions) {
            if cell["type"] != DEFAULT {
                continue;
            }
            *cell = match known.entry(*position) {
                Entry::Occupied(default) => default.get().clone(),
                Entry::Vacant(position) => {
                    let default = table.columns.get(*position.key()).and_then(|column| column.default.as_deref());
                    position.insert(expression(scratch, &format!("({}\n)", default.unwrap_or("NULL")))?).clone()
                }
            };
        }
    }
    Ok(Some(tree.to_json()))
}

/// Casts each value to its column's type, if the common type of the column's values would change one of them.
pub(super) fn cast_each(
    scratch: &Scratch,
    tree: &mut Tree,
    table: &Table,
    positions: &[usize],
) -> Result<(), StatementError> {
    for (cell, position) in positions.iter().enumerate() {
        let Some(column) = table.columns.get(*position) else { continue };
        if are_alike(tree.rows().iter().filter_map(|row| row.get(cell)), &column.kind) {
            continue;
        }
        let cast = expression(scratch, &cast_sql("NULL", &column.kind))?;
        for value in tree.rows_mut().iter_mut().filter_map(|row| row.get_mut(cell)) {
            let given = std::mem::replace(value, cast.clone());
            put_inside(value, given);
        }
    }
    Ok(())
}

/// Parses an expression with DuckDB.
fn expression(scratch: &Scratch, sql: &str) -> Result<Value, StatementError> {
    let mut parsed: Value = serde_json::from_str(&scratch.parse(&format!("SELECT {sql}"))?).map_err(internal)?;
    let selected = parsed.pointer_mut("/statements/0/node/select_list/0").map(Value::take);
    selected.ok_or_else(|| StatementError::Internal(format!("{sql:?} is not an expression")))
}

/// Whether the common type leaves all values as the column would have them.
fn are_alike<'a>(cells: impl Iterator<Item = &'a Value>, kind: &ColumnType) -> bool {
    let (mut kinds, mut count, mut whole, mut fraction) = (BTreeSet::new(), 0, 0, 0);
    for cell in cells {
        count += 1;
        // The first is set for a constant, the second for a cast.
        let (literal, cast) = (&cell["literal"], &cell["type_expr"]);
        match literal["kind"].as_str().unwrap_or_default() {
            "NULL_LITERAL" => {}
            number @ ("INTEGER" | "NUMERIC") => {
                let digits = literal["text"].as_str().unwrap_or_default().trim_start_matches('-');
                let (before, after) = digits.split_once('.').unwrap_or((digits, ""));
                let plain = digits.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
                whole = whole.max(if plain { before.len() } else { EXACT + 1 });
                fraction = fraction.max(after.len());
                kinds.insert(number);
            }
            "" => {
                // `DATE '…'` is a cast as well. A type with parameters may have other parameters in each row.
                let is_plain = cast["children"].as_array().is_none_or(Vec::is_empty);
                kinds.insert(cast["type_name"].as_str().filter(|_| is_plain).unwrap_or_default());
            }
            known => _ = kinds.insert(known),
        }
    }
    match kinds.into_iter().collect::<Vec<_>>().as_slice() {
        _ if count < 2 => true,
        ["NUMERIC"] | ["INTEGER", "NUMERIC"] => whole + fraction <= EXACT && *kind != ColumnType::Varchar,
        [] => true,
        [known] => !known.is_empty(),
        _ => false,
    }
}

/// Puts the value into the innermost cast. For a TIMESTAMP column, a cast to a type with a time zone is within the one
/// to the column's type.
fn put_inside(cast: &mut Value, value: Value) {
    match cast.get_mut("child") {
        Some(child) if child["class"] == "CAST" => put_inside(child, value),
        Some(child) => *child = value,
        None => {}
    }
}

#[cfg(test)]
mod tests;
