//! Turns the clauses for constraints and indexes into those of a table.

use raftduck_model::Feature;
use raftduck_model::catalog::ObjectKind;
use raftduck_model::ident::{mentions, quote};
use raftduck_model::table::{Constraint, ConstraintKind, ForeignKey, Index, IndexKey};
use raftduck_model::{ColumnId, ColumnType, Table};
use raftduck_query::{Execution, StatementError};
use raftduck_sql::constraints::{self, default_name, template};
use raftduck_sql::head::{ClauseKind, ConstraintClause};

pub(crate) const NO_INDEX: &str =
    "no index is built: every column has the minimum and maximum of each row group instead";

/// The expression of a check has to be as DuckDB prints it.
pub(crate) fn resolve(
    work: Execution<'_>,
    table: &Table,
    clause: &ConstraintClause,
) -> Result<Constraint, StatementError> {
    let (mut columns, notices) = (column_ids(table, &clause.columns)?, &work.asked.call.notices);
    let mut expression = |sql: &str| template(sql, table, &mut columns);
    let kind = match &clause.kind {
        ClauseKind::PrimaryKey => ConstraintKind::PrimaryKey,
        ClauseKind::Unique => ConstraintKind::Unique,
        ClauseKind::Check(sql) => ConstraintKind::Check(expression(sql)),
        ClauseKind::Index(index) => {
            let key = |key: &IndexKey| IndexKey { expression: expression(&key.expression), ..key.clone() };
            let keys = index.keys.iter().map(key).collect();
            ConstraintKind::Index(Index {
                keys,
                predicate: index.predicate.as_deref().map(expression),
                ..index.clone()
            })
        }
        ClauseKind::References { table: name, columns } => {
            let (meta, path) = (work.control.view().meta.clone(), work.search_path());
            let is_own =
                meta.place(name, &path) == table.qualified_name() || name.schema.is_none() && name.name == table.name;
            let target = if is_own { Some(table) } else { meta.find_table(name, &path) };
            let full = target.map_or_else(|| meta.resolve(ObjectKind::Table, name, &path), Table::qualified_name);
            let columns = match target {
                Some(target) => referenced_columns(target, columns)?,
                // A dump may create it later.
                None if clause.options.contains(&"NOT ENFORCED") => columns.clone(),
                None => return Err(StatementError::NoSuchTable { name: name.to_string(), offset: None }),
            };
            if columns.len() != clause.columns.len() {
                return Err(StatementError::of_class("42830", "a foreign key has as many columns as it refers to"));
            }
            let options = clause.options.iter().filter(|it| !it.starts_with("NOT ")).map(|it| (*it).to_owned());
            ConstraintKind::ForeignKey(ForeignKey { table: full, columns, options: options.collect() })
        }
    };
    let name = match &clause.name {
        Some(name) => name.clone(),
        None => default_name(table, &columns, &kind, &constraints::of(table)),
    };
    let constraint = Constraint { name, columns, kind };
    let Constraint { name, kind, .. } = &constraint;
    match kind {
        ConstraintKind::Index(_) if !work.control.view().meta.has(Feature::Indexes) => notices.add(NO_INDEX),
        ConstraintKind::Index(_) if !is_built(&constraint, table) => notices.add(format!(
            "index {name:?} speeds up no query: it needs integers, texts, UUIDs, dates or fields of a JSON column"
        )),
        ConstraintKind::ForeignKey(_) if clause.options.contains(&"NOT ENFORCED") => {}
        ConstraintKind::ForeignKey(_) => {
            notices.warn(format!("foreign key {name:?} is recorded as NOT ENFORCED: it checks and changes no rows"));
        }
        _ if clause.options.iter().any(|option| option.contains("DEFER")) => {
            notices.warn(format!("DEFERRABLE has no effect: {name:?} is checked by each statement"));
        }
        _ => {}
    }
    Ok(constraint)
}

/// Only stores parse expressions, so this may take one for useful that is not.
fn is_built(index: &Constraint, table: &Table) -> bool {
    let is_of = |kind| index.positions(table).into_iter().any(|position| table.columns[position].kind == kind);
    let is_kept = |key: &IndexKey| {
        let reads_json = key.expression.contains("->") || mentions(&key.expression, "json_extract");
        is_of(if reads_json { ColumnType::Json } else { ColumnType::Varchar })
    };
    !index.indexed_keys(table).is_empty() || raftduck_sql::expression_keys(index).any(is_kept)
}

fn referenced_columns(target: &Table, named: &[String]) -> Result<Vec<String>, StatementError> {
    let ids = if named.is_empty() { target.primary_key.clone() } else { column_ids(target, named)? };
    Ok(constraints::names(target, &ids).into_iter().map(str::to_owned).collect())
}

fn column_ids(table: &Table, names: &[String]) -> Result<Vec<ColumnId>, StatementError> {
    let mut ids = Vec::new();
    for name in names {
        let id = table.column_id(table.require_column(name)?.0);
        if ids.contains(&id) {
            return Err(StatementError::of_class("42701", format!("column {name:?} is named twice")));
        }
        ids.push(id);
    }
    Ok(ids)
}

/// The clause as a part of a CREATE TABLE, if DuckDB has to read it.
pub(super) fn for_duckdb(clause: &ConstraintClause) -> Option<String> {
    match &clause.kind {
        ClauseKind::Check(sql) => Some(format!("CHECK ({sql}\n)")),
        ClauseKind::PrimaryKey => {
            Some(format!("PRIMARY KEY ({})", clause.columns.iter().map(|it| quote(it)).collect::<Vec<_>>().join(", ")))
        }
        _ => None,
    }
}

/// The clause for a copy of a constraint in another table. None for a foreign key, which LIKE does not copy.
pub(super) fn copied(constraint: &Constraint, table: &Table) -> Option<ConstraintClause> {
    let printer = constraints::Printer::new(constraint, table);
    let names = || constraints::names(table, &constraint.columns).into_iter().map(str::to_owned).collect();
    let (name, columns, kind) = match &constraint.kind {
        ConstraintKind::PrimaryKey => (None, names(), ClauseKind::PrimaryKey),
        ConstraintKind::Unique => (None, names(), ClauseKind::Unique),
        ConstraintKind::Check(_) => {
            (Some(constraint.name.clone()), Vec::new(), ClauseKind::Check(printer.condition()?))
        }
        ConstraintKind::Index(index) => {
            let keys =
                index.keys.iter().zip(printer.keys()).map(|(key, expression)| IndexKey { expression, ..key.clone() });
            let index = Index { keys: keys.collect(), predicate: printer.condition(), ..index.clone() };
            (None, Vec::new(), ClauseKind::Index(index))
        }
        ConstraintKind::ForeignKey(_) => return None,
    };
    Some(ConstraintClause { name, columns, kind, options: Vec::new() })
}
