"""A benchmark of small queries with 1,000 users and 10,000 grants, beside a cluster with none.

It runs only if it is named. DRIVERS_BASELINE may name another program for the second cluster.
"""

import itertools
import json
import os
import statistics
import time
from contextlib import ExitStack
from http.client import HTTPConnection

from users import PASSWORD, User

import servers

TABLES, USERS, ROUNDS = 100, 1_000, 1_000
QUERIES = {"one row by its key": "SELECT v FROM t0 WHERE id = {}", "a sum": "SELECT sum(v) FROM t0 WHERE id < {}"}


def add_users(cluster):
    for group in range(10):
        names = [f"u{number}" for number in range(group, USERS, 10)]
        cluster.sql("".join(f"CREATE USER {name} PASSWORD '{PASSWORD}';" for name in names))
        cluster.sql(f"GRANT SELECT ON {', '.join(f't{n}' for n in range(group, TABLES, 10))} TO {', '.join(names)}")
    assert cluster.sql("SELECT count(*) FROM raftduck.grants WHERE privilege = 'SELECT'") == [(10_000,)]
    return cluster.sql("CREATE TOKEN bench FOR u990")[0][0]


def clients(user):
    connection = HTTPConnection("127.0.0.1", user.port)

    def http(query, number):
        headers = {"Authorization": f"Bearer {user.secret}", "Content-Type": "text/plain"}
        connection.request("POST", "/v1/sql", query.format(number).encode(), headers)
        return json.load(connection.getresponse())["rows"]

    return {
        "HTTP": http,
        "PostgreSQL": lambda query, number: user.postgres(query.format(number)),
        "prepared": lambda query, number: user.connection.execute(query.format("%s"), [number]).fetchall(),
    }


def test_overhead(cluster, tmp_path, monkeypatch):
    monkeypatch.setattr(servers, "RAFTDUCK", os.environ.get("DRIVERS_BASELINE", servers.RAFTDUCK))
    with ExitStack() as stack:
        baseline = servers.Cluster(stack, tmp_path, [], cluster.port + 10)
        for each in baseline, cluster:
            each.sql("".join(f"CREATE TABLE t{number} (id int PRIMARY KEY, v int);" for number in range(TABLES)))
            each.sql("INSERT INTO t0 SELECT range, range FROM range(10000)")
        users = User(baseline, "any", servers.SECRET), User(cluster, "u990", add_users(cluster))
        sides = [clients(stack.enter_context(user)) for user in users]
        for place, (protocol, (name, query)) in enumerate(itertools.product(sides[0], QUERIES.items())):
            times = [], []
            for number, side in itertools.product(range(ROUNDS), (0, 1)):
                began = time.perf_counter()
                assert sides[side][protocol](query, place // 2 * ROUNDS + number)
                times[side].append((time.perf_counter() - began) * 1000)
            without, with_users = map(statistics.median, times)
            print(f"| {name} | {protocol} | {without:.2f} ms | {with_users:.2f} ms | {with_users / without:.2f} |")
