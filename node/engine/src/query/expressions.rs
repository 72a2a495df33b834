//! Has a query read the stored values of indexed expressions.

use std::cell::LazyCell;

use raftduck_duckdb::QueryError;
use raftduck_duckdb::instance::Connector;
use raftduck_duckdb::sql::{check_one_select, quoted, unparse};
use raftduck_duckdb::time_zone::{in_time_zone, zone_of};
use raftduck_model::Table;
use raftduck_model::indexed_expression::{ExtendedTable, IndexedExpression, IndexedTable};

use super::lookup::MAX_SQL_BYTES;
use super::spec::QuerySpec;
use crate::expression_columns::ExpressionColumn;
use crate::store::shared::Shared;

/// The result stays the same, even if the store drops such a column before the query begins.
pub(super) fn rewrite(shared: &Shared, connector: &Connector, spec: &mut QuerySpec) {
    let tables = Vec::from_iter(spec.tables.iter().filter_map(|table| indexed(shared, table)));
    if tables.is_empty() || spec.sql.len() > MAX_SQL_BYTES {
        return;
    }
    let connection = LazyCell::new(|| connector.connect().ok());
    let parse = |sql: &str| check_one_select(connection.as_ref()?, sql).ok();
    let unparse = |tree: &str| unparse(connection.as_ref()?, tree).ok();
    let Some(query) = (shared.options.read_expressions)(&spec.sql, &tables, &parse, &unparse) else { return };
    spec.sql = in_time_zone(&query.sql, zone_of(&spec.sql).unwrap_or("UTC"));
    for ExtendedTable { table, columns } in query.tables {
        spec.expressions.insert(table.name.clone(), columns);
        spec.tables.push(table);
    }
}

/// DuckDB names the column of a value that it cannot cast.
pub(super) fn hide_columns(error: QueryError, spec: &QuerySpec) -> QueryError {
    let QueryError::Statement(text) = error else { return error };
    // A later name may begin with an earlier one.
    let mentions =
        spec.expressions.values().flatten().rev().map(|(name, _)| format!(" when casting from source column {name}"));
    QueryError::Statement(mentions.fold(text, |text, mention| text.replace(&mention, "")))
}

fn indexed<'a>(shared: &Shared, table: &'a Table) -> Option<IndexedTable<'a>> {
    let stored =
        Some(shared.schemas.expressions(table.id)).filter(|it| !it.0.is_empty() && table.time_travel.is_none())?;
    let mut expressions = shared.indexes.wanted.lock().get(&table.id)?.expressions.clone();
    expressions.retain(|expression| stored.0.contains(&ExpressionColumn::of(expression)));
    Some((table, expressions))
}

/// The SELECT lists of the expressions that a view has after its table's columns.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct ViewExpressions {
    /// Over these columns.
    pub computed: Vec<String>,
    /// None unless the physical table has all of them.
    pub stored: Option<StoredValues>,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct StoredValues {
    pub values: Vec<String>,
    /// The rows that have a value in this column have the others too.
    pub newest: String,
}

impl ViewExpressions {
    pub(super) fn current(shared: &Shared, spec: &QuerySpec, table: &Table) -> Option<Self> {
        let columns = spec.expressions.get(&table.name)?;
        let computed = |(name, expression): &(String, IndexedExpression)| {
            let source = &table.columns[table.position_of(expression.column)?].name;
            Some(format!("{} AS {name}", expression.sql(&quoted(source))))
        };
        let (mut values, mut newest, present) = (Vec::new(), None, shared.schemas.expressions(table.id).0);
        for (name, expression) in columns {
            let column = ExpressionColumn::of(expression);
            if let Some(position) = present.iter().position(|own| *own == column) {
                values.push(format!("{}.value AS {name}", column.name()));
                newest = newest.max(Some(position));
            }
        }
        let newest = newest.filter(|_| values.len() == columns.len() && shared.schemas.as_stored(table).is_some());
        let stored = newest.map(|newest| StoredValues { values, newest: present[newest].name() });
        Some(Self { computed: columns.iter().map(computed).collect::<Option<_>>()?, stored })
    }
}
