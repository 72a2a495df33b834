-- The tables of pg_catalog. views.rs describes the syntax. The role with oid 10 is `admin`.

CREATE VIEW pg_database OID 1262 (
    oid oid = 5, datname name = current_database(), datdba oid = 10, encoding int4 = 6, datlocprovider char = 'c',
    datistemplate bool, datallowconn bool = true, datconnlimit int4 = -1, datfrozenxid oid, datminmxid oid,
    dattablespace oid = 1663, datcollate text = 'C', datctype text = 'C', daticulocale text, datlocale text,
    daticurules text, datcollversion text, datacl _text = acl
) FROM _pg_database;

CREATE VIEW pg_namespace OID 2615 (oid oid = id, nspname name = name, nspowner oid = owner, nspacl _text = acl)
FROM _pg_schemas;

CREATE VIEW pg_class OID 1259 (
    oid oid = id, relname name = name, relnamespace oid = schema_id, reltype oid, reloftype oid, relowner oid = owner,
    relam oid = CASE kind WHEN 'r' THEN 2 WHEN 'i' THEN 403 ELSE 0 END, relfilenode oid, reltablespace oid,
    relpages int4, reltuples float4 = -1, relallvisible int4, reltoastrelid oid, relhasindex bool = has_key,
    relisshared bool, relpersistence char = if(is_temporary, 't', 'p'), relkind char = kind, relnatts int2 = width,
    relchecks int2 = checks, relhasrules bool, relhastriggers bool = has_references, relhassubclass bool,
    relrowsecurity bool = has_row_security AND kind = 'r', relforcerowsecurity bool = is_forced AND kind = 'r',
    relispopulated bool = true, relreplident char = if(kind IN ('r', 'm'), 'd', 'n'),
    relispartition bool, relrewrite oid, relfrozenxid oid, relminmxid oid, relacl _text = if(kind = 'i', NULL, acl),
    reloptions _text = if(is_invoker, ['security_invoker=true'], NULL), relpartbound text
) FROM _pg_relations;

CREATE VIEW pg_attribute OID 1249 (
    attrelid oid = relation, attname name = c.name, atttypid oid = type_id, attlen int2 = size, attnum int2 = number,
    attcacheoff int4 = -1, atttypmod int4 = modifier, attndims int2 = category = 'A',
    attbyval bool = size BETWEEN 1 AND 8, attalign char = _pg_alignment(size), attstorage char = _pg_storage(id, size),
    attcompression char, attnotnull bool = is_required, atthasdef bool = expression IS NOT NULL, atthasmissing bool,
    attidentity char = coalesce(identity, ''), attgenerated char = if(is_generated, 's', ''), attisdropped bool,
    attislocal bool = true,
    attinhcount int2, attstattarget int2 = -1, attcollation oid = collation_id, attacl _text = acl, attoptions _text,
    attfdwoptions _text, attmissingval text
) FROM _pg_columns c JOIN _pg_types ON id = type_id
-- ADBC relies on this order without asking for it.
ORDER BY relation, number;

CREATE VIEW pg_attrdef OID 2604 (
    oid oid = 2000000000 + row_number() OVER (ORDER BY relation, number), adrelid oid = relation, adnum int2 = number,
    adbin text = expression
) FROM _pg_columns WHERE expression IS NOT NULL;

CREATE VIEW pg_type OID 1247 (
    oid oid = id, typname name = name, typnamespace oid = schema_id, typowner oid = coalesce(owner, 10),
    typlen int2 = size,
    typbyval bool = size BETWEEN 1 AND 8, typtype char = CASE category WHEN 'E' THEN 'e' WHEN 'P' THEN 'p' ELSE 'b' END,
    typcategory char = category, typispreferred bool = id IN (16, 25, 26, 701, 1184, 1186), typisdefined bool = true,
    typdelim char = ',', typrelid oid, typsubscript text = if(category = 'A', 'array_subscript_handler', '-'),
    typelem oid = element, typarray oid = array_id, typinput regproc = prefix || 'in',
    typoutput regproc = prefix || 'out', typreceive regproc = prefix || 'recv', typsend regproc = prefix || 'send',
    typmodin regproc = '-', typmodout regproc = '-', typanalyze regproc = '-', typalign char = _pg_alignment(size),
    typstorage char = _pg_storage(id, size), typnotnull bool, typbasetype oid, typtypmod int4 = -1, typndims int4,
    typcollation oid = collation_id, typdefaultbin text, typdefault text, typacl _text
) FROM _pg_types;

CREATE VIEW pg_enum OID 3501 (
    oid oid = 2100000000 + row_number() OVER (ORDER BY id, number), enumtypid oid = id, enumsortorder float4 = number,
    enumlabel name = label
) FROM (SELECT id, unnest(labels) AS label, generate_subscripts(labels, 1) AS number FROM _pg_types);

CREATE VIEW pg_constraint OID 2606 (
    oid oid = id, conname name = name, connamespace oid = schema_id, contype char = kind,
    condeferrable bool = contains(options, 'DEFER'), condeferred bool = contains(options, 'DEFERRED'),
    convalidated bool = kind <> 'f', conrelid oid = relation, contypid oid, conindid oid = index_id, conparentid oid,
    confrelid oid = coalesce(target, 0), confupdtype char = if(kind = 'f', _pg_action_code(options, 'UPDATE'), ' '),
    confdeltype char = if(kind = 'f', _pg_action_code(options, 'DELETE'), ' '),
    confmatchtype char = if(kind = 'f', if(contains(options, 'FULL'), 'f', 's'), ' '), conislocal bool = true,
    coninhcount int2, connoinherit bool = kind <> 'c', conkey _int2 = numbers, confkey _int2 = target_numbers,
    conpfeqop _oid, conppeqop _oid, conffeqop _oid, confdelsetcols _int2, conexclop _oid, conbin text = expression,
    conenforced bool = kind <> 'f'
) FROM _pg_constraints;

CREATE VIEW pg_index OID 2610 (
    indexrelid oid = id, indrelid oid = relation, indnatts int2 = len(numbers), indnkeyatts int2 = len(numbers),
    indisunique bool = is_unique, indnullsnotdistinct bool, indisprimary bool = is_primary, indisexclusion bool,
    indimmediate bool = true, indisclustered bool, indisvalid bool = true, indcheckxmin bool, indisready bool = true,
    indislive bool = true, indisreplident bool, indkey int2vector = numbers, indcollation oidvector = zeros,
    indclass oidvector = zeros, indoption int2vector = flags, indexprs text = keys[list_position(numbers, 0)],
    indpred text = predicate
) FROM (SELECT *, repeat([0], len(numbers)) AS zeros FROM _pg_indexes);

-- Macros take and return "any" (2276), or records (2249).
CREATE VIEW pg_proc OID 1255 (
    oid oid = id, proname name = name, pronamespace oid = schema_id, proowner oid = coalesce(owner, 10),
    prolang oid = if(body IS NULL, 12, 14), procost float4 = 1, prorows float4, provariadic oid,
    prosupport regproc = '-', prokind char = 'f', prosecdef bool, proleakproof bool, proisstrict bool,
    proretset bool = is_table, provolatile char = 'v', proparallel char = 's', pronargs int2 = len(parameters),
    pronargdefaults int2, prorettype oid = if(is_table, 2249, 2276),
    proargtypes oidvector = repeat([2276], len(parameters)), proallargtypes _oid, proargmodes _text,
    proargnames _text = nullif(parameters, []), proargdefaults text, protrftypes _oid,
    prosrc text = coalesce(body, name), probin text, prosqlbody text, proconfig _text, proacl _text
) FROM _pg_functions;

CREATE VIEW pg_sequence OID 2224 (
    seqrelid oid = id, seqtypid oid = 20, seqstart int8 = start, seqincrement int8 = increment, seqmax int8 = max,
    seqmin int8 = min, seqcache int8 = 1, seqcycle bool = cycle
) FROM _pg_sequences;

CREATE VIEW pg_description OID 2609 (
    objoid oid = id, classoid oid = class, objsubid int4 = number, description text = comment
) FROM _pg_comments;

CREATE VIEW pg_am OID 2601 (oid oid = id, amname name = name, amhandler regproc = '-', amtype char = kind)
FROM (VALUES (2, 'heap', 't'), (403, 'btree', 'i')) methods(id, name, kind);

CREATE VIEW pg_collation OID 3456 (
    oid oid = id, collname name = name, collnamespace oid = 11, collowner oid = 10, collprovider char = provider,
    collisdeterministic bool = true, collencoding int4 = -1, collcollate text = 'C', collctype text = 'C',
    colliculocale text, collicurules text, collversion text
) FROM (VALUES (100, 'default', 'd'), (950, 'C', 'c')) collations(id, name, provider);

CREATE VIEW pg_language OID 2612 (
    oid oid = id, lanname name = name, lanowner oid = 10, lanispl bool, lanpltrusted bool = id = 14, lanplcallfoid oid,
    laninline oid, lanvalidator oid, lanacl _text
) FROM (VALUES (12, 'internal'), (14, 'sql')) languages(id, name);

CREATE VIEW pg_tablespace OID 1213 (
    oid oid = 1663, spcname name = 'pg_default', spcowner oid = 10, spcacl _text, spcoptions _text
);

CREATE VIEW pg_settings (
    name text = name, setting text = setting, unit text, category text, short_desc text, extra_desc text, context text,
    vartype text = 'string', source text, min_val text, max_val text, enumvals _text, boot_val text, reset_val text,
    sourcefile text, sourceline int4 = NULL, pending_restart bool
) FROM _pg_settings;

CREATE VIEW pg_tables (
    schemaname name = schema_name, tablename name = name, tableowner name = owner_name, tablespace name,
    hasindexes bool = has_key, hasrules bool, hastriggers bool, rowsecurity bool = has_row_security
) FROM _pg_relations WHERE kind = 'r';

CREATE VIEW pg_views (
    schemaname name = schema_name, viewname name = name, viewowner name = owner_name, definition text = definition
) FROM _pg_relations WHERE kind = 'v';

CREATE VIEW pg_indexes (
    schemaname name = schema_name, tablename name = table_name, indexname name = name, tablespace name,
    indexdef text = definition
) FROM _pg_indexes;

CREATE VIEW pg_statio_all_tables (relid oid = id, schemaname name = schema_name, relname name = name)
FROM _pg_relations WHERE kind = 'r';

CREATE VIEW pg_statio_user_tables (relid oid = relid, schemaname name = schemaname, relname name = relname)
FROM pg_statio_all_tables;

CREATE VIEW pg_matviews (
    schemaname name = schema_name, matviewname name = name, matviewowner name = owner_name, tablespace name,
    hasindexes bool, ispopulated bool = true, definition text = definition
) FROM _pg_relations WHERE kind = 'm';

CREATE VIEW pg_depend OID 2608 (
    classid oid = class, objid oid = id, objsubid int4, refclassid oid = 1259, refobjid oid = target,
    refobjsubid int4 = number, deptype char = kind
) FROM (
    SELECT 1259 AS class, id, target, number, kind FROM _pg_dependencies
    UNION ALL
    SELECT 2604, d.oid, r.id, 0, 'n' FROM pg_attrdef d JOIN _pg_relations r
    ON regexp_extract(adbin, 'nextval\(''(.*?)''::', 1) = regclass AND kind = 'S'
);

CREATE VIEW pg_sequences (
    schemaname name = schema_name, sequencename name = name, sequenceowner name = owner_name, data_type text = 'bigint',
    start_value int8 = start, min_value int8 = min, max_value int8 = max, increment_by int8 = increment,
    cycle bool = cycle, cache_size int8 = 1, last_value int8 = if(is_called, last_value, NULL)
) FROM _pg_sequences JOIN _pg_sequence_values USING (id);
