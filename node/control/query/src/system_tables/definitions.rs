//! The names and columns of the system tables. Programs may read columns by position, so new ones come last.

use raftduck_model::catalog::{DATABASE, QualifiedName};
use raftduck_model::{Column, SchemaVersion, Table, TableId};

pub(super) const INFORMATION_SCHEMA: &str = "information_schema";
/// The schema of DuckDB's table functions.
pub(super) const FUNCTIONS: &str = "system";

/// Where a system table's rows come from. A row has the fields of all tables with the same source.
#[derive(Clone, Copy)]
pub(crate) enum Source {
    Keys,
    Jobs,
    Schedules,
    Stores,
    Partitions,
    Activity(ActivityListing),
    QueryLog,
    Transactions,
    Sources,
    MaterializedViews,
    TableSizes,
    MovedRows,
    Catalog(Listing),
    Access(AccessListing),
}

#[derive(Clone, Copy)]
pub(super) enum ActivityListing {
    Queries,
    Sessions,
    Locks,
    Statements,
}

#[derive(Clone, Copy)]
pub(super) enum AccessListing {
    Roles,
    Grants,
    Policies,
    Tokens,
}

#[derive(Clone, Copy)]
pub(super) enum Listing {
    Databases,
    Schemas,
    Relations,
    Tables,
    Views,
    Columns,
    Constraints,
    KeyColumns,
    Sequences,
    Types,
    Macros,
    Indexes,
    DroppedTables,
}

pub(super) struct SystemTable {
    pub schema: &'static str,
    pub name: &'static str,
    pub source: Source,
    /// As in a CREATE TABLE. A column without a type is VARCHAR.
    columns: &'static str,
}

const fn own(name: &'static str, source: Source, columns: &'static str) -> SystemTable {
    SystemTable { schema: DATABASE, name, source, columns }
}

const fn standard(name: &'static str, listing: Listing, columns: &'static str) -> SystemTable {
    SystemTable { schema: INFORMATION_SCHEMA, name, source: Source::Catalog(listing), columns }
}

const fn function(name: &'static str, listing: Listing, columns: &'static str) -> SystemTable {
    SystemTable { schema: FUNCTIONS, name, source: Source::Catalog(listing), columns }
}

const TABLES: &[SystemTable] = &[
    own("kv", Source::Keys, "key, value, base64, revision BIGINT, ttl_ms BIGINT, lease"),
    own(
        "jobs",
        Source::Jobs,
        "queue, id, state, priority INTEGER, attempt BIGINT, attempts BIGINT, added_at TIMESTAMP, run_at TIMESTAMP, \
         started_at TIMESTAMP, finished_at TIMESTAMP, holder, unique, last_failure",
    ),
    own(
        "stores",
        Source::Stores,
        "id, address, connected BOOLEAN, leads INTEGER, groups INTEGER, draining BOOLEAN, level INTEGER",
    ),
    own("partitions", Source::Partitions, "id INTEGER, term BIGINT, leader, replicas VARCHAR[]"),
    own(
        "queries",
        Source::Activity(ActivityListing::Queries),
        "gateway, id, sql, began TIMESTAMP, elapsed_ms DOUBLE, state, pid INTEGER, user_name, client_address, \
         application, wait, blocked_by INTEGER[], memory_bytes UBIGINT, progress DOUBLE",
    ),
    own(
        "query_log",
        Source::QueryLog,
        "began TIMESTAMP, token, protocol, kind, sql, elapsed_ms DOUBLE, outcome, error, row_count BIGINT, \
         rows_read BIGINT, gateway, id",
    ),
    own("schedules", Source::Schedules, "queue, schedule, cron, time_zone, every_ms BIGINT, payload"),
    own(
        "dropped_tables",
        Source::Catalog(Listing::DroppedTables),
        "schema_name, table_name, table_oid BIGINT, expires_at TIMESTAMP",
    ),
    own(
        "macros",
        Source::Catalog(Listing::Macros),
        "database_name, schema_name, function_name, function_type, parameters VARCHAR[], macro_definition, comment",
    ),
    own("types", Source::Catalog(Listing::Types), "database_name, schema_name, type_name, data_type, comment"),
    own(
        "materialized_views",
        Source::MaterializedViews,
        "schema_name, view_name, refresh, keep_history BOOLEAN, refreshed_at TIMESTAMP, covered_rows BIGINT, error, \
         large_table",
    ),
    standard("schemata", Listing::Schemas, "catalog_name, schema_name, schema_owner"),
    standard(
        "tables",
        Listing::Relations,
        "table_catalog, table_schema, table_name, table_type, is_insertable_into, table_comment",
    ),
    standard(
        "columns",
        Listing::Columns,
        "table_catalog, table_schema, table_name, column_name, ordinal_position INTEGER, column_default, is_nullable, \
         data_type, character_maximum_length INTEGER, numeric_precision INTEGER, numeric_precision_radix INTEGER, \
         numeric_scale INTEGER, datetime_precision INTEGER, collation_name, udt_name, is_generated, \
         generation_expression, column_comment",
    ),
    standard(
        "views",
        Listing::Views,
        "table_catalog, table_schema, table_name, view_definition, check_option, is_updatable, is_insertable_into",
    ),
    standard(
        "table_constraints",
        Listing::Constraints,
        "constraint_catalog, constraint_schema, constraint_name, table_catalog, table_schema, table_name, \
         constraint_type",
    ),
    standard(
        "key_column_usage",
        Listing::KeyColumns,
        "constraint_catalog, constraint_schema, constraint_name, table_catalog, table_schema, table_name, column_name, \
         ordinal_position BIGINT",
    ),
    function(
        "duckdb_databases",
        Listing::Databases,
        "database_name, database_oid BIGINT, path, comment, internal BOOLEAN, type, readonly BOOLEAN",
    ),
    function(
        "duckdb_schemas",
        Listing::Schemas,
        "oid BIGINT, database_name, database_oid BIGINT, schema_name, comment, internal BOOLEAN, sql",
    ),
    function(
        "duckdb_tables",
        Listing::Tables,
        "database_name, database_oid BIGINT, schema_name, schema_oid BIGINT, table_name, table_oid BIGINT, comment, \
         internal BOOLEAN, temporary BOOLEAN, has_primary_key BOOLEAN, estimated_size BIGINT, column_count BIGINT, \
         index_count BIGINT, check_constraint_count BIGINT, sql",
    ),
    function(
        "duckdb_views",
        Listing::Views,
        "database_name, database_oid BIGINT, schema_name, schema_oid BIGINT, view_name, view_oid BIGINT, comment, \
         internal BOOLEAN, temporary BOOLEAN, column_count BIGINT, sql",
    ),
    function(
        "duckdb_columns",
        Listing::Columns,
        "database_name, database_oid BIGINT, schema_name, schema_oid BIGINT, table_name, table_oid BIGINT, \
         column_name, column_index INTEGER, comment, internal BOOLEAN, column_default, is_nullable BOOLEAN, data_type, \
         character_maximum_length INTEGER, numeric_precision INTEGER, numeric_precision_radix INTEGER, \
         numeric_scale INTEGER, is_generated BOOLEAN, generation_expression",
    ),
    function(
        "duckdb_constraints",
        Listing::Constraints,
        "database_name, database_oid BIGINT, schema_name, schema_oid BIGINT, table_name, table_oid BIGINT, \
         constraint_index BIGINT, constraint_type, constraint_text, expression, constraint_column_indexes BIGINT[], \
         constraint_column_names VARCHAR[], constraint_name",
    ),
    function(
        "duckdb_sequences",
        Listing::Sequences,
        "database_name, database_oid BIGINT, schema_name, schema_oid BIGINT, sequence_name, sequence_oid BIGINT, \
         comment, temporary BOOLEAN, start_value BIGINT, min_value BIGINT, max_value BIGINT, increment_by BIGINT, \
         cycle BOOLEAN",
    ),
    function(
        "duckdb_indexes",
        Listing::Indexes,
        "database_name, database_oid BIGINT, schema_name, schema_oid BIGINT, index_name, index_oid BIGINT, table_name, \
         table_oid BIGINT, comment, is_unique BOOLEAN, is_primary BOOLEAN, expressions, sql",
    ),
    own("transactions", Source::Transactions, "id, gateway, began TIMESTAMP, waits_for, tables VARCHAR[]"),
    own(
        "sources",
        Source::Sources,
        "source, kind, target, state, lag_seconds DOUBLE, backlog BIGINT, records BIGINT, skipped BIGINT, progress, error, \
         gateway",
    ),
    own(
        "roles",
        Source::Access(AccessListing::Roles),
        "name, kind, can_login BOOLEAN, is_superuser BOOLEAN, creates_roles BOOLEAN, bypasses_policies BOOLEAN, \
         has_password BOOLEAN, valid_until TIMESTAMP, member_of VARCHAR[], inherits VARCHAR[], oidc_groups VARCHAR[], \
         settings VARCHAR[], comment",
    ),
    own(
        "grants",
        Source::Access(AccessListing::Grants),
        "grantee, kind, object, column_name, privilege, is_grantable BOOLEAN, grantor",
    ),
    own(
        "policies",
        Source::Access(AccessListing::Policies),
        "table_name, name, is_enabled BOOLEAN, is_restrictive BOOLEAN, commands, roles VARCHAR[], condition, with_check",
    ),
    own("tokens", Source::Access(AccessListing::Tokens), "user_name, name, created_at TIMESTAMP, expires_at TIMESTAMP"),
    own(
        "sessions",
        Source::Activity(ActivityListing::Sessions),
        "pid INTEGER, gateway, protocol, user_name, client_address, client_port INTEGER, application, state, \
         began_at TIMESTAMP, transaction_began_at TIMESTAMP, state_changed_at TIMESTAMP, statement_began_at TIMESTAMP, \
         query_id, sql, wait, blocked_by INTEGER[]",
    ),
    own(
        "locks",
        Source::Activity(ActivityListing::Locks),
        "pid INTEGER, gateway, user_name, kind, table_id BIGINT, schema_name, table_name, mode, granted BOOLEAN, \
         waiting_since TIMESTAMP, blocked_by INTEGER[], advisory_key",
    ),
    own(
        "statements",
        Source::Activity(ActivityListing::Statements),
        "user_name, shape_id BIGINT, sql, calls BIGINT, errors BIGINT, total_ms DOUBLE, min_ms DOUBLE, max_ms DOUBLE, \
         mean_ms DOUBLE, stddev_ms DOUBLE, rows BIGINT, rows_read BIGINT, last_at TIMESTAMP",
    ),
    own(
        "table_sizes",
        Source::TableSizes,
        "table_id BIGINT, schema_name, table_name, rows BIGINT, table_bytes BIGINT, history_bytes BIGINT, \
         index_bytes BIGINT, total_bytes BIGINT, all_replicas_bytes BIGINT, moved_bytes BIGINT",
    ),
    own(
        "moved_rows",
        Source::MovedRows,
        "table_id BIGINT, schema_name, table_name, location, files BIGINT, rows BIGINT, bytes BIGINT, \
         pending_rows BIGINT, error",
    ),
];

pub(super) fn by_id(id: TableId) -> Option<&'static SystemTable> {
    TABLES.get(id.0.checked_sub(TableId::FIRST_RESERVED.0)? as usize)
}

pub fn find(name: &QualifiedName) -> Option<Table> {
    let is_it = |known: &SystemTable| {
        known.name.eq_ignore_ascii_case(&name.name) && name.schema.eq_ignore_ascii_case(known.schema)
    };
    (0..).zip(TABLES).find(|(_, known)| is_it(known)).map(table)
}

pub(super) fn all() -> impl Iterator<Item = Table> {
    (0..).zip(TABLES).map(table)
}

fn table((number, known): (u32, &SystemTable)) -> Table {
    let column = |text: &str| {
        let (name, kind) = text.split_once(' ').unwrap_or((text, "VARCHAR"));
        Some(Column::new(name, kind.parse().ok()?))
    };
    Table {
        id: TableId(TableId::FIRST_RESERVED.0 + number),
        schema: known.schema.into(),
        name: known.name.to_owned(),
        version: SchemaVersion(1),
        columns: known.columns.split(", ").filter_map(column).collect(),
        ..Table::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_column_has_a_type() {
        for (table, known) in all().zip(TABLES) {
            assert_eq!(table.columns.len(), known.columns.split(',').count(), "{}", known.name);
        }
    }
}
