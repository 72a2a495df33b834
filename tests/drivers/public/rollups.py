"""Creates RTABench's rollups as they are written for TimescaleDB, and counts those that are incremental.

Fails if fewer than eight are, if one differs from its query after changes of its tables, or if a query of them fails.
"""

import argparse
import os
import re
import sys
from pathlib import Path

import project_rows
from answers import difference
from databases import Database, in_schema
from projects import copies
from scripts import Statement, statements

LEAST = 8
ROLLUP = re.compile(r"CREATE MATERIALIZED VIEW (\w+) .*?\bAS\b(.*?)(?:WITH NO DATA)?", re.DOTALL | re.IGNORECASE)
CHANGES = [
    "INSERT INTO order_events SELECT * FROM order_events WHERE order_id % 50 = 0",
    "INSERT INTO products VALUES (99, 'New', NULL, 'Books', 5, 1); INSERT INTO order_items VALUES (700, 99, 2)",
    "UPDATE products SET price = price + 1 WHERE product_id % 3 = 0",
    "DELETE FROM customers WHERE customer_id % 7 = 0",
    "DELETE FROM order_events WHERE order_id % 11 = 0",
]


def must_run(database: Database, statement: Statement) -> None:
    if error := database.run(statement).error:
        sys.exit(f"{statement.sql}: {error}")


def create(database: Database, script: Path) -> tuple[dict[str, str], int]:
    """Returns the query of each incremental view by its name, and the number of all."""
    rollups = [match for statement in statements(script) if (match := ROLLUP.fullmatch(statement.sql))]
    for rollup in rollups:
        if error := database.ask(rollup[0]).error:
            print(f"{rollup[1]}: {error}")
    listed = (
        "SELECT view_name, refresh, large_table FROM raftduck.materialized_views WHERE schema_name = current_schema"
    )
    views = database.ask(listed).rows
    for view in views:
        print(*view)
    incremental = {name for name, refresh, _ in views if refresh == "incremental"}
    return {rollup[1]: rollup[2] for rollup in rollups if rollup[1] in incremental}, len(rollups)


def fault(database: Database, view: str, query: str) -> str | None:
    expected, actual = database.ask(query), database.ask(f"SELECT * FROM {view}")
    return expected.error or actual.error or (difference(expected, actual) if expected.rows else "no rows")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("raftduck", help="the postgresql:// URL of a gateway")
    parser.add_argument("folder", type=Path, help="RTABench's timescaledb, with create.sql, caggs.sql and queries/")
    arguments = parser.parse_args()
    folder, faults = arguments.folder, []
    settings = "postgres_semantics = on", "timezone = 'UTC'"
    with in_schema(arguments.raftduck, f"rollups_{os.urandom(4).hex()}", *settings) as database:
        for statement in [*statements(folder / "create.sql"), *copies(project_rows.rtabench())]:
            must_run(database, statement)
        views, count = create(database, folder / "caggs.sql")
        for change in CHANGES:
            for view in views:
                must_run(database, Statement(f"REFRESH MATERIALIZED VIEW {view}"))
            must_run(database, Statement(change))
            found = {view: fault(database, view, query) for view, query in views.items()}
            faults += [f"{view} after {change}\n{what}" for view, what in found.items() if what]
        for file in sorted((folder / "queries").glob("1*.sql")):
            faults += [f"{file.name}: {error}" for query in statements(file) if (error := database.run(query).error)]
    print(*faults, f"RTABench's rollups: {len(views)} of {count} are incremental", sep="\n")
    return 0 if len(views) >= LEAST and not faults else 1


if __name__ == "__main__":
    sys.exit(main())
