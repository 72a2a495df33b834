//! Tries a new table definition on an empty store, before it is proposed to a Raft group.
//!
//! Every replica applies what its log holds, for as long as the log has it. So the definition first goes through the
//! same functions that apply uses, and through those that read it back at the next start.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{RecordBatch, new_null_array};
use bytes::Bytes;
use duckdb::Connection;
use parking_lot::Mutex;
use raftduck_duckdb::SpareInstance;
use raftduck_duckdb::running::RunningQueries;
use raftduck_duckdb::sql::quoted;
use raftduck_duckdb::{CreateError, Fault, ScratchError};
use raftduck_model::hash::body_digest;
use raftduck_model::kv::KeyValues;
use raftduck_model::{
    Append, BodyDigest, ColumnType, Command, CommandBody, KeyDigest, LogId, LogTime, Part, PartitionId, ReplicaId,
    SchemaVersion, Table, TableId, error_chain,
};

use raftduck_rows::{arrow_schema, batch};

use crate::apply::catalog::Catalog;
use crate::apply::decode::{self, Action};
use crate::apply::keys::KeyIndex;
use crate::apply::plan::{self, DecodedEntry, StateBefore};
use crate::apply::{conversion, schema_change, write};
use crate::query::view::{self, Shown};
use crate::scan::Scan;
use crate::system_tables;

const PART: PartitionId = PartitionId(1);
/// DuckDB's text if the system gives it no memory.
const NOT_ALLOCATED: &str = "Failed to allocate";

/// The [`TableTrial`](raftduck_duckdb::TableTrial) of gateways, which run it in a child process.
pub fn try_table(connection: &Connection, table: &Table) -> Result<(), CreateError> {
    check_text(table)?;
    apply(connection, table).map_err(|fault| match refusal(fault) {
        // Nothing else uses this process' memory, so the definition is the reason.
        CreateError::Scratch(ScratchError(Fault::Memory(text)))
            if text.contains(NOT_ALLOCATED) && !text.contains("Out of Memory") =>
        {
            let reason = "it takes more memory than a definition may: give it fewer columns and fields, or keep \
                          what is seldom asked for as JSON in a VARCHAR";
            CreateError::Statement(reason.to_owned())
        }
        error => error,
    })
}

/// Tries definitions for a store, and remembers those that can be applied.
#[derive(Default)]
pub(crate) struct TableValidator {
    accepted: Mutex<BTreeSet<DefinitionKey>>,
    /// Only one definition is tried at a time, since all partitions of a new table ask at once. A caller that gives up
    /// leaves the queue.
    turn: Arc<tokio::sync::Mutex<()>>,
    spare: SpareInstance,
}

type DefinitionKey = (TableId, SchemaVersion, BodyDigest);

/// The most definitions that are remembered. Beyond it, all are forgotten, and tried again.
const MAX_REMEMBERED: usize = 16_384;

impl TableValidator {
    /// Does the same as [`try_table`]. For a remembered definition, it costs next to nothing.
    pub(crate) async fn try_table(
        self: &Arc<Self>,
        running: &Arc<RunningQueries>,
        table: &Arc<Table>,
    ) -> Result<(), CreateError> {
        let tried = (table.id, table.version, check_text(table)?);
        if self.accepted.lock().contains(&tried) {
            return Ok(());
        }
        let turn = self.turn.clone().lock_owned().await;
        if self.accepted.lock().contains(&tried) {
            return Ok(());
        }
        let (trials, running, table) = (self.clone(), running.clone(), table.clone());
        // This continues even if no caller waits any more, since callers will retry.
        let trial = tokio::task::spawn_blocking(move || {
            let outcome = run(&trials.spare, &running, |connection| apply(connection, &table));
            if outcome.is_ok() {
                trials.remember(tried);
            }
            drop(turn);
            outcome
        });
        trial.await.map_err(|error| ScratchError(Fault::Storage(error.to_string())))?
    }

    /// See [`conversion::validate`]. The rows are decoded in their turn, since they take much memory then.
    pub(crate) async fn try_conversion(
        self: &Arc<Self>,
        running: &Arc<RunningQueries>,
        table: Arc<Table>,
        version: SchemaVersion,
        data: Bytes,
    ) -> Result<(), CreateError> {
        let turn = self.turn.clone().lock_owned().await;
        let (trials, running) = (self.clone(), running.clone());
        let trial = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            let rows = batch::decode(data, &arrow_schema::of_table(&table.at(version)));
            let rows = rows.map_err(|error| CreateError::Statement(error_chain(&error)))?;
            run(&trials.spare, &running, |connection| conversion::validate(connection, &table, version, &rows))
        });
        trial.await.map_err(|error| ScratchError(Fault::Storage(error.to_string())))?
    }

    fn remember(&self, tried: DefinitionKey) {
        let mut accepted = self.accepted.lock();
        if accepted.len() >= MAX_REMEMBERED {
            accepted.clear();
        }
        accepted.insert(tried);
    }
}

fn run(
    spare: &SpareInstance,
    running: &Arc<RunningQueries>,
    trial: impl FnOnce(&Connection) -> Result<(), Fault> + Send,
) -> Result<(), CreateError> {
    spare.run(running, |connection| trial(connection).map_err(refusal))
}

fn refusal(fault: Fault) -> CreateError {
    match fault {
        // In a store, a query may have taken the memory.
        Fault::Statement(text) | Fault::Storage(text) if text.contains(NOT_ALLOCATED) => {
            ScratchError(Fault::Memory(text)).into()
        }
        // No disk is involved that could fail, so an error within DuckDB would happen on every store.
        Fault::Statement(text) | Fault::Storage(text) => CreateError::Statement(text),
        fault @ (Fault::Memory(_) | Fault::Interrupted) => ScratchError(fault).into(),
    }
}

/// Checks that the definition can be read back unchanged, since it is sent and stored as text. Returns the text's
/// digest.
fn check_text(table: &Table) -> Result<BodyDigest, CreateError> {
    for column in &table.columns {
        let wrong = |reason: String| {
            CreateError::Statement(format!("column {:?} cannot be of its type: {reason}", column.name))
        };
        if let Some(name) = name_with_nul(&column.kind) {
            return Err(wrong(format!("the field {name:?} has a NUL character in its name")));
        }
        let read: ColumnType = column.kind.to_string().parse().map_err(|error| wrong(format!("{error}")))?;
        if read != column.kind {
            return Err(wrong(format!("it would be read back as {read}")));
        }
    }
    let command = Command::new(LogTime(0), CommandBody::SetSchema(table.clone()));
    let text = command.encode();
    let digest = body_digest(&text);
    match Command::decode(text) {
        Ok(read) if read == command => Ok(digest),
        Ok(_) => Err(CreateError::Statement("the table's definition is read back as another".to_owned())),
        Err(error) => Err(CreateError::Statement(format!("the table's definition cannot be read back: {error}"))),
    }
}

fn name_with_nul(kind: &ColumnType) -> Option<&str> {
    match kind {
        ColumnType::Struct(fields) => fields
            .iter()
            .find_map(|(name, kind)| if name.contains('\0') { Some(name.as_str()) } else { name_with_nul(kind) }),
        kind => kind.children().into_iter().find_map(name_with_nul),
    }
}

/// Creates the table, writes and reads a row, and drops the table. If the table was altered, creates it again in two
/// steps, as a store does whose log has an earlier version too.
fn apply(connection: &Connection, table: &Table) -> Result<(), Fault> {
    let mut table = table.clone();
    // The row has only NULLs, which the physical table permits since it has no constraints.
    table.columns.iter_mut().for_each(|column| column.nullable = true);
    let table = &table;
    connection.execute_batch("ATTACH ':memory:' AS store")?;
    system_tables::prepare(connection)?;
    let mut catalog = Catalog::default();
    learn(connection, &mut catalog, table)?;
    write_row(connection, &catalog, table)?;
    for known in system_tables::read_tables(connection)?.values() {
        schema_change::open_physical(connection, known)?;
    }
    let stored =
        (table.version, Shown::Only(vec![PART]).restrict(Scan::of(format!("store.main.{}", table.id.physical_name()))));
    view::create(connection, table, &view::select(table, Some(stored)))?;
    let count = format!("SELECT count(*) FROM (SELECT * FROM {})", quoted(&table.name));
    let rows: u64 = connection.query_row(&count, [], |row| row.get(0))?;
    if rows != 1 {
        return Err(Fault::Statement(format!("a row of the table is read back as {rows}")));
    }
    if table.version.0 > 1 {
        connection.execute_batch(&format!("DROP VIEW {}", quoted(&table.name)))?;
        let drop = || schema_change::drop_table(connection, &catalog, PART, table.id);
        write::atomically(connection, drop)?.apply_to(&mut catalog, PART);
        // A store that was away converts rows through all versions at once, and DuckDB limits the depth of that SQL.
        let earlier = if table.is_revised_since(SchemaVersion(1)) { 1 } else { table.version.0 - 1 };
        learn(connection, &mut catalog, &table.at(SchemaVersion(earlier)))?;
        learn(connection, &mut catalog, table)?;
        write_row(connection, &catalog, table)?;
    }
    Ok(connection.execute_batch("DETACH store")?)
}

fn learn(connection: &Connection, catalog: &mut Catalog, table: &Table) -> Result<(), Fault> {
    // A table that gets a column here has no rows.
    let sizes = schema_change::TableSizes::new();
    let learn = || schema_change::set_schema(connection, catalog, PART, table, &sizes);
    write::atomically(connection, learn)?.apply_to(catalog, PART);
    Ok(())
}

/// Writes a row of NULLs the whole way from a log entry, so that each column's type, with everything nested in it, goes
/// through [`raftduck_duckdb::insert`].
fn write_row(connection: &Connection, catalog: &Catalog, table: &Table) -> Result<(), Fault> {
    let schema = arrow_schema::of_table(table);
    let nulls = schema.fields().iter().map(|field| new_null_array(field.data_type(), 1)).collect();
    let rows = RecordBatch::try_new(schema, nulls)?;
    let data = batch::encode(&rows).map_err(|error| Fault::Statement(error_chain(&error)))?;
    let part = Part { key: KeyDigest(0), body: BodyDigest(0), rows: 1, data };
    let append = Append { table: table.id, version: table.version, parts: vec![part] };
    let action = match decode::append(catalog, PART, append) {
        Action::Rejected(reason) => return Err(Fault::Statement(reason)),
        action => action,
    };
    let keys = KeyIndex::new(1);
    let values = KeyValues::default();
    let before = StateBefore { keys: &keys, values: &values, time: LogTime(0) };
    let id = LogId { term: 1, leader: ReplicaId(1), index: 1 };
    let entry = DecodedEntry::new(PART, id, LogTime(0), action);
    let plan = plan::plan(&[entry], |_| Some(&before));
    write::atomically(connection, || write::insert(connection, catalog, &plan))
}

#[cfg(test)]
mod tests;
