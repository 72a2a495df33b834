//! A long query's own copy of its rows, which lets it run without a transaction on the store's file.
//!
//! Beside an old transaction, DuckDB refuses checkpoints once any table has changed, and keeps the versions of all
//! later writes in memory. A copy is a DuckDB file in the spill folder, with only the columns that the query names.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use duckdb::Connection;
use raftduck_duckdb::arrow_scan::ArrowScan;
use raftduck_duckdb::instance::Connector;
use raftduck_duckdb::running::Query;
use raftduck_duckdb::sql::{check_one_select, quoted};
use raftduck_duckdb::{Fault, QueryError, transaction};
use raftduck_model::Table;
use raftduck_model::ident::literal;
use tempfile::TempDir;

use super::host::Host;
use super::session::QuerySession;
use super::spec::QuerySpec;
use super::view;
use crate::store::shared::Shared;

/// Dropping it deletes the copy.
pub(super) struct InputCopy {
    /// Its own, since the query's accepts nothing after an error.
    connection: Connection,
    database: String,
    _folder: TempDir,
}

impl InputCopy {
    /// Copies what the session's views show, ends its transaction, and has the views read the copy.
    pub(super) fn make(
        shared: &Shared,
        connector: &Connector,
        session: &QuerySession,
        spec: &QuerySpec,
        query: &Query,
    ) -> Result<Self, QueryError> {
        let folder = tempfile::tempdir_in(&shared.options.spill).map_err(|error| Fault::Storage(error.to_string()))?;
        let file = folder.path().join("copy.duckdb").to_string_lossy().into_owned();
        let copy = Self { connection: connector.connect()?, database: quoted(&file).to_string(), _folder: folder };
        let (connection, database, rows) = (&session.connection, &copy.database, shared.row_group_rows());
        let options = format!("RECOVERY_MODE no_wal_writes, ROW_GROUP_SIZE {rows}, STORAGE_VERSION 'latest'");
        copy.connection.execute_batch(&format!("ATTACH {} AS {database} ({options})", literal(&file)))?;

        let named = (shared.options.named_columns)(&check_one_select(connection, &spec.sql)?);
        let tables = || spec.tables.iter().enumerate().map(|(place, table)| (format!("{database}.t{place}"), table));
        for (name, table) in tables() {
            let (columns, view) = (columns(table, spec, named.as_ref()), quoted(&table.name));
            connection.execute_batch(&format!("CREATE TABLE {name} AS SELECT {columns} FROM temp.{view}"))?;
        }
        transaction::commit(connection)?;
        query.stops_reading();
        // Rows that fill no row group are in memory until then, where they count as the store's own.
        let written = copy.connection.execute_batch(&format!("CHECKPOINT {database}"));
        // It lacks memory or disk space. The store itself is unharmed.
        written.map_err(|error| QueryError::Memory(error.to_string()))?;
        tables().try_for_each(|(name, table)| view::create(connection, table, &format!("FROM {name}")))?;
        session.scans().into_iter().for_each(ArrowScan::clear);
        transaction::begin_read(connection)?;
        Ok(copy)
    }
}

impl Drop for InputCopy {
    fn drop(&mut self) {
        if let Err(error) = self.connection.execute_batch(&format!("DETACH DATABASE IF EXISTS {}", self.database)) {
            tracing::warn!(%error, "the copy of a query's rows keeps its space until the store is restarted");
        }
    }
}

/// The SELECT list of a table's copy. It has the first column in any case, since the query may count the rows.
fn columns(table: &Table, spec: &QuerySpec, named: Option<&BTreeSet<String>>) -> String {
    let expressions = spec.expressions.get(&table.name).into_iter().flatten().map(|(name, _)| name);
    let names = table.columns.iter().map(|column| &column.name).chain(expressions).enumerate();
    let needed =
        names.filter(|(place, name)| *place == 0 || named.is_none_or(|it| it.contains(&name.to_ascii_lowercase())));
    Vec::from_iter(needed.map(|(_, name)| quoted(name).to_string())).join(", ")
}

/// Whether the query's tables can be copied: the volume has room for twice their size, and their rows are not so long
/// that DuckDB needs padding between them.
pub(super) async fn fits(store: &Weak<dyn Host>, spec: &QuerySpec) -> bool {
    let Some(store) = store.upgrade() else { return false };
    let mut total = 0;
    for table in &spec.tables {
        match Arc::clone(&store).table_bytes(table.id).await {
            Some(bytes) if !store.shared().schemas.pads.are_in(table.id) => total += bytes,
            _ => return false,
        }
    }
    2 * total < store.shared().checkpoints.spare_bytes()
}
