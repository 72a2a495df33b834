CREATE TABLE t (id int, name varchar(20), price int CHECK (price > 0));
INSERT INTO t VALUES (1, 'a', 1), (2, 'b', 2), (2, 'c', 3), (NULL, 'd', 4);
ALTER TABLE t ADD x int, ADD x int;
ALTER TABLE ONLY t ADD x int DEFAULT 1, ADD COLUMN y jsonb, ALTER name TYPE varchar(30), ALTER price TYPE bigint;
INSERT INTO t (price) VALUES (0);
DELETE FROM t WHERE id IS NULL;
ALTER TABLE t ADD PRIMARY KEY (id);
UPDATE t SET id = price;
ALTER TABLE t ADD CONSTRAINT its_key PRIMARY KEY (id);
ALTER TABLE t ADD PRIMARY KEY (name);
INSERT INTO t (id) VALUES (1);
INSERT INTO t (id, name) VALUES (1, 'z') ON CONFLICT ON CONSTRAINT its_key DO UPDATE SET name = excluded.name;
ALTER TABLE t ALTER id TYPE bigint;
ALTER TABLE t ADD CONSTRAINT small CHECK (price + x < 3);
ALTER TABLE t ADD CONSTRAINT small CHECK (price + x < 9);
ALTER TABLE t RENAME x TO tax;
UPDATE t SET tax = 8;
ALTER TABLE t ADD made timestamptz NOT NULL DEFAULT now(), ADD n serial UNIQUE,
    ADD total int GENERATED ALWAYS AS (price + tax) STORED;
SELECT count(made), sum(n), sum(total) FROM t;
ALTER TABLE t ADD required int NOT NULL;
CREATE TABLE child (
    id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, t bigint REFERENCES t ON DELETE SET NULL DEFERRABLE,
    parent int, FOREIGN KEY (parent) REFERENCES child (id)
);
ALTER TABLE child ADD required int NOT NULL;
SELECT conname, contype, conkey, confkey, confrelid::regclass::text, confdeltype, condeferrable FROM pg_constraint
WHERE connamespace = 'of_alter'::regnamespace AND contype <> 'n' ORDER BY 1;
SELECT column_name, data_type, character_maximum_length, is_nullable, is_identity FROM information_schema.columns
WHERE table_schema = 'of_alter' ORDER BY table_name, ordinal_position;
DROP TABLE child;
BEGIN;
ALTER TABLE t DROP CONSTRAINT its_key, DROP CONSTRAINT t_price_check;
INSERT INTO t (id, price) VALUES (1, 0);
ROLLBACK;
INSERT INTO t (id) VALUES (1);
ALTER TABLE t DROP total, DROP id, DROP price, DROP made, DROP n;
SELECT * FROM t ORDER BY name;

-- Sequences
CREATE TABLE s (id int NOT NULL, v text DEFAULT 'v' CHECK (v <> ''), UNIQUE (id));
ALTER TABLE s ALTER id ADD GENERATED ALWAYS AS IDENTITY (START 5);
INSERT INTO s (id) OVERRIDING SYSTEM VALUE VALUES (40);
SELECT setval(pg_get_serial_sequence('s', 'id'), max(id)) FROM s;
INSERT INTO s DEFAULT VALUES RETURNING id;
SELECT last_value, is_called FROM s_id_seq;
ALTER SEQUENCE s_id_seq RESTART WITH 100 INCREMENT 2;
INSERT INTO s (v) VALUES ('a'), ('b') RETURNING id;
TRUNCATE s, t RESTART IDENTITY CASCADE;
INSERT INTO s DEFAULT VALUES RETURNING id;

-- Copies
CREATE TABLE bare (first int, LIKE s);
INSERT INTO bare (id) VALUES (1), (1) RETURNING *;
CREATE TABLE whole (LIKE s INCLUDING ALL EXCLUDING IDENTITY);
INSERT INTO whole (id) VALUES (1) RETURNING *;
INSERT INTO whole (id) VALUES (1);
INSERT INTO whole VALUES (2, '');
CREATE UNLOGGED TABLE empty AS SELECT * FROM s WITH NO DATA;
SELECT * FROM empty;
BEGIN;
CREATE TEMP TABLE brief (LIKE s) ON COMMIT DROP;
INSERT INTO brief (id) VALUES (1);
COMMIT;
SELECT * FROM brief;
DROP TABLE s;
CREATE SEQUENCE s_id_seq;
SELECT * FROM nowhere.t;
INSERT INTO nowhere.t VALUES (1);
