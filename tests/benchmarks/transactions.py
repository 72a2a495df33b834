"""One large transaction that commits, and one that rolls back, with the workers' memory and counts beside them."""

import argparse
import time
from concurrent.futures import ThreadPoolExecutor

from cluster import MIB, connect, dev_cluster

POLL_SECONDS = 0.5


def write(rows, end):
    with connect() as connection:
        for statement in "BEGIN", f"INSERT INTO t SELECT range, range % 1000 FROM range({rows})", end:
            connection.execute(statement)
    return time.monotonic()


def measure(reader, workers, rows, end):
    began, peaks, slowest = time.monotonic(), [], 0
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write, rows, end)
        while not writer.done():
            asked = time.monotonic()
            (count,) = reader.execute("SELECT count(*) FROM t").fetchone()
            slowest = max(slowest, time.monotonic() - asked)
            assert count in (0, rows), f"a count saw {count} rows"
            peaks.append((asked - began, max(worker.take_peak_bytes() for worker in workers)))
            time.sleep(POLL_SECONDS)
    took, tenths = writer.result() - began, {}
    for moment, peak in peaks:
        tenth = int(10 * moment / took)
        tenths[tenth] = max(tenths.get(tenth, 0), peak // MIB)
    assert reader.execute("SELECT count(*) FROM t").fetchone() == (rows,)
    print(f"{end}: {took:.1f} s; slowest count {slowest:.2f} s; a worker's peak MiB by tenth:", *tenths.values())


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--rows", type=int, default=100_000_000)
options = parser.parse_args()
with dev_cluster() as cluster, connect() as reader:
    reader.execute("CREATE TABLE t (id bigint, v bigint)")
    for end in "COMMIT", "ROLLBACK":
        measure(reader, cluster.workers(), options.rows, end)
