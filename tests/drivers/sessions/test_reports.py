"""Interleavings that began as variations on other databases' bug reports, in the notation of `test_cases`."""

from functools import partial

import pytest
from test_cases import EXPIRING, ROLLUP, SNAPSHOT, TABLE, play, table_of
from workspace import PATIENCE, Workspace

PROTECTED = f"{TABLE}; ALTER TABLE t ENABLE ROW LEVEL SECURITY"
ARCHIVE = f"{TABLE}; CREATE TABLE u (id int PRIMARY KEY, v int)"
COPY_ALL = "WITH i AS (INSERT INTO u SELECT * FROM t RETURNING id)"
JOINED = """a: CREATE MATERIALIZED VIEW m WITH (large_table = 't') AS SELECT count(*) AS n, count(u.v) AS matched \
    FROM t LEFT JOIN u USING (id)"""

CASES = {
    "a new view of a join gets the rows of an open transaction": f"""{ARCHIVE}
        b: BEGIN; INSERT INTO u VALUES (1, 0)
        {JOINED}
        a: SELECT * FROM m -> (2, 0)
        b: COMMIT
        a: SELECT * FROM m -> (2, 1)""",
    "a view joins the rows of two transactions that did not see each other": f"""{ARCHIVE}
        {JOINED}
        a: BEGIN; INSERT INTO u VALUES (3, 0)
        b: INSERT INTO t VALUES (3, 30); INSERT INTO u VALUES (1, 0)
        b: REFRESH MATERIALIZED VIEW m
        b: SELECT * FROM m -> (3, 1)
        a: COMMIT
        b: SELECT * FROM m -> (3, 2)
        b: REFRESH MATERIALIZED VIEW m
        b: SELECT * FROM m -> (3, 2)""",
    "an uncommitted history protects its table": f"""a: {EXPIRING("t")}
        a: BEGIN
        {ROLLUP}
        b: DROP TABLE t -> waits
        a: COMMIT
        b: -> refused""",
    "a new history waits for the drop of its table": f"""a: {EXPIRING("t")}
        b: BEGIN; DROP TABLE t
        {ROLLUP} -> waits
        b: COMMIT
        a: -> 42P01""",
    "an uncommitted default protects its sequence": """a: CREATE SEQUENCE s
        a: BEGIN; CREATE TABLE t (id int DEFAULT nextval('s'), v int)
        b: DROP SEQUENCE s -> waits
        a: COMMIT
        b: -> refused
        a: INSERT INTO t (v) VALUES (0) RETURNING id -> (1)""",
    "a new default waits for the drop of its sequence": """a: CREATE SEQUENCE s
        a: BEGIN; DROP SEQUENCE s
        b: CREATE TABLE t (id int DEFAULT nextval('s')) -> waits
        a: COMMIT
        b: -> refused""",
    "an upsert holds only the keys that it stores": """a: CREATE TABLE t (k int UNIQUE, v int)
        a: INSERT INTO t VALUES (1, 0)
        a: BEGIN; INSERT INTO t VALUES (1, 1), (2, 1) ON CONFLICT (k) DO NOTHING
        b: INSERT INTO t VALUES (1, 2) ON CONFLICT (k) DO UPDATE SET v = 2 -> 1 changed
        b: INSERT INTO t VALUES (2, 2) -> waits
        a: COMMIT
        b: -> 23505""",
    "an upsert checks its snapshot before a constraint": f"""{TABLE}; ALTER TABLE t ADD CHECK (v < 50)
        b: {SNAPSHOT}; SELECT * FROM t
        a: UPDATE t SET v = 49
        b: INSERT INTO t VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET v = t.v + 1 -> 40001""",
    "a lock is not behind the last statement of its transaction": f"""{TABLE}
        a: BEGIN; LOCK TABLE t
        b: BEGIN
        b: UPDATE t SET v = 0 WHERE id = 1 -> waits
        a: COMMIT
        b:
        b: LOCK TABLE t NOWAIT""",
    "all parts of a WITH run again after a conflict": f"""{ARCHIVE}
        a: BEGIN; UPDATE t SET v = 11 WHERE id = 1
        b: {COPY_ALL} DELETE FROM t WHERE id < 9 -> waits
        a: COMMIT
        b: -> 2 changed
        b: SELECT * FROM u -> (1, 11), (2, 20)""",
    "IF NOT EXISTS waits for the drop of its index": f"""{TABLE}; CREATE UNIQUE INDEX i ON t (v)
        a: BEGIN; DROP INDEX i
        b: CREATE UNIQUE INDEX IF NOT EXISTS i ON t (v) -> waits
        a: COMMIT
        b:
        a: INSERT INTO t VALUES (3, 10) -> 23505""",
    "FOR UPDATE obeys the policies for updates": f"""{PROTECTED}
        a: CREATE POLICY p ON t FOR SELECT USING (true); CREATE POLICY q ON t FOR UPDATE USING (id = 1)
        g: BEGIN; SELECT * FROM t FOR UPDATE -> (1, 10)
        g: SELECT * FROM t -> (1, 10), (2, 20)
        g: UPDATE t SET v = 0 WHERE id = (SELECT id FROM t ORDER BY id DESC LIMIT 1 FOR UPDATE) -> 1 changed
        g: SELECT * FROM t WHERE id = (SELECT max(id) - 1 FROM t) FOR UPDATE -> (1, 0)""",
    "a division that waited follows a new type": f"""{TABLE}; ALTER TABLE t ALTER v TYPE float8
        a: BEGIN; ALTER TABLE t ALTER v TYPE int
        b: SET postgres_semantics = on
        b: UPDATE t SET v = v / 4 * 4 WHERE id = 1 -> waits
        a: COMMIT
        b:
        b: SELECT v FROM t WHERE id = 1 -> (8)""",
    "TRUNCATE fails for a row that has changed since its snapshot": f"""{TABLE}
        b: {SNAPSHOT}; SELECT * FROM t
        a: UPDATE t SET v = 0
        b: TRUNCATE t -> 40001""",
    "TRUNCATE removes rows from after its snapshot": f"""{TABLE}
        b: {SNAPSHOT}; SELECT * FROM t
        a: INSERT INTO t VALUES (3, 30)
        a: BEGIN; INSERT INTO t VALUES (4, 40)
        b: TRUNCATE t -> waits
        a: COMMIT
        b:
        b: INSERT INTO t VALUES (3, 0)
        b: SELECT * FROM t -> (3, 0)
        b: COMMIT
        a: SELECT * FROM t -> (3, 0)""",
    "equal intervals are one unique key": """a: CREATE TABLE t (k interval UNIQUE)
        a: BEGIN; INSERT INTO t VALUES ('1 day')
        b: INSERT INTO t VALUES ('24 hours') -> waits
        a: COMMIT
        b: -> 23505""",
}


@pytest.fixture
def space(testbed):
    with Workspace(testbed) as space:
        yield space


@table_of(**CASES)
def test_script(space, case):
    play(space, case)


def test_a_prepared_statement_follows_a_new_type(space):
    play(space, "a: SET postgres_semantics = on; CREATE TABLE t (v float8); INSERT INTO t VALUES (10)")
    space["a"].connection.pgconn.prepare(b"p", b"UPDATE t SET v = v / 4 * 4")
    play(space, "a: ALTER TABLE t ALTER v TYPE int")
    space["a"].connection.pgconn.exec_prepared(b"p", [])
    play(space, "a: SELECT v FROM t -> (8)")


@table_of(
    create_policy=["CREATE POLICY q ON t USING (w IS NULL)", "(1), (2)"],
    alter_policy=["ALTER POLICY p ON t USING (id = 2)", "(2)"],
    drop_policy=["DROP POLICY IF EXISTS p ON t", "no rows"],
    comment=["COMMENT ON COLUMN t.w IS 'new'", "(1)"],
)
def test_a_change_of_the_catalog_looks_after_its_wait(space, case):
    play(space, f"""{PROTECTED}
        a: BEGIN; ALTER TABLE t ADD w int; CREATE POLICY p ON t USING (id = 1)
        b: {case[0]} -> waits
        a: COMMIT
        b:
        g: SELECT id FROM t -> {case[1]}""")


@table_of(
    text=["int", "text", "007"],
    double=["real", "float8", "1.23456789012"],
    decimal=["int", "numeric(9, 2)", "1.25"],
)
def test_an_untyped_parameter_gets_its_type_after_the_wait(space, case):
    old, new, value = case
    play(space, f"a: CREATE TABLE t (v {old})\na: BEGIN; ALTER TABLE t ALTER v TYPE {new}")
    send = partial(space["b"].thread.submit, space["b"].connection.execute, "INSERT INTO t VALUES (%s)", [value])
    insert = space.start_waiting(send, "admin", 0)
    play(space, "a: COMMIT")
    insert.result(PATIENCE)
    play(space, f"a: SELECT v FROM t -> ({value})")


@table_of(
    write="DELETE FROM t WHERE id < 9 RETURNING id",
    query=", d AS (DELETE FROM t WHERE id < 9 RETURNING id) SELECT id FROM d JOIN t USING (id)",
)
def test_the_parts_of_a_with_share_a_snapshot(space, case):
    play(space, f"""{ARCHIVE}
        a: BEGIN; INSERT INTO u VALUES (1, 0)
        b: {COPY_ALL} {case} -> waits
        c: INSERT INTO t VALUES (3, 30)
        a: ROLLBACK
        b: -> (1), (2)
        b: SELECT * FROM t -> (3, 30)""")


def test_a_with_ends_beside_faster_writers(space):
    play(space, f"{ARCHIVE}; INSERT INTO u FROM t")
    slow = space["b"].send("WITH x AS (UPDATE u SET v = v + 1 RETURNING id) UPDATE t SET v = v + 1 WHERE id IN (FROM x)")
    updates = 0
    while not slow.done() and updates < 1000:
        play(space, "a: UPDATE t SET v = v + 1 WHERE id = 1")
        updates += 1
    assert slow.done()
    play(space, f"b: -> 2 changed\nb: SELECT t.v, u.v FROM t JOIN u USING (id) WHERE id = 1 -> ({11 + updates}, 11)")


def test_two_new_labels_at_once(space):
    play(space, "a: CREATE TYPE e AS ENUM ('x'); CREATE TABLE t (v e)")
    for sent in [space[name].send(f"ALTER TYPE e ADD VALUE '{name}'") for name in "ab"]:
        assert not sent.result().error
    play(space, "a: INSERT INTO t VALUES ('a'), ('b') -> 2 changed")
