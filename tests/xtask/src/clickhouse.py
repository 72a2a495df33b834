"""Runs a benchmark's queries in ClickHouse's engine, and prints their times: python clickhouse.py FOLDER."""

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
database = Session()
# NULLs in outer joins as in standard SQL, and a limit, because a bad order of joins can take hours.
database.query("SET join_use_nulls = 1, max_execution_time = 60")
for file in folder.glob("*.parquet"):
    table = file.name.split(".")[0]
    database.query(f"CREATE TABLE {table} ENGINE = MergeTree ORDER BY () AS FROM file('{file}', Parquet)")
for file in sorted(folder.glob("*.sql")):
    query = file.read_text().strip().rstrip(";")
    try:
        print(file.stem, f"{statistics.median(run(query) for _ in range(RUNS)) * 1000:.1f} ms")
    except RuntimeError as error:
        # An error ends with its code in parentheses.
        print(file.stem, str(error).rpartition("(")[2].rstrip(")\n"))
