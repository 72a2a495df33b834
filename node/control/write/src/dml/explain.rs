//! Describes what a statement would write where, and the query that finds its rows.
//!
//! It makes the statement's own checks, but begins no transaction, takes no lock and draws from no sequence.

use std::sync::Arc;

use arrow::array::{AsArray, RecordBatch};
use futures::future::BoxFuture;
use raftduck_cluster::view::ClusterView;
use raftduck_model::access::{Access, AccessError};
use raftduck_model::catalog::{ObjectKind, ObjectName};
use raftduck_model::meta::Meta;
use raftduck_model::{OnConflict, Table};
use raftduck_query::gather::for_each_batch;
use raftduck_query::prepare::spliced::SplicedSql;
use raftduck_query::{Execution, StatementError, StatementRequest, offset_of};
use raftduck_sql::head::{CreateTable, Existing};
use raftduck_sql::{Change, Explain, Insert, ParsedStatement};
use raftduck_wire::http::Partial;

use super::change::search::Search;
use super::columns::{casts_around, positions};
use super::insert_select::InsertSelect;
use super::insert_select::delegation::HEAD_START;
use super::load::Conflicts;
use super::permit::{Permit, sees_all};
use super::upsert::Insertion;
use super::{changed_table, insert};

const HIDDEN_ROWS: &str = "to use EXPLAIN: the plan would show rows that are hidden";

pub struct WritePlan {
    /// A line is indented by two spaces for each line that it belongs to.
    pub lines: Vec<String>,
    /// Whether the caller may see the queries that the write runs. Some are made from stored values.
    pub may_be_traced: bool,
}

/// The plan of the request's statement.
pub fn plan(work: Execution<'_>, explain: Explain) -> BoxFuture<'_, Result<WritePlan, StatementError>> {
    Box::pin(async move {
        match &*work.asked.head {
            ParsedStatement::InsertValues(head) => of_insert(work, head, true).await,
            ParsedStatement::InsertSelect(head) => of_insert(work, head, false).await,
            ParsedStatement::Change(head) => of_change(work, head).await,
            ParsedStatement::Truncate { tables, restarts_identity } => {
                of_truncate(work, tables, *restarts_identity).await
            }
            ParsedStatement::CreateTableAs(head) => of_create(work, head, explain).await,
            _ => Err(StatementError::Internal("the statement has no plan for a write".to_owned())),
        }
    })
}

/// Refuses to explain a query whose rows policies restrict. Other errors are left to its planning.
pub async fn check_unguarded(work: Execution<'_>, query: &str, catalog: &Arc<Meta>) -> Result<(), StatementError> {
    let is_guarded = Box::pin(work.parse(query, catalog)).await.is_ok_and(|parsed| parsed.is_guarded());
    Ok(AccessError::unless(!is_guarded, || HIDDEN_ROWS.to_owned())?)
}

fn check_unrestricted(permit: Permit) -> Result<(), AccessError> {
    AccessError::unless(!permit.is_restricted(), || HIDDEN_ROWS.to_owned())
}

async fn of_insert(work: Execution<'_>, head: &Insert, has_values: bool) -> Result<WritePlan, StatementError> {
    let meta = work.control.view().meta.clone();
    let table = insert::target(work, &meta, head)?;
    let asked = if head.is_plain() { work.asked.clone() } else { work.asked.for_part(&head.rows) };
    let query = InsertSelect { work: Execution { asked: &asked, ..work }, query: &head.rows };
    let given =
        if has_values { positions(&table, head.columns.as_deref())? } else { query.positions(&table, head).await? };
    let insertion = Insertion::check(work, head, &table, given).await?;
    check_unrestricted(insertion.permit)?;
    let (rows, (route, query_lines)) = if has_values {
        let count = insert::count_rows(query.work, head, &table).await;
        let count = count.map_err(|error| error.shifted(offset_of(&asked.sql, &head.rows)))?;
        (if count == 1 { "1 row".to_owned() } else { format!("{count} rows") }, (new_rows(&table), Vec::new()))
    } else {
        let is_returned = insertion.returning.is_wanted();
        ("the query's rows".to_owned(), queried_rows(&query, &table, &insertion.positions, is_returned).await?)
    };
    let mut lines = vec![format!("Insert: {rows} into {}", table.qualified_name())];
    lines.extend(route);
    let taken = match insertion.conflicts {
        Conflicts::AtApply(_) if table.primary_key.is_empty() => None,
        Conflicts::AtApply(OnConflict::Fail | OnConflict::Probe) => {
            Some("the partitions refuse a primary key that is taken")
        }
        Conflicts::AtApply(OnConflict::Ignore) => Some("the partitions leave out a row whose primary key is taken"),
        Conflicts::AtApply(OnConflict::Replace) => Some("the partitions replace a row that has the same primary key"),
        Conflicts::Resolved(_) => Some("for ON CONFLICT, the gateway first reads the rows that have the same keys"),
    };
    lines.extend(taken.map(|taken| format!("  {taken}")));
    lines.extend(query_lines);
    Ok(WritePlan { lines, may_be_traced: head.conflict.is_none() || sees_all(work, &table) })
}

async fn of_create(work: Execution<'_>, head: &CreateTable, explain: Explain) -> Result<WritePlan, StatementError> {
    let meta = work.control.view().meta.clone();
    let name = meta.place(&head.name, &work.search_path());
    work.authorize_creation(&name)?;
    let exists = meta.table_named(&name).is_some();
    let first = match head.existing {
        Existing::Keep if exists => {
            let lines = vec![format!("Create: nothing, because table {name} exists")];
            return Ok(WritePlan { lines, may_be_traced: true });
        }
        Existing::Replace if exists => {
            work.authorize_owner(ObjectKind::Table, &name, Access::check_drop)?;
            format!("Create: table {name} with the query's rows, in place of the present one")
        }
        _ => {
            // A temporary schema is made with its first table. And a statement that runs may be a retry under its key.
            let is_schema_pending = name.schema.is_temporary() && !meta.has_schema(&name.schema);
            if explain == Explain::Plan && !is_schema_pending {
                meta.check_vacant(ObjectKind::Table, &name)?;
            }
            format!("Create: table {name} with the query's rows")
        }
    };
    let query = InsertSelect { work, query: &head.sql };
    let table = query.new_table(head, &name).await?;
    let all = Vec::from_iter(0..table.columns.len());
    let (route, query_lines) = queried_rows(&query, &table, &all, false).await?;
    Ok(WritePlan { lines: [vec![first], route, query_lines].concat(), may_be_traced: true })
}

async fn of_change(work: Execution<'_>, head: &Change) -> Result<WritePlan, StatementError> {
    let (view, table) = changed_table(work, head)?;
    let permit = Box::pin(Permit::of_change(work, head, &table)).await?;
    check_unrestricted(permit)?;
    let search = Search { permit, ..Search::new(work, head, &view, &table) };
    let is_returned = Box::pin(search.returning()).await?.is_wanted();
    let is_by_row = search.analyse().await?.is_by_row;
    let name = table.qualified_name();
    let first = match (&head.merge, &head.set) {
        _ if head.is_truncate => format!("Truncate: all rows of {name}"),
        (Some(_), _) => format!("Merge: the query's rows into {name}"),
        (None, Some(_)) => format!("Update: the rows of {name} that the query finds"),
        (None, None) => format!("Delete: the rows of {name} that the query finds"),
    };
    let mut lines = vec![first];
    if search.deletes() {
        lines.push("  the gateway sends each partition the ids of its rows".to_owned());
        if search.may_delete_spans(is_by_row && !is_returned) {
            lines.push("  if there are many, those that arrived together go as spans, without their ids".to_owned());
        }
    } else {
        lines.push("  the gateway sends each partition the ids of its old rows, and the new rows".to_owned());
        if head.merge.is_none() && search.may_move_rows() {
            lines.push("  rows that get other keys may be deleted first, and inserted afterwards".to_owned());
        }
        lines.extend(gateway_checks(&table, search.may_move_rows()));
    }
    let sql = search.query(None, false).await?;
    let asked = search.request_for(&sql, None);
    lines.extend(query_plan(Execution { asked: &asked, ..work }, search.view_now(), &sql).await?);
    Ok(WritePlan { lines, may_be_traced: sees_all(work, &table) })
}

async fn of_truncate(work: Execution<'_>, tables: &[ObjectName], restarts: bool) -> Result<WritePlan, StatementError> {
    let mut all = WritePlan { lines: Vec::new(), may_be_traced: true };
    for name in tables {
        let asked = work.asked.for_statement(format!("TRUNCATE {}", name.sql()))?;
        let own = plan(Execution { asked: &asked, ..work }, Explain::Plan).await?;
        all.lines.extend(own.lines);
        all.may_be_traced &= own.may_be_traced;
    }
    all.lines.extend(restarts.then(|| "Restart: the sequences that their columns own".to_owned()));
    Ok(all)
}

/// The way of new rows through the gateway into a table.
fn new_rows(table: &Table) -> Vec<String> {
    std::iter::once(format!("  the gateway sends {}", routing(table))).chain(gateway_checks(table, true)).collect()
}

fn routing(table: &Table) -> String {
    match table.key_column() {
        Some(key) => format!("each row to the partition of its {}", key.name),
        None if table.is_replicated() => "the rows to the partition that every store has".to_owned(),
        None => "the rows in batches to any partitions".to_owned(),
    }
}

/// The way of a query's rows into a table, and the plan of that query.
async fn queried_rows(
    query: &InsertSelect<'_>,
    table: &Table,
    positions: &[usize],
    is_returned: bool,
) -> Result<(Vec<String>, Vec<String>), StatementError> {
    // This also checks the query, and whether its plan may be shown.
    let usual = inserted_query(query, table, positions).await?;
    let delegated = if is_returned { None } else { query.delegated(table, positions).await };
    let Some(delegated) = delegated else { return Ok((new_rows(table), usual)) };
    let route = vec![
        format!("  the workers that run the query send {}", routing(table)),
        format!(
            "  the gateway does so instead if it has all rows within {} ms, or a worker fails",
            HEAD_START.as_millis()
        ),
    ];
    Ok((route, delegated.lines().iter().map(|line| format!("  {line}")).collect()))
}

fn gateway_checks(table: &Table, has_new_keys: bool) -> Vec<String> {
    let checks = [
        (table.has_expressions(), "  the gateway evaluates the table's defaults, generated columns and checks"),
        (
            has_new_keys && table.has_unique_constraints(),
            "  the gateway locks the UNIQUE keys, and looks for duplicates",
        ),
    ];
    checks.into_iter().filter(|(applies, _)| *applies).map(|(_, line)| line.to_owned()).collect()
}

/// The plan of a query whose columns go to those at `positions`.
async fn inserted_query(
    query: &InsertSelect<'_>,
    table: &Table,
    positions: &[usize],
) -> Result<Vec<String>, StatementError> {
    let (work, text) = (query.work, query.query);
    let (before, after) = casts_around(table, positions, work.asked.column_cast());
    let mut sql = SplicedSql::default();
    sql.push(&before).push_user(text, &(0..text.len())).push(&after);
    let lines = query_plan(work, work.view_for(&sql.text), &sql).await;
    lines.map_err(|error| error.shifted(offset_of(&work.asked.sql, text)))
}

/// The lines of a query's plan, as a part of the write's.
async fn query_plan(
    work: Execution<'_>,
    view: Arc<ClusterView>,
    sql: &SplicedSql,
) -> Result<Vec<String>, StatementError> {
    check_unguarded(work, &sql.text, &view.meta).await?;
    let asked = StatementRequest { partial: Partial::Deny, max_rows: None, ..work.asked.clone() };
    let planned = Box::pin(Execution { asked: &asked, ..work }.select(view, &sql.text, Some(Explain::Plan)));
    let answer = asked.in_time(planned).await?.map_err(|error| error.map_offset(|offset| sql.user_offset(offset)))?;
    let mut lines = Vec::new();
    let indent = |batch: RecordBatch| {
        let texts = batch.columns().first().and_then(|column| column.as_string_opt::<i32>());
        let texts = texts.ok_or_else(|| StatementError::Internal("a plan has no text".to_owned()))?;
        lines.extend(texts.iter().flatten().map(|line| format!("  {line}")));
        Ok(())
    };
    for_each_batch(&asked, answer.pieces, indent).await?;
    Ok(lines)
}
