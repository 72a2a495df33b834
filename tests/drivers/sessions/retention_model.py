"""A model of retention and rollup histories.

It does not predict when a row expires. A row *may* be gone once it was committed under the short retention, and
RETURNING tells which rows a statement has still found.
"""

import time
from dataclasses import dataclass, field

from testbed import MOVING
from timeline import Timeline, operation
from workspace import JANITOR, PATIENCE

SHORT, LONG = "2 seconds", "100 years"


@dataclass
class Table:
    # With the expired ones, as a rollup history counts them.
    rows: dict = field(default_factory=dict)
    retention: str = SHORT
    aging: set = field(default_factory=set)
    may_be_gone: set = field(default_factory=set)


class Retention(Timeline):
    def setup(self):
        self.committed, self.written = {"t": Table(), "u": Table()}, set()
        self.do("CREATE TABLE t (id int, v int, ts timestamptz); CREATE TABLE u (LIKE t)")
        self.do("CREATE MATERIALIZED VIEW kept WITH (keep_history) AS SELECT count(*) AS n, sum(v) AS total FROM t")
        self.do(f"ALTER TABLE t SET (retention = '{SHORT}'); ALTER TABLE u SET (retention = '{SHORT}')")

    def teardown(self):
        self.space["a"].run("DROP MATERIALIZED VIEW IF EXISTS kept")

    def after_step(self):
        if not self.open:
            self.written.clear()
            for table in self.committed.values():
                if table.retention == SHORT:
                    table.may_be_gone |= table.aging

    def target(self, n):
        name = "tu"[n % 2]
        self.written.add(name)
        return name, self.state[name]

    def found(self, sql, table, session="a"):
        """The rows that a statement returns, which have to be all but expired ones."""
        rows = self.do(sql, session)
        required = {row for row in table.rows.items() if row[0] not in table.may_be_gone}
        is_right = required <= set(rows) <= set(table.rows.items()) and len(set(rows)) == len(rows)
        self.verify(is_right, sql, f"at least {sorted(required)} of {table.rows}", rows)
        return dict(rows)

    @operation(8)
    def insert(self, n):
        (name, table), days = self.target(n), [-1, 0, 0, 0, 1][n % 5]
        # Several rows that expire together may be deleted as a span.
        keys = [next(self.numbers) for _ in range([1, 1, 5][n % 3])]
        rows = (f"({key}, {n}, now() + INTERVAL '{days} days')" for key in keys)
        self.do(f"INSERT INTO {name} VALUES {', '.join(rows)}")
        table.rows |= dict.fromkeys(keys, n)
        if days <= 0:
            table.aging.update(keys)

    @operation(4)
    def update(self, n):
        name, table = self.target(n)
        for key in self.found(f"UPDATE {name} SET v = v + 100 RETURNING id, v - 100", table):
            table.rows[key] += 100

    @operation(2)
    def delete(self, n):
        name, table = self.target(n)
        for key in self.found(f"DELETE FROM {name} RETURNING id, v", table):
            del table.rows[key]

    @operation(3)
    def switch_retention(self, n):
        name, table = self.target(n)
        table.retention = LONG if table.retention == SHORT else SHORT
        self.do(f"ALTER TABLE {name} SET (retention = '{table.retention}')")

    @operation(3)
    def move(self, n):
        name, _ = self.target(n)
        self.do(f"ALTER TABLE {name} {f'SET ({MOVING})' if n % 5 else 'RESET (move_after)'}")

    @operation(1)
    def vacuum(self, _):
        self.do("VACUUM", JANITOR)

    @operation(0.3)
    def convert(self, n):
        if not self.open:
            sql = f"ALTER TABLE t ALTER v TYPE {['int', 'bigint'][n % 2]} USING v * 100"
            outcome = self.space["a"].run(sql)
            self.verify(outcome.error, sql, "a refusal, because of the rollup history", outcome)

    @operation(3)
    def expire(self, _):
        time.sleep(3.5)
        for name, table in self.committed.items():
            if table.retention == SHORT and name not in self.written:
                query, deadline = f"SELECT id, v FROM {name}", time.monotonic() + 2 * PATIENCE
                while left := table.aging & self.found(query, table, "b").keys():
                    self.verify(time.monotonic() < deadline, query, "no expired rows", left)
                    time.sleep(0.5)

    @operation(3)
    def check(self, _):
        for name, table in self.committed.items():
            self.found(f"SELECT id, v FROM {name}", table, "b")
        values = self.committed["t"].rows.values()
        self.expect("SELECT n, coalesce(total, 0) FROM kept", [(len(values), sum(values))])
