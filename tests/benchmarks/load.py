"""The cost of loading a folder's Parquet files, beside one DuckDB.

Each file is named TABLE.parquet or TABLE.PARTITION_KEY.parquet, as by `cargo xtask tpc` and `cargo xtask clickbench`.
"""

import argparse
import time
from pathlib import Path
from tempfile import TemporaryDirectory

import duckdb

from cluster import MIB, connect, dev_cluster, raftduck

IDLE_CORES, POLL_SECONDS, PATIENCE_SECONDS = 0.05, 2, 1800


def report(name, wall, cpu, size):
    print(f"{name}: {wall:.1f} s until a query sees all, {cpu:.1f} s of CPU time, a file of {size / MIB:.0f} MiB")


def count(connection, files):
    return [connection.execute(f"SELECT count(*) FROM {file.name.split('.')[0]}").fetchone() for file in files]


def load_duckdb(files):
    with TemporaryDirectory() as folder:
        path, began, used = Path(folder, "plain.duckdb"), time.monotonic(), time.process_time()
        with duckdb.connect(path) as database:
            for file in files:
                database.execute(f"CREATE TABLE {file.name.split('.')[0]} AS FROM read_parquet(?)", [str(file)])
            counts, wall = count(database, files), time.monotonic() - began
        report("one DuckDB", wall, time.process_time() - used, path.stat().st_size)
    return counts


def wait_for_compaction(workers):
    for _ in range(PATIENCE_SECONDS // POLL_SECONDS):
        used = [worker.cpu_seconds() for worker in workers]
        time.sleep(POLL_SECONDS)
        cores = max(worker.cpu_seconds() - before for worker, before in zip(workers, used)) / POLL_SECONDS
        if cores < IDLE_CORES and not any(worker.metric("raftduck_compaction_pending_rows") for worker in workers):
            return
    raise TimeoutError("the workers do not become idle")


def load_raftduck(files):
    with dev_cluster() as cluster, connect() as connection:
        workers, began = cluster.workers(), time.monotonic()
        used = [worker.cpu_seconds() for worker in workers]
        for file in files:
            table, *key, _ = file.name.split(".")
            raftduck("ingest", file, "--create", f"--table={table}", *(f"--partition-key={name}" for name in key))
        counts, wall = count(connection, files), time.monotonic() - began
        wait_for_compaction(workers)
        for worker, before in zip(workers, used):
            size = sum(file.stat().st_size for file in Path(worker.data, "rows").rglob("*.duckdb"))
            report(f"worker {worker.address}", wall, worker.cpu_seconds() - before, size)
        print(f"a worker's peak memory: {max(worker.take_peak_bytes() for worker in workers) / MIB:.0f} MiB")
    return counts


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("folder", type=Path)
files = sorted(parser.parse_args().folder.glob("*.parquet")) or parser.error("the folder has no Parquet files")
assert load_duckdb(files) == load_raftduck(files), "the numbers of rows differ"
