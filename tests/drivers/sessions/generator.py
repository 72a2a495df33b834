"""Composes random sessions. To cover a feature, add a method, and give it a weight in `action` or `change`.

Tables always have the columns id, k and v. The oracle drops statements that do not apply, so methods need not track
the catalog.
"""

import itertools
import random

from steps import FIRST_FRESH_ID, SETUP, Step
from workspace import GUEST, JANITOR

LENGTH, ROUNDS = 30, 3
# Further rows, which only statements with several rows change. Each batch is a log entry, and spans consist of those.
BATCHES = range(11, 15), range(15, 18), range(18, 22)
SHAPES = [
    "id int PRIMARY KEY, k int, v int",
    "id int PRIMARY KEY, k int UNIQUE, v int",
    "id int, k int UNIQUE, v int",
    "id int, k int, v int",
]
# All its rows are old, so they move to files between the steps, and return when they are changed.
MOVING_SHAPE = "id int, k int, v int, day date DEFAULT '2020-01-01'"
# The query fixes the snapshot, so that it does not depend on a wait.
REPEATABLE_READ = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM anchor"


class Generator:
    def __init__(self, seed):
        self.random = random.Random(seed)
        self.numbers = itertools.count(FIRST_FRESH_ID)
        self.shape = self.random.choices(SHAPES, [4, 4, 1, 1])[0]
        self.options = ""
        if seed % 5 == 0:
            self.shape, self.options = MOVING_SHAPE, " $moving"
        self.tables = self.pick("t", "t", "tttu")
        self.sessions = self.pick("abc", "ab" + GUEST, "abc" + GUEST)
        self.has_guest = GUEST in self.sessions
        # Swarm testing: each seed favours some choices, which makes their rare combinations likely.
        self.bias = {}
        self.reversals = []
        self.schedule = self.freely if seed % 2 else self.in_collisions
        self.has_lookup = self.has_guest and self.chance(0.25)
        self.has_batches = self.chance(0.5)
        self.vacuum_chance = self.pick(0, 0, 0.1)

    def pick(self, *choices):
        return self.random.choice(choices)

    def chance(self, probability):
        return self.random.random() < probability

    def weighted(self, **weights):
        biased = [weight * self.bias.setdefault(name, self.pick(0.1, 1, 1, 4)) for name, weight in weights.items()]
        return getattr(self, self.random.choices(list(weights), biased)[0])

    def steps(self, oracle):
        """Interleaves the sessions. The oracle has run each step before the next is chosen."""
        yield from (Step(SETUP, sql) for sql in self.setup())
        for step in self.schedule(oracle):
            yield step
            if self.chance(self.vacuum_chance):
                yield Step(JANITOR, "VACUUM")

    def in_collisions(self, oracle):
        """In each round, others write until one waits for a transaction. Free schedules do that too rarely."""
        for _ in range(ROUNDS):
            holder = self.pick(*self.sessions.replace(GUEST, ""))
            yield Step(holder, "BEGIN")
            for _ in range(self.pick(1, 2, 2)):
                action = self.weighted(change=6, lock=1, for_update=1, upsert=2, update=2, delete=2, purge=2)
                yield from (Step(holder, sql) for sql in action("t"))
            for _ in range(3):
                if not oracle.waits:
                    name = self.pick(*self.sessions.replace(holder, ""))
                    start = self.pick([], [], [], ["BEGIN"], [REPEATABLE_READ])
                    write = self.weighted(upsert=5, update=2, delete=2, purge=1, insert=1, insert_select=2, merge=1)
                    yield from (Step(name, sql) for sql in [*start, *write("t")])
            if self.chance(0.3):
                yield from (Step(holder, sql) for sql in self.action(holder, in_transaction=True))
            yield Step(holder, "COMMIT" if self.chance(0.85) else "ROLLBACK")
            yield from (Step(name, "COMMIT") for name in sorted(oracle.transactions))
            yield Step(self.pick(*self.sessions), "SELECT * FROM t")
            yield from (Step(self.pick(*self.sessions), sql) for sql in self.find("t"))

    def freely(self, oracle):
        programs = {name: self.program(name, oracle) for name in self.sessions}
        name = None
        for _ in range(LENGTH):
            ready = [it for it in self.sessions if it not in oracle.waits]
            if name not in ready or self.chance(0.5):
                name = self.pick(*ready)
            yield Step(name, next(programs[name]))

    def setup(self):
        if self.has_lookup:
            yield "CREATE TABLE listed (id int); INSERT INTO listed VALUES (1)"
        for number, table in enumerate(sorted(set(self.tables))):
            rows = ", ".join(f"({key}, {key}, {10 * key + number})" for key in (1, 2, 3))
            yield f"CREATE TABLE {table} ({self.shape}){self.options}; INSERT INTO {table} (id, k, v) VALUES {rows}"
            for batch in BATCHES * self.has_batches:
                rows = ", ".join(f"({key}, {key}, {key % 3 * 10})" for key in batch)
                yield f"INSERT INTO {table} (id, k, v) VALUES {rows}"
            if self.chance(0.5):
                yield from self.index(table)
        if self.has_lookup or (self.has_guest and self.chance(0.3)):
            yield from self.policy("t")

    def program(self, name, oracle):
        while True:
            if self.chance(0.35):
                yield from self.action(name, in_transaction=False)
                continue
            yield REPEATABLE_READ if self.chance(0.3) else "BEGIN"
            for _ in range(self.pick(1, 2, 2, 3, 4)):
                for sql in self.action(name, in_transaction=True):
                    if name in oracle.transactions:
                        yield sql
            yield self.pick("COMMIT", "COMMIT", "COMMIT", "ROLLBACK")

    def action(self, name, in_transaction):
        weights = {"query": 2, "insert": 2, "upsert": 4, "update": 4, "delete": 2, "insert_select": 1, "merge": 0.5}
        weights |= {"find": 2, "purge": 1.5}
        weights["change_lookup"] = (8 if name == GUEST else 1) * self.has_lookup
        if name != GUEST:
            weights["change"] = 5 if in_transaction else 1
            if in_transaction:
                weights |= {"lock": 2, "for_update": 2, "advisory": 1}
        statements = list(self.weighted(**weights)(self.pick(*self.tables)))
        if in_transaction and self.chance(0.15):
            return ["SAVEPOINT s", *statements, *self.pick(["ROLLBACK TO s"], ["ROLLBACK TO s"], ["RELEASE s"], [])]
        return statements

    def key(self):
        return self.pick(1, 1, 1, 2, 2, 3, 4)

    def any_key(self):
        return self.pick(*self.pick(*BATCHES)) if self.has_batches and self.chance(0.6) else self.key()

    def value(self):
        return self.random.randrange(50)

    def condition(self):
        if self.chance(0.6):
            return f"id = {self.key()}"
        subquery = f"id IN (SELECT k FROM {self.pick(*self.tables)})"
        return self.pick("true", f"k = {self.key()}", f"id <= {self.key()}", f"v > {self.value()}", subquery)

    def returning(self):
        return self.pick("", "", " RETURNING *")

    def values(self, contested):
        """Rows that can collide with others only in the `contested` columns."""
        rows = []
        for key in dict.fromkeys(self.key() for _ in range(self.pick(1, 1, 1, 2))):
            keys = key if "id" in contested else next(self.numbers), key if "k" in contested else "NULL"
            rows.append(f"({keys[0]}, {keys[1]}, {self.value()})")
        return f"(id, k, v) VALUES {', '.join(rows)}"

    def query(self, table):
        yield f"SELECT {self.pick('*', '*', 'count(*), sum(v)')} FROM {table}"

    def find(self, table):
        """A query that an index can answer."""
        column = self.pick("id", "k", "v")
        one, other = (self.pick(0, 10, 11, 20, 30) if column == "v" else self.any_key() for _ in range(2))
        yield f"SELECT * FROM {table} WHERE {column} {self.pick(f'= {one}', f'IN ({one}, {other})')}"

    def insert(self, table):
        yield f"INSERT INTO {table} {self.values(self.pick(['id'], ['k'], ['id', 'k'], []))}{self.returning()}"

    def upsert(self, table):
        keys = [column for column, word in [("id", "PRIMARY"), ("k", "UNIQUE")] if word in self.shape]
        if not keys:
            yield from self.insert_select(table)
            return
        key, update = self.pick(*keys), "UPDATE SET v = excluded.v"
        action = self.pick("NOTHING", "NOTHING", update, f"{update} + {table}.v", f"{update} WHERE {table}.v < 20")
        yield f"INSERT INTO {table} {self.values([key])} ON CONFLICT ({key}) DO {action}{self.returning()}"

    def insert_select(self, table):
        source, key = self.pick(*self.tables), self.key()
        missing = f"{key}, {self.value()} WHERE NOT EXISTS (SELECT 1 FROM {source} WHERE id = {key})"
        yield f"INSERT INTO {table} (id, v) SELECT {self.pick(missing, f'{next(self.numbers)}, sum(v) FROM {source}')}"

    def update(self, table):
        if self.chance(0.2):
            # Only one row, since PostgreSQL checks keys row by row.
            yield f"UPDATE {table} SET {self.pick('k', 'k', 'id')} = {self.key() + 2} WHERE id = {self.key()}"
        else:
            value = self.pick("v + 1", "v * 2", self.value(), f"(SELECT max(v) FROM {self.pick(*self.tables)})")
            yield f"UPDATE {table} SET v = {value} WHERE {self.condition()}{self.returning()}"

    def delete(self, table):
        yield f"DELETE FROM {table} WHERE {self.condition()}{self.returning()}"

    def purge(self, table):
        """A DELETE that may name spans."""
        low, high = sorted([self.any_key(), self.any_key()])
        ranges = f"id <= {max(high, 3)}", f"id >= {low}", f"id BETWEEN {low} AND {high + 2}", f"id <> {low}"
        yield f"DELETE FROM {table}{self.pick('', *(f' WHERE {it}' for it in ranges))}"

    def merge(self, table):
        yield (
            f"MERGE INTO {table} USING (SELECT {self.key()} AS n) AS s ON id = n "
            f"WHEN MATCHED THEN {self.pick('DELETE', 'UPDATE SET v = v + 5')} "
            "WHEN NOT MATCHED THEN INSERT (id, v) VALUES (n, 0)"
        )

    def change_lookup(self, table):
        key = self.key()
        yield self.pick(f"INSERT INTO listed VALUES ({key})", f"DELETE FROM listed WHERE id = {key}")
        yield from self.weighted(insert=1, upsert=1, update=1)(table)

    def lock(self, table):
        yield f"LOCK TABLE {table} IN EXCLUSIVE MODE{self.pick('', '', '', ' NOWAIT')}"

    def for_update(self, table):
        yield f"SELECT * FROM {table} WHERE id {self.pick('=', '>=')} {self.key()} FOR {self.pick('UPDATE', 'SHARE')}"

    def advisory(self, _):
        function = self.pick("advisory_xact_lock", "advisory_xact_lock_shared", "try_advisory_xact_lock")
        yield f"SELECT pg_{function}($space, {self.pick(1, 1, 2)})"

    def change(self, table):
        weights = {"add_column": 4, "convert": 1, "constraint": 1, "truncate": 1, "rebuild": 1, "index": 2}
        weights |= {"swap": 4 * ("u" in self.tables), "reverse": len(self.reversals)}
        weights |= {"policy": 4 * self.has_guest, "revoke": 2 * self.has_guest}
        return self.weighted(**weights)(table)

    def add_column(self, table):
        column = f"c{next(self.numbers)}"
        yield f"ALTER TABLE {table} ADD COLUMN {column} int{self.pick('', ' DEFAULT 7')}"
        if self.chance(0.8):
            yield f"UPDATE {table} SET {column} = v + 1"
        if self.chance(0.25):
            yield f"ALTER TABLE {table} DROP COLUMN v; ALTER TABLE {table} RENAME COLUMN {column} TO v"
        else:
            self.reversals.append([f"ALTER TABLE {table} DROP COLUMN {column}"])

    def convert(self, table):
        yield f"ALTER TABLE {table} ALTER v TYPE {self.pick('int', 'bigint')} USING v + 3"

    def constraint(self, table):
        name = f"rule{next(self.numbers)}"
        rules = [f"CHECK (v < {30 + self.value()})"] + ["UNIQUE (k)"] * (self.shape == SHAPES[0])
        yield f"ALTER TABLE {table} ADD CONSTRAINT {name} {self.pick(*rules)}"
        self.reversals.append([f"ALTER TABLE {table} DROP CONSTRAINT {name}"])

    def index(self, table):
        # With the table in the name, DROP INDEX has a target. A swap would make that the wrong one.
        name = f'"{table} {next(self.numbers)}"'
        yield f"CREATE INDEX {name} ON {table} ({self.pick('id', 'k', 'v', 'v')})"
        if "u" not in self.tables:
            self.reversals.append([f"DROP INDEX {name}"])

    def truncate(self, table):
        yield f"TRUNCATE {table}"

    def rebuild(self, table):
        copy = f"copy{next(self.numbers)}"
        yield f"LOCK TABLE {table}"
        yield (
            f"CREATE TABLE {copy} ({self.shape}){self.options}; "
            f"INSERT INTO {copy} (id, k, v) SELECT id, k, v + 1 FROM {table}; "
            f"DROP TABLE {table}; ALTER TABLE {copy} RENAME TO {table}"
        )

    def swap(self, _):
        yield from ("LOCK TABLE t", "LOCK TABLE u")
        yield "ALTER TABLE t RENAME TO spare; ALTER TABLE u RENAME TO t; ALTER TABLE spare RENAME TO u"

    def policy(self, table):
        name, lookup = f"policy{next(self.numbers)}", f"id {self.pick('IN', 'NOT IN')} (SELECT id FROM listed)"
        rule = self.pick(f"id % 2 = {self.pick(0, 1)}", f"{table}.id <> {self.key()}", *[lookup] * 6 * self.has_lookup)
        yield f"LOCK TABLE {table}"
        yield f"ALTER TABLE {table} ENABLE ROW LEVEL SECURITY; CREATE POLICY {name} ON {table} USING ({rule})"
        reversal = self.pick(f"DROP POLICY {name} ON {table}", f"ALTER TABLE {table} DISABLE ROW LEVEL SECURITY")
        self.reversals.append([f"LOCK TABLE {table}", reversal])

    def revoke(self, table):
        privilege = self.pick("INSERT", "UPDATE", "DELETE", "ALL")
        yield from (f"LOCK TABLE {table}", f"REVOKE {privilege} ON {table} FROM $guest")
        self.reversals.append([f"LOCK TABLE {table}", f"GRANT {privilege} ON {table} TO $guest"])

    def reverse(self, _):
        return self.reversals.pop(self.random.randrange(len(self.reversals)))
