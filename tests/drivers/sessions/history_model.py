"""A model of AT, changes(), snapshots and materialized views, which PostgreSQL cannot judge.

Session a writes, b checks, d holds a snapshot, and the guest reads under a policy.
"""

import copy
import time
from collections import Counter
from dataclasses import dataclass, field

from timeline import Timeline, operation
from workspace import GUEST


@dataclass
class Table:
    # The row 0 always stays, so that changes() has a position to report.
    rows: dict = field(default_factory=lambda: {0: 0, 1: 10, 2: 20})
    # Each grows when the table, or its column v, is replaced.
    table_version: int = 0
    column_version: int = 0
    has_policy: bool = False

    def for_guest(self):
        return {(key, value) for key, value in self.rows.items() if key % 2 == 0 or not self.has_policy}


class History(Timeline):
    def setup(self):
        self.committed, self.stored, self.marks, self.snapshot = Table(), Table(), [], None
        self.do("CREATE TABLE t (id int PRIMARY KEY, v int) WITH (history = '1 day')")
        self.do("INSERT INTO t VALUES (0, 0), (1, 10), (2, 20)")
        self.do("CREATE MATERIALIZED VIEW live AS SELECT count(*) AS n, sum(v) AS total FROM t")
        self.do("CREATE MATERIALIZED VIEW manual WITH (refresh = 'manual') AS SELECT id, v FROM t")
        self.do("GRANT SELECT ON live, manual TO $guest")
        self.mark(0)

    def before_disruption(self, name):
        super().before_disruption(name)
        self.snapshot = None
        if name == "restore":
            self.marks.clear()

    @operation(5)
    def upsert(self, n):
        self.do(f"INSERT INTO t (id, v) VALUES ({n % 6}, {n}) ON CONFLICT (id) DO UPDATE SET v = excluded.v")
        self.state.rows[n % 6] = n

    @operation(3)
    def update(self, n):
        self.do(f"UPDATE t SET v = v + 1 WHERE id >= {n % 4}")
        self.state.rows = {key: value + (key >= n % 4) for key, value in self.state.rows.items()}

    @operation(2)
    def delete(self, n):
        self.do(f"DELETE FROM t WHERE id = {1 + n % 5}")
        self.state.rows.pop(1 + n % 5, None)

    @operation(2)
    def purge(self, n):
        """Fills the table first, so that the DELETE may name spans."""
        self.do(f"INSERT INTO t (id, v) SELECT range, {n} FROM range(1, 9) ON CONFLICT (id) DO NOTHING")
        self.do(f"DELETE FROM t WHERE id BETWEEN 1 AND {3 + n % 6}")
        rows = dict.fromkeys(range(1, 9), n) | self.state.rows
        self.state.rows = {key: value for key, value in rows.items() if not 1 <= key <= 3 + n % 6}

    @operation(1)
    def add_column(self, n):
        self.do(f"ALTER TABLE t ADD {self.new_name()} timestamp{' DEFAULT now()' * (n % 2)}")
        self.state.table_version += n % 2

    @operation(1)
    def replace_column(self, _):
        self.do("ALTER TABLE t ADD w int; UPDATE t SET w = v; ALTER TABLE t DROP v; ALTER TABLE t RENAME w TO v")
        self.state.column_version += 1

    @operation(1)
    def replace_table(self, n):
        self.do(
            f"{f'ALTER TABLE t RENAME TO {self.new_name()}' if n % 3 else 'DROP TABLE t'}; "
            f"CREATE TABLE t (id int PRIMARY KEY, v int) WITH (history = '1 day'); INSERT INTO t VALUES (0, {n})"
        )
        self.state.rows, self.state.has_policy = {0: n}, False
        self.state.table_version += 1

    @operation(2)
    def protect(self, _):
        if not self.open and not self.committed.has_policy:
            self.do("ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY even ON t USING (id % 2 = 0)")
            self.committed.has_policy = True
            self.stored.has_policy |= self.stored.table_version == self.committed.table_version

    @operation(1)
    def shorten_history_uncommitted(self, _):
        if self.open:
            self.do("ALTER TABLE t SET (history = '1 second')")
            time.sleep(6)
            self.do("ALTER TABLE t SET (history = '1 day')")

    @operation(2)
    def refresh(self, _):
        if not self.open:
            self.do("REFRESH MATERIALIZED VIEW live")
            self.do("REFRESH MATERIALIZED VIEW manual")
            self.stored = copy.deepcopy(self.committed)

    @operation(2)
    def mark(self, _):
        # Commit times may be a second ahead.
        time.sleep(1.1)
        ((moment, position),) = self.do("SELECT now(), max(_position) FROM changes('t')", "b")
        self.marks.append((moment, position, copy.deepcopy(self.committed)))

    @operation(4)
    def read_past(self, n):
        if not self.marks:
            return
        moment, position, past = self.marks[n % len(self.marks)]
        is_replaced = past.table_version != self.committed.table_version
        # The past has today's columns, and a new v was empty then.
        has_values = past.column_version == self.committed.column_version
        columns, rows = ("id, v", past.rows.items()) if has_values else ("id", zip(past.rows))
        errors = ["72000"] * is_replaced  # Allowed.REWRITTEN
        self.expect(f"SELECT {columns} FROM t AT (TIMESTAMP => '{moment}')", rows, errors=errors)
        if has_values and not is_replaced:
            self.expect(f"SELECT id, v FROM t AT (VERSION => '{position}')", rows)
            self.check_changes(position, Counter(rows))

    def check_changes(self, position, rows):
        query = f"SELECT _position, _change_type, id, v FROM changes('t', after => '{position}')"
        for _, change, *row in sorted(self.do(query, "b")):
            rows[tuple(row)] += 1 if change == "insert" else -1
            self.verify(rows[tuple(row)] in (0, 1), query, "changes that apply in order", (change, row))
        self.verify(set(+rows) == set(self.committed.rows.items()), query, self.committed.rows, set(+rows))

    @operation(5)
    def read_snapshot(self, n):
        if not self.snapshot:
            self.do("BEGIN ISOLATION LEVEL REPEATABLE READ", "d")
            self.snapshot = copy.deepcopy(self.committed)
        is_replaced = len({(it.table_version, it.column_version) for it in (self.snapshot, self.committed)}) > 1
        errors = ["40001"] * is_replaced  # Allowed.REPLACED
        self.expect("SELECT id, v FROM t", self.snapshot.rows.items(), "d", errors)
        if is_replaced or n % 5 == 0:
            self.do("ROLLBACK", "d")
            self.snapshot = None

    @operation(3)
    def check(self, _):
        for session, rows in ("a", self.state.rows.items()), (GUEST, self.committed.for_guest()):
            self.expect("SELECT id, v FROM t", rows, session)
        for session, rows in ("b", self.committed.rows.items()), (GUEST, self.committed.for_guest()):
            self.expect("SELECT * FROM live", [(len(rows), sum(value for _, value in rows))], session)
        if self.stored.table_version == self.committed.table_version:
            self.expect("SELECT * FROM manual", self.stored.rows.items())
        # Under a policy, the view may run its query on the table that has the name now: Allowed.NAMES.
        seen, allowed = self.space[GUEST].run("SELECT * FROM manual"), self.stored.for_guest()
        is_right = set(seen.rows or ()) in (allowed, self.committed.for_guest())
        is_refused = seen.error == "42501" and self.stored.table_version != self.committed.table_version
        self.verify(is_right or is_refused, "g: SELECT * FROM manual", allowed, seen)
