-- The rows that snapshot.rs makes, as tables, and those of the core's system tables. views.rs describes the syntax.

CREATE VIEW _pg_schemas (id oid, name text, owner oid, owner_name text, acl _text) FROM $schemas;

CREATE VIEW _pg_database (acl _text) FROM $database;

CREATE VIEW _pg_relations (
    id oid, name text, schema_id oid, schema_name text, kind text, width int2, checks int2, has_key bool,
    is_temporary bool, is_listed bool, regclass text, definition text, has_references bool, owner oid, owner_name text,
    acl _text, has_row_security bool, is_forced bool, is_invoker bool
) FROM $relations;

CREATE VIEW _pg_columns (
    relation oid, number int2, name text, type_id oid, modifier int4, is_required bool, expression text,
    is_generated bool, identity text, acl _text
) FROM $columns;

CREATE VIEW _pg_constraints (
    id oid, name text, schema_id oid, schema_name text, relation oid, table_name text, kind text, definition text,
    expression text, numbers _int2, names _text, index_id oid, options text, target oid, target_schema text,
    target_name text, target_key text, target_numbers _int2, target_names _text
) FROM $constraints;

CREATE VIEW _pg_indexes (
    id oid, name text, schema_name text, relation oid, table_name text, is_unique bool, is_primary bool, numbers _int2,
    keys _text, flags _int2, predicate text, definition text
) FROM $indexes;

CREATE VIEW _pg_dependencies (
    id oid, target oid, number int4, kind text, column_name text, sequence text
) FROM $dependencies;

CREATE VIEW _pg_types (
    id oid, name text, sql_name text, schema_id oid, is_visible bool, size int2, category text, element oid,
    array_id oid, prefix text, collation_id oid, labels _text, owner oid, schema_name text
) FROM $types;

CREATE VIEW _pg_functions (
    id oid, name text, schema_id oid, schema_name text, is_visible bool, is_table bool, parameters _text, body text,
    owner oid
) FROM $functions;

CREATE VIEW _pg_sequences (
    id oid, name text, schema_name text, start int8, increment int8, min int8, max int8, cycle bool, owner_name text
) FROM $sequences;

-- Only this one has to ask where the sequences stand.
CREATE VIEW _pg_sequence_values (id oid, last_value int8, is_called bool) FROM $sequence_values;

CREATE VIEW _pg_comments (id oid, class oid, number int4, comment text) FROM $comments;

-- Every way to write the name of a relation, schema, type or role.
CREATE VIEW _pg_names (id oid, kind text, spelling text) FROM $names;

CREATE VIEW _pg_keywords (word text, is_reserved bool) FROM $keywords;

CREATE VIEW _pg_settings (name text, setting text) FROM $settings;

-- PUBLIC has the oid 0.
CREATE VIEW _pg_roles (
    id oid, name text, is_admin bool, inherits bool, creates_roles bool, can_login bool, valid_until int8, bypasses bool,
    settings _text, comment text, inherited _oid, granted _oid, holder text
) FROM $roles;

CREATE VIEW _pg_members (role_id oid, member_id oid, is_admin bool, inherits bool, sets bool) FROM $members;

CREATE VIEW _pg_holders (target text, holders text) FROM $holders;

CREATE VIEW _pg_grants (
    schema_name text, name text, column_name text, grantor text, grantee text, privilege text, is_grantable bool
) FROM $grants;

CREATE VIEW _pg_policies (
    id oid, name text, relation oid, schema_name text, table_name text, letter text, command text, is_restrictive bool,
    roles _text, role_ids _oid, old_rows text, new_rows text
) FROM $policies;

CREATE VIEW _pg_default_acls (id oid, owner oid, schema_id oid, kind text, acl _text) FROM $default_acls;

-- Views and sequences take no space. That of a single index is unknown.
CREATE VIEW _pg_sizes (
    id oid = id, row_count int8 = row_count, table_bytes int8 = table_bytes, history_bytes int8 = history_bytes,
    index_bytes int8 = index_bytes, total_bytes int8 = total_bytes
) FROM (
    SELECT _pg_table_oid(table_id) AS id, "rows" AS row_count, table_bytes, history_bytes, index_bytes, total_bytes
    FROM raftduck.table_sizes
    UNION ALL
    SELECT id, NULL, 0, 0, 0, 0 FROM _pg_relations WHERE kind IN ('v', 'S')
);

-- A wait stays in the list if its writer is unknown.
CREATE VIEW _pg_row_waits (pid int4 = pid, writer int4 = writer, waiting_since timestamp = waiting_since) FROM (
    SELECT pid, unnest(if(len(blocked_by) > 0, blocked_by, [NULL])) AS writer, waiting_since
    FROM raftduck.locks WHERE kind = 'row' AND NOT granted
);
