-- what a store may run
SELECT a, count(*) AS n FROM t WHERE b = $1 AND a > 5 GROUP BY a ORDER BY n LIMIT 3
SELECT count(*) FROM t
SELECT a FROM t ORDER BY ALL
SELECT a FROM t ORDER BY a ASC NULLS FIRST, b DESC NULLS LAST
SELECT first(a ORDER BY COLUMNS(*)) FROM t
SELECT a FROM t ORDER BY COLUMNS('b|k')
SELECT * FROM t
SELECT t.b FROM main.t
SELECT t FROM t
SELECT x.a, u.c FROM t x JOIN u USING (k)
SELECT * EXCLUDE (a) FROM t NATURAL JOIN u
WITH m AS (SELECT a FROM t) SELECT a FROM m
WITH t AS (SELECT c AS a FROM u) SELECT a FROM t
WITH t AS (SELECT a FROM t) SELECT a FROM t
SELECT a FROM t WHERE a IN (SELECT k FROM u)
SELECT (SELECT max(c) FROM u WHERE u.k = t.k) FROM t
SELECT sum(a) OVER (PARTITION BY b ORDER BY k) FROM t
SELECT a FROM t AS s(x, y)
SELECT b->'$.x', b->>'y' FROM t
SELECT string_agg(b, ', ' ORDER BY a) FROM t
SELECT a || ' ' || b FROM t
SELECT replace(b, 'x', 'y'), replace(b, chr(10), '; '), b.replace('xy', 'abc'), repeat(b, 3) FROM t
SELECT regexp_replace(b, '^(.*)@(.*)$', '\2: \1'), regexp_replace(b, '[^0-9]+', '', 'g'), regexp_replace(b, 'x|y', ', ', 'gi') FROM t
SELECT lpad(a::VARCHAR, 10, '0'), b.rpad(20, '.'), array_to_string([b, b], ', ') FROM t
SELECT printf('%05d%% of 2026: %-9s', a, b), printf('%.2f', a), format('{:>9}, {:,}', b, a), format('{:,.1f}', a) FROM t
SELECT a FROM t WHERE lpad(b, 16000, 'x') = b
SELECT a FROM t WHERE lpad(b, 17000, 'x') = b
SELECT 1 + 1
FROM t SELECT b
VALUES (1, 'x'), (2, NULL)
VALUES ([a, 2, a, 4, a, 6]), ([a, 2, a, 4, a, 6]), ([a, 2, a, 4, a, 6]), ([a, 2, a, 4, a, 6])
VALUES ([a, a, a, a, a, a])
VALUES ([-0.25])
DESCRIBE SELECT a FROM t
SUMMARIZE t
SELECT columns('a|b') FROM t
SELECT a, unnest([1, 2]) FROM t
SELECT a FROM t WHERE b LIKE '%' || $1 || '%' AND b NOT ILIKE 'x%'
SELECT rowid FROM (SELECT a AS rowid FROM t) ORDER BY rowid
WITH x(RowId) AS (SELECT a FROM t) SELECT rowid FROM x
SELECT _idx FROM (SELECT a AS _idx FROM t) WHERE _idx > 1
SELECT t.*, c FROM t JOIN u USING (k)
SELECT a FROM t WHERE EXISTS (SELECT * FROM u GROUP BY ALL HAVING count(*) > 1)
SELECT a FROM t WHERE EXISTS (SELECT DISTINCT * FROM u OFFSET 1)
SELECT a FROM t WHERE EXISTS (SELECT * EXCLUDE (c) FROM u)
SELECT a FROM t WHERE EXISTS (SELECT * FROM u WHERE COLUMNS(*) IS NOT NULL)
SELECT a FROM t JOIN u USING (k) WHERE EXISTS (SELECT u.* EXCEPT SELECT k, a FROM t)
WITH u AS (SELECT k FROM t) SELECT * FROM main.u WHERE k IN (SELECT k FROM u)
SELECT strftime(k, '%Y') AS y, strftime(k, '%m') AS m, strftime(k, '%d'), count(*) FROM t GROUP BY y, m, strftime(k, '%d') ORDER BY y, m
SELECT a||b, a||b, a||b, a||b, a||b, a||b, a||b, a||b, a||b, a||b, a||b FROM t
SELECT strftime(k, '%Y') FROM t UNION ALL SELECT strftime(k, '%m') FROM t UNION ALL SELECT strftime(k, '%d') FROM u
SELECT a::VARCHAR || '-' || k::VARCHAR, [a, a]::VARCHAR, b->'x'->>'y', json_extract(b, ['$.a', '$.b']), concat_ws('-', a, b, 'x') FROM t
WITH x AS (SELECT list(b) AS l, a FROM t GROUP BY a) SELECT l::VARCHAR, a::VARCHAR FROM x
SELECT b->$1 FROM t
SELECT a FROM t WHERE regexp_matches(b, $1)
SELECT regexp_extract(b, '(\d{4}),(\d+)', ['y', 'm'], 'i'), regexp_extract(b, 'a', 1), b.regexp_extract('(x)', ['x']) FROM t
SELECT quantile_disc(a, [0.25, -0.5]), percentile_disc(0.9) WITHIN GROUP (ORDER BY a), quantile_disc(a, $1::DOUBLE), quantile(a, 95 / 100) FROM t
SELECT b->['x', 'x'] FROM t
WITH d AS (SELECT strftime(k, '%Y-%m-%d') AS d FROM t), m AS (SELECT strftime(k, '%Y-%m') AS m FROM t) SELECT strftime('%Y', k), d, m FROM t, d, m
-- only a query process
SELECT repeat('a', 1500000000)
SELECT a FROM t WHERE len(repeat('a', 1500000000)) > 1
SELECT len(range(300000000))
SELECT a FROM t WHERE len(range(300000000)) > 1
SELECT * FROM range(10) r(i)
WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < 10) SELECT n FROM r
SELECT string_agg(b, b) FROM t
SELECT list_reduce([1, 2], lambda x, y: x + y) FROM t
SELECT z||z||z||z||z||z||z||z FROM (SELECT y||y||y||y||y||y||y||y AS z FROM (SELECT x||x||x||x||x||x||x||x AS y FROM (SELECT b||b||b||b||b||b||b||b AS x FROM t)))
SELECT a FROM t WHERE json_contains(b, '1')
SELECT b::VARIANT FROM t
SELECT CAST(b AS STRUCT(x VARIANT)) FROM t
SELECT try_cast(b AS BIGINT[100000][100000][100000]) IS NULL FROM t
SELECT b::STRUCT(x INTEGER[3]) FROM t
SELECT a FROM t WHERE b LIKE b
SELECT replace(b, 'x', b) FROM t
SELECT replace(b, b, '') FROM t
SELECT replace(b, 'x', $1) FROM t
SELECT b.replace(source := 'x', target := 'y') FROM t
SELECT replace(replace(b, 'x', '----------------------------------------'), '-', '----------------------------------------') FROM t
SELECT regexp_replace(regexp_replace(b, '', '----------------------------------------', 'g'), '-', '----------------------------------------', 'g') FROM t
SELECT regexp_replace(regexp_replace(regexp_replace(regexp_replace(regexp_replace(regexp_replace(b, '.*', '\0\0\0'), '.*', '\0\0\0'), '.*', '\0\0\0'), '.*', '\0\0\0'), '.*', '\0\0\0'), '.*', '\0\0\0') FROM t
SELECT regexp_replace(b, 'a.*b|a', '', 'g') FROM t
SELECT regexp_replace(b, 'a(.*b)?', '', chr(103)) FROM t
SELECT regexp_replace(b, 'ab{0,1000}b{0,1000}', '', 'g') FROM t
SELECT regexp_replace(b, 'a\p{L}?\p{L}?', '', 'g') FROM t
SELECT regexp_replace(b, b, '') FROM t
SELECT regexp_replace(b, '(a?){1000}', '') FROM t
SELECT a FROM t WHERE regexp_matches(b, '(a{10}){100}')
SELECT a FROM t WHERE b SIMILAR TO '(a?){10' || '00}'
SELECT regexp_extract(b, a, 1) FROM t
SELECT regexp_replace(b, 'x', '', b) FROM t
SELECT repeat(b, a) FROM t
SELECT repeat(repeat(b, 40), 40) FROM t
SELECT lpad(b, a, ' ') FROM t
SELECT b.rpad(1000000000, ' ') FROM t
SELECT printf('%1000000000d', a) FROM t
SELECT printf('%.1000000f', a) FROM t
SELECT printf('%*d', a, a) FROM t
SELECT printf('%.*f', a, a) FROM t
SELECT printf(b, a) FROM t
SELECT b.printf(a) FROM t
SELECT format('{:1000000000}', a) FROM t
SELECT format('{:{}}', b, a) FROM t
SELECT format('{:t}.{}f}', a, a) FROM t
SELECT format('{:}>{}}', b, a) FROM t
SELECT format('{0}{0}{0}', format('{0}{0}{0}', format('{0}{0}{0}', format('{0}{0}{0}', format('{0}{0}{0}', format('{0}{0}{0}', format('{0}{0}{0}', b))))))) FROM t
SELECT array_to_string([b, b], b) FROM t
SELECT array_to_string(string_split(b, ''), '----------------------------------------------------------------') FROM t
SELECT array_to_string([[array_to_string([[array_to_string([[array_to_string([[array_to_string([[array_to_string([[array_to_string([[array_to_string([[array_to_string([[array_to_string([[array_to_string([[b]],'')]],'')]],'')]],'')]],'')]],'')]],'')]],'')]],'')]],'')]],'') FROM t
SELECT printf('%s', [printf('%s', [printf('%s', [printf('%s', [printf('%s', [printf('%s', [printf('%s', [printf('%s', [printf('%s', [printf('%s', [printf('%s', [b])])])])])])])])])])]) FROM t
SELECT list_filter([b], lambda x: contains(b, x)) FROM t
SELECT a FROM t WHERE b ILIKE (SELECT max(b) FROM t)
SELECT b||b||b||b||b||b||b||b AS x, x||x||x||x||x||x||x||x AS y, y||y||y||y||y||y||y||y AS z, z||z||z||z||z||z||z||z FROM t
SELECT b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b AS X FROM t ORDER BY x||x||x||x||x||x||x||x||x||x||x||x||x||x||x||x||x||x||x||x||x||x||x||x||x||x||x||x||x||x||x||x||x
SELECT * REPLACE (b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b AS b) FROM t ORDER BY b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b||b
SELECT max(length([[[[[[[[[[[b]::VARCHAR]::VARCHAR]::VARCHAR]::VARCHAR]::VARCHAR]::VARCHAR]::VARCHAR]::VARCHAR]::VARCHAR]::VARCHAR]::VARCHAR)) FROM t
SELECT concat(r) AS x FROM (SELECT concat(r) AS x FROM (SELECT concat(r) AS x FROM (SELECT concat(r) AS x FROM (SELECT concat(r) AS x FROM (SELECT concat(r) AS x FROM (SELECT concat(r) AS x FROM (SELECT concat(r) AS x FROM (SELECT concat(r) AS x FROM (SELECT concat(r) AS x FROM (SELECT concat(r) AS x FROM t r) r) r) r) r) r) r) r) r) r) r
SELECT encode(b)::BIT::VARCHAR FROM t
SELECT json_extract(b, '$..*..*..*') FROM t
SELECT b->'$..*' FROM t
SELECT b->>('$.' || '.*') FROM t
SELECT b.json_extract('$.**') FROM t
SELECT '$..*' AS p, b->p FROM t
SELECT concat_ws(b, a, a) FROM t
SELECT b.concat_ws('', a, a) FROM t
SELECT concat_ws('-----------------------------------------------------------------', 1, 2) FROM t
SELECT a FROM t WHERE b.like_escape(b, '!')
SELECT json_extract_string(b, $1::VARCHAR[]) FROM t
SELECT [0.5, 0.5] AS q, quantile_disc(b, q) FROM t GROUP BY a
SELECT regexp_extract(b, '((.*))', 'x,y'.split(',')) FROM t
SELECT json_extract_string(b, '[m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m,m]'::VARCHAR[]) FROM t
-- refused
SELECT * FROM duckdb_settings()
SELECT * FROM duckdb_databases()
SELECT * FROM duckdb_tables()
SELECT * FROM pragma_table_info('t')
SELECT * FROM query('SELECT 1')
SELECT * FROM query_table('t')
SELECT * FROM json_execute_serialized_sql('{}')
SELECT json_serialize_sql('SELECT 1')
SELECT * FROM read_csv('/etc/passwd')
SELECT * FROM read_text('/etc/passwd')
SELECT * FROM '/etc/passwd.csv'
SELECT * FROM glob('*')
SELECT * FROM sniff_csv('x')
SELECT getenv('HOME')
SELECT current_setting('temp_directory')
SELECT pg_sleep(10)
SELECT * FROM information_schema.tables
SELECT * FROM pg_catalog.pg_class
SELECT * FROM pg_class
SELECT * FROM duckdb_settings
SELECT * FROM sqlite_master
SELECT * FROM memory.main.t
SELECT * FROM other.t
SELECT * FROM t1
SELECT a FROM t WHERE RowId = 3
WITH x AS (SELECT t.rowid FROM t) SELECT * FROM x
WITH m AS (DELETE FROM t RETURNING *) SELECT * FROM m
WITH m AS (COPY t TO '/tmp/x') SELECT 1
SELECT (WITH m AS (INSERT INTO t VALUES (1) RETURNING a) SELECT a FROM m)
SELECT a FROM t WHERE EXISTS (SELECT 1 FROM read_text('x'))
SELECT a FROM t ORDER BY getenv('HOME')
SELECT a FROM t LIMIT (SELECT count(*) FROM duckdb_settings())
SELECT sum(a) FILTER (WHERE getenv('x') IS NULL) FROM t
SELECT CASE WHEN a = 1 THEN getenv('x') END FROM t
SELECT sum(a) OVER (ORDER BY getenv('x')) FROM t
SELECT memory.main.getenv('x')
SELECT nextval('s')
SELECT getvariable('x')
SELECT write_log('x')
SHOW TABLES
WITH m AS (SELECT 1) SELECT * FROM (SELECT * FROM t5), m
SELECT * FROM (WITH t5 AS (SELECT 1) SELECT * FROM t5), t5
VALUES (DEFAULT)
SELECT system.main.upper(b) FROM t
SELECT stddev(a) EXPORT_STATE FROM t
SELECT finalize(combine_aggr(to_aggregate_state(a, 'stddev', ['DOUBLE']))) FROM t
-- bound
SELECT now(), current_date AS d, now() - INTERVAL 1 DAY, today(), localtimestamp
SELECT age(k), ago(INTERVAL 1 HOUR) FROM t
SELECT ?, ?
SELECT $name, b FROM t WHERE a = $name
SELECT current_date FROM v
SELECT k > ?, max(k) < ? FROM t WHERE k BETWEEN ? AND ? AND ? = k AND k IN (?, ?) AND b = ?
SELECT k < CAST(? AS TIMESTAMP(3)), datetrunc('minute', k) = ?, if(a > 1, k, ?) FROM t
SELECT TIMESTAMP '2026-04-29T14:38:00+02:00', '2026-04-29T14:38:00+02:00'
SELECT now() - INTERVAL 1 DAY, ?, ? + 1 AS n, a + ? FROM t
SELECT * REPLACE (a + ? AS a), COLUMNS('a|k') < now() FROM t
SELECT now() AT TIME ZONE 'Europe/Berlin', localtimestamp AT TIME ZONE 'Europe/Berlin'
SELECT m AT TIME ZONE 'Europe/Berlin' FROM (SELECT ago(INTERVAL 1 HOUR) AS m)
SELECT k AT TIME ZONE 'Europe/Berlin' FROM t WHERE k > date_trunc('day', now() - INTERVAL 1 DAY)
-- timestamps by other names, and functions behind columns
WITH c AS (SELECT k AS moment FROM t) SELECT 1 FROM c WHERE moment = '2026-04-29T14:38:00+02:00'
WITH c AS (SELECT k AS m FROM t), d AS (SELECT m AS n FROM c) SELECT 1 FROM d WHERE n > '2026-04-29T14:38:00+02:00'
WITH c(m) AS (SELECT k FROM t UNION ALL SELECT k FROM t) SELECT 1 FROM c WHERE m = '2026-04-29T14:38:00+02:00'
SELECT 1 FROM (SELECT k, b FROM t) x(m, o) WHERE m = '2026-04-29T14:38:00+02:00' AND o = '2026-04-29T14:38:00+02:00'
SELECT 1 FROM t x(m, n, o) WHERE m = '2026-04-29T14:38:00+02:00' AND o = '2026-04-29T14:38:00+02:00'
SELECT coalesce(k, '2026-04-29T14:38:00+02:00'), greatest(k, '2026-04-29T14:38:00+02:00'), CASE WHEN true THEN k ELSE '2026-04-29T14:38:00+02:00' END, nullif(k, '2026-04-29T14:38:00+02:00') FROM t
SELECT 1 FROM t WHERE (b, k) = ('2026-04-29T14:38:00+02:00', '2026-04-29T14:38:00+02:00') OR (k, b) IN (('2026-04-29T14:38:00+02:00', 'x'), ('2026-04-29T14:38:00+02:00', 'y'))
SELECT 1 FROM t WHERE coalesce(k, k) = '2026-04-29T14:38:00+02:00' AND (SELECT max(k) FROM t) < '2026-04-29T14:38:00+02:00'
SELECT b AS m, (SELECT k AS m FROM t) FROM t WHERE m = '2026-04-29T14:38:00+02:00'
SELECT b.upper(), t.b.upper().lower() FROM t
SELECT a FROM t WHERE EXISTS (SELECT * FROM u WHERE u.k = t.k)
SELECT b FROM (SELECT * FROM u) x JOIN t USING (k)
SELECT x.* FROM (SELECT a FROM t) x, (SELECT c AS t FROM u) y WHERE y.t > 1
-- columns of one name and two types
SELECT a FROM t WHERE t.k = '2026-04-29T14:38:00+02:00' AND a IN (SELECT a FROM w)
SELECT t.a FROM t JOIN w USING (a) WHERE t.k = '2026-04-29T14:38:00+02:00' AND w.k = '2026-04-29T14:38:00+02:00'
SELECT DISTINCT ON (t.a) t.a FROM w, t AS t WHERE t.a = w.a AND t.k < '2026-04-29T14:38:00+02:00'
SELECT x.a, CASE WHEN x.k > '2026-04-29T14:38:00+02:00' THEN w.k ELSE '2026-04-29T14:38:00+02:00' END FROM w, t AS x WHERE x.a = w.a AND w.k = '2026-04-29T14:38:00+02:00'
SELECT 1 FROM t AS w JOIN w AS t ON w.k = '2026-04-29T14:38:00+02:00' AND t.k = '2026-04-29T14:38:00+02:00' LEFT JOIN u ON u.k < '2026-04-29T14:38:00+02:00'
SELECT 1 FROM t JOIN w USING (k) WHERE k = '2026-04-29T14:38:00+02:00'
SELECT 1 FROM t RIGHT JOIN w USING (k) WHERE k = '2026-04-29T14:38:00+02:00'
SELECT 1 FROM w NATURAL JOIN t WHERE k = '2026-04-29T14:38:00+02:00' AND t.k = '2026-04-29T14:38:00+02:00'
SELECT 1 FROM t SEMI JOIN w ON t.a = w.a AND w.k = '2026-04-29T14:38:00+02:00' WHERE k = '2026-04-29T14:38:00+02:00'
SELECT 1 FROM t WHERE EXISTS (SELECT 1 FROM w WHERE k = '2026-04-29T14:38:00+02:00' AND t.k = '2026-04-29T14:38:00+02:00' AND b = '2026-04-29T14:38:00+02:00')
SELECT 1 FROM t, (SELECT 1 AS one FROM w WHERE t.k = '2026-04-29T14:38:00+02:00' AND k = '2026-04-29T14:38:00+02:00') x WHERE k = '2026-04-29T14:38:00+02:00'
SELECT 1 FROM w WHERE '2026-04-29T14:38:00+02:00' IN (SELECT k FROM t) AND '2026-04-29T14:38:00+02:00' IN (SELECT k FROM w)
WITH t AS (SELECT k FROM w) SELECT 1 FROM t WHERE k = '2026-04-29T14:38:00+02:00' AND '2026-04-29T14:38:00+02:00' IN (SELECT k FROM main.t)
WITH w AS (SELECT k FROM t), t AS (SELECT k FROM main.w) SELECT 1 FROM w JOIN t ON w.k = '2026-04-29T14:38:00+02:00' AND t.k = '2026-04-29T14:38:00+02:00'
WITH RECURSIVE w AS (SELECT k FROM t UNION SELECT k FROM w WHERE k < '2026-04-29T14:38:00+02:00') FROM w WHERE k > '2026-04-29T14:38:00+02:00'
SELECT k FROM t UNION ALL SELECT k FROM t ORDER BY k > '2026-04-29T14:38:00+02:00'
SELECT 1 FROM (SELECT k FROM t UNION ALL SELECT k FROM w) x WHERE k = '2026-04-29T14:38:00+02:00'
FROM (SELECT * REPLACE (b AS k) FROM t) x JOIN (SELECT * EXCLUDE (a) FROM t) y ON x.k = '2026-04-29T14:38:00+02:00' AND y.k = '2026-04-29T14:38:00+02:00'
SELECT 1 FROM (SELECT * FROM t RIGHT JOIN w USING (a)) x(i, j, l, m) WHERE i = '2026-04-29T14:38:00+02:00' AND l = '2026-04-29T14:38:00+02:00' AND m = '2026-04-29T14:38:00+02:00'
SELECT 1 FROM w, t WHERE s.k = '2026-04-29T14:38:00+02:00' AND w.s.m = '2026-04-29T14:38:00+02:00' AND (s).m = '2026-04-29T14:38:00+02:00' AND l[1] = '2026-04-29T14:38:00+02:00' AND main.t.k = '2026-04-29T14:38:00+02:00'
SELECT 1 FROM t, range(3) r(i) WHERE i = '2026-04-29T14:38:00+02:00'
SELECT list_filter(l, lambda k: k > '2026-04-29T14:38:00+02:00') FROM w
-- stars in subqueries
SELECT max(a) FROM (SELECT * FROM t WHERE b = 'x') s
SELECT count(*) FROM (SELECT * FROM t) s
SELECT max(s.k) FROM (SELECT *, a AS k FROM t JOIN u USING (k)) s
SELECT s.m.year() FROM (SELECT * FROM w) x
SELECT * FROM (SELECT * FROM t) s
SELECT s FROM (SELECT * FROM t) s
SELECT a_1 FROM (SELECT * FROM t JOIN t x USING (k)) s
SELECT max(a) FROM (SELECT DISTINCT * FROM t) s
SELECT max(a) FROM (SELECT * FROM t ORDER BY 2 LIMIT 3) s
SELECT max(x) FROM (SELECT * FROM t) s(x)
-- partition keys
SELECT a FROM t WHERE k = 5
SELECT a FROM t x WHERE -5 = x.k AND a > 1
SELECT a FROM t WHERE k IN (1, 2, '3')
SELECT a FROM t WHERE k = 1 OR (k = 2 AND a = 3)
SELECT a FROM t WHERE k IN (1, 2) AND k = 2
SELECT a FROM t WHERE k = 1 UNION ALL SELECT c FROM u WHERE id = 2
SELECT a FROM t JOIN u ON t.k = u.id WHERE t.k = 5
SELECT t.a FROM t JOIN t x USING (k) WHERE k = 5
SELECT a FROM t LEFT JOIN u ON t.k = u.id WHERE t.k = 5
SELECT (SELECT max(c) FROM u WHERE u.id = t.k) FROM t WHERE k = 5
SELECT a FROM t WHERE k = 5::BIGINT
SELECT a FROM t WHERE k BETWEEN -1 AND 2
SELECT a FROM t WHERE k > 1 AND a = 3 AND k <= 4 AND k < 9
SELECT a FROM t WHERE 1 <= k AND 3 > k
SELECT a FROM t WHERE k <> 1
SELECT a FROM t WHERE k BETWEEN 1 AND 2 OR (k >= 7 AND k < 8)
SELECT a FROM t WHERE k BETWEEN 5 AND 4
SELECT a FROM t WHERE k BETWEEN 1 AND 1000
SELECT a FROM t WHERE k NOT BETWEEN 1 AND 2
SELECT a FROM t WHERE k BETWEEN 1 AND 1e30 AND k < 3
SELECT a FROM t WHERE k > 1 OR k < 3
SELECT a FROM t WHERE k > 1 AND a < 3
SELECT a FROM t WHERE 2 BETWEEN k AND 3
SELECT a FROM t
SELECT a FROM t WHERE k > 5
SELECT a FROM t WHERE k = 5.0
SELECT a FROM t WHERE k = a
SELECT a FROM t WHERE NOT k = 5
SELECT a FROM t WHERE k = 1 OR a = 3
SELECT a FROM t, u WHERE t.k = 5
SELECT a FROM t LEFT JOIN u ON t.k = u.id AND u.id = 5
SELECT a FROM t LEFT JOIN u ON t.k = u.id WHERE u.id = 5
SELECT a FROM t WHERE a = 5
SELECT a, count(*) FROM t GROUP BY ALL HAVING max(k) = 5
SELECT a FROM (SELECT max(k) AS k, a FROM t GROUP BY a) WHERE k = 5
SELECT 1 FROM (SELECT *, k AS a FROM t WHERE k = 3) s JOIN u ON u.id = s.a
SELECT 1 FROM (SELECT a AS x, k AS x FROM t WHERE k = 3) s JOIN u ON u.id = s.x
SELECT 1 FROM (SELECT unnest({'k': a}), k FROM t WHERE k = 3) s JOIN u ON u.id = s.k
WITH d AS (SELECT i AS k FROM range(10) r(i)) SELECT 1 FROM d LEFT JOIN (SELECT k FROM t WHERE k = 5) s USING (k) JOIN u ON u.id = k
SELECT 1 FROM (SELECT 3.5::FLOAT AS k) q JOIN t USING (k) WHERE k = 3
SELECT 1 FROM range(9) q(k) JOIN range(9) r(k) USING (k), t WHERE k = 3
SELECT 1 FROM range(9) q(k) NATURAL JOIN range(9) r(k), t WHERE k = 3
SELECT 1 FROM range(10) o(k) WHERE EXISTS (SELECT 1 FROM u SEMI JOIN t ON t.k = 5 WHERE u.id = k)
SELECT 1 FROM range(10) o(x) WHERE EXISTS (SELECT 1 FROM u JOIN (SELECT 1 AS z) q ON u.id = x JOIN (SELECT k AS x FROM t WHERE k = 5) s ON true)
SELECT a FROM t WHERE k = 'x'
SELECT a FROM t WHERE k = 'x' COLLATE NOCASE
SELECT a FROM t WHERE k = DATE '2026-12-21'
SELECT a FROM t WHERE k = '2026-12-21'
SELECT a FROM t WHERE k = TIMESTAMP '2026-12-21 00:00:00'
SELECT a FROM t WHERE k = 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'::UUID
SELECT a FROM t WHERE k = 5 AND k IN (SELECT k FROM t)
-- first rows of each group
SELECT b FROM t QUALIFY row_number() OVER (PARTITION BY a ORDER BY k DESC) = 1
SELECT *, rank() OVER (ORDER BY k) AS n FROM t QUALIFY n < 3
SELECT b FROM u JOIN (SELECT *, rank() OVER (ORDER BY k) AS n FROM t) s ON c = s.a AND s.n <= 3
SELECT b FROM (SELECT *, rank() OVER (ORDER BY k) AS n FROM t) s LEFT JOIN u ON c = s.a AND n = 1
SELECT *, rank() OVER (ORDER BY k) AS a FROM t QUALIFY a = 1
SELECT *, rank() OVER (ORDER BY k) AS n, max(a) OVER () FROM t QUALIFY n = 1
SELECT b FROM t QUALIFY rank(ORDER BY a) OVER (ORDER BY k) = 1
SELECT n FROM (SELECT rank() OVER (ORDER BY k) AS n FROM t LIMIT 9) WHERE n = 1
SELECT b FROM t QUALIFY rank() OVER (ORDER BY k) = 1 OR a = 3
-- other schemas
SELECT raftduck.kv.key FROM Raftduck.KV, main.t, raftduck.no
-- kinds of nodes that no statement above has
SELECT #1, b[1:2], a NOT IN (1), grouping(a) FROM t GROUP BY ROLLUP (a, b) LIMIT 10%
SELECT * EXCLUDE (t.a) RENAME (b AS d) FROM t FULL JOIN u USING (k) ANTI JOIN v ON true ASOF JOIN w USING (a)
SELECT sum(a) FILTER (a > 1) OVER (ORDER BY k ROWS BETWEEN 1 PRECEDING AND 2 FOLLOWING) FROM t TABLESAMPLE 5 USING SAMPLE 3
WITH x AS MATERIALIZED (FROM t), y AS NOT MATERIALIZED (FROM u) FROM x UNION BY NAME FROM y
PIVOT t ON b IN ('x' AS y) USING sum(a)
VALUES (DEFAULT)
WITH x AS (UPDATE t SET a = 1 RETURNING a) FROM x
SELECT * FROM t AT (TIMESTAMP => now()), t AS x AT (VERSION => $1)

-- Lookups
SELECT a FROM t WHERE k IN (5, 6)
SELECT a FROM t WHERE k::BIGINT = 5
SELECT a FROM t WHERE k::TINYINT = 5
SELECT a FROM t WHERE k = ANY(SELECT unnest(coalesce('[5,null,6]'::SMALLINT[], [NULL])))
SELECT a FROM t WHERE k = ANY(SELECT unnest('[5.5]'::DOUBLE[]))
SELECT a FROM t WHERE k = 5 OR a = 1
SELECT * FROM (SELECT x AS y FROM (SELECT k AS x, a FROM t WHERE a > 0) v) w WHERE y = 5
SELECT * FROM (SELECT a AS k, k AS a FROM t) v WHERE a = 5 AND k = 6
SELECT * FROM (SELECT k FROM t LIMIT 3) v WHERE k = 5
SELECT * FROM (SELECT k, count(*) OVER () AS n FROM t) v WHERE k = 5
SELECT * FROM t x, t y WHERE x.k = 5
SELECT * FROM t SEMI JOIN g ON t.k = g.k
SELECT * FROM t LEFT JOIN g ON t.k = g.k
SELECT * FROM t ANTI JOIN g ON t.k = g.k
WITH g AS MATERIALIZED (SELECT 1 AS k) SELECT * FROM t JOIN g ON t.k = g.k
SELECT * FROM (SELECT a, a, k AS a_1 FROM t) v WHERE a_1 = 5
SELECT * FROM (SELECT a + 0, k AS "(a + 0)" FROM t) v WHERE "(a + 0)" = 5
SELECT TRY(a + 1) FROM t INTERSECT SELECT c FROM u
