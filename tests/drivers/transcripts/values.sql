CREATE TABLE d (id int, doc jsonb, took interval);
INSERT INTO d VALUES (1, '{"n": 10, "aa": [1,2]}', '1 day'), (2, '{"aa":[1, 2],"n":10}', '2 hours'), (3, '{"n": 9}', NULL);
SELECT doc::text, count(*) FROM d GROUP BY doc ORDER BY 2;
SELECT id FROM d ORDER BY doc -> 'n', id;
SELECT id FROM d WHERE doc -> 'n' > '9' AND doc ? 'aa' AND doc @> '{"aa": [2]}' AND doc ->> 'n' = '10' ORDER BY 1;
UPDATE d SET doc = doc - 'aa' || '{"z": null}', id = 4 WHERE id = 1 RETURNING doc;
WITH parts AS (SELECT doc -> 'aa' AS part FROM d) SELECT part || '3' FROM parts WHERE part = '[1,2]';
SELECT sum(took) FROM d;
SELECT id FROM d WHERE id <> ALL (NULL::int[]) OR (NULL, 1) > (id, 0);
SELECT timestamptz '2026-07-01 12:00 BST', interval 'P1DT2H', '-1 days +02:00:00'::interval, substr('hello', -2);
SELECT * FROM unnest(ARRAY[1, 2], ARRAY['a']) u(a, b);
-- Words that only DuckDB reserves, and decimals of different widths
CREATE TABLE visits (at timestamp, fee numeric(8,2), tags text[] DEFAULT '{a}');
INSERT INTO visits (at, fee) VALUES ('2024-01-01', 1.25);
SELECT tags, at, at AT TIME ZONE 'UTC', coalesce(fee, (0)::numeric) FROM visits WHERE at < now() ORDER BY at DESC;
SELECT * FROM unnest('{1,2}'::int[], '{a}'::text[], ARRAY[true]) WITH ORDINALITY ORDER BY 1;
SELECT timestamptz '2024-07-01' AT TIME ZONE 'PST', at AT TIME ZONE 'UTC+2' FROM ONLY visits;
-- jsonb stays jsonb in a view and in a copy
CREATE VIEW shown AS SELECT '{"b":1,"a":[1,2]}'::jsonb AS doc;
CREATE TABLE copied AS SELECT * FROM shown;
SELECT doc || '{"z":1}', doc IN ('{"b":1,"a":[1,2]}'), doc -> 'a' NOT IN ('1', '[1,  2]') FROM copied;
SELECT key, value FROM copied, jsonb_each_text(doc) ORDER BY key;
CREATE TABLE stamped (seen timestamptz(3) DEFAULT CURRENT_TIMESTAMP(3));
SELECT pg_try_advisory_xact_lock(hashtext('a'));
-- Classes of errors
CREATE SCHEMA of_values;
DROP SCHEMA of_values;
DROP TABLE shown;
SELECT 'x'::date;
SELECT (SELECT unnest(ARRAY[1, 2]));
-- Types come from any place of FROM, and from a new table's own columns
SELECT c.doc || '{"z":1}', item || '[3]' FROM (copied c JOIN visits ON true), jsonb_array_elements('[[1]]') item;
CREATE TABLE checked (doc jsonb CHECK (doc @> '{}'), body text, seen timestamptz) WITH (fillfactor = 100);
INSERT INTO checked (doc) VALUES ('[]');
INSERT INTO checked VALUES ('{}', '{"b":2, "a":1}', '2026-01-01 10:00:00.000 +02:00'), ('{}', '{"a":1,"b":2}', NULL);
ALTER TABLE checked ALTER body TYPE jsonb USING body::jsonb;
SELECT count(DISTINCT body), max(seen), count(*)::numeric, bool_or(seen = '2026-01-01 09:00 BST') FROM checked;
SELECT s.current_database, value FROM (SELECT * FROM current_database()) s, jsonb_array_elements('[1]');
SET TIME ZONE INTERVAL '+02:00' HOUR TO MINUTE;
SELECT max(seen)::text FROM checked;
