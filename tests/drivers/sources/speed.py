"""Benchmarks, which run only if they are named: `cargo xtask drivers --short -- -s sources/speed.py`."""

import json
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.request import Request, urlopen

import servers
from test_kafka import follow, produce
from test_postgres import CREATE

EVENTS, EVENTS_AT_ONCE = 2_000_000, 50_000
ACCOUNTS, CHANGES = 10_000_000, 500_000


def rate(cluster, statement, before, count):
    """The records per second of the only source, from a statement until it has written so many more."""
    began = time.monotonic()
    cluster.sql(statement)
    while (status := cluster.sql("SELECT records, error FROM raftduck.sources")) != [(before + count, None)]:
        assert all(error is None for _, error in status), status
        time.sleep(0.2)
    return count / (time.monotonic() - began)


def test_kafka(cluster, tmp_path, certificate):
    events = (
        {"id": n, "page": f"/page/{n % 997}", "seconds": n / 8, "time": "2026-01-02T03:04:05Z"} for n in range(EVENTS)
    )
    lines = [json.dumps(event).encode() for event in events]
    batches = [lines[first : first + EVENTS_AT_ONCE] for first in range(0, EVENTS, EVENTS_AT_ONCE)]
    headers = {"Authorization": f"Bearer {servers.SECRET}", "Content-Type": "application/x-ndjson"}
    requests = [
        Request(f"http://127.0.0.1:{cluster.port}/v1/tables/clicks/rows", b"\n".join(it), headers) for it in batches
    ]
    with servers.kafka(tmp_path, certificate), ThreadPoolExecutor(4) as senders:
        follow(cluster, "clicks", "id bigint, page text, seconds float, time timestamp", partitions=4)
        cluster.sql("ALTER SOURCE clicks PAUSE")
        for batch in batches:
            produce("clicks", batch)
        began = time.monotonic()
        list(senders.map(lambda request: urlopen(request).read(), requests))
        http = EVENTS / (time.monotonic() - began)
        kafka = rate(cluster, "ALTER SOURCE clicks RESUME", 0, EVENTS)
    print(f"\nJSON: {kafka:,.0f} rows/s from Kafka, {http:,.0f} by HTTP, ratio {kafka / http:.2f}")
    assert cluster.sql("SELECT count(*) FROM clicks") == [(2 * EVENTS,)]


def test_postgres(cluster, shop):
    shop.sql(f"""CREATE TABLE accounts AS SELECT generate_series(1, {ACCOUNTS}) AS id, 0 AS balance, 'open' AS state;
        ALTER TABLE accounts ADD PRIMARY KEY (id)""")
    print(f"\nfirst copy: {rate(cluster, CREATE, 0, ACCOUNTS):,.0f} rows/s")
    cluster.sql("ALTER SOURCE app PAUSE")
    shop.sql(f"""DO $$ BEGIN FOR n IN 1..{CHANGES} LOOP
        UPDATE accounts SET balance = balance + 1 WHERE id = (SELECT random(1, {ACCOUNTS}));
        IF n % 100 = 0 THEN COMMIT; END IF; END LOOP; END $$""")
    print(f"updates of random keys: {rate(cluster, 'ALTER SOURCE app RESUME', ACCOUNTS, CHANGES):,.0f} a second")
    assert cluster.sql("SELECT sum(balance) FROM app.accounts") == [(CHANGES,)]
    delays = []
    with shop.connect() as writer, cluster.connect() as reader:
        for key in range(1, ACCOUNTS, ACCOUNTS // 100):
            began = time.monotonic()
            writer.execute("UPDATE accounts SET state = 'closed' WHERE id = %s", [key])
            while reader.execute("SELECT state FROM app.accounts WHERE id = %s", [key]).fetchone() != ("closed",):
                time.sleep(0.02)
            delays.append(time.monotonic() - began)
    print(f"visible after {statistics.median(delays):.2f} s, and the slowest of 100 after {max(delays):.2f} s")
