"""A model of large deletions, indexes and VACUUM. On an eager testbed, a few rows are enough for spans and indexes.

The table t has keys and u has none. Both get the same statements, but only u moves its rows to files. Session a
writes, b checks, c writes in between, and d holds a snapshot.
"""

import copy
import time
from collections import Counter
from dataclasses import dataclass, field
from datetime import date, timedelta
from uuid import UUID

from testbed import MOVING
from timeline import Timeline, operation
from workspace import JANITOR

TABLES = "t", "u"
COLUMNS = "id", "v", "tag", "code", "day"
# What is indexed and looked up: the columns, and an expression.
KEYS = *COLUMNS, "upper(tag)"
TOO_OLD = "72000"


def row(key, value):
    return key, value, f"tag{key % 7}", UUID(int=key * 3**60), date(2020, 1, 1) + timedelta(key // 3)


def key_of(row, place):
    return (*row, row[2].upper())[place]


def literals(values):
    return ", ".join(str(value) if isinstance(value, int) else f"'{value}'" for value in values)


def insertion(table, rows):
    return f"INSERT INTO {table} VALUES {', '.join(f'({literals(row(*it))})' for it in rows.items())}"


@dataclass
class Tables:
    rows: dict = field(default_factory=dict)
    indexed: set = field(default_factory=set)
    # Whether the open transaction keeps other writers out.
    is_locked: bool = False


@dataclass
class Past:
    rows: dict
    moment: str | None = None
    positions: dict = field(default_factory=dict)
    errors: tuple = ()


class Spans(Timeline):
    def setup(self):
        self.committed, self.marks, self.snapshot, self.last_key = Tables(), [], None, 0
        for table, primary, unique in ("t", " PRIMARY KEY", " UNIQUE"), ("u", "", ""):
            columns = f"id int{primary}, v int, tag text, code uuid{unique}, day date"
            self.do(f"CREATE TABLE {table} ({columns}) WITH (history = '1 day')")
            self.do(f"CREATE MATERIALIZED VIEW {table}_sums AS SELECT count(*) AS n, sum(v) AS total FROM {table}")
        for n in 1, 2, 3, 5:
            self.append(n)
            self.index(n)
        self.move(1)
        self.mark(0)

    def after_step(self):
        self.committed.is_locked = False

    def before_disruption(self, name):
        super().before_disruption(name)
        self.snapshot = None
        if name == "restore":
            self.marks.clear()

    def on_both(self, sql, session="a"):
        for table in TABLES:
            self.do(sql.replace("$table", table), session)

    def fresh_rows(self, n):
        first, self.last_key = self.last_key + 1, self.last_key + 4 + n % 6
        return {key: (key + n) % 10 for key in range(first, self.last_key + 1)}

    def insert(self, rows):
        self.on_both(insertion("$table", rows))
        self.state.rows |= rows

    def delete(self, condition, matches):
        self.on_both(f"DELETE FROM $table WHERE {condition}")
        self.state.rows = {key: value for key, value in self.state.rows.items() if not matches(key, value)}
        self.look_up(self.last_key)

    def cut(self, n):
        """A key that has at least four rows up to it."""
        if len(self.state.rows) < 8:
            self.append(n)
        keys = sorted(self.state.rows)[3:]
        return keys[n % len(keys)]

    def expect_lookups(self, n, source, rows, session="b", errors=()):
        """Looks for present and deleted rows, by one value and by several."""
        column, whole = n % len(KEYS), [row(*it) for it in rows.items()]
        keys = [1 + (n + step * 7) % self.last_key for step in range(4)]
        values = [key_of(row(key, key % 10), column) for key in keys]
        for test, wanted in (f"= {literals(values[:1])}", values[:1]), (f"IN ({literals(values)})", values):
            query = f"SELECT * FROM {source} WHERE {KEYS[column]} {test}"
            self.expect(query, [it for it in whole if key_of(it, column) in wanted], session, errors)

    @operation(4)
    def append(self, n):
        self.insert(self.fresh_rows(n))

    @operation(3)
    def reuse_keys(self, n):
        """A deleted row's keys are free, and those of the others are not."""
        if free := [key for key in range(1, self.last_key + 1) if key not in self.state.rows][n % 3 :: 3]:
            self.insert(dict.fromkeys(free, n % 10))
        key = self.cut(n)
        taken = [f"{key}, NULL", f"0, '{row(key, 0)[3]}'"][n % 2]
        sql = f"INSERT INTO t (id, code) VALUES ({taken}) ON CONFLICT DO NOTHING RETURNING id"
        self.expect(sql, [], "a")

    @operation(2)
    def update(self, n):
        self.on_both(f"UPDATE $table SET v = (v + 1) % 10 WHERE tag = 'tag{n % 7}'")
        self.state.rows = {key: (value + (key % 7 == n % 7)) % 10 for key, value in self.state.rows.items()}

    @operation(4)
    def delete_older(self, n):
        last = self.cut(n)
        self.delete(f"id <= {last}", lambda key, _: key <= last)

    @operation(2)
    def delete_around_nulls(self, n):
        """Rows for which the condition is NULL stay."""
        last = self.cut(n)
        self.delete(f"id <= {last} AND nullif(id % 7, 0) > 0", lambda key, _: key <= last and key % 7)

    @operation(3)
    def delete_range(self, n):
        first = self.cut(n) - 3
        last = first + 3 + n % 12
        self.delete(f"id BETWEEN {first} AND {last}", lambda key, _: first <= key <= last)

    @operation(2)
    def delete_scattered(self, n):
        values = n % 10, n // 10, 5
        self.delete(f"v IN {values}", lambda _, value: value in values)

    @operation(2)
    def delete_around_writer(self, n):
        """Another transaction's rows lie between the deleted ones, and stay."""
        if self.state.is_locked:
            return
        rows = self.fresh_rows(n)
        self.do("BEGIN", "c")
        self.on_both(insertion("$table", rows), "c")
        self.append(n)
        self.delete("id > 0", lambda *_: True)
        self.do("COMMIT" if n % 4 else "ROLLBACK", "c")
        if n % 4:
            self.committed.rows |= rows
            self.state.rows |= rows

    @operation(1)
    def truncate(self, _):
        self.on_both("TRUNCATE $table")
        self.state.rows, self.state.is_locked = {}, True

    @operation(2)
    def undo_deletion(self, n):
        was_open = bool(self.open)
        self.begin()
        saved = copy.deepcopy(self.open)
        self.do("SAVEPOINT s")
        [self.delete_older, self.delete_range, self.truncate][n % 3](n)
        if n % 2:
            self.reuse_keys(n)
        self.do("ROLLBACK TO s")
        self.open = saved
        self.check(n)
        if not was_open:
            self.commit()

    @operation(2)
    def index(self, n):
        column = KEYS[n % len(KEYS)]
        name, exists = f"$table_by_{n % len(KEYS)}", column in self.state.indexed
        self.on_both(f"DROP INDEX {name}" if exists else f"CREATE INDEX {name} ON $table ({column})")
        self.state.indexed ^= {column}
        self.state.is_locked = True

    @operation(3)
    def move(self, n):
        self.do(f"ALTER TABLE u {f'SET ({MOVING})' if n % 4 else 'RESET (move_after)'}")
        self.state.is_locked = True
        if not self.open and n % 3:
            self.await_moves()

    @operation(2)
    def vacuum(self, n):
        self.do("VACUUM", JANITOR)
        self.check(n)

    @operation(1.5)
    def end_history(self, n):
        """Lets the workers drop hidden rows. Nothing reads meanwhile, since a slow statement would be too old."""
        if self.open:
            return
        self.on_both("ALTER TABLE $table SET (history = '1 second')")
        time.sleep(6)
        self.on_both("ALTER TABLE $table SET (history = '1 day')")
        for past in filter(None, [*self.marks, self.snapshot]):
            past.errors = (TOO_OLD,)
        self.check(n)
        self.mark(n)

    @operation(3)
    def look_up(self, n):
        for table in TABLES:
            self.expect_lookups(n, table, self.state.rows, "a")

    @operation(1)
    def mark(self, _):
        # Commit times may be a second ahead.
        time.sleep(1.1)
        past = Past(dict(self.committed.rows))
        for table in TABLES:
            query = f"SELECT now(), max(_position) FROM changes('{table}')"
            ((past.moment, past.positions[table]),) = self.do(query, "b")
        self.marks.append(past)

    @operation(3)
    def read_past(self, n):
        if not self.marks:
            return
        past = self.marks[n % len(self.marks)]
        for table, position in past.positions.items():
            source = f"{table} AT (TIMESTAMP => '{past.moment}')"
            self.expect(f"SELECT id, v FROM {source}", past.rows.items(), errors=past.errors)
            self.expect_lookups(n, source, past.rows, errors=past.errors)
            # An empty table has reported no position.
            if position:
                self.check_changes(f"changes('{table}', after => '{position}')", past)

    def check_changes(self, source, past):
        query, rows = f"SELECT _position, _change_type, id, v FROM {source}", Counter(past.rows.items())
        outcome = self.space["b"].run(query)
        if outcome.error:
            self.verify(outcome.error in past.errors, query, "no error", outcome)
            return
        for _, change, *changed in sorted(outcome.rows):
            rows[tuple(changed)] += 1 if change == "insert" else -1
            self.verify(rows[tuple(changed)] in (0, 1), query, "changes that apply in order", (change, changed))
        self.verify(set(+rows) == set(self.committed.rows.items()), query, self.committed.rows, set(+rows))

    @operation(3)
    def read_snapshot(self, n):
        if not self.snapshot:
            self.do("BEGIN ISOLATION LEVEL REPEATABLE READ", "d")
            self.snapshot = Past(dict(self.committed.rows))
        table, past = TABLES[n % 2], self.snapshot
        self.expect(f"SELECT id, v FROM {table}", past.rows.items(), "d", past.errors)
        if past.errors or n % 5 == 0:
            self.do("ROLLBACK", "d")
            self.snapshot = None
        else:
            self.expect_lookups(n, table, past.rows, "d")

    @operation(2)
    def check(self, n):
        rows = self.committed.rows
        for table in TABLES:
            self.expect(f"SELECT id, v FROM {table}", self.state.rows.items(), "a")
            self.expect(f"SELECT id, v FROM {table}", rows.items())
            self.expect(f"SELECT count(*) FROM {table}", [(len(rows),)])
            self.expect(f"SELECT n, coalesce(total, 0) FROM {table}_sums", [(len(rows), sum(rows.values()))])
            self.expect_lookups(n + self.last_key, table, rows)
        self.read_past(n + self.last_key)
