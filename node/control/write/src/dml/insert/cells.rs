//! Casts the values of VALUES one by one, as an INSERT requires.
//!
//! DuckDB gives all values of a column a common type before the statement around them can cast them. So `(1), (2.5)`
//! would become `1.0` and `2.5` in a VARCHAR column, and a text beside `now()` would be refused.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use raftduck_duckdb::Scratch;
use raftduck_model::{ColumnType, Table};
use raftduck_query::StatementError;
use raftduck_query::request::ColumnCast;
use raftduck_sql::Tree;
use raftduck_sql::ast::{DefaultValue, Expr, ExprKind, Literal, LiteralKind};

/// The number of digits that a DOUBLE holds exactly (`DBL_DIG`). Any DECIMAL holds them too.
const EXACT: usize = 15;

/// Replaces each DEFAULT in parsed VALUES by the column's default. `positions` has the table column of each value in a
/// row. Returns none if there is no DEFAULT. `omitted` gets the column and row of each: computed ones are still NULL.
pub(super) fn with_defaults(
    scratch: &Scratch,
    json: &str,
    table: &Table,
    positions: &[usize],
    omitted: &mut BTreeSet<(usize, usize)>,
) -> Result<Option<String>, StatementError> {
    if !DefaultValue::may_be_in(json) {
        return Ok(None);
    }
    let mut tree = Tree::parse(json)?;
    let mut known: BTreeMap<usize, Expr> = BTreeMap::new();
    for (number, row) in tree.rows_mut().iter_mut().enumerate() {
        for (cell, position) in row.iter_mut().zip(positions) {
            if !matches!(cell.kind, ExprKind::Default(_)) {
                continue;
            }
            omitted.insert((*position, number));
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
    cast: ColumnCast,
) -> Result<(), StatementError> {
    for (cell, position) in positions.iter().enumerate() {
        let Some(column) = table.columns.get(*position) else { continue };
        if are_alike(tree.rows().iter().filter_map(|row| row.get(cell)), &column.kind) {
            continue;
        }
        let cast = expression(scratch, &cast("NULL", &column.kind))?;
        for value in tree.rows_mut().iter_mut().filter_map(|row| row.get_mut(cell)) {
            let given = std::mem::replace(value, cast.clone());
            put_inside(value, given);
        }
    }
    Ok(())
}

/// Parses an expression with DuckDB.
fn expression(scratch: &Scratch, sql: &str) -> Result<Expr, StatementError> {
    let parsed = Tree::parse(&scratch.parse(&format!("SELECT {sql}"))?).ok();
    let selected = parsed.and_then(|tree| tree.query().items().first().cloned());
    selected.ok_or_else(|| StatementError::Internal(format!("{sql:?} is not an expression")))
}

/// The type of a value, as far as the way in which it is written shows it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum WrittenType<'a> {
    Literal(&'a LiteralKind),
    Cast(&'a str),
    Unknown,
}

/// Whether the common type leaves all values as the column would have them.
fn are_alike<'a>(cells: impl Iterator<Item = &'a Expr>, kind: &ColumnType) -> bool {
    use LiteralKind::{Integer, Null, Numeric};
    let (mut kinds, mut count, mut whole, mut fraction) = (BTreeSet::new(), 0, 0, 0);
    for cell in cells {
        count += 1;
        kinds.insert(match &cell.kind {
            ExprKind::Constant(constant) if constant.literal.kind == Null => continue,
            ExprKind::Constant(constant) => {
                if let Literal { kind: Integer | Numeric, text, .. } = &constant.literal {
                    let digits = text.trim_start_matches('-');
                    let (before, after) = digits.split_once('.').unwrap_or((digits, ""));
                    let plain = digits.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
                    whole = whole.max(if plain { before.len() } else { EXACT + 1 });
                    fraction = fraction.max(after.len());
                }
                WrittenType::Literal(&constant.literal.kind)
            }
            // `DATE '…'` is a cast as well. A type with parameters may have other parameters in each row.
            ExprKind::Cast(cast) => cast.plain_type().map_or(WrittenType::Unknown, WrittenType::Cast),
            _ => WrittenType::Unknown,
        });
    }
    match kinds.into_iter().collect::<Vec<_>>().as_slice() {
        _ if count < 2 => true,
        [WrittenType::Literal(Numeric)] | [WrittenType::Literal(Integer), WrittenType::Literal(Numeric)] => {
            whole + fraction <= EXACT && !matches!(kind, ColumnType::Varchar | ColumnType::Json | ColumnType::Enum(_))
        }
        [] => true,
        [only] => *only != WrittenType::Unknown,
        _ => false,
    }
}

/// Puts the value into the innermost cast. For a TIMESTAMP column, a cast to a type with a time zone is within the one
/// to the column's type.
fn put_inside(cast: &mut Expr, value: Expr) {
    match &mut cast.kind {
        ExprKind::Cast(cast) => put_inside(&mut cast.child, value),
        _ => *cast = value,
    }
}

#[cfg(test)]
mod tests;
