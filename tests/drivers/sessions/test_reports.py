"""Interleavings that began as variations on other databases' bug reports, in the notation of `test_cases`."""

from functools import partial

import pytest
from test_cases import SNAPSHOT, TABLE, check, play, table_of
from workspace import PATIENCE, Workspace

PROTECTED = f"{TABLE}; ALTER TABLE t ENABLE ROW LEVEL SECURITY"

CASES = {
    "an upsert locks the row that its condition spares": f"""{TABLE}
        a: BEGIN; INSERT INTO t VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET v = 1 WHERE t.v < 0 -> 0 changed
        b: UPDATE t SET v = 5 WHERE id = 1 -> waits
        a: COMMIT
        b: -> 1 changed""",
    "IF NOT EXISTS waits for the drop of its index": f"""{TABLE}; CREATE UNIQUE INDEX i ON t (v)
        a: BEGIN; DROP INDEX i
        b: CREATE UNIQUE INDEX IF NOT EXISTS i ON t (v) -> waits
        a: COMMIT
        b:
        a: INSERT INTO t VALUES (3, 10) -> 23505""",
    "FOR UPDATE obeys the policies for updates": f"""{PROTECTED}
        a: CREATE POLICY p ON t FOR SELECT USING (true); CREATE POLICY q ON t FOR UPDATE USING (id = 1)
        g: BEGIN; SELECT * FROM t FOR UPDATE -> (1, 10)""",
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


@table_of(inserted="INSERT INTO t VALUES (3, 30)", updated="UPDATE t SET v = 0")
def test_truncate_removes_rows_from_after_its_snapshot(space, case):
    play(space, f"""{TABLE}
        b: {SNAPSHOT}; SELECT * FROM t
        a: {case}
        b: TRUNCATE t; COMMIT
        a: SELECT * FROM t -> no rows""")


@table_of(alone="TRUNCATE t", snapshot=f"{SNAPSHOT}; TRUNCATE t; COMMIT")
def test_truncate_removes_the_rows_of_an_open_writer(space, case):
    play(space, f"""{TABLE}
        a: BEGIN; INSERT INTO t VALUES (3, 30)
        b: {case} -> waits
        a: COMMIT
        b:
        a: SELECT * FROM t -> no rows""")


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
    for_update=["", "SELECT * FROM w FOR UPDATE"],
    lock=["", "LOCK TABLE w"],
    definition=["FOR UPDATE", "SELECT * FROM w"],
)
def test_a_lock_reaches_the_table_of_a_view(space, case):
    play(space, f"""{TABLE}
        a: CREATE VIEW w AS SELECT * FROM t {case[0]}
        a: BEGIN; {case[1]}
        b: DELETE FROM t -> waits
        a: COMMIT
        b: -> 2 changed""")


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


@table_of(unique="UNIQUE", primary="PRIMARY KEY")
def test_a_copy_outlasts_a_new_key_that_it_satisfies(space, case):
    play(space, "a: CREATE TABLE t (id int)")
    with space["b"].connection.cursor().copy("COPY t FROM STDIN") as copy:
        copy.write("1\n")
        # It may wait for the copy, or pass it.
        alter = space.start_waiting(partial(space["a"].send, f"ALTER TABLE t ADD {case} (id)"), "admin", 0)
    check(alter, "ok", "ALTER TABLE")
    play(space, "a: SELECT * FROM t -> (1)")
