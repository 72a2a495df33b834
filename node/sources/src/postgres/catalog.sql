-- The tables of a publication, as catalog.rs reads them. `to_jsonb` reads the columns that older servers lack.
-- It takes no lock on a table, unlike pg_publication_tables and pg_partition_tree, so a migration stalls no other table.
WITH RECURSIVE publication AS (
    SELECT *, xmin::text AS version, to_jsonb(p) ->> 'pubgencols' = 's' AS has_generated
    FROM pg_publication p WHERE pubname = $name
),
-- The catalog rows that name a table. A row gets another xmin with each change, also with one that is undone later.
entries (relid, version, entry) AS (
    SELECT prrelid, r.oid || '@' || r.xmin, to_jsonb(r) FROM pg_publication_rel r JOIN publication p ON prpubid = p.oid
    UNION ALL
    SELECT c.oid, '', NULL FROM pg_class c, publication WHERE puballtables AND c.oid >= 16384 AND relkind IN ('r', 'p')
    UNION ALL
    SELECT objid, n.oid || '@' || d.xmin, NULL FROM $schemas n JOIN publication p ON pnpubid = p.oid
        JOIN pg_depend d ON (classid, refclassid, refobjid) = ('pg_class'::regclass, 'pg_namespace'::regclass, pnnspid)
),
listed AS (
    SELECT relid, string_agg(version, ',' ORDER BY version) AS version, (array_agg(entry) FILTER (WHERE entry IS NOT NULL))[1] AS entry,
        bool_and(entry IS NOT NULL) AS may_filter
    FROM entries JOIN pg_class c ON c.oid = relid WHERE relkind IN ('r', 'p') AND relpersistence = 'p' GROUP BY relid
),
-- Each listed table, and the partitions below it.
tree (top, relid, route) AS (
    SELECT relid, relid, version FROM listed
    UNION ALL
    SELECT top, inhrelid, route || '/' || inhrelid || '@' || i.xmin
    FROM tree JOIN pg_inherits i ON inhparent = relid JOIN pg_class c ON c.oid = inhrelid AND relispartition
),
published AS (
    SELECT relid, string_agg(route, ',' ORDER BY route) AS routes
    FROM tree JOIN pg_class c ON c.oid = relid, publication WHERE relpersistence = 'p' AND $wanted
    GROUP BY relid, relkind, pubviaroot HAVING CASE WHEN pubviaroot THEN bool_and(top = relid) ELSE relkind = 'r' END
),
members (owner, relid, route) AS (
    SELECT relid, relid, '' FROM published
    UNION ALL
    SELECT top, t.relid, route FROM published p JOIN tree t ON top = p.relid AND t.relid <> top
),
storage AS (
    SELECT owner, array_agg(l.oid) AS oids, json_object_agg(l.oid, json_build_object(
        'file', relfilenode::bigint,
        -- All that is not known to leave the rows alone.
        'version', md5(route || (to_jsonb(l) - '{relname, relnamespace, relowner, relacl, reloptions, relpages, reltuples,
            relallvisible, relallfrozen, relfrozenxid, relminmxid, relhasindex, relhastriggers, relhasrules, relhassubclass,
            relchecks, relnatts, reltoastrelid, relrowsecurity, relforcerowsecurity, relreplident, relfilenode}'::text[])::text),
        -- ATTACH PARTITION updates the rows of all columns but the system's, with which they were created. A transaction
        -- that sets a row's xmax overwrites its cmin, even if it rolls back.
        'was_attached', relispartition AND NOT EXISTS (
            SELECT FROM pg_attribute own, pg_attribute system
            WHERE (own.attrelid, system.attrelid, system.attnum) = (l.oid, l.oid, -1) AND own.attnum > 0
                AND NOT own.attisdropped AND own.xmin = system.xmin AND own.cmin = system.cmin AND system.xmax = 0
        ),
        'created_by', (SELECT xmin::text::bigint FROM pg_attribute WHERE attrelid = l.oid AND attnum = -1),
        'is_unlogged', relpersistence <> 'p' OR relkind = 'f',
        'has_full_identity', relreplident = 'f',
        'index', indexrelid::bigint,
        'key', ARRAY(
            SELECT attname FROM unnest((indkey::smallint[])[0:indnkeyatts - 1]) WITH ORDINALITY AS key (number, place)
                JOIN pg_attribute ON attrelid = l.oid AND attnum = number
            ORDER BY place
        )
    )) AS leaves
    FROM members JOIN pg_class l ON l.oid = relid
        LEFT JOIN pg_index ON indrelid = l.oid AND indimmediate AND indisvalid
            AND CASE relreplident WHEN 'i' THEN indisreplident WHEN 'n' THEN false ELSE indisprimary END
    GROUP BY owner
)
SELECT json_build_object(
    'oid', c.oid::bigint, 'schema', nspname, 'name', relname, 'is_partitioned', relkind = 'p',
    'membership', ('x' || left(md5(routes), 8))::bit(32)::bigint,
    'publication_version', p.version,
    'unpublished', array_remove(ARRAY[
        CASE WHEN NOT pubinsert THEN 'insert' END, CASE WHEN NOT pubupdate THEN 'update' END,
        CASE WHEN NOT pubdelete THEN 'delete' END, CASE WHEN NOT pubtruncate THEN 'truncate' END
    ], NULL),
    'filter_entry', CASE WHEN may_filter AND entry ->> 'prqual' IS NOT NULL THEN (entry ->> 'oid')::bigint END,
    'has_full_identity', false, 'key', '{}'::smallint[],
    'leaves', leaves, 'width', relnatts, 'columns', columns, 'left_out', left_out,
    'has_children', relkind = 'r' AND EXISTS (SELECT FROM pg_inherits WHERE inhparent = c.oid),
    'is_unreadable', is_unreadable OR has_schema_privilege(n.oid, 'USAGE') IS FALSE
)
FROM published JOIN storage ON owner = published.relid JOIN pg_class c ON c.oid = owner
    JOIN pg_namespace n ON n.oid = relnamespace LEFT JOIN listed ON listed.relid = owner
    CROSS JOIN publication p,
    LATERAL (
        SELECT coalesce(json_agg(json_build_object(
            'number', attnum, 'name', attname, 'declared', json_build_array(atttypid::bigint, atttypmod),
            'base', CASE typtype WHEN 'd' THEN json_build_array(typbasetype::bigint, typtypmod) END,
            'type_name', typname,
            'values', ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid IN (atttypid, typbasetype) ORDER BY enumsortorder),
            'labels', CASE WHEN atttypid < 16384 THEN '{}' ELSE (
                WITH RECURSIVE used (oid) AS (
                    SELECT atttypid
                    UNION
                    SELECT unnest(ARRAY[typelem, typbasetype] || ARRAY(SELECT rngsubtype FROM pg_range WHERE rngtypid = oid)
                        || ARRAY(SELECT f.atttypid FROM pg_attribute f WHERE f.attrelid = typrelid AND f.attnum > 0))
                    FROM used JOIN pg_type USING (oid)
                )
                SELECT coalesce(json_object_agg(oid, version), '{}') FROM (
                    SELECT e.oid, e.xmin::text FROM used JOIN pg_enum e ON enumtypid = used.oid
                    UNION ALL
                    SELECT oid, string_agg(f.xmin::text, ',' ORDER BY f.attnum)
                    FROM used JOIN pg_type USING (oid) JOIN pg_attribute f ON f.attrelid = typrelid AND f.attnum > 0 GROUP BY oid
                ) AS parts (oid, version)
            ) END,
            'version', attcollation || attgenerated::text,
            'is_prefilled', attgenerated <> '' OR EXISTS (
                SELECT FROM pg_attribute own WHERE own.attrelid = ANY (oids) AND own.attname = a.attname AND own.atthasmissing
            )
        ) ORDER BY attnum) FILTER (WHERE is_sent), '[]') AS columns,
            coalesce(array_agg(attname ORDER BY attnum) FILTER (WHERE NOT is_sent), '{}') AS left_out,
            coalesce(bool_or(is_sent AND NOT has_column_privilege(c.oid, attnum, 'SELECT')), false) AS is_unreadable
        FROM pg_attribute a JOIN pg_type ON pg_type.oid = atttypid,
            LATERAL (SELECT coalesce(
                nullif(entry -> 'prattrs', 'null') @> to_jsonb(attnum), attgenerated = '' OR attgenerated = 's' AND has_generated, false
            ) AS is_sent) AS sent
        WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
    ) AS attributes
ORDER BY c.oid
