"""Casts, constants and functions. PostgreSQL passes these too, except those of what Raftduck refuses or ignores."""

from datetime import date
from decimal import Decimal as D

import psycopg
import pytest
from psycopg import Connection

TIME = "timestamp '2024-03-05 14:07:09.123456'"
VALUES = {
    "16777217::float, CAST(16777217 AS float), float '16777217', '{16777217}'::float[]": (16777217,) * 3
    + ([16777217],),
    "1.23456::numeric, -1.23456::decimal, numeric '1e-30'": (D("1.23456"), D("-1.23456"), D("1e-30")),
    "(1.23456 + 1)::numeric, 0.1::float8::numeric, NULL::numeric": (D("2.23456"), D("0.1"), None),
    "'{1.23456,NULL}'::numeric[], ARRAY[1.23456]::numeric[]": ([D("1.23456"), None], [D("1.23456")]),
    "round(2.675::float8::numeric, 2), round(1e-30::float8::numeric, 2)": (D("2.68"), 0),
    "sum(x) FILTER (WHERE x > 1)::numeric, max(x::numeric) FROM (VALUES (1.00001)) t(x)": (D("1.00001"),) * 2,
    "CASE WHEN true THEN 1.00001 END::numeric, 1.0000000000000000001e0": (D("1.00001"), D("1.0000000000000000001")),
    r"'\x616263'::bytea, E'\\x00ff'::bytea, 'é\001'::bytea": (b"abc", b"\0\xff", b"\xc3\xa9\1"),
    r"""lower('\x6162'::text)::bytea, '{"\\x6162"}'::bytea[], '\x6162'::text""": (b"ab", [b"ab"], r"\x6162"),
    r"encode('\x6162'::bytea, 'hex'), decode('YWI=', 'base64'), E'\u00e9\\u', x'1F'::int": ("6162", b"ab", "é\\u", 31),
    "'abc'::varchar(2), 'abc'::char, 'on'::boolean, 'a' COLLATE pg_catalog.default": ("ab", "a", True, "a"),
    """'{a,"b,c",NULL,"NULL"}'::text[], '{}'::int[]""": (["a", "b,c", None, "NULL"], []),
    "2 = ANY('{1,2}'), 2 <> ALL('{1,2}'), 2 = ANY('{}'), array_upper(ARRAY[5], 1)": (True, False, False, 1),
    r"'a_' LIKE 'a\_', 'ab' LIKE 'a' || '\_', 'abc' OPERATOR(pg_catalog.~) 'b'": (True, False, True),
    f"to_char({TIME}, 'YYYY-MM-DD\"T\"HH24:MI:SS.MS %')": ("2024-03-05T14:07:09.123 %",),
    f"to_char({TIME}, 'Day|FMMonth FMDD|MON dy|HH12 am|Q IW WW D')": ("Tuesday  |March 5|MAR tue|02 pm|1 10 10 3",),
    "to_char(-1234.5, '999,999.99'), to_char(5, 'FM000'), to_char(0.5, 'FM990.09%')": ("  -1,234.50", "005", "0.5%"),
    "to_char(0, '99'), to_char(0.5, '9.9'), to_char(100, '99'), to_char(NULL::int, '9')": ("  0", "  .5", " ##", None),
    "to_date('05 Mar 2024', 'DD Mon YYYY'), initcap('ab cD')": (date(2024, 3, 5), "Ab Cd"),
    "format('%I.%I = %L, %s%%', 'a', 'B', 'it''s', 1), quote_ident('from')": ("a.\"B\" = 'it''s', 1%", '"from"'),
    """'{"a": [1, 2]}'::jsonb #>> '{a,1}', jsonb_typeof('1'), jsonb_build_object('a', 1)""": ("2", "number", {"a": 1}),
    "json_agg(x ORDER BY x DESC) FILTER (WHERE x > 1) FROM generate_series(1, 3) x": ([3, 2],),
    "'int4'::regtype::text, 'pg_class'::regclass::oid, to_regclass('nothing')": ("integer", 1259, None),
    "current_user, pg_catalog.current_setting('DateStyle'), left(version(), 10)": ("admin", "ISO, MDY", "PostgreSQL"),
}
REFUSED = {
    "SELECT 1e-30::float8::numeric": "18 decimal places",
    "SELECT '1e-50'::numeric": "38 digits",
    "SELECT 'NaN'::numeric": "not a finite number",
    "SELECT '01/02/03'::date": "ambiguous",
    "SELECT to_char(now(), 'RM')": "RM",
    "ALTER TABLE t ALTER a TYPE bigint USING b, ALTER b TYPE bigint USING a": "USING cannot read",
    r"CREATE TABLE dialect_default (b bytea DEFAULT '\x6162')": "cannot be determined",
    "CREATE VIEW dialect_view AS SELECT relname FROM pg_class": "cannot read",
}


@pytest.mark.parametrize("items", VALUES)
def test_value(postgres: Connection, items: str) -> None:
    assert postgres.execute(f"SELECT {items}").fetchall() == [VALUES[items]]


@pytest.mark.parametrize("statement", REFUSED)
def test_refused(postgres: Connection, statement: str) -> None:
    with pytest.raises(psycopg.DatabaseError, match=REFUSED[statement]):
        postgres.execute(statement)


@pytest.mark.parametrize("value", [D("1.23456"), "1.23456", 1.23456, D("1e-30"), 10**30, None])
def test_parameters_cast_to_numeric_are_exact(postgres: Connection, value: object) -> None:
    exact = value and D(str(value))
    assert postgres.execute("SELECT $1::numeric, $2::numeric[]", [value, [value]]).fetchone() == (exact, [exact])


def test_constants_take_the_types_of_their_columns(postgres: Connection) -> None:
    postgres.execute("CREATE TABLE dialect_types (b bytea, t text, l int[], f float, n numeric, j jsonb)")
    postgres.execute(r"INSERT INTO dialect_types VALUES ('\x6162', '\x6162', '{1,2}', 16777217, 1.23456, '{}')")
    found = postgres.execute(r"SELECT *, f::numeric FROM dialect_types WHERE b = '\x6162' AND l = '{1,2}'").fetchall()
    assert found == [(b"ab", r"\x6162", [1, 2], 16777217, D("1.23456"), {}, 16777217)]


def test_names_of_results(postgres: Connection) -> None:
    cursor = postgres.execute("SELECT count(*), 1, a + 1, a::numeric, 1::int, a b FROM (VALUES (1)) t(a) GROUP BY a")
    assert [column.name for column in cursor.description] == ["count", "?column?", "?column?", "a", "int4", "b"]


def test_set_config_sets(postgres: Connection) -> None:
    postgres.execute("SELECT set_config('application_name', 'it''s', false)")
    assert postgres.execute("SHOW application_name").fetchone() == ("it's",)


def test_errors_point_into_the_clients_text(postgres: Connection) -> None:
    statement = "SELECT 'é'::bytea FROM pg_class, no_such_table"
    with pytest.raises(psycopg.errors.UndefinedTable) as error:
        postgres.execute(statement)
    assert error.value.diag.statement_position == str(statement.index("no_such") + 1)


def test_copy_leaves_generated_columns_out(postgres: Connection) -> None:
    postgres.execute("CREATE TEMPORARY TABLE doubled (n int, twice int GENERATED ALWAYS AS (2 * n) STORED)")
    postgres.execute("INSERT INTO doubled (n) VALUES (4)")
    with postgres.cursor().copy("COPY doubled TO STDOUT") as copy:
        assert list(copy.rows()) == [("4",)]


def test_words_without_effect_say_so(postgres: Connection) -> None:
    notices = []
    postgres.add_notice_handler(lambda notice: notices.append(notice.message_primary.split(":")[0]))
    for statement in "CREATE UNLOGGED TABLE fleeting (n int)", "TRUNCATE fleeting CASCADE", "DROP TABLE fleeting":
        postgres.execute(statement)
    assert notices == ["UNLOGGED has no effect", "CASCADE has no effect"]
