"""Runs a benchmark's queries in ClickHouse's engine, and prints their times: python clickhouse.py FOLDER.

Its subfolder `for-clickhouse` may have a table's definition in TABLE.create, and other texts of the queries.
"""

import pathlib
import statistics
import sys
import time

from chdb.session import Session

# As often as `raftduck bench compare` does.
RUNS = 5


def run(query):
    began = time.monotonic()
    database.query(query, "Null")
    return time.monotonic() - began


folder = pathlib.Path(sys.argv[1]).resolve()
own = folder / "for-clickhouse"
database = Session()
for file in folder.glob("*.parquet"):
    table = file.name.split(".")[0]
    if (own / f"{table}.create").exists():
        database.query((own / f"{table}.create").read_text())
        database.query(f"INSERT INTO {table} SELECT * FROM file('{file}', Parquet)")
        # Merges in the background would take the queries' cores.
        database.query(f"OPTIMIZE TABLE {table} FINAL")
    else:
        database.query(f"CREATE TABLE {table} ENGINE = MergeTree ORDER BY () AS FROM file('{file}', Parquet)")
# NULLs in outer joins as in standard SQL, and a limit, because a bad order of joins can take hours.
database.query("SET join_use_nulls = 1, max_execution_time = 60")
for file in sorted(folder.glob("*.sql")):
    query = (own / file.name if (own / file.name).exists() else file).read_text().strip().rstrip(";")
    try:
        print(file.stem, f"{statistics.median(run(query) for _ in range(RUNS)) * 1000:.1f} ms")
    except RuntimeError as error:
        # An error ends with its code in parentheses.
        print(file.stem, str(error).rpartition("(")[2].rstrip(")\n"))
