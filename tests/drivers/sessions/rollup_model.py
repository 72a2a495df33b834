"""A model of incremental views with joins and sketches, whose tables all change.

Session a writes, b checks after each step, d holds a snapshot, and the guest reads under policies.
"""

import copy
import math
from collections import defaultdict
from dataclasses import dataclass, field

from timeline import Timeline, operation
from workspace import GUEST

COLUMNS = {
    "sales": "id int PRIMARY KEY, item int, v int",
    "items": "id int PRIMARY KEY, kind int, price int",
    # Without a key, so that a sale may have several matches.
    "kinds": "id int, label int",
}
SALES_FIRST = "WITH (large_table = 'sales')"
VIEWS = {
    "matched": f"""{SALES_FIRST} AS SELECT label, count(*) AS n, sum(v * price) AS total
        FROM kinds k, items i, sales s WHERE s.item = i.id AND k.id = kind AND price % 5 <> 0 GROUP BY label""",
    "everything": f"""{SALES_FIRST} AS SELECT coalesce(label, -1) AS tag, count(*) AS n, count(DISTINCT price) AS prices
        FROM sales s LEFT JOIN items i ON i.id = s.item LEFT JOIN kinds k ON k.id = i.kind GROUP BY 1""",
    "sketched": f"""{SALES_FIRST} AS SELECT kind, approx_quantile(v, 0.75) AS high, approx_count_distinct(v) AS seen,
        percentile_agg(v) AS sketch FROM sales s JOIN items i ON i.id = s.item GROUP BY kind""",
}
# The guest's condition, once a table has a policy.
POLICY = "id % 3 <> 1"

Row = tuple[int, ...]
Tables = dict[str, list[Row]]


def first_rows() -> Tables:
    return {
        "sales": [(key, key % 6, 1000 + 37 * key) for key in range(12)],
        "items": [(key, key % 4, key + 1) for key in range(4)],
        "kinds": [(0, 0), (1, 1), (2, 1)],
    }


@dataclass
class State:
    tables: Tables = field(default_factory=first_rows)
    protected: set[str] = field(default_factory=set)
    # It grows when a table or column is replaced.
    version: int = 0

    def for_guest(self) -> Tables:
        return {
            name: [row for row in rows if name not in self.protected or row[0] % 3 != 1]
            for name, rows in self.tables.items()
        }


def matched(tables: Tables) -> list[Row]:
    groups = defaultdict(list)
    for _, item, value in tables["sales"]:
        for _, kind, price in (row for row in tables["items"] if row[0] == item and row[2] % 5):
            for _, label in (row for row in tables["kinds"] if row[0] == kind):
                groups[label].append(value * price)
    return [(label, len(values), sum(values)) for label, values in groups.items()]


def everything(tables: Tables) -> list[Row]:
    groups = defaultdict(list)
    for _, item, _ in tables["sales"]:
        for _, kind, price in [row for row in tables["items"] if row[0] == item] or [(None, None, None)]:
            for _, label in [row for row in tables["kinds"] if row[0] == kind] or [(None, -1)]:
                groups[label].append(price)
    return [(label, len(prices), len(set(prices) - {None})) for label, prices in groups.items()]


def values_by_kind(tables: Tables) -> dict[int, list[int]]:
    groups, kinds = defaultdict(list), {key: kind for key, kind, _ in tables["items"]}
    for _, item, value in tables["sales"]:
        if item in kinds:
            groups[kinds[item]].append(value)
    return dict(groups)


def is_near_quantile(estimate: float | None, values: list[int], fraction: float) -> bool:
    """Within 1 % of `quantile_disc`, and the rounding to an integer."""
    if not values or estimate is None:
        return not values and estimate is None
    exact = sorted(values)[math.ceil(fraction * len(values)) - 1]
    return abs(float(estimate) - exact) <= 0.01 * exact + 0.5


class Rollups(Timeline):
    def setup(self) -> None:
        self.committed, self.snapshot = State(), None
        for name, rows in self.committed.tables.items():
            self.create(name, rows)
        for name, definition in VIEWS.items():
            self.do(f"CREATE MATERIALIZED VIEW {name} {definition}")
        self.do(f"GRANT SELECT ON {', '.join(VIEWS)} TO $guest")

    def create(self, name: str, rows: list[Row], before: str = "") -> None:
        self.do(f"{before}CREATE TABLE {name} ({COLUMNS[name]}); INSERT INTO {name} VALUES {str(rows)[1:-1]}")

    def before_disruption(self, name: str) -> None:
        super().before_disruption(name)
        self.snapshot = None

    def after_step(self) -> None:
        self.expect_joins(self.committed.tables, "b")

    def expect_joins(self, tables: Tables, session: str, errors: tuple[str, ...] = ()) -> None:
        self.expect("SELECT * FROM matched", matched(tables), session, errors)
        if not errors:
            self.expect("SELECT * FROM everything", everything(tables), session)

    def expect_sketches(self, tables: Tables, session: str) -> None:
        groups, query = values_by_kind(tables), "SELECT kind, high, seen FROM sketched"
        rows = self.do(query, session)
        self.verify(sorted(kind for kind, *_ in rows) == sorted(groups), query, groups, rows)
        for kind, high, seen in rows:
            is_counted = math.isclose(seen, len(set(groups[kind])), rel_tol=0.05, abs_tol=1)
            self.verify(is_counted and is_near_quantile(high, groups[kind], 0.75), query, groups, rows)
        query = "SELECT approx_percentile(0.5, rollup(sketch)) FROM sketched"
        ((middle,),), values = self.do(query, session), [value for group in groups.values() for value in group]
        self.verify(is_near_quantile(middle, values, 0.5), query, sorted(values), middle)

    def target(self, n: int) -> tuple[str, list[Row]]:
        name = list(COLUMNS)[n % 3]
        return name, self.state.tables[name]

    def add(self, name: str, rows: list[Row]) -> None:
        self.do(f"INSERT INTO {name} VALUES {str(rows)[1:-1]}")
        self.state.tables[name] += rows

    @operation(5)
    def sell(self, n: int) -> None:
        self.add("sales", [(100 + next(self.numbers), (n + more) % 9, 1000 + 53 * n + more) for more in range(3)])

    @operation(5)
    def add_item(self, n: int) -> None:
        """No sale has the last three."""
        if all(key != n % 12 for key, *_ in self.state.tables["items"]):
            self.add("items", [(n % 12, n % 5, n)])

    @operation(3)
    def add_kind(self, n: int) -> None:
        self.add("kinds", [(n % 7, n % 3)])

    @operation(4)
    def update(self, n: int) -> None:
        name, rows = self.target(n)
        column = COLUMNS[name].split()[-2]
        self.do(f"UPDATE {name} SET {column} = {column} + 1 WHERE id % 4 = {n % 4}")
        rows[:] = [(*row[:-1], row[-1] + (row[0] % 4 == n % 4)) for row in rows]

    @operation(3)
    def delete(self, n: int) -> None:
        name, rows = self.target(n)
        self.do(f"TRUNCATE {name}" if n > 90 else f"DELETE FROM {name} WHERE id % 5 = {n % 5}")
        rows[:] = [row for row in rows if n <= 90 and row[0] % 5 != n % 5]

    @operation(1)
    def replace_column(self, n: int) -> None:
        name, rows = self.target(n)
        column = COLUMNS[name].split()[-2]
        self.do(f"ALTER TABLE {name} DROP {column}; ALTER TABLE {name} ADD {column} int DEFAULT {1000 + n}")
        rows[:] = [(*row[:-1], 1000 + n) for row in rows]
        self.state.version += 1

    @operation(1)
    def replace_table(self, n: int) -> None:
        name, rows = self.target(n)
        rows[:] = first_rows()[name][n % 2 :]
        self.create(
            name, rows, f"ALTER TABLE {name} RENAME TO {self.new_name()}; " if n % 4 else f"DROP TABLE {name}; "
        )
        self.state.protected.discard(name)
        self.state.version += 1

    @operation(1)
    def protect(self, n: int) -> None:
        name, _ = self.target(n)
        if not self.open and name not in self.committed.protected:
            self.do(f"ALTER TABLE {name} ENABLE ROW LEVEL SECURITY; CREATE POLICY most ON {name} USING ({POLICY})")
            self.committed.protected.add(name)

    @operation(8)
    def refresh(self, _: int) -> None:
        """During a's transaction, another session stores the committed rows."""
        for name in VIEWS:
            self.do(f"REFRESH MATERIALIZED VIEW {name}", "b")

    @operation(3)
    def read_snapshot(self, n: int) -> None:
        if not self.snapshot:
            self.do("BEGIN ISOLATION LEVEL REPEATABLE READ", "d")
            self.snapshot = copy.deepcopy(self.committed)
        is_replaced = self.snapshot.version != self.committed.version
        self.expect_joins(self.snapshot.tables, "d", ("40001",) * is_replaced)  # Allowed.REPLACED
        if is_replaced or n % 5 == 0:
            self.do("ROLLBACK", "d")
            self.snapshot = None

    @operation(4)
    def check(self, _: int) -> None:
        for session, tables in ("a", self.state.tables), (GUEST, self.committed.for_guest()):
            self.expect_joins(tables, session)
            self.expect_sketches(tables, session)
        self.expect_sketches(self.committed.tables, "b")
