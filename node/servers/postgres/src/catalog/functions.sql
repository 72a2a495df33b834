-- Functions that read the catalog or the session. dialect/macros.rs describes the syntax.

-- The session

CREATE MACRO current_database(), current_catalog() AS 'raftduck'::VARCHAR;
CREATE MACRO current_schema() AS $search_path ->> 0;
CREATE MACRO current_schemas($implicit)
AS from_json(if($implicit, $implicit_path, $search_path), '["VARCHAR"]')::VARCHAR[];
CREATE MACRO version() AS $version;
CREATE MACRO pg_backend_pid() AS $backend_pid::INTEGER;
CREATE MACRO pg_my_temp_schema() AS coalesce((SELECT id FROM _pg_schemas WHERE starts_with(name, 'pg_temp_')), 0);
CREATE MACRO current_setting($name) AS current_setting($name, false);
CREATE MACRO current_setting($name, $missing_ok) AS coalesce(
    _pg_lookup(FROM _pg_settings, lower(name), setting)[lower($name)],
    -- The subquery keeps DuckDB from raising the error while it plans.
    if((SELECT $missing_ok), NULL, error('unrecognized configuration parameter "' || $name || '"'))
);

-- A map, since a correlated subquery could capture the names in the caller's argument.
CREATE MACRO _pg_lookup($table, $key, $value) AS SELECT map(list($key), list($value)) FROM $table;

-- Object identifiers. Each of these takes an oid or a name.

CREATE MACRO _pg_spelling($name) AS lower(regexp_replace($name, '"([^"]*)"|\s*(\.)\s*', '\1\2', 'g'));
CREATE MACRO _pg_find($kind, $name) AS coalesce(
    TRY_CAST($name AS UINTEGER),
    _pg_lookup(FROM _pg_names WHERE kind = $kind, spelling, id)[_pg_spelling($name::VARCHAR)]
);
CREATE MACRO _pg_missing($kind, $name) AS error($kind || ' "' || $name::VARCHAR || '" does not exist');
CREATE MACRO _pg_find_type($name) AS _pg_find('type', regexp_replace($name::VARCHAR, ' ?\(.*\)', ''));

CREATE MACRO _pg_regclass_oid($x) AS coalesce(_pg_find('relation', $x), _pg_missing('relation', $x));
CREATE MACRO _pg_regclass_name($x) AS _pg_lookup(FROM _pg_relations, id, regclass)[_pg_regclass_oid($x)];
CREATE MACRO _pg_regtype_oid($x) AS coalesce(_pg_find_type($x), _pg_missing('type', $x));
CREATE MACRO _pg_regtype_name($x) AS _pg_lookup(FROM _pg_types, id, sql_name)[_pg_regtype_oid($x)];
CREATE MACRO _pg_regnamespace_oid($x) AS coalesce(_pg_find('schema', $x), _pg_missing('schema', $x));
CREATE MACRO _pg_regnamespace_name($x) AS _pg_lookup(FROM _pg_schemas, id, name)[_pg_regnamespace_oid($x)];
CREATE MACRO _pg_regproc_oid($x) AS coalesce(_pg_find('function', split_part($x::VARCHAR, '(', 1)), _pg_missing('function', $x));
CREATE MACRO _pg_regproc_name($x) AS _pg_lookup(FROM _pg_functions, id, name)[_pg_regproc_oid($x)];
CREATE MACRO _pg_regrole_oid($x) AS coalesce(_pg_find('role', $x), _pg_missing('role', $x));
CREATE MACRO _pg_regrole_name($x) AS pg_get_userbyid(_pg_regrole_oid($x));
-- An oid without an object is written as a number.
CREATE MACRO _pg_name_or_number($name, $x) AS coalesce($name, if($x::VARCHAR = '0', '-', $x::VARCHAR));

CREATE MACRO to_regclass($name) AS _pg_lookup(FROM _pg_relations, id, regclass)[_pg_find('relation', $name)];
CREATE MACRO to_regrole($name) AS _pg_lookup(FROM _pg_roles, id, name)[_pg_find('role', $name)];
CREATE MACRO to_regtype($name) AS _pg_lookup(FROM _pg_types, id, sql_name)[_pg_find_type($name)];
CREATE MACRO to_regnamespace($name) AS _pg_lookup(FROM _pg_schemas, id, name)[_pg_find('schema', $name)];

-- Types

CREATE MACRO _pg_precision($modifier) AS ($modifier - 4) >> 16;
CREATE MACRO _pg_scale($modifier) AS ($modifier - 4) & 65535;
CREATE MACRO _pg_alignment($size) AS CASE $size WHEN 1 THEN 'c' WHEN 2 THEN 's' WHEN 8 THEN 'd' ELSE 'i' END;
CREATE MACRO _pg_storage($type, $size) AS CASE WHEN $size > 0 THEN 'p' WHEN $type = 1700 THEN 'm' ELSE 'x' END;
CREATE MACRO format_type($oid, $modifier) AS regexp_replace(
    _pg_lookup(FROM _pg_types, id, sql_name)[$oid],
    '^(numeric|character varying|character|timestamp|time)',
    '\1' || CASE
        WHEN $modifier >= 0 AND $oid IN (1083, 1114, 1115, 1183, 1184, 1185) THEN '(' || $modifier || ')'
        WHEN coalesce($modifier, -1) < 4 THEN ''
        WHEN $oid NOT IN (1700, 1231) THEN '(' || ($modifier - 4) || ')'
        ELSE '(' || _pg_precision($modifier) || ',' || _pg_scale($modifier) || ')'
    END
);

-- Visibility and rights. The catalog has only what the session may see.

CREATE MACRO pg_table_is_visible($oid) AS _pg_lookup(FROM _pg_relations, id, is_listed)[$oid];
CREATE MACRO pg_type_is_visible($oid) AS _pg_lookup(FROM _pg_types, id, is_visible)[$oid];
CREATE MACRO pg_function_is_visible($oid) AS _pg_lookup(FROM _pg_functions, id, is_visible)[$oid];
CREATE MACRO pg_collation_is_visible($oid) AS true;
CREATE MACRO pg_get_userbyid($oid)
AS coalesce(_pg_lookup(FROM _pg_roles WHERE id > 0, id, name)[$oid], 'unknown (OID=' || $oid || ')');
CREATE MACRO pg_has_role($role, $right) AS pg_has_role($user, $role, $right);
CREATE MACRO pg_has_role($who, $role, $right) AS list_has_any(
    _pg_lookup(FROM _pg_roles, id, [inherited, granted])[_pg_regrole_oid($who)][if($right ILIKE 'usage', 1, 2)],
    [_pg_regrole_oid($role), 10]
);
CREATE MACRO _pg_holds($who, $object, $column, $rights) AS regexp_matches(
    _pg_lookup(FROM _pg_holders, target, holders)[$object || ' ']
        || coalesce(_pg_lookup(FROM _pg_holders, target, holders)[$object || ' ' || lower($column::VARCHAR)], ''),
    ' (' || _pg_lookup(FROM _pg_roles, id, holder)[_pg_regrole_oid($who)] || '):('
        || replace(replace(regexp_replace(upper($rights), '[^A-Z,]', '', 'g'), 'WITHGRANTOPTION', '[*]'), ',', '|') || ')'
);
CREATE MACRO has_table_privilege($table, $rights), has_sequence_privilege($table, $rights)
AS has_table_privilege($user, $table, $rights);
CREATE MACRO has_table_privilege($who, $table, $rights), has_sequence_privilege($who, $table, $rights)
AS has_column_privilege($who, $table, '', $rights);
CREATE MACRO has_any_column_privilege($table, $rights) AS has_column_privilege($user, $table, '*', $rights);
CREATE MACRO has_any_column_privilege($who, $table, $rights) AS has_column_privilege($who, $table, '*', $rights);
CREATE MACRO has_column_privilege($table, $column, $rights) AS has_column_privilege($user, $table, $column, $rights);
CREATE MACRO has_column_privilege($who, $table, $column, $rights)
AS coalesce(_pg_holds($who, _pg_find('relation', $table), $column, $rights), false);
CREATE MACRO has_schema_privilege($schema, $rights) AS has_schema_privilege($user, $schema, $rights);
CREATE MACRO has_schema_privilege($who, $schema, $rights)
AS coalesce(_pg_holds($who, _pg_find('schema', $schema), '', $rights), false);
CREATE MACRO has_database_privilege($database, $rights) AS _pg_holds($user, 5, '', $rights);
CREATE MACRO has_database_privilege($who, $database, $rights) AS _pg_holds($who, 5, '', $rights);
CREATE MACRO _pg_acl_name($oid)
AS _pg_lookup(FROM _pg_roles, id, if(regexp_full_match(name, '\w+'), name, '"' || replace(name, '"', '""') || '"'))[$oid];
CREATE MACRO acldefault($kind, $owner) RETURNS texts AS string_split(
    _pg_acl_name($owner) || CASE $kind WHEN 'r' THEN '=arwdDxt/' WHEN 's' THEN '=rwU/' WHEN 'n' THEN '=UC/' END
        || _pg_acl_name($owner),
    chr(10)
);
CREATE MACRO aclexplode($acl) AS TABLE (
    SELECT _pg_find('role', regexp_extract(item, '=[^=/]*/(.*)', 1)) AS grantor,
        coalesce(_pg_find('role', regexp_extract(item, '(.*)=[^=/]*/', 1)), 0) AS grantee,
        string_split('INSERT SELECT UPDATE DELETE TRUNCATE REFERENCES TRIGGER USAGE CREATE TEMPORARY CONNECT', ' ')[
            instr('arwdDxtUCTc', left(code, 1))
        ] AS privilege_type,
        suffix(code, '*') AS is_grantable
    FROM (
        SELECT item, unnest(regexp_extract_all(regexp_extract(item, '=([^=/]*)/', 1), '\w[*]?')) AS code
        FROM (SELECT unnest($acl) AS item)
    )
);
CREATE MACRO aclexplode($acl) AS unnest((SELECT list(entry) FROM aclexplode($acl) AS entry));

-- Definitions and comments

CREATE MACRO pg_get_expr($text, $table), pg_get_expr($text, $table, $pretty) AS $text;
CREATE MACRO pg_get_viewdef($view), pg_get_viewdef($view, $pretty)
AS _pg_lookup(FROM _pg_relations, id, definition)[_pg_regclass_oid($view)];
CREATE MACRO pg_get_constraintdef($oid), pg_get_constraintdef($oid, $pretty)
AS _pg_lookup(FROM _pg_constraints, id, definition)[$oid];
CREATE MACRO pg_get_indexdef($oid) AS pg_get_indexdef($oid, 0, false);
CREATE MACRO pg_get_indexdef($oid, $column, $pretty)
AS _pg_lookup(FROM _pg_indexes, id, [definition] || keys)[$oid][$column + 1];
CREATE MACRO _pg_action($options, $event)
AS coalesce(nullif(regexp_extract($options, $event || ' ((SET )?\w+)', 1), ''), 'NO ACTION');
CREATE MACRO _pg_action_code($options, $event) AS lower(split_part(_pg_action($options, $event), ' ', -1)[1]);
CREATE MACRO pg_get_serial_sequence($table, $column) AS _pg_lookup(
    FROM _pg_dependencies WHERE number > 0, target || ' ' || column_name, sequence
)[_pg_regclass_oid($table) || ' ' || $column];
CREATE MACRO _pg_sequence_state($name)
AS SELECT last_value, 0::BIGINT AS log_cnt, is_called FROM _pg_sequence_values WHERE id = _pg_regclass_oid($name);
CREATE MACRO pg_get_function_arguments($oid), pg_get_function_identity_arguments($oid)
AS _pg_lookup(FROM _pg_functions, id, array_to_string(parameters, ', '))[$oid];
CREATE MACRO pg_get_function_result($oid)
AS _pg_lookup(FROM _pg_functions, id, if(is_table, 'SETOF record', '"any"'))[$oid];
CREATE MACRO col_description($oid, $column)
AS _pg_lookup(FROM _pg_comments, id || ' ' || number, comment)[$oid || ' ' || $column];
CREATE MACRO shobj_description($oid, $class) AS _pg_lookup(FROM _pg_roles, id, comment)[$oid];
CREATE MACRO obj_description($oid), obj_description($oid, $class) AS col_description($oid, 0);

CREATE MACRO pg_get_keywords() AS TABLE (
    SELECT word, if(is_reserved, 'R', 'U') AS catcode, NOT is_reserved AS barelabel,
        if(is_reserved, 'reserved', 'unreserved') AS catdesc
    FROM _pg_keywords
);
CREATE MACRO quote_ident($name) AS if(
    regexp_full_match($name, '[a-z_][a-z0-9_]*') AND NOT contains($reserved_words, ' ' || $name || ' '),
    $name,
    '"' || replace($name, '"', '""') || '"'
);
CREATE MACRO pg_encoding_to_char($encoding) AS if($encoding = 6, 'UTF8', '');
CREATE MACRO pg_client_encoding(), getdatabaseencoding() AS 'UTF8'::VARCHAR;

-- Activity and sizes

CREATE MACRO _pg_utc($time) AS make_timestamptz(epoch_us($time));
CREATE MACRO _pg_role_oid($name) AS _pg_lookup(FROM _pg_roles, name, id)[$name];
-- The same as `oid` in snapshot.rs. In system tables, the ids of materialized views begin at 2^32.
CREATE MACRO _pg_table_oid($id) AS ($id::BIGINT * 4 + 16384 + if($id < 4294967296, 0, 3)) & 4294967295;

CREATE MACRO pg_blocking_pids($pid) RETURNS ints AS coalesce(
    _pg_lookup(FROM raftduck.sessions WHERE len(blocked_by) > 0, pid, blocked_by)[$pid::INTEGER], []
);

CREATE MACRO _pg_size($table, $bytes) AS _pg_lookup(FROM _pg_sizes, id, $bytes)[_pg_regclass_oid($table)];
CREATE MACRO pg_relation_size($table) RETURNS bigint AS _pg_size($table, table_bytes);
CREATE MACRO pg_relation_size($table, $fork) RETURNS bigint AS pg_relation_size($table) * CASE
    WHEN $fork = 'main' THEN 1 WHEN $fork IN ('fsm', 'init', 'vm') THEN 0 ELSE _pg_missing('fork', $fork)
END;
CREATE MACRO pg_table_size($table) RETURNS bigint AS _pg_size($table, table_bytes + history_bytes);
CREATE MACRO pg_indexes_size($table) RETURNS bigint AS _pg_size($table, index_bytes);
CREATE MACRO pg_total_relation_size($table) RETURNS bigint AS _pg_size($table, total_bytes);
-- It is unknown if that of a table is.
CREATE MACRO pg_database_size($database) RETURNS bigint AS if(
    $database::VARCHAR IN (current_database(), '5'),
    (SELECT if(count(total_bytes) = count(*), coalesce(sum(total_bytes), 0), NULL) FROM raftduck.table_sizes)::BIGINT,
    _pg_missing('database', $database)
);

-- What Raftduck does not have, or what the catalog does not know

CREATE MACRO pg_is_in_recovery(), pg_is_other_temp_schema($schema), pg_relation_is_publishable($table) AS false;
CREATE MACRO pg_tablespace_location($space) AS ''::VARCHAR;
CREATE MACRO
    pg_get_partkeydef($table), pg_get_ruledef($rule), pg_get_ruledef($rule, $pretty), pg_get_triggerdef($trigger),
    pg_get_triggerdef($trigger, $pretty), pg_get_function_sqlbody($function),
    pg_get_statisticsobjdef_columns($statistics)
AS NULL::VARCHAR;
CREATE MACRO pg_partition_ancestors($table) AS unnest([]::UINTEGER[]);
CREATE MACRO pg_partition_ancestors($table) AS TABLE unnest([]::UINTEGER[]);
CREATE MACRO pg_options_to_table($options) AS TABLE (SELECT '' AS option_name, '' AS option_value WHERE false);
CREATE MACRO pg_available_extensions() AS TABLE (SELECT name, default_version, comment FROM pg_available_extensions);
