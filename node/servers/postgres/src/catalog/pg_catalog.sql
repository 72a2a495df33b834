-- The tables of pg_catalog. views.rs describes the syntax. The only role is the connection's user, with oid 10.

CREATE VIEW pg_database OID 1262 (
    oid oid = 5, datname name = current_database(), datdba oid = 10, encoding int4 = 6, datlocprovider char = 'c',
    datistemplate bool, datallowconn bool = true, datconnlimit int4 = -1, datfrozenxid oid, datminmxid oid,
    dattablespace oid = 1663, datcollate text = 'C', datctype text = 'C', daticulocale text, datlocale text,
    daticurules text, datcollversion text, datacl _text
);

CREATE VIEW pg_namespace OID 2615 (oid oid = id, nspname name = name, nspowner oid = 10, nspacl _text) FROM _pg_schemas;

CREATE VIEW pg_class OID 1259 (
    oid oid = id, relname name = name, relnamespace oid = schema_id, reltype oid, reloftype oid, relowner oid = 10,
    relam oid = CASE kind WHEN 'r' THEN 2 WHEN 'i' THEN 403 ELSE 0 END, relfilenode oid, reltablespace oid,
    relpages int4, reltuples float4 = -1, relallvisible int4, reltoastrelid oid, relhasindex bool = has_key,
    relisshared bool, relpersistence char = if(is_temporary, 't', 'p'), relkind char = kind, relnatts int2 = width,
    relchecks int2 = checks, relhasrules bool, relhastriggers bool, relhassubclass bool, relrowsecurity bool,
    relforcerowsecurity bool, relispopulated bool = true, relreplident char = if(kind IN ('r', 'm'), 'd', 'n'),
    relispartition bool, relrewrite oid, relfrozenxid oid, relminmxid oid, relacl _text, reloptions _text,
    relpartbound text
) FROM _pg_relations;

CREATE VIEW pg_attribute OID 1249 (
    attrelid oid = relation, attname name = c.name, atttypid oid = type_id, attlen int2 = size, attnum int2 = number,
    attcacheoff int4 = -1, atttypmod int4 = modifier, attndims int2 = category = 'A',
    attbyval bool = size BETWEEN 1 AND 8, attalign char = _pg_alignment(size), attstorage char = _pg_storage(id, size),
    attcompression char, attnotnull bool = is_required, atthasdef bool = expression IS NOT NULL, atthasmissing bool,
    attidentity char, attgenerated char = if(is_generated, 's', ''), attisdropped bool, attislocal bool = true,
    attinhcount int2, attstattarget int2 = -1, attcollation oid = collation_id, attacl _text, attoptions _text,
    attfdwoptions _text, attmissingval text
) FROM _pg_columns c JOIN _pg_types ON id = type_id
-- ADBC relies on this order without asking for it.
ORDER BY relation, number;

CREATE VIEW pg_attrdef OID 2604 (
    oid oid = 2000000000 + row_number() OVER (), adrelid oid = relation, adnum int2 = number, adbin text = expression
) FROM _pg_columns WHERE expression IS NOT NULL;

CREATE VIEW pg_type OID 1247 (
    oid oid = id, typname name = name, typnamespace oid = schema_id, typowner oid = 10, typlen int2 = size,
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
    oid oid = id, conname name = name, connamespace oid = schema_id, contype char = kind, condeferrable bool,
    condeferred bool, convalidated bool = true, conrelid oid = relation, contypid oid, conindid oid = index_id,
    conparentid oid, confrelid oid, confupdtype char = ' ', confdeltype char = ' ', confmatchtype char = ' ',
    conislocal bool = true, coninhcount int2, connoinherit bool = kind = 'p', conkey _int2 = numbers, confkey _int2,
    conpfeqop _oid, conppeqop _oid, conffeqop _oid, confdelsetcols _int2, conexclop _oid, conbin text = expression
) FROM _pg_constraints;

-- Clients find a primary key through its index.
CREATE VIEW pg_index OID 2610 (
    indexrelid oid = index_id, indrelid oid = relation, indnatts int2 = len(numbers), indnkeyatts int2 = len(numbers),
    indisunique bool = true, indnullsnotdistinct bool, indisprimary bool = true, indisexclusion bool,
    indimmediate bool = true, indisclustered bool, indisvalid bool = true, indcheckxmin bool, indisready bool = true,
    indislive bool = true, indisreplident bool, indkey int2vector = numbers, indcollation oidvector = zeros,
    indclass oidvector = zeros, indoption int2vector = zeros, indexprs text, indpred text
) FROM (SELECT *, repeat([0], len(numbers)) AS zeros FROM _pg_constraints WHERE kind = 'p');

-- Macros take and return "any" (2276), or records (2249).
CREATE VIEW pg_proc OID 1255 (
    oid oid = id, proname name = name, pronamespace oid = schema_id, proowner oid = 10,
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

CREATE VIEW pg_roles (
    rolname name = $user, rolsuper bool, rolinherit bool = true, rolcreaterole bool, rolcreatedb bool,
    rolcanlogin bool = true, rolreplication bool, rolconnlimit int4 = -1, rolpassword text = '********',
    rolvaliduntil timestamp, rolbypassrls bool, rolconfig _text, oid oid = 10
);

CREATE VIEW pg_user (
    usename name = $user, usesysid oid = 10, usecreatedb bool, usesuper bool, userepl bool, usebypassrls bool,
    passwd text = '********', valuntil timestamp, useconfig _text
);

CREATE VIEW pg_settings (
    name text = name, setting text = setting, unit text, category text, short_desc text, extra_desc text, context text,
    vartype text = 'string', source text, min_val text, max_val text, enumvals _text, boot_val text, reset_val text,
    sourcefile text, sourceline int4 = NULL, pending_restart bool
) FROM _pg_settings;

CREATE VIEW pg_tables (
    schemaname name = schema_name, tablename name = name, tableowner name = $user, tablespace name,
    hasindexes bool = has_key, hasrules bool, hastriggers bool, rowsecurity bool
) FROM _pg_relations WHERE kind = 'r';

CREATE VIEW pg_views (
    schemaname name = schema_name, viewname name = name, viewowner name = $user, definition text = definition
) FROM _pg_relations WHERE kind = 'v';

CREATE VIEW pg_indexes (
    schemaname name = schema_name, tablename name = table_name, indexname name = name, tablespace name,
    indexdef text = index_definition
) FROM _pg_constraints WHERE kind = 'p';

-- The catalog has no statistics.
CREATE VIEW pg_stat_user_tables (
    relid oid = id, schemaname name = schema_name, relname name = name, n_live_tup int8 = NULL, n_dead_tup int8 = NULL
) FROM _pg_relations WHERE kind = 'r';

-- Raftduck has none of the following. Views depend on nothing, since they look names up whenever they are read.

CREATE VIEW pg_auth_members OID 1261 (
    oid oid, roleid oid, member oid, grantor oid, admin_option bool, inherit_option bool, set_option bool
) WHERE false;

CREATE VIEW pg_available_extensions (name name, default_version text, installed_version text, comment text) WHERE false;

CREATE VIEW pg_depend OID 2608 (
    classid oid, objid oid, objsubid int4, refclassid oid, refobjid oid, refobjsubid int4, deptype char
) WHERE false;

CREATE VIEW pg_event_trigger OID 3466 (
    oid oid, evtname name, evtevent name, evtowner oid, evtfoid oid, evtenabled char, evttags _text
) WHERE false;

CREATE VIEW pg_extension OID 3079 (
    oid oid, extname name, extowner oid, extnamespace oid, extrelocatable bool, extversion text, extconfig _oid,
    extcondition _text
) WHERE false;

CREATE VIEW pg_foreign_server OID 1417 (
    oid oid, srvname name, srvowner oid, srvfdw oid, srvtype text, srvversion text, srvacl _text, srvoptions _text
) WHERE false;

CREATE VIEW pg_foreign_table OID 3118 (ftrelid oid, ftserver oid, ftoptions _text) WHERE false;

CREATE VIEW pg_inherits OID 2611 (inhrelid oid, inhparent oid, inhseqno int4, inhdetachpending bool) WHERE false;

CREATE VIEW pg_matviews (
    schemaname name = schema_name, matviewname name = name, matviewowner name = $user, tablespace name,
    hasindexes bool, ispopulated bool = true, definition text = definition
) FROM _pg_relations WHERE kind = 'm';

CREATE VIEW pg_opclass OID 2616 (
    oid oid, opcmethod oid, opcname name, opcnamespace oid, opcowner oid, opcfamily oid, opcintype oid, opcdefault bool,
    opckeytype oid
) WHERE false;

CREATE VIEW pg_partitioned_table OID 3350 (
    partrelid oid, partstrat char, partnatts int2, partdefid oid, partattrs int2vector, partclass oidvector,
    partcollation oidvector, partexprs text
) WHERE false;

CREATE VIEW pg_policy OID 3256 (
    oid oid, polname name, polrelid oid, polcmd char, polpermissive bool, polroles _oid, polqual text, polwithcheck text
) WHERE false;

CREATE VIEW pg_publication OID 6104 (
    oid oid, pubname name, pubowner oid, puballtables bool, pubinsert bool, pubupdate bool, pubdelete bool,
    pubtruncate bool, pubviaroot bool
) WHERE false;

CREATE VIEW pg_publication_namespace OID 6237 (oid oid, pnpubid oid, pnnspid oid) WHERE false;

CREATE VIEW pg_publication_rel OID 6106 (
    oid oid, prpubid oid, prrelid oid, prqual text, prattrs int2vector
) WHERE false;

CREATE VIEW pg_range OID 3541 (
    rngtypid oid, rngsubtype oid, rngmultitypid oid, rngcollation oid, rngsubopc oid, rngcanonical regproc,
    rngsubdiff regproc
) WHERE false;

CREATE VIEW pg_rewrite OID 2618 (
    oid oid, rulename name, ev_class oid, ev_type char, ev_enabled char, is_instead bool, ev_qual text, ev_action text
) WHERE false;

CREATE VIEW pg_shdescription OID 2396 (objoid oid, classoid oid, description text) WHERE false;

CREATE VIEW pg_statistic_ext OID 3381 (
    oid oid, stxrelid oid, stxname name, stxnamespace oid, stxowner oid, stxstattarget int4, stxkeys int2vector,
    stxkind _text, stxexprs text
) WHERE false;

CREATE VIEW pg_trigger OID 2620 (
    oid oid, tgrelid oid, tgparentid oid, tgname name, tgfoid oid, tgtype int2, tgenabled char, tgisinternal bool,
    tgconstrrelid oid, tgconstrindid oid, tgconstraint oid, tgdeferrable bool, tginitdeferred bool, tgnargs int2,
    tgattr int2vector, tgargs bytea, tgqual text, tgoldtable name, tgnewtable name
) WHERE false;
