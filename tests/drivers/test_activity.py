"""What an admin sees of sessions, locks and sizes, and does about them."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from psycopg import errors

# The usual ways to find who blocks whom. Each returns the waiter, the holder, and the waiter's statement.
BLOCKERS = [
    """SELECT blocked_locks.pid, blocking_locks.pid, blocked_activity.query
    FROM pg_catalog.pg_locks blocked_locks
    JOIN pg_catalog.pg_stat_activity blocked_activity ON blocked_activity.pid = blocked_locks.pid
    JOIN pg_catalog.pg_locks blocking_locks ON blocking_locks.locktype = blocked_locks.locktype
        AND blocking_locks.DATABASE IS NOT DISTINCT FROM blocked_locks.DATABASE
        AND blocking_locks.relation IS NOT DISTINCT FROM blocked_locks.relation
        AND blocking_locks.page IS NOT DISTINCT FROM blocked_locks.page
        AND blocking_locks.tuple IS NOT DISTINCT FROM blocked_locks.tuple
        AND blocking_locks.virtualxid IS NOT DISTINCT FROM blocked_locks.virtualxid
        AND blocking_locks.transactionid IS NOT DISTINCT FROM blocked_locks.transactionid
        AND blocking_locks.classid IS NOT DISTINCT FROM blocked_locks.classid
        AND blocking_locks.objid IS NOT DISTINCT FROM blocked_locks.objid
        AND blocking_locks.objsubid IS NOT DISTINCT FROM blocked_locks.objsubid
        AND blocking_locks.pid != blocked_locks.pid
    JOIN pg_catalog.pg_stat_activity blocking_activity ON blocking_activity.pid = blocking_locks.pid
    WHERE NOT blocked_locks.GRANTED""",
    """SELECT activity.pid, blocking.pid, activity.query FROM pg_stat_activity AS activity
    JOIN pg_stat_activity AS blocking ON blocking.pid = ANY(pg_blocking_pids(activity.pid))""",
    """SELECT pid, (pg_blocking_pids(pid))[1], query FROM pg_stat_activity
    WHERE cardinality(pg_blocking_pids(pid)) > 0 AND wait_event_type = 'Lock' AND now() - xact_start < '1 hour'""",
]


def wait_for(connection, sql, row):
    for _ in range(600):
        if row in (rows := connection.execute(sql).fetchall()):
            return
        time.sleep(0.05)
    raise AssertionError(f"{sql} has no {row}, but {rows}")


@pytest.mark.parametrize("hold", ["LOCK TABLE t", "UPDATE t SET n = 1"])
def test_an_admin_finds_the_blocker_and_terminates_it(connect, hold):
    admin, holder, waiter = connect(), connect(), connect()
    admin.execute("CREATE TABLE t AS SELECT 0 AS n")
    holder.execute(f"SET application_name = 'holder'; BEGIN; {hold}")
    pids, update = (waiter.info.backend_pid, holder.info.backend_pid), "UPDATE t SET n = n + 2"
    with ThreadPoolExecutor(1) as pool, holder:
        waiting = pool.submit(waiter.execute, update)
        for sql in BLOCKERS:
            wait_for(admin, sql, (*pids, update))
        ended = admin.execute(
            """SELECT pid, pg_terminate_backend(pid) FROM pg_stat_activity
            WHERE application_name = $1 AND state = 'idle in transaction' AND pid <> pg_backend_pid()""",
            ["holder"],
        )
        assert ended.fetchall() == [(pids[1], True)]
        waiting.result()
        with pytest.raises(errors.AdminShutdown):
            holder.execute("COMMIT")
    assert admin.execute("SELECT n FROM t").fetchall() == [(2,)]


@pytest.mark.parametrize(
    "key, ids", [("4294967298", (1, 2, 1)), ("-2", (2**32 - 1, 2**32 - 2, 1)), ("-1, 7", (2**32 - 1, 7, 2))]
)
def test_advisory_locks_are_listed_with_their_holders_and_waiters(connect, key, ids):
    admin, holder, waiter = connect(), connect(), connect()
    pids, want = (waiter.info.backend_pid, holder.info.backend_pid), f"SELECT pg_advisory_xact_lock_shared({key})"
    locks = f"""SELECT pid, classid, objid, objsubid, mode, granted FROM pg_locks
        WHERE locktype = 'advisory' AND pid IN {pids} ORDER BY granted"""
    holder.execute(f"SELECT pg_advisory_lock({key})")
    waiter.execute("BEGIN")
    with ThreadPoolExecutor(1) as pool, holder:
        waiting = pool.submit(waiter.execute, want)
        wait_for(admin, locks, (pids[0], *ids, "ShareLock", False))
        assert admin.execute(locks).fetchall()[1:] == [(pids[1], *ids, "ExclusiveLock", True)]
        wait_for(admin, "SELECT pid, (pg_blocking_pids(pid))[1] FROM pg_stat_activity", pids)
        wait_for(admin, "SELECT pid, wait_event_type, wait_event FROM pg_stat_activity", (pids[0], "Lock", "advisory"))
        holder.execute(f"SELECT pg_advisory_unlock({key})")
        waiting.result()
        assert admin.execute(locks).fetchall() == [(pids[0], *ids, "ShareLock", True)]
    waiter.execute("COMMIT")
    assert admin.execute(locks).fetchall() == []


def test_a_cancelled_session_goes_on(connect):
    admin, waiter = connect(), connect()
    admin.execute("CREATE TABLE t AS SELECT 0 AS n")
    with ThreadPoolExecutor(1) as pool, admin.transaction():
        admin.execute("LOCK TABLE t")
        waiting, pid = pool.submit(waiter.execute, "DELETE FROM t"), waiter.info.backend_pid
        wait_for(connect(), "SELECT pid FROM pg_locks WHERE relation = 't'::regclass AND NOT granted", (pid,))
        assert admin.execute("SELECT pg_cancel_backend($1), pg_cancel_backend(NULL)", [pid]).fetchone() == (True, None)
        assert isinstance(waiting.exception(), errors.QueryCanceled)
    assert waiter.execute("SELECT n FROM t").fetchall() == [(0,)]


def test_sizes_add_up(connect):
    admin = connect()
    admin.execute("CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (1); CREATE VIEW v AS SELECT n FROM t")
    sizes = """SELECT pg_total_relation_size('t') - pg_table_size(relid) - pg_indexes_size('t'::regclass),
        pg_relation_size('v'), pg_relation_size(0::oid), pg_database_size(current_database()) >= pg_relation_size('t')
        FROM pg_statio_user_tables WHERE relid = 't'::regclass"""
    assert admin.execute(sizes).fetchall() == [(0, 0, None, True)]
    with pytest.raises(errors.UndefinedTable):
        admin.execute("SELECT pg_table_size('missing')")
