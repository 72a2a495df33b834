//! Resolves the table function `changes`. It becomes a table with further columns, whose AT says where they begin.

use raftduck_model::catalog::ObjectName;
use raftduck_model::time_travel::{CHANGE_COLUMNS, CHANGE_TYPE, POSITION, PastRows, TimeTravel};
use raftduck_model::{Column, Table, TableId};

use crate::ast::{
    Argument, At, AtUnit, BaseTable, Call, Direction, Expr, LiteralKind, Modifier, OrderBy, OrderItem, QualifiedName,
    Select, TableRef,
};
use crate::check::CheckError;
use crate::expression::{leading_name, significant};
use crate::node::{constant, qualified_reference};
use crate::reduce::groups;
use crate::time_travel::{CHANGES, SCHEMA};

pub(super) const FUNCTION: &str = "changes";

pub(super) fn is_call(call: &Call) -> bool {
    call.qualified_name.path.len() == 1 && call.name.eq_ignore_ascii_case(FUNCTION)
}

/// The table that a call names, with the other argument as its AT.
pub(super) fn table_of(call: &Call, offset: Option<usize>) -> Result<BaseTable, CheckError> {
    let read = || {
        let (table, rest) = call.arguments.split_first().filter(|(table, _)| table.name.is_empty())?;
        let (unit, value) = match rest {
            [] => (AtUnit::Version, constant(LiteralKind::Null, "")),
            [Argument { name, expr, .. }] if name.eq_ignore_ascii_case("after") => (AtUnit::Version, expr.unnamed()),
            [Argument { name, expr, .. }] if name.eq_ignore_ascii_case("since") => (AtUnit::Timestamp, expr.unnamed()),
            _ => return None,
        };
        let path = path_of(&table.expr)?;
        let (name, at) = (path.last()?.clone(), Some(At { unit, value, ..At::default() }));
        let qualified_name = QualifiedName { path, ..QualifiedName::default() };
        Some(BaseTable { name, qualified_name, at, ..BaseTable::default() })
    };
    const USAGE: &str =
        "write changes('table'), changes('table', after => position) or changes('table', since => time)";
    read().ok_or_else(|| CheckError::Invalid(USAGE.to_owned(), offset))
}

/// The parts of a name, which may be in a text.
fn path_of(name: &Expr) -> Option<Vec<String>> {
    if name.is_column() {
        return Some(name.column_names().to_vec());
    }
    let text = &name.as_literal().filter(|literal| literal.kind == LiteralKind::String)?.text;
    let tokens = significant(text);
    let whole = leading_name(&tokens).filter(|(_, length)| *length == tokens.len());
    let ObjectName { schema, name } = whole.map_or_else(|| text.as_str().into(), |(name, _)| name);
    Some(schema.into_iter().chain([name]).collect())
}

/// The definition of a table's changes.
pub(super) fn definition(table: &Table, offset: Option<usize>) -> Result<Table, CheckError> {
    if let Some((name, _)) = CHANGE_COLUMNS.iter().find(|(name, _)| table.column(name).is_some()) {
        let why = format!("changes() adds a column {name}, which table {:?} has too: rename it", table.name);
        return Err(CheckError::Invalid(why, offset));
    }
    let rows = PastRows::Changes { after: None, origin: Default::default() };
    let mut changes = Table {
        id: TableId(table.id.0 | CHANGES),
        name: format!("changes of {}", table.id),
        schema: SCHEMA.into(),
        primary_key: Vec::new(),
        constraints: Vec::new(),
        time_travel: Some(TimeTravel { source: table.id, rows }),
        ..table.clone()
    };
    changes.columns.extend(CHANGE_COLUMNS.map(|(name, kind)| Column::new(name, kind)));
    Ok(changes)
}

/// Sorts the rows of a query that reads only changes, unless it sorts or combines them itself. `delete` comes before
/// `insert`, as an UPDATE needs.
pub(super) fn in_commit_order(query: &mut Select, is_start: bool) {
    let is_plain = query.modifiers.iter().all(|modifier| matches!(modifier, Modifier::Limit(_))) && !groups(query);
    if is_plain && query.from.column_aliases().is_empty() && !is_start {
        let item = |column| OrderItem {
            direction: Direction::Ascending,
            expr: qualified_reference(query.from.exposed_name(), column),
            ..OrderItem::default()
        };
        let order = OrderBy { items: [POSITION, CHANGE_TYPE].map(item).into(), ..OrderBy::default() };
        query.modifiers.insert(0, order.into());
    }
}

/// Whether the changes begin with all rows, which have the same position.
pub(super) fn is_start(changes: &TableRef) -> bool {
    changes.at().and_then(|at| at.value.as_literal()).is_some_and(|literal| literal.kind == LiteralKind::Null)
}
