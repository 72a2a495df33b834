"""Each privilege through each protocol: before it is granted, while it is, and after it is revoked."""

from operator import methodcaller as call
from uuid import uuid4

import pytest
from users import PROTOCOLS, Denied, User

from servers import SECRET

SCHEMA = """CREATE TABLE t (id int, v int); CREATE TABLE keyed (id int PRIMARY KEY, v int);
    CREATE VIEW v AS FROM t; CREATE MATERIALIZED VIEW m AS SELECT v, count(*) FROM t GROUP BY v;
    CREATE SCHEMA s; CREATE TABLE s.t (id int); CREATE SEQUENCE numbers; CREATE ROLE team;
    CREATE TABLE owned (id int); ALTER TABLE owned OWNER TO team; REVOKE TEMPORARY ON DATABASE raftduck FROM PUBLIC"""
SPAN = {"name": "a", "traceId": "A" * 32, "spanId": "B" * 16}
POINT = call("request", "POST /write", "air v=1 1")
TRACE = call("request", "POST /v1/traces", {"resourceSpans": [{"scopeSpans": [{"spans": [SPAN]}]}]})
ROW = [{"id": 1, "v": 1}]


def request(*arguments):
    return call("request", *arguments)


def others(privileges):
    return ", ".join(name for name in ["SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE"] if name not in privileges)


# What is granted, what is not enough without it, and what it allows. Statements go through all protocols.
CASES = [
    (
        "SELECT ON t",
        others("SELECT") + " ON t",
        "SELECT * FROM t",
        "SELECT count(*) FROM t AT (TIMESTAMP => now())",
        "SELECT * FROM changes('t')",
        "EXPLAIN SELECT * FROM t",
        "SUMMARIZE t",
        "DELETE FROM t WHERE id = 9",
        "INSERT INTO t VALUES (1, 1) RETURNING id",
        call("copy", "COPY t TO STDOUT"),
        request("GET /v1/sql?sql=FROM+t"),
    ),
    (
        "SELECT (v) ON t",
        "SELECT (id), UPDATE ON t",
        "SELECT * FROM t",
        "SELECT id FROM t WHERE v = 1",
        "UPDATE t SET id = v",
        request("GET /v1/tables/t/changes"),
    ),
    (
        "INSERT ON t",
        others("INSERT") + " ON t",
        "INSERT INTO t VALUES (1, 1)",
        "INSERT INTO t SELECT 1, 1",
        "EXPLAIN INSERT INTO t VALUES (1, 1)",
        "MERGE INTO t USING (SELECT 7 AS n) s ON id = n WHEN NOT MATCHED THEN INSERT VALUES (n, n)",
        call("copy", "COPY t FROM STDIN", "1\t1\n"),
        call("ingest", "t", id=[1], v=[1]),
        request("POST /v1/tables/t/rows", ROW),
    ),
    (
        "INSERT (v) ON t",
        "INSERT (id) ON t",
        "INSERT INTO t (v) VALUES (1)",
        call("copy", "COPY t (v) FROM STDIN", "1\n"),
        request("POST /v1/tables/t/rows", ROW),
    ),
    (
        "UPDATE ON keyed",
        others("UPDATE") + " ON keyed",
        "UPDATE keyed SET v = 2",
        "INSERT INTO keyed VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET v = excluded.v",
        "INSERT OR REPLACE INTO keyed VALUES (1, 1)",
        request("POST /v1/tables/keyed/rows?on_conflict=replace", ROW),
    ),
    ("UPDATE ON t", "SELECT, INSERT ON t", call("http", "BEGIN; SELECT * FROM t FOR UPDATE; COMMIT")),
    ("UPDATE (v) ON t", "UPDATE (id) ON t", "UPDATE t SET v = 2"),
    (
        "DELETE ON t",
        others("DELETE") + " ON t",
        "DELETE FROM t",
        "WITH gone AS (DELETE FROM t RETURNING id) SELECT * FROM gone",
        "MERGE INTO t USING (SELECT 7 AS n) s ON id = n WHEN MATCHED THEN DELETE",
    ),
    ("TRUNCATE ON t", others("TRUNCATE") + " ON t", "TRUNCATE t"),
    ("SELECT ON v", "ALL ON t", "SELECT * FROM v"),
    ("SELECT ON m", "MAINTAIN ON m", "SELECT * FROM m"),
    ("MAINTAIN ON m", "SELECT ON m", "REFRESH MATERIALIZED VIEW m"),
    ("USAGE ON SEQUENCE numbers", "SELECT ON SEQUENCE numbers", "SELECT nextval('numbers')"),
    ("ALL ON SEQUENCE numbers", "CREATE ON SCHEMA main", "CREATE TABLE {new} (id int DEFAULT nextval('numbers'))"),
    ("UPDATE ON SEQUENCE numbers", "USAGE ON SEQUENCE numbers", call("postgres", "SELECT setval('numbers', 9)")),
    (
        "USAGE ON SCHEMA s",
        "ALL ON s.t",
        "SELECT * FROM s.t",
        "INSERT INTO s.t VALUES (1)",
        call("copy", "COPY s.t FROM STDIN", "1\n"),
        request("POST /v1/tables/s.t/rows", [{"id": 1}]),
    ),
    (
        "CREATE ON SCHEMA s",
        "USAGE ON SCHEMA s",
        "CREATE TABLE s.{new} (id int)",
        "CREATE TABLE s.{new} AS SELECT 1 AS id",
        "CREATE VIEW s.{new} AS SELECT 1",
        lambda user: user.request(f"POST /v1/tables/s.{new_name()}/rows?create=true", ROW),
    ),
    ("CREATE ON DATABASE raftduck", "write", "CREATE SCHEMA {new}"),
    ("TEMPORARY ON DATABASE raftduck", "read", "CREATE TEMP TABLE {new} (id int)"),
    (
        "team",
        "ALL ON owned",
        "ALTER TABLE owned ADD {new} int",
        "COMMENT ON TABLE owned IS 'ours'",
        "GRANT SELECT ON owned TO monitor",
        "CREATE POLICY {new} ON owned USING (true)",
    ),
    ("UPDATE ON SOURCE feed", "SELECT ON SOURCE feed", "ALTER SOURCE feed PAUSE"),
    ("INSERT ON metric_samples", "SELECT ON metric_samples", call("remote_write", "up")),
    ("SELECT ON metric_samples", "INSERT ON metric_samples", call("remote_read")),
    ("INSERT ON otel_spans", "SELECT ON otel_spans", TRACE),
    ("INSERT ON air", "UPDATE ON air", POINT),
    (
        "UPDATE ON KEY PREFIX 'app/'",
        "SELECT ON KEY PREFIX 'app/'",
        request("PUT /v1/kv/app/a", "1"),
        request("POST /v1/kv", {"then": [{"key": "app/b", "value": "1"}]}),
    ),
    (
        "SELECT ON KEY PREFIX 'app/'",
        "ALL ON KEY PREFIX 'app/other/'",
        request("GET /v1/kv/app/a"),
        request("GET /v1/kv?prefix=app/"),
    ),
    ("INSERT ON QUEUE mail", "SELECT, UPDATE ON QUEUE mail", request("POST /v1/queues/mail/jobs", {"payload": 1})),
    ("UPDATE ON QUEUE mail", "SELECT, INSERT ON QUEUE mail", request("POST /v1/queues/mail/lease", {})),
    (
        "SELECT ON QUEUE mail",
        "INSERT, UPDATE ON QUEUE mail",
        request("GET /v1/queues/mail/jobs"),
        request("GET /v1/queues/mail/events"),
    ),
    ("monitor", "auditor", request("GET /v1/cluster"), request("GET /metrics")),
    ("auditor", "write", "SELECT action FROM raftduck.audit_log LIMIT 1"),
    ("read", "auditor, monitor", "SELECT * FROM s.t", request("GET /v1/schema"), request("GET /v1/queues")),
    (
        "write",
        "read",
        "DELETE FROM s.t",
        "COPY t TO 'disk/{new}.csv'",
        request("POST /metrics", {"metric_name": "a", "value": 1}),
        request("POST /v1/statements", {"sql": "SELECT 1"}),
    ),
    (
        "admin",
        "write, auditor",
        "CREATE ROLE {new}",
        "ALTER SYSTEM SET audit = on",
        request("GET /v1/operations"),
    ),
]


def new_name():
    return f"n{uuid4().hex}"


def attempts(user, action):
    if callable(action):
        return [(action, lambda: action(user))]
    send = {protocol: getattr(user, protocol) for protocol in PROTOCOLS}
    return [((name, action), lambda run=run: run(action.format(new=new_name()))) for name, run in send.items()]


@pytest.fixture(scope="module", autouse=True)
def objects(cluster):
    cluster.sql(SCHEMA)
    cluster.sql("CREATE SOURCE feed FROM FILES 'disk/in/' INTO t")
    with User(cluster, "", SECRET) as admin:
        for first in POINT, TRACE, call("remote_write", "up"), request("PUT /v1/kv/app/a", "1"):
            first(admin)


@pytest.mark.parametrize("case", CASES, ids=lambda case: case[0])
def test_privilege(cluster, new_user, subtests, case):
    (privilege, other, *actions), user = case, new_user("ann")
    for change in f"GRANT {other} TO ann", f"GRANT {privilege} TO ann", f"REVOKE {privilege} FROM ann":
        cluster.sql(change)
        for name, attempt in (attempt for action in actions for attempt in attempts(user, action)):
            with subtests.test(f"{change}: {name}"):
                if change.startswith(f"GRANT {privilege} TO"):
                    attempt()
                else:
                    pytest.raises(Denied, attempt)


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_source_is_listed_for_those_with_select(cluster, new_user, protocol):
    run = getattr(new_user("ann"), protocol)
    assert run("SELECT source FROM raftduck.sources") == []
    cluster.sql("GRANT SELECT ON SOURCE feed TO ann")
    assert run("SELECT source FROM raftduck.sources") == [("feed",)]


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_connect(cluster, new_user, request, protocol):
    run = getattr(new_user("ann"), protocol)
    cluster.sql("REVOKE CONNECT ON DATABASE raftduck FROM PUBLIC")
    request.addfinalizer(lambda: cluster.sql("GRANT CONNECT ON DATABASE raftduck TO PUBLIC"))
    pytest.raises(Denied, run, "SELECT 1")
    cluster.sql("GRANT CONNECT ON DATABASE raftduck TO ann")
    assert run("SELECT current_user") == [("ann",)]
