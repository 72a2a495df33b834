//! ALTER TABLE for columns and options: turns a statement into a change of the table's newest version.

use std::sync::Arc;

use raftduck_cluster::catalog::{self, ChangeError};
use raftduck_engine::cast_sql;
use raftduck_model::catalog::{CatalogOp, ObjectKind, ObjectName, QualifiedName, TableChange};
use raftduck_model::ident::quote;
use raftduck_model::meta::{Meta, MetaCommand, MetaError};
use raftduck_model::table::{ColumnChange, Conversion};
use raftduck_model::table_options::OptionChanges;
use raftduck_model::{Column, ColumnType, Feature, Table};
use raftduck_query::{Execution, StatementError};
use raftduck_sql::head::{AlterAction, AlterTable};
use raftduck_sql::token::tokens;
use raftduck_wire::http::DdlAnswer;

use crate::{ddl, definition};

mod attempt;
pub mod evolve;
mod fields;

use attempt::Attempt;
pub use evolve::evolve;

const DONE: &str = "ALTER TABLE";

pub async fn run(work: Execution<'_>, head: &AlterTable) -> Result<DdlAnswer, StatementError> {
    let Execution { control, asked, .. } = work;
    control.view().meta.partition_count().ok_or(StatementError::NotReady)?;
    loop {
        let view = catalog::newest_view(control, asked.deadline).await?;
        let name = view.meta.resolve(ObjectKind::Table, &head.table, &work.search_path());
        work.authorize_definition(&name)?;
        let table = view.meta.table_named(&name);
        if table.is_none() && head.if_exists {
            return ddl::apply(work, Vec::new(), DONE).await;
        }
        if let AlterAction::Add { definition, if_not_exists } = &head.action {
            let column = define(work, &name, definition).await?;
            if column.is_computed() {
                let advice = "add it without the expression, then use ALTER COLUMN … SET DEFAULT for new rows and UPDATE for old ones";
                return Err(StatementError::refused(
                    "a new column's value for the stored rows has to be a constant",
                    advice,
                ));
            }
            let change = TableChange::AddColumn { column, if_not_exists: *if_not_exists };
            return ddl::apply(work, vec![CatalogOp::AlterTable { table: name, change }], DONE).await;
        }
        view.meta.require(Feature::AlterColumns).map_err(refused)?;
        if ddl::request_id(asked).is_some_and(|request| view.meta.requests.contains(request)) {
            // The statement may not fit the table any more. The catalog repeats its first answer.
            return ddl::change(work, MetaCommand::ChangeCatalog { ops: Vec::new() }, DONE).await;
        }
        let table = table.ok_or_else(|| refused(MetaError::NoSuchTable { name: name.to_string() }))?;
        let Some(change) = column_change(work, &view.meta, table, head).await? else {
            return ddl::apply(work, Vec::new(), DONE).await;
        };
        if let Some(answer) = (Attempt { work, view: &view, table }).change(&head.column, change).await? {
            return Ok(answer);
        }
    }
}

pub async fn set_options(
    work: Execution<'_>,
    name: &ObjectName,
    if_exists: bool,
    changes: OptionChanges,
) -> Result<DdlAnswer, StatementError> {
    let meta = work.control.view().meta.clone();
    let table = meta.resolve(ObjectKind::Table, name, &work.search_path());
    work.authorize_definition(&table)?;
    let is_skipped = if_exists && meta.table_named(&table).is_none();
    let op = CatalogOp::AlterTable { table, change: TableChange::SetOptions(changes) };
    ddl::apply(work, if is_skipped { Vec::new() } else { vec![op] }, DONE).await
}

/// None if there is nothing to do.
async fn column_change(
    work: Execution<'_>,
    meta: &Arc<Meta>,
    table: &Table,
    head: &AlterTable,
) -> Result<Option<ColumnChange>, StatementError> {
    let column = match table.require_column(&head.column) {
        Err(_) if head.action == (AlterAction::Drop { if_exists: true }) => return Ok(None),
        found => found.map_err(refused)?.1,
    };
    let cast_to = |kind| ColumnChange::SetType { kind, conversion: Conversion::Cast };
    let name = quote(&column.name);
    Ok(Some(match &head.action {
        AlterAction::Add { .. } => return Ok(None),
        AlterAction::Drop { .. } => ColumnChange::Drop,
        AlterAction::Rename { to } => ColumnChange::Rename { to: to.clone() },
        AlterAction::SetNullable(nullable) => ColumnChange::SetNullable { nullable: *nullable },
        AlterAction::SetDefault(None) => ColumnChange::SetDefault { literal: None, expression: None },
        AlterAction::SetDefault(Some(value)) => {
            let defined =
                define(work, &table.qualified_name(), &format!("{name} {} DEFAULT ({value})", column.kind)).await?;
            ColumnChange::SetDefault { literal: defined.default, expression: defined.default_expression }
        }
        AlterAction::AddField { path, kind, if_not_exists } => {
            cast_to(fields::add(column, path, parse_type(work, column, kind).await?, *if_not_exists)?)
        }
        AlterAction::DropField { path, if_exists } => cast_to(fields::remove(column, path, *if_exists)?),
        AlterAction::SetType { kind, using } => {
            let value = match using {
                Some(using) => bind_using(work, meta, table, using).await?,
                None => name.to_string(),
            };
            let kind = match kind {
                Some(kind) => parse_type(work, column, kind).await?,
                None => parse_type(work, column, &type_of(work, table, &value).await?).await?,
            };
            if work.asked.call.settings.time_zone() != "UTC" && may_depend_on_zone(table, &value, &kind) {
                let advice =
                    "run SET TimeZone = 'UTC' first, and name the zone, as in USING c AT TIME ZONE 'Europe/Berlin'";
                return Err(StatementError::refused("a change of type converts times only in UTC", advice));
            }
            // Text with an offset becomes the same time as in rows that are sent.
            let cast = cast_sql(&value, &kind);
            let reads_offsets = cast != format!("CAST({value} AS {kind})") && (using.is_some() || kind != column.kind);
            match using {
                _ if reads_offsets => ColumnChange::SetType { kind, conversion: Conversion::Using(cast) },
                Some(_) => ColumnChange::SetType { kind, conversion: Conversion::Using(value) },
                None => cast_to(kind),
            }
        }
    }))
}

/// Whether a TIMESTAMPTZ may occur while `value` is computed and cast to `kind`.
fn may_depend_on_zone(table: &Table, value: &str, kind: &ColumnType) -> bool {
    const WORDS: [&str; 7] =
        ["zone", "timezone", "timetz", "timestamptz", "timestamptz_ns", "make_timestamptz", "to_timestamp"];
    let is_zoned = |kind: &ColumnType| kind.to_string().contains("WITH TIME ZONE");
    let names_zoned = |name: String| match table.column(&name) {
        Some((_, column)) if is_zoned(&column.kind) => true,
        _ => WORDS.iter().any(|word| name.eq_ignore_ascii_case(word)),
    };
    let reads_offset = value.contains("%z") || value.contains("%Z") || value.contains("WITH TIME ZONE");
    is_zoned(kind) || reads_offset || tokens(value).iter().filter_map(|token| token.name()).any(names_zoned)
}

/// Has DuckDB parse a column's definition.
async fn define(work: Execution<'_>, table: &QualifiedName, text: &str) -> Result<Column, StatementError> {
    let (Table { columns, checks, primary_key, .. }, _) =
        definition::read(work, table, &format!("CREATE TABLE t ({text})")).await?;
    if !checks.is_empty() || !primary_key.is_empty() {
        return Err(StatementError::refused(
            "adding a constraint is not supported",
            "create a table with it, and copy the rows",
        ));
    }
    let [column] = <[Column; 1]>::try_from(columns)
        .map_err(|_| StatementError::statement("ADD COLUMN takes one column's definition"))?;
    Ok(column)
}

async fn parse_type(work: Execution<'_>, column: &Column, kind: &str) -> Result<ColumnType, StatementError> {
    let defined = define(work, &QualifiedName::main("t"), &format!("{} {kind}", quote(&column.name))).await?;
    if defined != Column::new(&defined.name, defined.kind.clone()) {
        return Err(StatementError::refused("a default or a constraint is not supported here", "give only the type"));
    }
    Ok(defined.kind)
}

async fn type_of(work: Execution<'_>, table: &Table, value: &str) -> Result<String, StatementError> {
    let sql = format!("SELECT {value} FROM t");
    let tables = [Table { name: "t".to_owned(), columns: table.columns.clone(), ..Table::default() }];
    let columns = work.scratch(move |scratch| scratch.result_columns(&sql, &tables)).await??;
    let kind = columns.into_iter().flatten().next().map(|(_, kind)| kind);
    kind.ok_or_else(|| StatementError::statement("the type of the expression is unknown: name one before USING"))
}

/// The expression as stores evaluate it: macros, parameters and the current time are replaced. DuckDB refuses volatile
/// functions, aggregates and subqueries when the new table is tried.
async fn bind_using(
    work: Execution<'_>,
    meta: &Arc<Meta>,
    table: &Table,
    using: &str,
) -> Result<String, StatementError> {
    const ALIAS: &str = " AS converted FROM ";
    let unsupported = |why: &str| {
        let advice = "add a column, fill it with UPDATE, and drop the old one";
        StatementError::refused(format!("this USING is not supported, since {why}"), advice)
    };
    if table.column("columns").is_none() && tokens(using).iter().any(|token| token.is_word("COLUMNS")) {
        return Err(unsupported("it does not name its columns"));
    }
    let select = format!("SELECT ({using}){ALIAS}{}", table.qualified_name().sql());
    let query = work.prepare(&select, meta).await.map_err(|error| error.map_offset(|_| None))?;
    if let Some(reason) = &query.facts.process {
        return Err(unsupported(reason));
    }
    let bound = query.sql.strip_prefix("SELECT ").and_then(|rest| rest.rsplit_once(ALIAS));
    bound.map(|(value, _)| value.to_owned()).ok_or_else(|| unsupported("it is not an expression over one row"))
}

fn refused(error: MetaError) -> StatementError {
    ChangeError::Refused(error).into()
}
