//! ALTER TABLE: turns a statement into changes of the table's newest version.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use raftduck_cluster::catalog::{self, ChangeError};
use raftduck_duckdb::cast_sql;
use raftduck_model::catalog::{CatalogOp, ObjectKind, ObjectName, QualifiedName, TableChange};
use raftduck_model::ident::quote;
use raftduck_model::meta::{Meta, MetaCommand, MetaError};
use raftduck_model::table::{ColumnChange, Conversion, may_depend_on_zone};
use raftduck_model::table_options::OptionChanges;
use raftduck_model::{Column, ColumnType, Feature, Table};
use raftduck_query::{Execution, StatementError};
use raftduck_sql::head::{AlterAction, AlterTable, Alteration};
use raftduck_sql::token::tokens;
use raftduck_wire::http::DdlAnswer;

use crate::enclosing::Enclosing;
use crate::{ddl, definition};

mod attempt;
pub mod evolve;
mod fields;
pub(crate) mod indexes;
pub(crate) mod labels;
mod locked;
mod rebuild;

use attempt::Attempt;
pub use evolve::evolve;
use locked::Locked;

const DONE: &str = "ALTER TABLE";

pub fn run<'a>(work: Execution<'a>, head: &'a AlterTable) -> BoxFuture<'a, Result<DdlAnswer, StatementError>> {
    Box::pin(async move {
        let Execution { control, asked, .. } = work;
        control.view().meta.bucket_count().ok_or(StatementError::NotReady)?;
        let meta = catalog::newest_view(control, asked.deadline).await?.meta.clone();
        let name = meta.resolve(ObjectKind::Table, &head.table, &work.search_path());
        work.authorize_definition(&name)?;
        let mut asked = asked.clone();
        meta.table_named(&name).inspect(|_| asked.call.unguard(name.clone()));
        let work = Execution { asked: &asked, ..work };
        match (meta.table_named(&name), head.alterations.as_slice()) {
            (None, _) if head.if_exists => ddl::apply(work, Vec::new(), DONE).await,
            (table, [Alteration::Column(column, action)]) => match table.filter(|_| meta.has(Feature::Declarations)) {
                Some(table) if needs_lock(work, table, column, action).await? => {
                    in_transaction(work, &head.table, &head.alterations).await
                }
                _ => online(work, &head.table, column, action).await,
            },
            (_, alterations) => in_transaction(work, &head.table, alterations).await,
        }
    })
}

/// Whether the change of a column takes several steps.
async fn needs_lock(
    work: Execution<'_>,
    table: &Table,
    name: &str,
    action: &AlterAction,
) -> Result<bool, StatementError> {
    Ok(match (action, table.column(name)) {
        (AlterAction::Add { definition, .. }, None) => {
            let (column, _, constraints) = definition::read_column(work, table, definition).await?;
            column.is_computed() || !column.nullable && column.default.is_none() || !constraints.is_empty()
        }
        (AlterAction::Rename { cascade, .. }, Some(_)) => *cascade,
        (AlterAction::SetType { .. }, Some(_))
            if work.control.view().meta.materialized_views().any(|view| view.keeps_history_of(table)) =>
        {
            true
        }
        (AlterAction::SetType { kind, .. }, Some((_, column)))
            if column.declared.has_normal_text()
                || column.declared != definition::redeclared(work, column, kind.as_deref()) =>
        {
            true
        }
        (AlterAction::Drop { .. } | AlterAction::SetType { .. }, Some((position, _))) => {
            let change = column_change(work, &work.control.view().meta.clone(), table, name, action).await?;
            let default = &table.columns[position].default;
            let pins_default = matches!((&change, default), (Some(ColumnChange::SetType { kind, .. }), Some(default))
                if may_depend_on_zone(&[], default, kind));
            pins_default
                || change.is_some_and(|it| table.moves_rows(position, &it))
                || !locked::dependents(table, position).is_empty()
        }
        // An earlier attempt under the key may have done it in a transaction.
        (AlterAction::Add { .. } | AlterAction::Drop { .. }, _) => {
            ddl::request_id(work.asked).is_some() && matches!(Enclosing::begin(work).await, Ok(None))
        }
        _ => false,
    })
}

/// In PostgreSQL, each USING reads the old row. Here, it would read what the changes before it have left.
fn check_conversions(alterations: &[Alteration]) -> Result<(), StatementError> {
    let mut converted = BTreeSet::new();
    for alteration in alterations {
        let Alteration::Column(column, AlterAction::SetType { using, .. }) = alteration else { continue };
        let mut names = tokens(using.as_deref().unwrap_or_default()).into_iter().filter_map(|token| token.name());
        if let Some(name) = names.find(|name| converted.contains(&name.to_ascii_lowercase())) {
            let what = format!("USING cannot read {name:?} after the statement has converted it");
            return Err(StatementError::refused(what, "change the order, or use several statements"));
        }
        converted.insert(column.to_ascii_lowercase());
    }
    Ok(())
}

/// Makes all changes or none, while the table is locked.
fn in_transaction<'a>(
    work: Execution<'a>,
    name: &'a ObjectName,
    alterations: &'a [Alteration],
) -> BoxFuture<'a, Result<DdlAnswer, StatementError>> {
    Box::pin(async move {
        check_conversions(alterations)?;
        if let Some(enclosing) = Enclosing::begin(work).await? {
            let locked = Locked { work: enclosing.work(), transaction: &enclosing.transaction, name };
            let altered = async {
                ddl::lock(locked.work, std::slice::from_ref(name)).await?;
                for alteration in alterations {
                    locked.apply(alteration).await?;
                }
                Ok(())
            };
            let outcome = altered.await;
            enclosing.end(outcome).await?;
        }
        let meta = work.control.view().meta.clone();
        let table = meta.find_table(name, &work.search_path()).map(|table| ddl::table_info(table, &meta));
        Ok(DdlAnswer { table, ..ddl::apply(work, Vec::new(), DONE).await? })
    })
}

/// Changes one column in one step, while the table takes rows.
fn online<'a>(
    work: Execution<'a>,
    table: &'a ObjectName,
    column: &'a str,
    action: &'a AlterAction,
) -> BoxFuture<'a, Result<DdlAnswer, StatementError>> {
    Box::pin(change_column(work, table, column, action))
}

async fn change_column(
    work: Execution<'_>,
    table: &ObjectName,
    column: &str,
    action: &AlterAction,
) -> Result<DdlAnswer, StatementError> {
    let Execution { control, asked, .. } = work;
    loop {
        let view = catalog::newest_view(control, asked.deadline).await?;
        let name = view.meta.resolve(ObjectKind::Table, table, &work.search_path());
        work.authorize_definition(&name)?;
        let table = view.meta.table_named(&name);
        if let AlterAction::Add { definition, if_not_exists } = action {
            let column = match table.and_then(|table| table.column(column)) {
                // The catalog says that it exists.
                Some((_, existing)) => Column::new(column, existing.kind.clone()),
                None => define(work, &name, definition).await?,
            };
            if column.is_computed() {
                let advice = "add it without the expression, then use ALTER COLUMN … SET DEFAULT for new rows and UPDATE for old ones";
                return Err(StatementError::refused(
                    "a new column's value for the stored rows has to be a constant",
                    advice,
                ));
            }
            definition::note_lengths(work, column.declared.type_name.iter());
            let change = TableChange::AddColumn { column, if_not_exists: *if_not_exists };
            return ddl::apply(work, vec![CatalogOp::AlterTable { table: name, change }], DONE).await;
        }
        view.meta.require(Feature::AlterColumns).map_err(refused)?;
        if ddl::request_id(asked).is_some_and(|request| view.meta.requests.contains(request)) {
            // The statement may not fit the table any more. The catalog repeats its first answer.
            return ddl::change(work, MetaCommand::ChangeCatalog { ops: Vec::new() }, DONE).await;
        }
        let table = table.ok_or_else(|| refused(MetaError::NoSuchTable { name: name.to_string() }))?;
        let Some(change) = column_change(work, &view.meta, table, column, action).await? else {
            return ddl::apply(work, Vec::new(), DONE).await;
        };
        if let Some(answer) = (Attempt { work, view: &view, table }).change(column, change).await? {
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
    ddl::check_location(work, &changes)?;
    let is_skipped = if_exists && meta.table_named(&table).is_none();
    let op = CatalogOp::AlterTable { table, change: TableChange::SetOptions(changes) };
    ddl::apply(work, if is_skipped { Vec::new() } else { vec![op] }, DONE).await
}

/// None if there is nothing to do.
async fn column_change(
    work: Execution<'_>,
    meta: &Arc<Meta>,
    table: &Table,
    name: &str,
    action: &AlterAction,
) -> Result<Option<ColumnChange>, StatementError> {
    let column = match table.require_column(name) {
        Err(_) if *action == (AlterAction::Drop { if_exists: true }) => return Ok(None),
        found => found.map_err(refused)?.1,
    };
    let cast_to = |kind| ColumnChange::SetType { kind, conversion: Conversion::Cast };
    let name = quote(&column.name);
    Ok(Some(match action {
        AlterAction::Add { .. } => return Ok(None),
        AlterAction::Drop { .. } => ColumnChange::Drop,
        AlterAction::Rename { to, .. } => ColumnChange::Rename { to: to.clone() },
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
            if using.is_some() {
                meta.check_conversion(table, &column.name)?;
            }
            let value = match using {
                Some(using) => bind_using(work, meta, table, using).await?,
                None => name.to_string(),
            };
            let kind = match kind {
                Some(kind) => parse_type(work, column, kind).await?,
                None => parse_type(work, column, &type_of(work, table, &value).await?).await?,
            };
            if work.asked.call.settings.time_zone() != "UTC" && may_depend_on_zone(&table.columns, &value, &kind) {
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

/// Has DuckDB parse a column's definition.
async fn define(work: Execution<'_>, table: &QualifiedName, text: &str) -> Result<Column, StatementError> {
    let empty = Table { schema: table.schema.clone(), name: table.name.clone(), ..Table::default() };
    let (column, _, constraints) = definition::read_column(work, &empty, text).await?;
    if !constraints.is_empty() {
        return Err(StatementError::refused("adding a constraint is not supported here", "use ADD CONSTRAINT"));
    }
    Ok(column)
}

async fn parse_type(work: Execution<'_>, column: &Column, kind: &str) -> Result<ColumnType, StatementError> {
    let defined = define(work, &QualifiedName::main("t"), &format!("{} {kind}", quote(&column.name))).await?;
    if !definition::is_only_type(&defined) {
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
