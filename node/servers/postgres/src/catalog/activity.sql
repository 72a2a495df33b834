-- The views of pg_catalog for what runs, and for sizes. They read the core's system tables, which ask other processes, so
-- no other definition should read them. views.rs describes the syntax.

CREATE VIEW pg_stat_activity (
    datid oid = 5, datname name = current_database(), pid int4 = pid, leader_pid int4 = NULL,
    usesysid oid = _pg_role_oid(user_name), usename name = user_name, application_name text = coalesce(application, ''),
    client_addr inet = client_address, client_hostname text, client_port int4 = client_port,
    backend_start timestamptz = _pg_utc(began_at), xact_start timestamptz = _pg_utc(transaction_began_at),
    query_start timestamptz = _pg_utc(statement_began_at), state_change timestamptz = _pg_utc(state_changed_at),
    wait_event_type text = CASE
        WHEN wait IN ('lock', 'row', 'advisory') THEN 'Lock' WHEN wait IS NOT NULL THEN 'IPC'
        WHEN state <> 'active' THEN 'Client'
    END,
    wait_event text = CASE
        WHEN wait = 'lock' THEN 'relation' WHEN wait = 'row' THEN 'transactionid' WHEN wait = 'advisory' THEN 'advisory'
        WHEN wait = 'slot' THEN 'QuerySlot' WHEN wait = 'memory' THEN 'QueryMemory' WHEN state <> 'active' THEN 'ClientRead'
    END,
    state text = state, backend_xid oid = NULL, backend_xmin oid = NULL, query_id int8 = NULL,
    query text = coalesce(sql, ''),
    backend_type text = if(protocol NOT IN ('flight', 'http', 'postgres'), protocol, 'client backend')
) FROM raftduck.sessions;

-- As in PostgreSQL, a writer of rows has a lock on their table, and one on its own transaction, for which the next writer of
-- such a row waits. The writer's pid stands for that transaction. An advisory lock's two keys, or the halves of its one, are
-- `classid` and `objid`.
CREATE VIEW pg_locks (
    locktype text = kind, database oid = if(kind = 'transactionid', NULL, 5), relation oid = _pg_table_oid(table_id),
    page int4 = NULL, tuple int2 = NULL, virtualxid text, transactionid oid = writer,
    classid oid = if(key2 IS NULL, key1::int8 >> 32, key1)::int8 & 4294967295,
    objid oid = coalesce(key2, key1)::int8 & 4294967295,
    objsubid int2 = CASE WHEN key2 IS NOT NULL THEN 2 WHEN key1 IS NOT NULL THEN 1 END,
    virtualtransaction text = pid || '/0', pid int4 = pid, mode text = mode,
    granted bool = granted, fastpath bool, waitstart timestamptz = _pg_utc(waiting_since)
) FROM (
    SELECT if(advisory_key IS NULL, 'relation', 'advisory') AS kind, table_id, NULL AS writer, pid, mode, granted,
        waiting_since, nullif(split_part(advisory_key, ', ', 1), '')::int8 AS key1,
        nullif(split_part(advisory_key, ', ', 2), '')::int8 AS key2
    FROM raftduck.locks WHERE kind <> 'row' OR granted
    UNION ALL
    SELECT 'transactionid', NULL, writer, pid, 'ShareLock', false, waiting_since, NULL, NULL FROM _pg_row_waits
    UNION ALL
    SELECT DISTINCT 'transactionid', NULL, writer, writer, 'ExclusiveLock', true, NULL, NULL, NULL
    FROM _pg_row_waits WHERE writer IS NOT NULL
);

-- The columns of PostgreSQL 17, and then the two that it has renamed: tools choose by `server_version`, which is 16.
CREATE VIEW pg_stat_statements (
    userid oid = _pg_role_oid(user_name), dbid oid = 5, toplevel bool = true, queryid int8 = shape_id, query text = sql,
    plans int8, total_plan_time float8, min_plan_time float8, max_plan_time float8, mean_plan_time float8,
    stddev_plan_time float8, calls int8 = calls, total_exec_time float8 = total_ms, min_exec_time float8 = min_ms,
    max_exec_time float8 = max_ms, mean_exec_time float8 = mean_ms, stddev_exec_time float8 = stddev_ms,
    rows int8 = "rows", shared_blks_hit int8, shared_blks_read int8, shared_blks_dirtied int8, shared_blks_written int8,
    local_blks_hit int8, local_blks_read int8, local_blks_dirtied int8, local_blks_written int8, temp_blks_read int8,
    temp_blks_written int8, shared_blk_read_time float8, shared_blk_write_time float8, local_blk_read_time float8,
    local_blk_write_time float8, temp_blk_read_time float8, temp_blk_write_time float8, wal_records int8, wal_fpi int8,
    wal_bytes numeric, jit_functions int8, jit_generation_time float8, jit_inlining_count int8, jit_inlining_time float8,
    jit_optimization_count int8, jit_optimization_time float8, jit_emission_count int8, jit_emission_time float8,
    jit_deform_count int8, jit_deform_time float8, stats_since timestamptz, minmax_stats_since timestamptz,
    blk_read_time float8, blk_write_time float8
) FROM raftduck.statements;

CREATE VIEW pg_stat_user_tables (
    relid oid = id, schemaname name = schema_name, relname name = name, n_live_tup int8 = row_count,
    n_dead_tup int8 = NULL
) FROM _pg_relations LEFT JOIN _pg_sizes USING (id) WHERE kind = 'r';
