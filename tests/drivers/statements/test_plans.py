"""What the translation adds runs on the workers, and what the user wrote stays visible."""

from collections import Counter

import psycopg
import pytest
from five_workers import FiveWorkers

from servers import eventually

VALUES = r"""doc ->> 'plan' = 'p1'; doc -> 'a' ->> 'b'; doc #>> '{a,0}'; doc @> '{"plan": "p1", "a": [1]}'; doc ? 'a'; doc::text;
    doc -> 'n' > '1'; (doc ->> 'n')::numeric; x::numeric; d::numeric; round(x::numeric, 2); d / 3; d % 1.5; x::text; took::text;
    name ~ '\ya'; name ~* 'a'; name SIMILAR TO 'a%'; name LIKE ANY ('{a%,b}'); substring(name FROM '(a)');
    regexp_replace(name, '\s+', '', 'g'); to_char(d, 'FM999,990.00'); to_char(at, 'YYYY-MM'); width_bucket(x, 0, 9, 3);
    date_trunc('day', at, 'Europe/Berlin'); at + make_interval(days => id); justify_hours(took); tags || name; tags @> '{a}';
    regexp_match(name, '(a)(.)'); d / 3 BETWEEN 0.1 AND 1; (d / 3)::numeric(9, 2); x::numeric(9, 2); (d / 3)::int;
    jsonb_build_array(d, x, d, x, d); d || '-' || d || '-' || d"""
# No store may run these.
CONTAINED = r"""initcap(name); array_remove(tags, 'a'); array_replace(tags, name, 'b'); array_positions(tags, 'a'); tags::text;
    regexp_count(name, 'a'); regexp_match(name, '(a)|(b)?'); doc || '{"a": 1}'; doc - 'plan'; doc #- '{plan}'; name ~ name;
    jsonb_set(doc, '{a}', '1'); jsonb_insert(doc, '{a}', '1'); doc @> doc; doc @> '[{"a": 1, "b": 2}]'; ip << '10.0.0.0/8';
    ip < '10.0.0.50'; string_to_array(name, 'a', ''); width_bucket(x, ARRAY[1.0, 2.0])"""
WITH_PARAMETERS = [("doc ->> 'plan' = $1", "p1"), ("doc @> $1", '{"plan": "p1"}'), ("doc ->> $1", "n"), ("name ~ $1", "a")]


@pytest.fixture(scope="module")
def session(tmp_path_factory):
    with (
        FiveWorkers(tmp_path_factory.mktemp("plans"), "--spread-from=0") as cluster,
        psycopg.connect(cluster.server.url(), autocommit=True, cursor_factory=psycopg.RawCursor) as connection,
    ):
        connection.execute("""SET postgres_semantics = on;
            CREATE TABLE e (id int, doc jsonb, x float8, d numeric(9, 2), name text, tags text[], took interval, at timestamptz,
                ip inet) PARTITIONED BY (id);
            INSERT INTO e (id, doc, name, tags, ip) SELECT n, jsonb_build_object('plan', 'p' || n % 2), 'a b' || n % 3,
                ARRAY['a', 'b' || n % 2], ('10.0.0.' || n)::inet FROM generate_series(1, 99) n""")
        yield connection


@pytest.mark.parametrize("case", [(it.strip(),) for it in VALUES.split(";")] + WITH_PARAMETERS, ids=lambda it: it[0])
def test_workers_aggregate(session, case):
    plan = str(session.execute(f"EXPLAIN (COSTS OFF) SELECT count({case[0]}) FROM e", case[1:]).fetchall())
    assert "ships answers: SELECT count(" in plan, plan


@pytest.mark.parametrize("value", [it.strip() for it in CONTAINED.split(";")])
def test_query_processes_on_workers_aggregate(session, value):
    query = f"SELECT {value} AS v, count(*) AS n FROM e GROUP BY 1"
    plan = "\n".join(line[-1] for line in session.execute(f"EXPLAIN ANALYZE {query}"))
    assert "to its worker's query process" in plan, plan
    gathered = Counter(str(it) for (it,) in session.execute(f"SELECT {value} FROM e"))
    session.execute(f"CREATE MATERIALIZED VIEW counts WITH (refresh = 'incremental') AS {query}")
    try:
        for sql in [query, "SELECT * FROM counts"]:
            assert {str(it): count for it, count in session.execute(sql)} == gathered
    finally:
        session.execute("DROP MATERIALIZED VIEW counts")


def test_the_definition_of_a_view_has_the_names_of_its_columns(session):
    session.execute('CREATE TEMP VIEW swapped (b, "A a") AS SELECT 1 AS a, 2 AS b, 3 AS c')
    (definition,) = session.execute("SELECT pg_get_viewdef('swapped')").fetchone()
    assert [column.name for column in session.execute(definition).description] == ["b", "A a", "c"]


def test_a_rollup_by_a_field_is_incremental_and_keeps_its_text(session):
    query = "SELECT doc ->> 'plan' AS plan, count(*), avg(took) FROM e WHERE doc @> '{}' GROUP BY 1"
    session.execute(f"CREATE MATERIALIZED VIEW by_plan AS {query}")
    session.execute("""INSERT INTO e (id, doc) VALUES (0, '{"plan": "p0"}')""")
    assert session.execute("SELECT plan, count FROM by_plan ORDER BY 1").fetchall() == [("p0", 50), ("p1", 50)]
    assert session.execute("SELECT pg_get_viewdef('by_plan')").fetchone() == (query + ";",)

    def is_logged():
        assert session.execute("SELECT 1 FROM raftduck.query_log WHERE ends_with(sql, $1)", [query]).fetchone()

    eventually(is_logged)


def test_a_view_follows_the_new_type_of_its_column(session):
    session.execute("""CREATE TABLE s (d text); CREATE VIEW of_s AS SELECT * FROM s; INSERT INTO s VALUES ('{"a":1}')""")
    session.execute("ALTER TABLE s ALTER d TYPE jsonb")
    assert session.execute("""SELECT d FROM of_s WHERE d = '{"a":1}'""").fetchall() == [({"a": 1},)]


def test_corrected_aggregates_keep_their_names_and_neighbors(session):
    rows = "(VALUES ('a', 1.0, 0.001::float8, interval '1 s'), ('a', 1.1, 0.001, interval '2 s')) t(g, d, f, i)"
    assert session.execute(f"SELECT median(COLUMNS('d|f'))::float8 FROM {rows}").fetchone() == (1.05, 0.001)
    cursor = session.execute(f"PIVOT {rows} ON g IN ('a') USING avg(i), median(d) GROUP BY f")
    assert [column.name for column in cursor.description] == ["f", "a_avg(i)", "a_median(d)"]
    assert list(map(str, cursor.fetchone())) == ["0.001", "0:00:01.500000", "1.05"]


def test_a_parameter_beside_a_decimal_keeps_its_digits(session):
    query = "SELECT (ARRAY[1::numeric, $1])[2], lag(n, 1, $2) OVER (), n FROM (VALUES (1::numeric), ($3)) t(n) WHERE n > 1"
    assert list(map(float, session.execute(query, ["1.25", "1.255", "1.5"]).fetchone())) == [1.25, 1.255, 1.5]


def test_a_parameter_is_the_index_of_an_item(session):
    assert session.execute("SELECT '[1, [2,3]]'::jsonb ->> $1", [1]).fetchone() == ("[2, 3]",)


def test_an_unknown_type_is_an_error_only_if_it_matters(session):
    fields = "(SELECT unnest({'a': 2.5::float8}))"
    assert session.execute(f"SELECT a + 1, round(a::float8) FROM {fields}").fetchone() == (3.5, 2)
    with pytest.raises(psycopg.errors.IndeterminateDatatype, match="add a cast"):
        session.execute(f"SELECT round(a) FROM {fields}")


@pytest.mark.parametrize(
    ("statement", "name"),
    [
        ("CREATE FUNCTION f() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 1; END'", "PL/pgSQL"),
        ("DO 'DECLARE n int; BEGIN END'", "PL/pgSQL"),
        ("CREATE TRIGGER t AFTER INSERT ON e EXECUTE FUNCTION f()", "TRIGGER"),
        ("SELECT '::9'::inet BETWEEN SYMMETRIC '::2' AND '::10'", "inet"),
        ("CREATE EXTENSION postgis", "postgis"),
        ("SELECT to_tsvector(name) FROM e", "full-text search"),
        ("CREATE TABLE t (during tsrange)", "range"),
        ("CREATE TABLE t (a int) PARTITION BY RANGE (a)", "PARTITION BY RANGE"),
    ],
)
def test_what_is_missing_has_a_name_and_advice(session, statement, name):
    with pytest.raises(psycopg.errors.FeatureNotSupported, match=name) as error:
        session.execute(statement)
    assert error.value.diag.message_hint


def test_a_rollup_keeps_the_two_hours_at_the_end_of_summer_time_apart(session):
    session.execute("""SET timezone = 'Europe/Berlin'; CREATE TABLE autumn (z timestamptz);
        INSERT INTO autumn VALUES ('2024-10-27 00:30Z'), ('2024-10-27 00:45Z'), ('2024-10-27 01:30Z')""")
    try:
        session.execute("""CREATE MATERIALIZED VIEW autumn_hours WITH (refresh = 'incremental')
            AS SELECT date_trunc('hour', z) AS hour, count(*) AS n FROM autumn GROUP BY 1""")
        assert session.execute("SELECT n FROM autumn_hours ORDER BY hour").fetchall() == [(2,), (1,)]
    finally:
        session.execute("RESET timezone; DROP MATERIALIZED VIEW IF EXISTS autumn_hours; DROP TABLE autumn")


def test_a_prepared_statement_never_reads_its_times_in_another_zone(session):
    query = "SELECT epoch(timestamptz '1970-01-01 09:00')"
    session.execute(f"SET timezone = 'Asia/Tokyo'; PREPARE midnight AS {query}")
    try:
        for zone in "Asia/Tokyo", "UTC":
            session.execute(f"SET timezone = '{zone}'")
            assert session.execute(query, prepare=True).fetchone() == (0,)
        with pytest.raises(psycopg.errors.FeatureNotSupported, match="another time zone"):
            session.execute("EXECUTE midnight")
    finally:
        session.execute("RESET timezone")
