"""The catalog, as psql and other tools read it. PostgreSQL passes these tests too.

Grafana, Metabase, DBeaver and Npgsql do not run here. Their statements are modelled on those that they send.
"""

import psycopg
import pytest
from psycopg import Connection

from program_clients import run_psql
from scenario import Server

OBJECTS = """
    CREATE SCHEMA depot;
    CREATE TABLE depot.parts (id bigint PRIMARY KEY, "Price" numeric(12,2) CHECK ("Price" > 0), tags text[],
        stock integer NOT NULL DEFAULT 5);
    COMMENT ON TABLE depot.parts IS 'it''s all';
    COMMENT ON COLUMN depot.parts.tags IS 'labels';
    CREATE VIEW depot.priced AS SELECT id, "Price" FROM depot.parts;
    CREATE SEQUENCE depot.numbers START 7;
    CREATE TYPE depot.size AS ENUM ('small', 'large');
    INSERT INTO depot.parts VALUES (1, 2.5, NULL, 3)
"""

# A command, and a part of its output.
PSQL = {
    r"\d depot.parts": "id|bigint||not null|\nPrice|numeric(12,2)|||\ntags|text[]|||\nstock|integer||not null|5",
    r"\d+ depot.parts": '"parts_pkey" PRIMARY KEY, btree (id)',
    r"\d+ depot.priced": "FROM depot.parts",
    r"\d depot.numbers": "bigint|7|1|",
    r"\dt+ depot.*": "it's all",
    r"\di depot.*": "depot|parts_pkey|index|admin|parts",
    r"\dT+ depot.*": "small\nlarge",
    r"\dp depot.*": "depot|priced|view",
    r"\df array_recv": "pg_catalog|array_recv",
    r"\sv depot.priced": "CREATE OR REPLACE VIEW depot.priced AS",
    r"\dn": "depot|admin",
    r"\du": "admin",
    r"\dx": "installed extensions",
    r"\l": "raftduck|admin|UTF8",
    r"\l+": "|pg_default|",
}

# A tool, its statements, and their rows.
TOOLS = [
    ("Grafana", "SELECT current_setting('server_version_num')::int / 100 >= 1500", "t"),
    ("Grafana", "SELECT count(extversion) FROM pg_extension WHERE extname = 'timescaledb'", "0"),
    (
        "Grafana",
        """SET search_path = depot;
        SELECT quote_ident(table_name) AS "table" FROM information_schema.tables
        WHERE quote_ident(table_schema) IN (
            SELECT CASE WHEN trim(path[n]) = '"$user"' THEN user ELSE trim(path[n]) END
            FROM generate_series(array_lower(string_to_array(current_setting('search_path'), ','), 1),
                    array_upper(string_to_array(current_setting('search_path'), ','), 1)) AS n,
                string_to_array(current_setting('search_path'), ',') path) ORDER BY 1""",
        "parts\npriced",
    ),
    (
        "Grafana",
        """SELECT quote_ident(column_name), data_type FROM information_schema.columns
        WHERE array_length(parse_ident('depot.parts'), 1) = 2
            AND quote_ident(table_name) = (parse_ident('depot.parts'))[2] ORDER BY ordinal_position""",
        'id|bigint\n"Price"|numeric\ntags|ARRAY\nstock|integer',
    ),
    (
        "Grafana",
        """SELECT floor(extract(epoch FROM t) / 60) * 60 AS "time" FROM (SELECT timestamp '2024-01-01 00:01:30' AS t) v
        WHERE t BETWEEN '2024-01-01T00:00:00Z' AND '2024-01-02T00:00:00.5Z' GROUP BY 1""",
        "1704067260",
    ),
    (
        "Metabase",
        """SHOW TRANSACTION ISOLATION LEVEL; SET SESSION TIMEZONE TO 'UTC';
        SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL READ UNCOMMITTED; BEGIN READ ONLY;
        SELECT CAST(sum("depot"."parts"."Price") AS float) / 2 FROM "depot"."parts"; COMMIT""",
        "read committed\n1.25",
    ),
    (
        "Metabase",
        """WITH rights AS (
            SELECT o.name AS table,
                pg_catalog.has_any_column_privilege(current_user, '"' || schemaname || '"."' || o.name || '"', 'select')
                    AS select
            FROM (SELECT schemaname, tablename AS name FROM pg_catalog.pg_tables
                UNION SELECT schemaname, viewname FROM pg_catalog.pg_views
                UNION SELECT schemaname, matviewname FROM pg_catalog.pg_matviews) o
            WHERE schemaname ~ '^depot' AND pg_catalog.has_schema_privilege(current_user, schemaname, 'usage'))
        SELECT r.* FROM rights r ORDER BY 1""",
        "parts|t\npriced|t",
    ),
    (
        "Metabase",
        """SELECT "c"."udt_name", numeric_precision, k.column_name IS NOT NULL, COL_DESCRIPTION(CAST(CAST(FORMAT('%I.%I',
            CAST(c.table_schema AS TEXT), CAST(c.table_name AS TEXT)) AS REGCLASS) AS OID), c.ordinal_position)
        FROM "information_schema"."columns" AS "c"
        LEFT JOIN (information_schema.table_constraints t JOIN information_schema.key_column_usage k
                ON t.constraint_name = k.constraint_name AND t.constraint_type = 'PRIMARY KEY')
            ON k.table_name = c.table_name AND k.column_name = c.column_name
        WHERE c.table_name = 'parts' ORDER BY c.ordinal_position""",
        "int8|64|t|\nnumeric|12|f|\n_text||f|labels\nint4|32|f|",
    ),
    (
        "Metabase",
        """SELECT typname FROM pg_type t JOIN pg_namespace n ON n.oid = typnamespace
        WHERE nspname = 'depot' AND t.oid IN (SELECT DISTINCT enumtypid FROM pg_enum)""",
        "size",
    ),
    (
        "DBeaver",
        "SET search_path = depot; SELECT current_schema(),session_user; SHOW search_path",
        "depot|admin\ndepot",
    ),
    (
        "DBeaver",
        "SELECT count(*) FROM (SELECT d.oid,d.* FROM pg_catalog.pg_database d WHERE datname='raftduck') d",
        "1",
    ),
    ("DBeaver", "SELECT setting FROM pg_catalog.pg_settings WHERE name = 'standard_conforming_strings'", "on"),
    ("DBeaver", "SELECT word FROM pg_catalog.pg_get_keywords() WHERE word = ANY ('{ilike,duck}'::text[])", "ilike"),
    (
        "DBeaver",
        """SELECT c.oid::regclass, description, pg_get_expr(relpartbound, c.oid), pg_catalog.pg_get_partkeydef(c.oid)
        FROM pg_catalog.pg_class c LEFT OUTER JOIN pg_catalog.pg_description
            ON objoid = c.oid AND objsubid = 0 AND classoid='pg_class'::regclass
        WHERE relnamespace = 'depot'::regnamespace AND relkind NOT IN ('i', 'I', 'c') ORDER BY relname""",
        "depot.numbers|||\ndepot.parts|it's all||\ndepot.priced|||",
    ),
    (
        "DBeaver",
        """SELECT atttypid, atttypmod, pg_catalog.pg_get_expr(adbin, adrelid, true), attnum = indkey[0]
        FROM pg_catalog.pg_attribute JOIN pg_index ON indrelid = attrelid
        LEFT OUTER JOIN pg_catalog.pg_attrdef ON (attrelid = adrelid AND attnum = adnum)
        LEFT OUTER JOIN pg_depend ON refobjid = attrelid AND deptype = 'i' AND refobjsubid = attnum
        WHERE attnum > 0 AND attrelid = 'depot.parts'::regclass ORDER BY attnum""",
        "20|-1||t\n1700|786438||f\n1009|-1||f\n23|-1|5|f",
    ),
    (
        "Npgsql",
        "SELECT proname FROM pg_type JOIN pg_proc p ON p.oid = typreceive WHERE typname = '_int4'",
        "array_recv",
    ),
]


@pytest.fixture(scope="module", autouse=True)
def objects(server: Server) -> None:
    run_psql(server, OBJECTS)


@pytest.mark.parametrize("command", PSQL)
def test_psql(server: Server, command: str) -> None:
    assert PSQL[command] in run_psql(server, f"\\t off\n{command}")


@pytest.mark.parametrize(("statements", "rows"), [pytest.param(*case, id=tool) for tool, *case in TOOLS])
def test_tool(server: Server, statements: str, rows: str) -> None:
    assert run_psql(server, statements) == rows


def test_every_table_of_the_catalog_has_the_columns_that_it_lists(postgres: Connection) -> None:
    tables = postgres.execute(
        "SELECT table_schema || '.' || table_name, array_agg(column_name::text ORDER BY ordinal_position) "
        "FROM information_schema.columns WHERE table_schema IN ('pg_catalog', 'information_schema') GROUP BY 1"
    ).fetchall()
    assert len(tables) > 50
    for table, columns in tables:
        assert [column.name for column in postgres.execute(f"SELECT * FROM {table}").description] == columns


def test_a_prepared_statement_sees_changes_and_oids_stay(postgres: Connection) -> None:
    def oid(name: str) -> int | None:
        return postgres.execute("SELECT to_regclass($1)::oid", [name], prepare=True).fetchone()[0]

    assert oid("catalog_old") is None
    postgres.execute("CREATE TABLE catalog_old (a int)")
    created = oid("catalog_old")
    postgres.execute("ALTER TABLE catalog_old RENAME TO catalog_new")
    assert created is not None
    assert (oid("catalog_old"), oid("catalog_new")) == (None, created)


def test_temporary_tables_show_only_in_their_connection(server: Server, postgres: Connection) -> None:
    listed = "SELECT table_type FROM information_schema.tables WHERE table_name = 'catalog_mine'"
    with psycopg.connect(server.url(), autocommit=True) as owner:
        owner.execute("CREATE TEMPORARY TABLE catalog_mine (a int)")
        assert owner.execute(listed).fetchall() == [("LOCAL TEMPORARY",)]
        assert postgres.execute(listed).fetchall() == []
