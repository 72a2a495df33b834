"""Fixed interleavings of sessions on two gateways.

A line is `session: statement -> outcome`, and without an outcome the statement has to succeed. After the outcome
`waits`, a line without a statement has the real one. `|` separates outcomes that are equally right.
"""

import json
import time
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http.client import HTTPConnection

import pytest
from workspace import PATIENCE, Workspace, ends

from servers import SECRET, eventually

TABLE = "a: CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 10), (2, 20)"
UNIQUE = "a: CREATE TABLE t (id int PRIMARY KEY, k int UNIQUE); INSERT INTO t VALUES (1, 10)"
POLICY = "ALTER TABLE {0} ENABLE ROW LEVEL SECURITY; CREATE POLICY odd ON {0} USING (id % 2 = 1)".format
MANUAL = "a: CREATE MATERIALIZED VIEW m WITH (refresh = 'manual') AS SELECT id, v FROM t; GRANT SELECT ON m TO $guest"
SNAPSHOT = "BEGIN ISOLATION LEVEL REPEATABLE READ"
EXPIRING = "CREATE TABLE {} (id int, v int, ts timestamptz)".format
SHORT_RETENTION = "ALTER TABLE {} SET (retention = '2 seconds')".format
ROLLUP = "a: CREATE MATERIALIZED VIEW m WITH (keep_history) AS SELECT count(*) AS n, sum(v) AS total FROM t"
LOOKUP = """a: CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE listed (id int)
    a: ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON t USING (id {} (SELECT id FROM listed))""".format

CASES = {
    "an upsert that waited keeps a backfill": f"""{TABLE}
        a: BEGIN; ALTER TABLE t ADD w int; UPDATE t SET w = v
        b: INSERT INTO t (id, v) VALUES (1, 11) ON CONFLICT (id) DO UPDATE SET v = excluded.v -> waits
        a: COMMIT
        b: -> 1 changed
        b: SELECT * FROM t -> (1, 11, 10), (2, 20, 20)""",
    "a delete that waited obeys a new policy": f"""{TABLE}
        a: BEGIN; LOCK TABLE t; {POLICY("t")}; UPDATE t SET v = v + 1
        g: DELETE FROM t RETURNING * -> waits
        a: COMMIT
        g: -> (1, 11)
        a: SELECT * FROM t -> (2, 21)""",
    "retention that waited obeys a new setting": f"""a: {EXPIRING("t")}; {SHORT_RETENTION("t")}
        a: INSERT INTO t VALUES (0, 0, now())
        a: BEGIN; ALTER TABLE t SET (retention = '100 years'); DELETE FROM t
        a: INSERT INTO t SELECT i, i, now() - INTERVAL 1 DAY FROM range(100) AS r(i)
        sleep: 4
        a: COMMIT
        sleep: 2
        b: SELECT count(*) FROM t -> (100)""",
    "an insert that waited runs its subquery afterwards": """a: CREATE TABLE t (id int)
        a: BEGIN; LOCK TABLE t; INSERT INTO t VALUES (1)
        b: INSERT INTO t SELECT 1 WHERE NOT EXISTS (SELECT 1 FROM t WHERE id = 1) -> waits
        a: COMMIT
        b: -> 0 changed
        b: SELECT * FROM t -> (1)""",
    "DO NOTHING waits for the delete of its unique key": f"""{UNIQUE}
        a: BEGIN; DELETE FROM t
        b: INSERT INTO t VALUES (2, 10) ON CONFLICT (k) DO NOTHING -> waits
        a: COMMIT
        b: -> 1 changed
        b: SELECT * FROM t -> (2, 10)""",
    "an update that waited leaves its blocker's new row alone": f"""{TABLE}
        a: BEGIN; UPDATE t SET v = 11 WHERE id = 1; INSERT INTO t VALUES (3, 30)
        b: UPDATE t SET v = v + 1 -> waits
        a: COMMIT
        b: -> 2 changed""",
    "an upsert waits for the delete of a hidden row": f"""{UNIQUE}; UPDATE t SET id = 2; {POLICY("t")}
        a: BEGIN; DELETE FROM t
        g: INSERT INTO t VALUES (3, 10) ON CONFLICT (k) DO UPDATE SET k = 10 -> waits
        a: COMMIT
        g: -> 1 changed""",
    "an upsert checks its row after the wait": f"""{TABLE}; ALTER TABLE t ADD CHECK (v >= 0)
        a: BEGIN; UPDATE t SET v = 100
        b: INSERT INTO t VALUES (1, 0) ON CONFLICT (id) DO UPDATE SET v = t.v - 50 RETURNING v -> waits
        a: COMMIT
        b: -> (50)""",
    "a new policy locks its table": f"""{TABLE}
        a: BEGIN; {POLICY("t")}
        g: DELETE FROM t RETURNING * -> waits
        a: COMMIT
        g: -> (1, 10)""",
    "a table that is replaced by its own copy keeps a concurrent write": f"""{TABLE}
        a: BEGIN; INSERT INTO t VALUES (3, 30)
        b: CREATE OR REPLACE TABLE t AS SELECT id FROM t -> waits
        a: COMMIT
        b:
        b: SELECT * FROM t -> (1), (2), (3)""",
    "FOR UPDATE of a row beside one that changed since the snapshot": f"""{TABLE}
        a: {SNAPSHOT}; SELECT * FROM t
        b: UPDATE t SET v = 21 WHERE id = 2
        a: SELECT x.v FROM t x ORDER BY id LIMIT 1 FOR UPDATE -> (10)
        a: SELECT id FROM t WHERE t.id = 2 FOR UPDATE -> 40001""",
    "an insert that waited comes before the next lock": """a: CREATE TABLE t (id int)
        a: BEGIN; LOCK TABLE t
        b: BEGIN; INSERT INTO t VALUES (1); COMMIT -> waits
        c: BEGIN; LOCK TABLE t; SELECT * FROM t -> waits
        a: COMMIT
        c: -> (1)""",
    "a shorter history that is rolled back deletes none": f"""{TABLE}; ALTER TABLE t SET (history = '7 days')
        mark:
        a: DELETE FROM t
        a: BEGIN; ALTER TABLE t SET (history = '1 second')
        sleep: 6
        a: ROLLBACK
        b: SELECT * FROM t AT (TIMESTAMP => $mark) -> (1, 10), (2, 20)""",
    "retention goes on beside a locked table": f"""a: {EXPIRING("t")}; {SHORT_RETENTION("t")}
        a: {EXPIRING("u")}; {SHORT_RETENTION("u")}
        a: INSERT INTO t VALUES (1, 1, now())
        a: BEGIN; LOCK TABLE t
        b: INSERT INTO u VALUES (1, 1, now() + INTERVAL 2 SECOND)
        eventually: SELECT * FROM u -> no rows""",
    "a policy that names its table survives a rename": f"""{TABLE}
        a: ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON t USING (t.id = 1)
        a: ALTER TABLE t RENAME TO o
        g: SELECT * FROM o -> (1, 10)""",
    "AT a time before a rewrite": f"""{TABLE}
        mark:
        a: ALTER TABLE t ADD ts timestamp DEFAULT now()
        b: SELECT id, v FROM t AT (TIMESTAMP => $mark) -> (1, 10), (2, 20) | 72000""",
    "AT a time before a replacement": f"""{TABLE}
        mark:
        a: CREATE OR REPLACE TABLE t AS SELECT 3 AS id, 30 AS v
        b: SELECT id, v FROM t AT (TIMESTAMP => $mark) -> (1, 10), (2, 20) | 72000""",
    "a snapshot does not read a replaced column": f"""{TABLE}
        b: {SNAPSHOT}; SELECT sum(v) FROM t -> (30)
        a: BEGIN; ALTER TABLE t ADD w int; UPDATE t SET w = v
        a: ALTER TABLE t DROP v; ALTER TABLE t RENAME w TO v; COMMIT
        b: SELECT sum(v) FROM t -> (30) | 40001""",
    "a policy allows by a buffered row": f"""{LOOKUP("IN")}
        g: BEGIN; INSERT INTO listed VALUES (1)
        g: INSERT INTO t VALUES (1) -> 1 changed
        g: COMMIT""",
    "a policy refuses by a buffered row": f"""{LOOKUP("NOT IN")}
        g: BEGIN; INSERT INTO listed VALUES (1)
        g: INSERT INTO t VALUES (1) -> 42501""",
    "a column under a rollup history is not converted": f"""a: {EXPIRING("t")}; INSERT INTO t VALUES (1, 1, now())
        {ROLLUP}
        b: ALTER TABLE t ALTER v TYPE int USING v * 100 -> refused
        b: SELECT v FROM t -> (1)""",
    "FOR UPDATE of a row that changed since the snapshot": f"""{TABLE}
        a: {SNAPSHOT}; SELECT * FROM t
        b: UPDATE t SET v = 11 WHERE id = 1
        a: SELECT * FROM t WHERE id = 1 FOR UPDATE -> 40001""",
    "a deleted unique key is inserted again while another waits": f"""{UNIQUE}
        a: BEGIN; DELETE FROM t
        b: INSERT INTO t VALUES (2, 10) -> waits
        a: INSERT INTO t VALUES (3, 10)
        a: COMMIT
        b: -> 23505
        b: SELECT * FROM t -> (3, 10)""",
    "a rolled-back ALTER spares a buffered insert": """a: CREATE TABLE t (id int)
        b: BEGIN; INSERT INTO t VALUES (1)
        a: BEGIN; ALTER TABLE t ADD w int
        a: ROLLBACK
        b: INSERT INTO t VALUES (2)
        b: COMMIT
        a: SELECT * FROM t -> (1), (2)""",
}


@pytest.fixture
def space(testbed):
    with Workspace(testbed) as space:
        yield space
        space.disconnect()
        space["a"].run("DROP MATERIALIZED VIEW IF EXISTS m")


def check(future, expected, line):
    assert ends(future, PATIENCE), f"{line}: still waits"
    outcome = future.result()
    if expected:
        # A refusal is the client's fault, unlike a timeout, a conflict or an internal error.
        is_refused = (outcome.error or "").startswith(("0A", "2B", "42", "55"))
        allowed = expected.split(" | ")
        assert outcome.text in allowed or (is_refused and "refused" in allowed), f"{line}: got {outcome}"
    else:
        assert not outcome.error, f"{line}: got {outcome}"


def play(space, script):
    mark = ""
    for line in map(str.strip, script.splitlines()):
        name, _, rest = line.partition(":")
        sql, _, expected = map(str.strip, space.expand(rest).replace("$mark", mark).partition("->"))
        if name == "sleep":
            time.sleep(float(sql))
        elif name == "mark":
            # Commit times may be a second ahead.
            time.sleep(1.1)
            mark = f"'{space['a'].rows('SELECT now()')[0][0]}'"
        elif name == "eventually":
            eventually(partial(play, space, f"b: {rest}"), PATIENCE)
        elif expected == "waits":
            others = sum(not session.latest.done() for session in space.values())
            future = space.start_waiting(partial(space[name].send, sql), "admin", others)
            assert not future.done(), f"{line}: got {future.result()}"
        else:
            check(space[name].send(sql) if sql else space[name].latest, expected, line)


def table_of(**cases):
    return pytest.mark.parametrize("case", cases.values(), ids=list(cases))


@table_of(**CASES)
def test_script(space, case):
    play(space, case)


def test_a_row_that_expires_during_its_update_counts_once(space):
    play(space, f"""a: {EXPIRING("t")}
        {ROLLUP}
        a: {SHORT_RETENTION("t")}
        a: INSERT INTO t VALUES (1, 1, now())""")
    # On a slow machine, the row may be gone already.
    is_updated = space["a"].rows("BEGIN; UPDATE t SET v = 10 RETURNING id")
    play(space, f"""sleep: 4
        a: COMMIT
        eventually: SELECT * FROM t -> no rows
        b: SELECT * FROM m -> (1, {10 if is_updated else 1})""")


@table_of(
    renamed=[POLICY("t"), "ALTER TABLE t RENAME TO o; CREATE TABLE t (LIKE o INCLUDING ALL)"],
    dropped=[POLICY("t"), "DROP TABLE t; CREATE TABLE t (id int, v int)"],
    protected_later=["ALTER TABLE t RENAME TO o; CREATE TABLE t (LIKE o INCLUDING ALL)", POLICY("o")],
)
def test_stored_rows_keep_the_policy_of_their_source(space, case):
    play(space, f"""{TABLE}
        {MANUAL}
        g: SELECT * FROM m -> (1, 10), (2, 20)
        a: {case[0]}
        a: {case[1]}
        g: SELECT * FROM m -> (1, 10) | no rows | refused""")


@table_of(add="ADD w int", drop="DROP v", convert="ALTER v TYPE bigint USING v * 2", rename="RENAME TO o")
def test_a_rolled_back_alter_spares_a_snapshot(space, case):
    play(space, f"""{TABLE}
        b: {SNAPSHOT}; SELECT sum(v) FROM t -> (30)
        a: BEGIN; ALTER TABLE t {case}
        b: SELECT sum(v) FROM t -> (30)
        a: ROLLBACK
        b: SELECT sum(v) FROM t -> (30)
        b: UPDATE t SET v = 0 -> 2 changed
        b: COMMIT""")


@table_of(update="UPDATE t SET v = v WHERE id = 1 RETURNING v", for_update="SELECT v FROM t WHERE id = 1 FOR UPDATE")
def test_for_update_of_an_own_row_passes_its_waiter(space, case):
    play(space, f"""{TABLE}
        a: BEGIN; UPDATE t SET v = 11 WHERE id = 1
        b: BEGIN; {case} -> waits
        a: SELECT v FROM t WHERE id = 1 FOR UPDATE -> (11)
        a: COMMIT
        b: -> (11)
        b: COMMIT""")


@table_of(
    update="UPDATE t SET v = v * 10 + {} WHERE id = 1",
    upsert="INSERT INTO t VALUES (1, {}) ON CONFLICT (id) DO UPDATE SET v = t.v * 10 + excluded.v",
    table="LOCK TABLE t; UPDATE t SET v = v * 10 + {} WHERE id = 1",
    advisory="SELECT pg_advisory_xact_lock($space); UPDATE t SET v = v * 10 + {} WHERE id = 1",
)
def test_waiters_are_served_in_order_of_arrival(space, case):
    play(space, f"{TABLE}\na: BEGIN; {case.format(1)}")
    for digit, name in enumerate("bcde", 2):
        play(space, f"{name}: BEGIN; {case.format(digit)}; COMMIT -> waits")
    play(space, "a: COMMIT\nb:\nc:\nd:\ne:\na: SELECT v FROM t WHERE id = 1 -> (1012345)")


@table_of(
    row=["DELETE FROM t", "DELETE FROM t WHERE id = 1"],
    unique_key=["INSERT INTO t VALUES (2, 20)", "INSERT INTO t VALUES (3, 20)"],
    locked_table=["LOCK TABLE t", "INSERT INTO t VALUES (3, 30)"],
    alter_inside=["DELETE FROM t", "BEGIN; ALTER TABLE t ADD w int"],
    alter_outside=["LOCK TABLE t", "ALTER TABLE t ADD w int"],
    alter_that_checks=["INSERT INTO t VALUES (2, NULL)", "ALTER TABLE t ALTER k SET NOT NULL"],
)
def test_lock_timeout_ends_a_wait(space, case):
    play(space, f"""{UNIQUE}
        a: BEGIN; {case[0]}
        b: SET lock_timeout = 200
        b: {case[1]} -> 55P03
        b: ROLLBACK
        a: ROLLBACK
        a: INSERT INTO t VALUES (4, NULL)
        a: SELECT * FROM t -> (1, 10), (4, None)""")


@table_of(
    unique_key=["INSERT INTO t VALUES (2, 20)", "INSERT INTO t VALUES (3, 20)"],
    advisory=["SELECT pg_advisory_xact_lock($space)"] * 2,
    written_table=["DELETE FROM t", "LOCK TABLE t"],
    locked_table=["LOCK TABLE t"] * 2,
)
def test_rollback_to_a_savepoint_frees(space, case):
    play(space, f"""{UNIQUE}
        a: BEGIN; SAVEPOINT s; {case[0]}
        b: BEGIN; {case[1]} -> waits
        a: ROLLBACK TO s
        b:
        b: COMMIT
        a: COMMIT""")


def test_a_deadlock_of_a_session_lock_and_a_row_has_one_victim(space):
    play(space, f"""{TABLE}
        a: SELECT pg_advisory_lock($space)
        b: BEGIN; UPDATE t SET v = 11 WHERE id = 1
        b: SELECT pg_advisory_xact_lock($space); COMMIT -> waits""")
    # A session's lock outlasts an error, so the victim has to give it up.
    update = space["a"].send("UPDATE t SET v = 12 WHERE id = 1", on_error="SELECT pg_advisory_unlock_all()")
    both = update, space["b"].latest
    assert all(ends(future, PATIENCE) for future in both), "the deadlock is not found"
    assert {future.result().error for future in both} == {None, "40P01"}


@table_of(rollback="a: ROLLBACK", kill="admin: KILL TRANSACTION '{}'")
def test_the_end_of_a_young_lock_holder_aborts_no_stranger(space, case):
    play(space, f"{TABLE}; INSERT INTO t VALUES (3, 30), (4, 40); CREATE TABLE x AS SELECT 1 AS id")
    # Only transactions that are recorded in the holder's partition are at risk, so it takes several.
    for _ in range(4):
        for key, name in enumerate("bcde", 1):
            play(space, f"{name}: BEGIN; UPDATE t SET v = v + 1 WHERE id = {key}")
        play(space, "a: BEGIN; SELECT * FROM x FOR UPDATE")
        holder = space["a"].rows("SHOW TRANSACTION")[0][0] if "KILL" in case else None
        eventually(partial(play, space, case.format(holder)), PATIENCE)
        play(space, "b: COMMIT\nc: COMMIT\nd: COMMIT\ne: COMMIT\na: ROLLBACK")
    play(space, "a: SELECT v FROM t -> (14), (24), (34), (44)")


@table_of(allowed=[3, 200, "(3)"], forbidden=[4, 403, "no rows"])
def test_an_upload_that_waited_obeys_a_new_policy(testbed, space, case):
    key, status, stored = case
    # Over HTTP, the usual password would count as the admin's token.
    testbed.sql(f"ALTER USER {space.guest} PASSWORD 'own-{SECRET}'")

    def upload():
        login = b64encode(f"{space.guest}:own-{SECRET}".encode()).decode()
        headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json", "Connection": "close"}
        connection = HTTPConnection("127.0.0.1", testbed.cluster.gateways[1].port, timeout=3 * PATIENCE)
        connection.request("POST", f"/v1/tables/{space.schema}.t/rows", json.dumps([{"id": key, "v": 0}]), headers)
        with connection.getresponse() as response:
            return response.status, response.read()

    play(space, f"{TABLE}\na: BEGIN; ALTER TABLE t ADD w int; {POLICY('t')}")
    with ThreadPoolExecutor(1) as pool:
        answer = space.start_waiting(partial(pool.submit, upload), "admin", 0)
        assert not answer.done(), answer.result()
        play(space, "a: COMMIT")
    assert answer.result()[0] == status, answer.result()
    play(space, f"a: SELECT id FROM t WHERE id > 2 -> {stored}")


@table_of(
    old_name_as_alias=["t.v > 0 AND id IN (SELECT t.id FROM listed AS t)", "RENAME TO o", "o"],
    new_name_as_alias=["EXISTS (SELECT 1 FROM listed AS o WHERE o.id = t.id)", "RENAME TO o", "o"],
    there_and_back=["EXISTS (FROM listed AS o WHERE o.id = t.id)", "RENAME TO o; ALTER TABLE o RENAME TO t", "t"],
)
def test_a_policy_keeps_its_meaning_through_a_rename(space, case):
    condition, change, name = case
    play(space, f"""{TABLE}; CREATE TABLE listed AS SELECT 1 AS id
        a: ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON t USING ({condition})
        g: SELECT * FROM t -> (1, 10)
        a: ALTER TABLE t {change}
        g: UPDATE {name} SET v = 11 -> 1 changed
        g: INSERT INTO {name} VALUES (3, 30) -> 42501
        g: SELECT * FROM {name} -> (1, 11)""")


@table_of(
    view=["VIEW shown AS FROM listed; GRANT SELECT ON shown TO $guest", "id IN (FROM shown)"],
    replaced_view=["VIEW shown AS SELECT 0 AS n; GRANT SELECT ON shown TO $guest", "id IN (FROM shown)"],
    macro=["MACRO is_listed(x) AS x IN (FROM listed)", "is_listed(id)"],
)
def test_a_policy_sees_own_rows_behind(space, case):
    play(space, f"""a: CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE listed (n int); CREATE {case[0]}
        a: ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON t USING ({case[1]})
        a: CREATE OR REPLACE VIEW shown AS FROM listed
        g: BEGIN; INSERT INTO listed VALUES (1); INSERT INTO t VALUES (1); COMMIT""")


@table_of(row="UPDATE t SET v = 11", table="LOCK TABLE t")
def test_a_killed_statement_does_not_run_again(space, case):
    play(space, f"{TABLE}\na: BEGIN; {case}\nb: DELETE FROM t -> waits")
    holder = space["a"].rows("SHOW TRANSACTION")[0][0]
    waiters = f"SELECT id FROM raftduck.transactions WHERE waits_for = '{holder}'"
    play(space, f"""admin: KILL TRANSACTION '{space["admin"].rows(waiters)[0][0]}'
        a: ROLLBACK
        b: -> 40001
        a: SELECT count(*) FROM t -> (2)""")


def test_statement_timeout_ends_the_wait_of_an_insert_in_a_transaction(space):
    play(space, f"""{TABLE}
        a: BEGIN; INSERT INTO t VALUES (3, 30)
        b: SET statement_timeout = 2000; SET lock_timeout = 10000; BEGIN
        b: INSERT INTO t VALUES (3, 31) -> 57014""")


def test_retention_gets_its_turn_in_a_table_that_is_always_locked(space):
    play(space, f"""a: {EXPIRING("t")}; INSERT INTO t VALUES (0, 0, now() - INTERVAL 1 DAY)
        a: BEGIN; {SHORT_RETENTION("t")}
        b: BEGIN; LOCK TABLE t -> waits
        c: BEGIN; LOCK TABLE t -> waits""")

    def lock_until_empty(session):
        for _ in range(20):
            rows = session.rows("FROM t")
            time.sleep(1)
            session.rows("COMMIT")
            if not rows:
                return True
            session.rows("BEGIN; LOCK TABLE t")
        session.rows("COMMIT")
        return False

    with ThreadPoolExecutor(3) as pool:
        assert all(pool.map(lock_until_empty, [space[name] for name in "abc"]))


def test_a_short_statement_timeout_is_no_outage(space):
    play(space, f"{TABLE}\nb: SET statement_timeout = 1")
    for sql in ["LOCK TABLE t", "DELETE FROM t WHERE id = 1"] * 5:
        assert space["b"].run(f"BEGIN; {sql}").error != "58000"
        play(space, "b: ROLLBACK")


def test_a_locker_that_lets_a_writer_pass_keeps_its_place(space):
    play(space, f"""{TABLE}
        a: BEGIN; UPDATE t SET v = 11 WHERE id = 1
        b: BEGIN; LOCK TABLE t -> waits
        c: UPDATE t SET v = v * 2 -> waits
        a: SAVEPOINT s; LOCK TABLE t; DELETE FROM t; ROLLBACK TO s
        sleep: 1
        a: LOCK TABLE t; COMMIT
        b:
        b: UPDATE t SET v = v + 1; COMMIT
        c: -> 2 changed
        a: SELECT v FROM t -> (24), (42)""")


def test_of_two_writers_that_lock_their_table_one_fails(space):
    play(space, f"""{TABLE}
        a: BEGIN; UPDATE t SET v = 11 WHERE id = 1
        b: BEGIN; UPDATE t SET v = 21 WHERE id = 2
        a: LOCK TABLE t -> waits
        b: LOCK TABLE t -> 40P01
        a:""")
