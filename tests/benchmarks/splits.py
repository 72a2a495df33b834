"""Loads a table, and splits each of the 12 partitions right after that."""

import argparse

from cluster import connect, dev_cluster, raftduck, timed

STATEMENTS = 5
TABLE = """CREATE TABLE events (user_id bigint, ts timestamp, kind text, amount int, score double)
    PARTITIONED BY (user_id)"""
ROWS = """SELECT hash(range) % 1000000, TIMESTAMP '2025-01-01' + to_milliseconds(range), 'kind' || range % 7,
    hash(range, 1) % 10000, hash(range, 2) % 100000 / 100"""
CHECKSUM = "SELECT count(*), sum(amount), sum(user_id) FROM events"

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--rows", type=int, default=100_000_000)
share = parser.parse_args().rows // STATEMENTS
with dev_cluster() as cluster, connect() as connection:
    connection.execute(TABLE)
    with timed("the load"):
        for number in range(STATEMENTS):
            connection.execute(f"INSERT INTO events {ROWS} FROM range({number * share}, {(number + 1) * share})")
    before = connection.execute(CHECKSUM).fetchone()
    access = f"--worker={cluster.workers()[0].address}", f"--cluster-token-file={cluster.folder}/cluster-token"
    with timed("the splits"):
        raftduck("resize", "--partitions=24", *access)
    assert connection.execute(CHECKSUM).fetchone() == before
