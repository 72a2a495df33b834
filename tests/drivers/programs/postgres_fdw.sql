CREATE EXTENSION postgres_fdw;
CREATE SERVER raftduck FOREIGN DATA WRAPPER postgres_fdw
    OPTIONS (host '127.0.0.1', port '{port}', dbname 'raftduck', batch_size '50');
CREATE USER MAPPING FOR PUBLIC SERVER raftduck OPTIONS (user 'admin', password '{token}');
IMPORT FOREIGN SCHEMA {schema} LIMIT TO ({table}) FROM SERVER raftduck INTO public;

SELECT 'connect ' || foreign_server_name AS report FROM information_schema.foreign_tables;

INSERT INTO {table} SELECT n, 'it''s ' || n, n + 0.25, '2024-01-01' FROM generate_series(0, 99) n;

SELECT 'load ' || count(*) AS report FROM {table};
SELECT 'list ' || ({list}) AS report;
SELECT 'parameters ' || price AS report FROM {table} WHERE id = (SELECT 7) AND name = (SELECT 'it''s 7');

CREATE FOREIGN TABLE no_such_table (id integer) SERVER raftduck OPTIONS (schema_name '{schema}');
CREATE FUNCTION failure() RETURNS text LANGUAGE plpgsql AS $$
    BEGIN PERFORM * FROM no_such_table; EXCEPTION WHEN OTHERS THEN RETURN SQLSTATE; END $$;
SELECT 'error ' || failure() || ' ' || (SELECT count(*) FROM {table}) AS report;
