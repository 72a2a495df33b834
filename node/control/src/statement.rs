//! Passes a statement to the crate that runs its kind, with a catalog that is new enough for it.

use std::borrow::Cow;

use futures::future::BoxFuture;
use raftduck_cluster::catalog;
use raftduck_cluster::control::Control;
use raftduck_legacy::WritePath;
use raftduck_maintenance::views;
use raftduck_model::catalog::Definition;
use raftduck_query::{
    Execution, StatementError, StatementOutcome, StatementRequest, Statements, offset_of, required_role, show,
    system_tables,
};
use raftduck_request::caller::Role;
use raftduck_request::meter::Stage;
use raftduck_sql::head::{CatalogStatement, CopyStatement};
use raftduck_sql::{Insert, ParsedStatement};
use raftduck_wire::http::Consistency;
use raftduck_write::computed::next_values::select_next_values;
use raftduck_write::dml::explain::check_unguarded;
use raftduck_write::{alter, ddl, definition};
use tokio::time::timeout_at;

mod describe;
mod explain;

pub use describe::Description;
pub(crate) use describe::describe;

/// Runs one statement. Its catalog has every change that was acknowledged before: it begins with the catalog that this
/// gateway has, and asks the partitions' leaders if that may be too old.
///
/// # Errors
/// See [`StatementError`]. After [`StatementError::Write`], some rows may have been written. After
/// [`StatementError::Change`] with an unknown outcome, the catalog may have been changed. After any other error,
/// nothing has been changed.
pub(crate) fn run<'a>(
    control: &'a Control,
    statements: &'a Statements,
    asked: &'a StatementRequest,
) -> BoxFuture<'a, Result<StatementOutcome, StatementError>> {
    // The future's own type nests too deeply for its callers to compile.
    Box::pin(run_in_turn(Execution { statements, control, asked }))
}

async fn run_in_turn(work: Execution<'_>) -> Result<StatementOutcome, StatementError> {
    let Execution { control, asked, .. } = work;
    let reply = async {
        let before = (required_role(&asked.head) == Role::Admin).then(|| control.view().meta.clone());
        let outcome = run_with_current_catalog(work).await.map_err(|error| error.with_offset_in(&asked.sql));
        before.inspect(|before| views::warn_of_broken_views(work, before));
        outcome
    };
    let Some(turn) = take_turn(work).await? else { return reply.await };
    Ok(match reply.await? {
        StatementOutcome::Answer(answer) => StatementOutcome::Answer(answer.with_guard(turn)),
        reply => reply,
    })
}

/// None if the token may run any number of statements at once.
pub(crate) async fn take_turn(work: Execution<'_>) -> Result<Option<impl Send + use<>>, StatementError> {
    let Execution { statements, asked, .. } = work;
    let Some(most) = asked.call.bounds.statements else { return Ok(None) };
    asked.call.meter.enter(Stage::Queue);
    let turn = timeout_at(asked.deadline, statements.caller_limits.take(asked.call.caller, most.get()));
    asked.unless_cancelled(turn).await?.map(Some).map_err(|_| StatementError::NoTurn { most: most.get() })
}

async fn run_with_current_catalog(work: Execution<'_>) -> Result<StatementOutcome, StatementError> {
    let Execution { control, asked, .. } = work;
    work.check_temporary_schema().await?;
    let needs_newest_catalog = match &*asked.head {
        ParsedStatement::CreateTable(head) if head.names_other_tables() => true,
        // The meta group checks these against the newest catalog.
        ParsedStatement::CreateTable(_)
        | ParsedStatement::Catalog(CatalogStatement::Drop { .. })
        | ParsedStatement::AlterTable(_)
            if !work.depends_on_names() && control.actor.is_none() =>
        {
            return catalog::with_current_catalog(control, asked.deadline, true, StatementError::staleness, || {
                attempt(work)
            })
            .await;
        }
        // A gateway that knows of no cluster has no catalog, not an old one.
        ParsedStatement::Select { .. } | ParsedStatement::ShowTables { .. } | ParsedStatement::Describe { .. }
            if asked.consistency == Consistency::Stale && control.view().meta.bucket_count().is_some() =>
        {
            return attempt(work).await;
        }
        // The result of these, or the columns that they write to, depend on the catalog alone. No store would
        // notice that it is out of date.
        ParsedStatement::ShowTables { .. }
        | ParsedStatement::Describe { .. }
        | ParsedStatement::CreateTable(_)
        | ParsedStatement::AlterTable(_)
        | ParsedStatement::AlterOptions { .. }
        | ParsedStatement::Catalog(_)
        | ParsedStatement::Access(_)
        | ParsedStatement::CreateSequence { .. }
        | ParsedStatement::CreateType { .. }
        | ParsedStatement::CreateTableAs(_)
        | ParsedStatement::CreateMaterializedView(_)
        | ParsedStatement::Refresh { .. }
        | ParsedStatement::WithWrites(_)
        | ParsedStatement::ExplainWrite(_)
        | ParsedStatement::Truncate { .. }
        | ParsedStatement::Copy(_)
        | ParsedStatement::InsertValues(Insert { columns: None, .. })
        | ParsedStatement::InsertSelect(Insert { columns: None, .. }) => true,
        ParsedStatement::InsertValues(head) | ParsedStatement::InsertSelect(head) if !head.is_plain() => true,
        ParsedStatement::Select { text, .. } if system_tables::may_name_catalog(text) => true,
        ParsedStatement::Select { .. }
        | ParsedStatement::InsertValues(_)
        | ParsedStatement::InsertSelect(_)
        | ParsedStatement::Change(_) => work.depends_on_names(),
    };
    if needs_newest_catalog {
        control.view().meta.bucket_count().ok_or(StatementError::NotReady)?;
        catalog::newest_view(control, asked.deadline).await?;
    }
    catalog::with_current_catalog(control, asked.deadline, needs_newest_catalog, StatementError::staleness, || {
        attempt(work)
    })
    .await
}

/// Waits for the statement's table, and then runs it with the catalog that this gateway has.
async fn attempt(work: Execution<'_>) -> Result<StatementOutcome, StatementError> {
    let asked = match work.asked.head.executed() {
        // These write nothing, or to tables that they make in several steps.
        ParsedStatement::Select { .. }
        | ParsedStatement::ShowTables { .. }
        | ParsedStatement::Describe { .. }
        | ParsedStatement::ExplainWrite(_)
        | ParsedStatement::Copy(CopyStatement::To { .. })
        | ParsedStatement::CreateTableAs(_)
        | ParsedStatement::CreateMaterializedView(_)
        | ParsedStatement::Refresh { .. } => Cow::Borrowed(work.asked),
        _ => work.begin_attempt().await?,
    };
    dispatch(Execution { asked: &asked, ..work }).await
}

async fn dispatch(work: Execution<'_>) -> Result<StatementOutcome, StatementError> {
    let Execution { control, asked, .. } = work;
    asked.call.meter.enter(Stage::Parse);
    // Writes have deadlines of their own, and their errors say what was written. Queries just end at the deadline.
    // Large futures are boxed, since each small INSERT would copy their bytes.
    match ParsedStatement::clone(&asked.head) {
        ParsedStatement::CreateTable(head) => ddl::create(work, head).await.map(StatementOutcome::Done),
        ParsedStatement::CreateSequence { name, sequence, existing } => {
            Box::pin(ddl::create_object(work, &name, Definition::Sequence(sequence), existing))
                .await
                .map(StatementOutcome::Done)
        }
        ParsedStatement::CreateType { name, sql, domain, existing } => {
            let definition = Box::pin(definition::named_type(work, &name, &sql, domain)).await?;
            Box::pin(ddl::create_object(work, &name, definition, existing)).await.map(StatementOutcome::Done)
        }
        ParsedStatement::Catalog(head) => ddl::objects::run(work, head).await.map(StatementOutcome::Done),
        ParsedStatement::Access(statement) => Box::pin(crate::access::run(work, statement)).await,
        ParsedStatement::CreateMaterializedView(head) => views::create(work, head).await.map(StatementOutcome::Done),
        ParsedStatement::Refresh { name } => views::refresh(work, &name).await.map(StatementOutcome::Done),
        ParsedStatement::AlterOptions { table, if_exists, changes } => {
            Box::pin(alter::set_options(work, &table, if_exists, changes)).await.map(StatementOutcome::Done)
        }
        ParsedStatement::AlterTable(head) => alter::run(work, &head).await.map(StatementOutcome::Done),
        ParsedStatement::InsertValues(_)
        | ParsedStatement::InsertSelect(_)
        | ParsedStatement::CreateTableAs(_)
        | ParsedStatement::Copy(_)
        | ParsedStatement::WithWrites(_)
        | ParsedStatement::Truncate { .. }
        | ParsedStatement::Change(_) => WritePath::of(control).run(work).await,
        ParsedStatement::ExplainWrite(head) => Box::pin(explain::run(work, &head)).await.map(StatementOutcome::Answer),
        ParsedStatement::Select { text, explain } => {
            let text = if explain.is_none() { Box::pin(select_next_values(work, text)).await? } else { text };
            let expanded = work.expand_pivots(&text).await?;
            let query = expanded.text().unwrap_or(&text);
            if explain.is_some() {
                check_unguarded(work, query, &control.view().meta).await?;
            }
            let answer = timeout_at(asked.deadline, work.select_for_client(query, explain)).await;
            let answer = answer.unwrap_or_else(|_| Err(asked.timeout_error()));
            let answer = answer.map_err(|error| error.map_offset(|offset| expanded.user_offset(offset)));
            // Recorded here and not in `select`: a statement that writes what it selects counts only as a write.
            if let Some(plan) = asked.call.meter.planned().filter(|_| answer.is_ok()) {
                asked.record_plan(control, plan);
            }
            answer.map(StatementOutcome::Answer).map_err(|error| error.shifted(offset_of(&asked.sql, &text)))
        }
        ParsedStatement::ShowTables { schema } => show::tables(work, schema).map(StatementOutcome::Answer),
        ParsedStatement::Describe { table, as_sql: true } => {
            show::create_table(work, &table).map(StatementOutcome::Answer)
        }
        ParsedStatement::Describe { table, as_sql: false } => {
            Box::pin(show::describe(work, &table)).await.map(StatementOutcome::Answer)
        }
    }
}

#[cfg(test)]
mod tests {
    use raftduck_cluster::route::testkit::cluster;
    use raftduck_cluster::testkit::{column, control_with, table};
    use raftduck_model::ColumnType;
    use raftduck_query::Options;
    use raftduck_query::testkit::{call, request_with};
    use raftduck_request::problem::{Code, Problem};

    use super::*;

    #[tokio::test]
    async fn a_query_before_there_is_a_cluster_says_how_to_create_one() {
        let control = control_with(Default::default());
        for consistency in [Consistency::Linearizable, Consistency::Stale] {
            let asked = request_with("SELECT * FROM t", Options { consistency, ..Options::default() }, call());
            let problem = Problem::from(run(&control, &Statements::default(), &asked).await.err().unwrap());
            assert_eq!(problem.code(), Code::NotReady, "{consistency:?}");
            assert!(problem.body().hint.as_ref().unwrap().contains("`raftduck bootstrap`"), "{problem:?}");
        }
    }

    #[tokio::test]
    async fn an_explained_write_is_checked_and_counts_as_no_write() {
        let control = catalog::testkit::behind(table(vec![column("k", ColumnType::BigInt)])).await;
        let statements = Statements::default();
        for (sql, is_valid) in [
            ("EXPLAIN INSERT INTO t (k) SELECT 1", true),
            ("EXPLAIN INSERT INTO t VALUES (1), (2)", true),
            ("EXPLAIN INSERT INTO t VALUES (1, 2)", false),
            ("EXPLAIN INSERT INTO t (missing) SELECT 1", false),
        ] {
            let asked = request_with(sql, Options::default(), call());
            assert_eq!(run(&control, &statements, &asked).await.is_ok(), is_valid, "{sql}");
        }
        let told = control.metrics.text(&control.view(), 0).unwrap();
        let counted: Vec<_> = told.lines().filter(|line| line.starts_with("raftduck_statements_total{")).collect();
        assert_eq!(counted, [r#"raftduck_statements_total{plan="explain"} 2"#]);
    }

    #[tokio::test]
    async fn an_insert_select_counts_as_one_statement_and_a_failed_one_does_not_count() {
        let cluster = cluster().await;
        cluster.tell(&table(vec![column("k", ColumnType::BigInt)]));
        let (control, statements) = (cluster.control(), Statements::default());
        let run = async |sql: &'static str, consistency| {
            let asked = request_with(sql, Options { consistency, ..Options::default() }, call());
            run(&control, &statements, &asked).await
        };
        run("INSERT INTO t (k) SELECT 1", Consistency::Linearizable).await.unwrap();
        assert!(run("DESCRIBE missing", Consistency::Stale).await.is_err());
        let told = control.metrics.text(&control.view(), 0).unwrap();
        let counted: Vec<_> = told.lines().filter(|line| line.starts_with("raftduck_statements_total{")).collect();
        assert_eq!(counted, [r#"raftduck_statements_total{plan="insert"} 1"#]);
    }
}
