//! CREATE TABLE, DROP TABLE.

use futures::future::BoxFuture;
use raftduck_cluster::catalog;
use raftduck_cluster::catalog::definitions::ScratchDialect;
use raftduck_cluster::control::Control;
use raftduck_model::access::{AccessError, Privileges, Securable};
use raftduck_model::catalog::{
    CatalogOp, Definition, Object, ObjectKind, ObjectName, QualifiedName, Sequence, View, ViewColumn,
};
use raftduck_model::hash::body_digest;
use raftduck_model::meta::{Meta, MetaCommand, MetaReply};
use raftduck_model::table_options::{MOVE_TO, OptionChanges};
use raftduck_model::{Column, Distribution, Feature, Table};
use raftduck_objects::Purpose;
use raftduck_query::{Execution, StatementError, StatementRequest};
use raftduck_request::caller::Role;
use raftduck_request::meter::Stage;
use raftduck_sql::head::{CreateTable, Existing, Placement, SequenceOptions};
use raftduck_sql::{Dialect, redacted};
use raftduck_wire::http::{DdlAnswer, TableColumn, TableInfo, TablesAnswer, ViewInfo};
use uuid::Uuid;

use crate::definition;

pub mod objects;
mod policies;
pub(crate) mod views;

pub fn create(work: Execution<'_>, head: CreateTable) -> BoxFuture<'_, Result<DdlAnswer, StatementError>> {
    Box::pin(async move {
        let name = work.new_name(&head.name).await?;
        let (mut table, mut ops) = definition::read(work, &name, &head.sql).await?;
        table.distribution = match head.placement {
            Placement::Unsaid if !table.primary_key.is_empty() => definition::by_primary_key(&table)?,
            placement => partition_key(work.control, &placement, &table.columns)?.into(),
        };
        let table = table.with_options(&head.options)?;
        check_location(work, &head.options)?;
        ops.extend(work.replacing(ObjectKind::Table, &name, head.existing));
        ops.push(CatalogOp::CreateTable { table: Box::new(table), if_not_exists: head.existing == Existing::Keep });
        apply(work, ops, "CREATE TABLE").await
    })
}

/// Fails unless the caller may have a table move its rows to the location that these options name.
pub(crate) fn check_location(work: Execution<'_>, options: &OptionChanges) -> Result<(), StatementError> {
    let Some(Some(location)) = options.get(MOVE_TO) else { return Ok(()) };
    work.asked
        .call
        .bearer
        .check_unlimited(Role::Write, "move rows to a location")
        .map_err(StatementError::Forbidden)?;
    let found = work.control.locations.resolve(location, Purpose::Move);
    found.map(drop).map_err(|error| StatementError::Request(format!("move_to cannot be used: {error}")))
}

/// Determines the new table's [`Table::key`].
pub(crate) fn partition_key(
    control: &Control,
    placement: &Placement,
    columns: &[Column],
) -> Result<Option<usize>, StatementError> {
    let name = match placement {
        Placement::Unsaid => return Ok(control.view().meta.default_key()),
        Placement::Everywhere if !control.view().meta.has(Feature::ReplicatedTables) => {
            let advice = "`raftduck finalise` ends the upgrade once every store runs this release";
            return Err(StatementError::refused("WITH (replicated) is not supported during an upgrade", advice));
        }
        Placement::Everywhere => return Ok(Distribution::Replicated.into()),
        Placement::By(name) => name,
    };
    let place = columns.iter().position(|column| column.name.eq_ignore_ascii_case(name));
    let none =
        || StatementError::statement(format!("PARTITIONED BY names {name:?}, which is not a column of the table"));
    place.ok_or_else(none).map(Some)
}

/// Creates a table that a statement needs for itself, and returns it with its id.
pub(crate) async fn create_table(
    work: Execution<'_>,
    mut ops: Vec<CatalogOp>,
    table: Table,
) -> Result<Table, StatementError> {
    ops.push(CatalogOp::CreateTable { table: Box::new(table), if_not_exists: false });
    let command = work.control.view().meta.command(ops)?;
    match catalog::change(work.control, None, command, work.asked.deadline).await? {
        MetaReply::Table { table } => Ok(table),
        _ => Err(StatementError::Internal("the catalog did not return the new table".to_owned())),
    }
}

/// Keeps other writers out of the tables until the statement's transaction ends.
pub fn lock<'a>(work: Execution<'a>, tables: &'a [ObjectName]) -> BoxFuture<'a, Result<(), StatementError>> {
    Box::pin(async move {
        let (meta, committed) = (work.control.view().meta.clone(), work.control.outside().view().meta.clone());
        let (own, mut ops) =
            (work.asked.call.transaction.as_ref().and_then(|transaction| transaction.id()), Vec::new());
        for name in tables {
            let table = work.target(&meta, name)?;
            let (rights, on) = (work.asked.call.bearer.rights(), Securable::relation(&table.qualified_name()));
            if !meta
                .access
                .any_privileges(&rights, &on)
                .intersects(Privileges::WRITE - Privileges::SELECT - Privileges::INSERT)
            {
                meta.access.check(&rights, &on, Privileges::UPDATE)?;
            }
            if own.is_none() || committed.holder(table.id) != own {
                ops.push(CatalogOp::Lock { table: table.qualified_name() });
            }
        }
        apply(work, ops, "LOCK TABLE").await.map(drop)
    })
}

pub(crate) fn altered_sequence(
    name: &QualifiedName,
    old: Sequence,
    options: &SequenceOptions,
) -> Result<CatalogOp, StatementError> {
    let sequence =
        options.apply(Some(old)).map_err(|it| StatementError::of_class("22023", format!("a sequence needs {it}")))?;
    Ok(CatalogOp::AlterSequence { name: name.clone(), sequence, restarts: options.restarts() })
}

/// CREATE SEQUENCE and CREATE TYPE.
pub async fn create_object(
    work: Execution<'_>,
    name: &ObjectName,
    definition: Definition,
    existing: Existing,
) -> Result<DdlAnswer, StatementError> {
    let (name, kind) = (work.new_name(name).await?, definition.kind());
    check_hides_nothing(work, kind, &name).await?;
    let drop = work.replacing(kind, &name, existing);
    let create = CatalogOp::Create { name, definition, if_not_exists: existing == Existing::Keep };
    apply(work, drop.into_iter().chain([create]).collect(), &format!("create {kind}").to_ascii_uppercase()).await
}

/// A macro or type with a built-in name would change what other users' statements mean.
async fn check_hides_nothing(
    work: Execution<'_>,
    kind: ObjectKind,
    name: &QualifiedName,
) -> Result<(), StatementError> {
    if name.schema.is_temporary()
        || work.asked.call.bearer.acting.as_ref().is_none_or(|acting| acting.rights.is_admin())
    {
        return Ok(());
    }
    let own = name.name.clone();
    let hides =
        work.scratch(move |scratch| ScratchDialect(scratch).built_in_names().map(|all| all.has(kind, &own))).await??;
    Ok(AccessError::unless(!hides, || format!("to hide the built-in {}: take another name", name.name))?)
}

/// Applies all operations or none. `done` names the statement in the answer.
pub fn apply<'a>(
    work: Execution<'a>,
    ops: Vec<CatalogOp>,
    done: &'a str,
) -> BoxFuture<'a, Result<DdlAnswer, StatementError>> {
    Box::pin(async move {
        if ops.is_empty() {
            work.asked.record_plan(work.control, "ddl");
            let elapsed_ms = work.asked.call.meter.elapsed_ms();
            return Ok(DdlAnswer { done: done.to_owned(), elapsed_ms, ..DdlAnswer::default() });
        }
        let meta = work.control.view().meta.clone();
        meta.cluster.ok_or(StatementError::NotReady)?;
        let command = meta.command(ops)?;
        change(work, command, done).await
    })
}

/// Sends the change to the meta group. `done` names it in the answer.
pub fn change<'a>(
    work: Execution<'a>,
    command: MetaCommand,
    done: &'a str,
) -> BoxFuture<'a, Result<DdlAnswer, StatementError>> {
    Box::pin(async move {
        let Execution { control, asked, .. } = work;
        if control.view().meta.cluster.is_none() {
            return Err(StatementError::NotReady);
        }
        asked.call.meter.enter(Stage::Run);
        // A retry of a script is another session, which needs temporary objects of its own.
        let is_temporary = command.to_json().is_ok_and(|json| json.contains(&*asked.call.temporary.name));
        let changed = catalog::change(control, request_id(asked).filter(|_| !is_temporary), command, asked.deadline);
        let reply = match &asked.call.transaction {
            // It may wait for long. If it is cancelled, the change may still arrive.
            Some(transaction) => asked.unless_cancelled(changed).await.inspect_err(|_| transaction.roll_back())??,
            None => changed.await?,
        };
        let table = match reply {
            MetaReply::Done | MetaReply::Groups { .. } | MetaReply::Values { .. } | MetaReply::Sequences { .. } => None,
            MetaReply::Table { table } => Some(table_info(&table, &control.view().meta)),
        };
        asked.record_plan(control, "ddl");
        Ok(DdlAnswer { done: done.to_owned(), table, notes: Vec::new(), elapsed_ms: asked.call.meter.elapsed_ms() })
    })
}

/// The same statement under the same key counts as the same change, whichever gateway receives it.
pub(crate) fn request_id(asked: &StatementRequest) -> Option<Uuid> {
    // A transaction has a key of its own.
    let key = asked.call.key.as_ref().filter(|_| asked.call.transaction.is_none())?;
    Some(Uuid::from_u64_pair(body_digest(key.as_bytes()).0, body_digest(redacted(&asked.sql).as_bytes()).0))
}

/// Describes a table for the API, without the number of its rows.
pub fn table_info(table: &Table, meta: &Meta) -> TableInfo {
    let column = |column: &Column| TableColumn {
        name: column.name.clone(),
        kind: column.kind.to_string(),
        nullable: column.nullable,
        default: column.default_sql().map(str::to_owned),
        generated: column.generated.clone(),
    };
    TableInfo {
        name: meta.path_of(&table.qualified_name()),
        sql_name: (!table.schema.is_main()).then(|| table.qualified_name().sql()),
        comment: table.comment.clone(),
        id: table.id.0,
        version: table.version.0,
        partition_key: table.key_column().map(|column| column.name.clone()),
        replicated: table.is_replicated(),
        partitions: if table.is_replicated() { 1 } else { meta.partitions.len() as u32 },
        columns: table.columns.iter().map(column).collect(),
        definition: (table.has_expressions()
            || !table.primary_key.is_empty()
            || !table.options.is_empty()
            || !table.constraints.is_empty())
        .then(|| raftduck_sql::dump::table(table, meta)),
        rows: None,
        bytes: None,
    }
}

/// Describes all permanent tables, views and schemas for the API.
pub fn tables_answer(meta: &Meta) -> TablesAnswer {
    let column = |column: &ViewColumn| TableColumn {
        name: column.name.clone(),
        kind: column.kind.clone(),
        nullable: true,
        default: None,
        generated: None,
    };
    let view_info = |(object, view): (&Object, &View)| ViewInfo {
        name: object.name.to_string(),
        sql_name: object.name.sql(),
        comment: object.comment.clone(),
        id: object.id.0,
        columns: view.columns.iter().map(column).collect(),
        query: view.sql.clone(),
    };
    let tables = meta.tables.values().filter(|table| table.schema.is_permanent());
    let schemas = meta.schemas.iter().filter(|schema| !schema.name.is_temporary());
    let mut answer = TablesAnswer {
        tables: tables.map(|table| table_info(table, meta)).collect(),
        views: meta.views().filter(|(view, _)| !view.name.schema.is_temporary()).map(view_info).collect(),
        schemas: schemas.map(|schema| schema.name.to_string()).collect(),
    };
    answer.tables.sort_by(|one, other| one.name.cmp(&other.name));
    answer.views.sort_by(|one, other| one.name.cmp(&other.name));
    answer.schemas.sort();
    answer
}
