"""A driver's batch has the result of running its statements in order."""

import random

import psycopg
import pytest

STATEMENTS = [
    "INSERT INTO t VALUES ($1, $2) ON CONFLICT (k) DO UPDATE SET v = excluded.v",
    "UPDATE t SET v = (2 * v + $2) % 100 WHERE k = $1",
    "DELETE FROM t WHERE t.k = $1 AND v > $2",
    "INSERT INTO t (v, k) VALUES ($2, $1) ON CONFLICT DO NOTHING",
    "INSERT INTO t VALUES ($1, $2) ON CONFLICT (k) DO UPDATE SET v = $2 WHERE t.v < excluded.v",
    "INSERT INTO t VALUES ($1, $2) ON CONFLICT (k) DO UPDATE SET v = excluded.v - t.v",
]


def run(server, key):
    numbers, seen = random.Random(1), []
    with psycopg.connect(server.url(), cursor_factory=psycopg.RawCursor) as connection:
        connection.execute(f"CREATE TEMP TABLE t (k int {key}, v int)")
        for sql in STATEMENTS:
            runs = [(numbers.randrange(100), numbers.choice([None, *range(99)])) for _ in range(80)]
            with connection.pipeline():
                cursors = [connection.execute(sql, values) for values in runs]
            seen += [[it.rowcount for it in cursors], connection.execute("SELECT * FROM t ORDER BY k").fetchall()]
    return seen


@pytest.mark.parametrize("key", ["PRIMARY KEY", "UNIQUE"])
def test_rows_and_counts_are_postgresqls(reference, server, key):
    assert run(server, key) == run(reference, key)


def test_an_error_is_that_of_the_first_run_that_fails(connect):
    connection, cursors = connect(), []
    connection.execute("CREATE TABLE t (k int PRIMARY KEY CHECK (k >= 0))")
    with pytest.raises(psycopg.errors.UniqueViolation), connection.transaction(), connection.pipeline():
        cursors.extend(connection.execute("INSERT INTO t VALUES ($1)", [key]) for key in [*range(20), 3, -1])
    assert [cursor.rowcount for cursor in cursors if cursor.pgresult] == [1] * 20
    assert connection.execute("SELECT * FROM t").fetchall() == []


def test_a_batch_that_fails_without_a_transaction_leaves_the_connection_usable(connect):
    cursor = connect().execute("CREATE TABLE t (k int PRIMARY KEY); INSERT INTO t VALUES (1)")
    with pytest.raises(psycopg.errors.UniqueViolation):
        cursor.executemany("INSERT INTO t VALUES ($1)", [[2], [1]])
    cursor.executemany("INSERT INTO t VALUES ($1)", [[3], [4]])
    assert cursor.execute("SELECT sum(k) FROM t").fetchone() == (8,)


def test_upserts_keep_their_place_among_other_statements(connect):
    connection, texts = connect(), ["NULL", None, "", ' "a\\", [b\'] ']
    connection.execute("CREATE TABLE t (k int PRIMARY KEY, v text)")
    with connection.transaction(), connection.cursor() as cursor:
        cursor.executemany(STATEMENTS[0], [(key % 5, str(key)) for key in range(10)])
        with connection.transaction(force_rollback=True):
            cursor.executemany(STATEMENTS[0], [(4, "undone"), (9, "undone")])
        cursor.executemany("UPDATE t SET v = $2 WHERE k = $1", enumerate(texts))
        cursor.executemany(STATEMENTS[0], [(5, "first"), (5, "last")])
    assert connection.execute("SELECT * FROM t ORDER BY k").fetchall() == list(enumerate([*texts, "9", "last"]))


def test_a_batch_is_few_statements(postgres):
    """Each statement has a time of its own."""
    postgres.execute("CREATE TEMP TABLE t (k int PRIMARY KEY, seen timestamptz)")
    for sql in ["INSERT INTO t VALUES ($1, now()) ON CONFLICT DO NOTHING", "UPDATE t SET seen = now() WHERE k = $1"]:
        postgres.cursor().executemany(sql, [[key] for key in range(500)])
        assert postgres.execute("SELECT count(*), count(DISTINCT seen) < 5 FROM t").fetchone() == (500, True)
