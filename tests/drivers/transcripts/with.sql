CREATE TABLE a (id int PRIMARY KEY, v text);
CREATE TABLE b (id int, v text);
WITH new AS (INSERT INTO a VALUES (1, 'x'), (2, 'y'), (3, 'z') RETURNING id) SELECT count(*), (SELECT count(*) FROM a) FROM new;
WITH moved AS (DELETE FROM a WHERE id > 2 RETURNING *) INSERT INTO b SELECT * FROM moved;
WITH low AS (SELECT min(id) AS id FROM a), changed (n) AS (UPDATE a SET v = 'w' FROM low WHERE a.id = low.id RETURNING a.id)
SELECT n, v FROM changed JOIN a ON id = n;
WITH old AS (UPDATE a SET v = 'u' WHERE id = 9 RETURNING id) INSERT INTO a SELECT 9, 'i' WHERE NOT EXISTS (SELECT 1 FROM old);
WITH gone AS (DELETE FROM b) INSERT INTO a VALUES (1, 'taken');
BEGIN;
INSERT INTO b VALUES ((SELECT max(id) FROM a), 'last');
WITH gone AS (DELETE FROM b RETURNING id) UPDATE a SET v = NULL WHERE id IN (SELECT id FROM gone) RETURNING id;
ROLLBACK;
SELECT * FROM a UNION ALL SELECT * FROM b ORDER BY 1;
-- A query that two writes read runs once
CREATE TABLE pool AS SELECT n FROM generate_series(1, 100) g(n);
CREATE TABLE drawn (n int);
WITH few AS (SELECT n FROM pool ORDER BY random() LIMIT 10), kept AS (INSERT INTO drawn SELECT n FROM few)
DELETE FROM pool WHERE n IN (SELECT n FROM few);
SELECT count(*) FROM (TABLE pool UNION TABLE drawn) both_tables;
