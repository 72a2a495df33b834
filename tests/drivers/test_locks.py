"""Locks and unique keys among concurrent connections."""

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from psycopg import errors

CLIENTS = 4


def value(connection, sql, *params):
    return connection.execute(sql, params or None).fetchone()[0]


def at_once(connect, work):
    with ThreadPoolExecutor(CLIENTS) as pool:
        return list(pool.map(work, [connect() for _ in range(CLIENTS)]))


@pytest.mark.parametrize("lock", ["SELECT * FROM t FOR UPDATE", "LOCK TABLE t", "SELECT pg_advisory_xact_lock(1, 2)"])
def test_no_update_is_lost_under_a_lock(connect, lock):
    connect().execute("CREATE TABLE t AS SELECT 0 AS n")

    def add(connection):
        for _ in range(4):
            with connection.transaction():
                connection.execute(lock)
                connection.execute("UPDATE t SET n = $1", [value(connection, "SELECT n FROM t") + 1])

    at_once(connect, add)
    assert value(connect(), "SELECT n FROM t") == 4 * CLIENTS


def test_nowait_and_lock_timeout_fail(connect):
    one, other = connect(), connect()
    one.execute("CREATE TABLE t AS SELECT 0 AS n")
    other.execute("SET lock_timeout = 100")
    with one.transaction():
        one.execute("SELECT pg_advisory_xact_lock(3) FROM t FOR UPDATE")
        for sql in ["SELECT * FROM t FOR UPDATE NOWAIT", "LOCK t NOWAIT", "SELECT pg_advisory_lock(3)"]:
            with pytest.raises(errors.LockNotAvailable), other.transaction():
                other.execute(sql)
        raise psycopg.Rollback
    assert value(other, "SELECT pg_try_advisory_xact_lock(3)")


def test_advisory_locks_are_counted_and_end_with_their_session(connect):
    one, other = connect(), connect()
    one.execute("SELECT pg_advisory_lock($1), pg_advisory_lock($1), pg_advisory_lock_shared($1)", [7])
    tries = "SELECT pg_try_advisory_xact_lock(7), pg_try_advisory_xact_lock_shared(7), pg_try_advisory_xact_lock(0, 7)"
    assert one.execute(tries).fetchone() == (True, True, True)
    for was_held, is_shared in [(True, False), (True, True), (False, True)]:
        assert value(one, "SELECT pg_advisory_unlock(7)") == was_held
        assert other.execute(tries).fetchone() == (False, is_shared, True)
    one.close()
    other.execute("SELECT pg_advisory_lock(7), pg_advisory_unlock_all()")


def test_a_deadlock_of_unique_keys_has_one_victim(connect):
    both = connect(), connect()
    both[0].execute("CREATE TABLE t (k int UNIQUE)")
    for key, connection in enumerate(both):
        connection.execute(f"BEGIN; INSERT INTO t VALUES ({key})")
    with ThreadPoolExecutor(2) as pool:
        ends = [pool.submit(it.execute, f"INSERT INTO t VALUES ({1 - key}); COMMIT") for key, it in enumerate(both)]
    assert [end.exception().sqlstate for end in ends if end.exception()] == ["40P01"]


def test_one_writer_gets_each_unique_key_and_no_upsert_is_lost(connect):
    connect().execute("CREATE TABLE t (id serial PRIMARY KEY, k int UNIQUE, n int DEFAULT 1)")

    def write(connection):
        for key in range(1, 9):
            with contextlib.suppress(errors.UniqueViolation):
                connection.execute("INSERT INTO t (k) VALUES ($1)", [key])
            connection.execute("INSERT INTO t (k) VALUES ($1) ON CONFLICT (k) DO UPDATE SET n = t.n + 1", [-key])

    at_once(connect, write)
    assert connect().execute("SELECT n, count(*) FROM t GROUP BY n ORDER BY n").fetchall() == [(1, 8), (CLIENTS, 8)]


@pytest.mark.parametrize("constraint", ["UNIQUE (k)", "PRIMARY KEY (k)", "CHECK (v = 0)"])
def test_a_write_that_waits_for_a_new_constraint_has_to_meet_it(connect, constraint):
    one, other = connect(), connect()
    one.execute("CREATE TABLE t AS SELECT 1 AS k, 0 AS v")
    with ThreadPoolExecutor(1) as pool, one.transaction():
        one.execute(f"ALTER TABLE t ADD {constraint}")
        write = pool.submit(other.execute, "INSERT INTO t VALUES (1, 1)")
        time.sleep(0.3)
    assert isinstance(write.exception(), psycopg.IntegrityError)
