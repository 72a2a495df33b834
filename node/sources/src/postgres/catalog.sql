-- The tables of a publication, as catalog.rs reads them. `to_jsonb` reads the columns that older servers lack.
SELECT json_build_object(
    'oid', c.oid::bigint, 'schema', t.schemaname, 'name', t.tablename, 'is_partitioned', c.relkind = 'p',
    'membership', coalesce((SELECT oid FROM pg_publication_rel WHERE prpubid = p.oid AND prrelid = c.oid), p.oid)::bigint,
    'publication_version', p.xmin::text,
    'filter', to_jsonb(t) ->> 'rowfilter',
    'has_full_identity', c.relreplident = 'f',
    'key', coalesce((
        SELECT (indkey::smallint[])[0:indnkeyatts - 1] FROM pg_index
        WHERE indrelid = c.oid AND indimmediate
            AND CASE c.relreplident WHEN 'i' THEN indisreplident WHEN 'n' THEN false ELSE indisprimary END
    ), '{}'),
    'leaves', (
        SELECT coalesce(json_object_agg(l.oid, json_build_object(
            'file', l.relfilenode::bigint,
            'was_attached', EXISTS (
                SELECT FROM pg_inherits i, pg_type y WHERE inhrelid = l.oid AND y.oid = l.reltype AND i.xmin <> y.xmin
            )
        )), '{}')
        FROM pg_class l WHERE l.oid = ANY (tree.oids) AND l.relkind <> 'p'
    ),
    'columns', (
        SELECT coalesce(json_agg(json_build_object(
            'number', attnum, 'name', attname, 'declared', json_build_array(atttypid::bigint, atttypmod),
            'base', CASE typtype WHEN 'd' THEN json_build_array(typbasetype::bigint, typtypmod) END,
            'labels', (
                SELECT coalesce(json_object_agg(e.oid, enumlabel), '{}') FROM pg_enum e
                WHERE enumtypid IN (atttypid, typelem, typbasetype)
            ),
            'version', a.xmin::text,
            'is_prefilled', attgenerated <> '' OR EXISTS (
                SELECT FROM pg_attribute WHERE attrelid = ANY (tree.oids) AND attname = a.attname AND atthasmissing
            )
        ) ORDER BY attnum), '[]')
        FROM pg_attribute a JOIN pg_type ON pg_type.oid = atttypid
        WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND coalesce(to_jsonb(t) -> 'attnames' ? attname, true)
            AND (attgenerated = '' OR current_setting('server_version_num')::int >= 180000)
    )
)
FROM pg_publication p
    JOIN pg_publication_tables t USING (pubname)
    JOIN pg_namespace n ON n.nspname = t.schemaname
    JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.tablename,
    LATERAL (SELECT c.oid || ARRAY(SELECT relid::oid FROM pg_partition_tree(c.oid)) AS oids) AS tree
WHERE p.pubname = $1
ORDER BY c.oid
