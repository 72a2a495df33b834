"""A user's credentials, schedules and traces, from their creation to a restore."""

import json
from contextlib import ExitStack, contextmanager

import psycopg
import pytest
from users import PASSWORD, PROTOCOLS, Denied, Unknown, User

from reference import PROGRAMS
from servers import Cluster, call, eventually


@contextmanager
def stopped(cluster):
    for process in cluster.gateways + cluster.workers:
        process.kill()
    yield
    for process in cluster.workers + cluster.gateways:
        process.start()
    for gateway in reversed(cluster.gateways):
        cluster.use(gateway)
        eventually(lambda: cluster.sql("SELECT count(*) FROM raftduck.audit_log"))


@pytest.mark.parametrize(
    "end", ["DROP TOKEN ci FOR ann", "ALTER USER ann NOLOGIN", "ALTER USER ann VALID UNTIL '2001-01-01'"]
)
def test_a_token_ends_for_open_connections(cluster, new_user, end):
    ((token,),) = new_user("ann", "IN ROLE read").postgres("CREATE TOKEN ci VALID FOR '1 day'")
    with User(cluster, "ann", token) as program:
        for protocol in PROTOCOLS:
            assert getattr(program, protocol)("SELECT current_user") == [("ann",)]
        pytest.raises(Denied, program.http, "CREATE TOKEN forever")
        events = program.request("GET /v1/queues/mail/events")
        cluster.sql(end)
        for protocol in PROTOCOLS:
            pytest.raises((Unknown, psycopg.OperationalError), getattr(program, protocol), "SELECT 1")
        events.read()


def test_a_token_expires(cluster, new_user):
    ((token,),) = new_user("ann").http("CREATE TOKEN brief VALID FOR '2 seconds'")

    def is_refused():
        try:
            assert not program.http("SELECT 1")
        except Unknown as refusal:
            assert "the token has expired" in str(refusal)

    with User(cluster, "ann", token) as program:
        eventually(is_refused)


def test_a_first_role_that_is_not_granted_is_ignored(new_user):
    ann = new_user("ann")
    ann.http("ALTER USER ann SET role = 'admin'")
    assert ann.postgres("SELECT current_user") == [("ann",)]


def test_members_inherit_quotas(cluster, new_user):
    cluster.sql("CREATE ROLE hasty; ALTER ROLE hasty SET max_time = '1s'")
    ann = new_user("ann", "IN ROLE hasty")
    pytest.raises(Denied, ann.postgres, "ALTER USER ann SET max_time = '1h'")
    pytest.raises(psycopg.errors.QueryCanceled, ann.postgres, "SELECT sum(hash(range)) FROM range(1000000000000)")


def test_views_and_schedules_end_with_their_owners_rights(cluster, new_user):
    ann, bob = new_user("ann"), new_user("bob")
    cluster.sql("""CREATE TABLE ticks (who text); GRANT SELECT, INSERT ON ticks TO ann;
        CREATE SCHEMA shop AUTHORIZATION ann; GRANT INSERT ON QUEUE "raftduck.sql" TO ann, bob""")
    ann.postgres("""GRANT USAGE ON SCHEMA shop TO bob; ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO bob;
        CREATE VIEW shop.writers AS SELECT DISTINCT who FROM ticks""")
    path = "/v1/queues/raftduck.sql"
    job = {"payload": {"sql": "INSERT INTO ticks SELECT current_user"}, "attempts": 1}
    ann.request(f"PUT {path}/schedules/tick", {"every_ms": 1000, "job": job})
    cluster.expect("FROM shop.writers", [("ann",)])
    assert bob.http("FROM shop.writers") == [("ann",)]
    pytest.raises(Denied, bob.request, f"DELETE {path}/schedules/tick")
    pytest.raises(Denied, bob.request, f"PUT {path}/schedules/own", {"every_ms": 1000, "job": job})
    cluster.sql("REVOKE ALL ON ticks FROM ann")
    pytest.raises(Denied, bob.http, "FROM shop.writers")
    cluster.expect("SELECT count(*) > 0 FROM raftduck.jobs WHERE state = 'dead'", [(True,)])
    cluster.sql("GRANT ALL ON ticks TO ann; ALTER USER ann NOLOGIN")

    cluster.expect(
        "SELECT count(*) > 0 FROM raftduck.jobs WHERE last_failure LIKE '%author ann have ended%'", [(True,)]
    )
    cluster.command("queue", "unschedule", "raftduck.sql", "tick")


def test_a_schedule_ends_with_its_line_in_the_file(cluster, folder):
    cluster.sql("CREATE TABLE beats (n int)")
    with User(cluster, "any", "token-of-a-line") as line:
        job = {"payload": {"sql": "INSERT INTO beats VALUES (1)"}, "attempts": 1}
        line.request("PUT /v1/queues/raftduck.sql/schedules/line", {"every_ms": 1000, "job": job})
    (folder / "tokens").write_text((folder / "tokens").read_text().replace("write", "read"))
    cluster.expect(
        "SELECT count(*) > 0 FROM raftduck.jobs WHERE last_failure LIKE '%author line have ended%'", [(True,)]
    )
    cluster.command("queue", "unschedule", "raftduck.sql", "line")


def test_listings(cluster, new_user):
    ann = new_user("ann", "CREATEROLE")
    cluster.sql("""CREATE TABLE listed (a int, b int); CREATE TABLE unlisted (a int);
        GRANT SELECT, UPDATE (b) ON listed TO ann; CREATE POLICY small ON listed TO ann USING (a < 5);
        ALTER DEFAULT PRIVILEGES IN SCHEMA main GRANT SELECT ON TABLES TO ann; CREATE MACRO twice(n) AS 2 * n""")
    dump = call(PROGRAMS / "pg_dump", "--schema-only", cluster.server.url())
    assert all(part in dump for part in ["GRANT UPDATE(b) ON", "CREATE POLICY small", "SELECT ON TABLES TO ann"]), dump
    assert "CREATE ROLE ann" in call(PROGRAMS / "pg_dumpall", "-rl", "raftduck", "-d", cluster.server.url())
    for command, words in {
        r"\du": ["ann|Create role"],
        r"\dp listed": ["ann=r/admin", "ann=w/admin", "small", "a < 5"],
        r"\d listed": ['POLICY "small"', "TO ann"],
        "SELECT relname, pg_get_userbyid(grantee), privilege_type FROM pg_class, aclexplode(relacl)": [
            "listed|ann|SELECT"
        ],
        "SELECT relname, privilege_type, pg_get_userbyid(grantee) "
        "FROM (SELECT relname, (aclexplode(relacl)).* FROM pg_class) AS entries": ["listed|SELECT|ann"],
        """SELECT (jsonb_each_text('{"a": "x"}')).*, (jsonb_each('{"b": 1}')).*""": ["key|value", "a|x|b|1"],
        "SHOW GRANTS FOR ann": ["ann|table|listed|b|UPDATE"],
    }.items():
        shown = call(PROGRAMS / "psql", "-XAc", command, cluster.server.url())
        assert all(word in shown for word in words), shown
    for protocol in PROTOCOLS:
        tables = "SELECT table_name FROM information_schema.tables WHERE table_name IN ('listed', 'unlisted')"
        assert getattr(ann, protocol)(tables) == [("listed",)]
    assert ann.postgres("SELECT has_table_privilege('unlisted', 'SELECT')") == [(False,)]
    assert json.loads(ann.request("GET /v1/user"))["creates_roles"]


def test_the_audit_log(cluster, new_user):
    eve, auditor = new_user("eve"), new_user("audrey", "IN ROLE auditor")
    cluster.sql("CREATE TABLE pay (n int); ALTER SYSTEM SET audit = 'all'")
    with User(cluster, "eve", "a guess") as guesser:
        pytest.raises(Unknown, guesser.postgres, "SELECT 1")
    pytest.raises(Denied, eve.postgres, "FROM pay")
    cluster.sql("GRANT SELECT ON pay TO eve")
    eve.postgres("FROM pay")
    query = """SELECT user_name, action, outcome FROM raftduck.audit_log
        WHERE address = '127.0.0.1' AND (user_name = 'eve' AND action = 'LOGIN' OR 'pay' IN objects)
        ORDER BY logged_at"""
    entries = [("admin", "CREATE TABLE", "ok"), ("eve", "LOGIN", "unauthorized"), ("eve", "LOGIN", "ok")]
    entries += [("eve", "SELECT", "forbidden"), ("admin", "GRANT", "ok"), ("eve", "SELECT", "ok")]
    cluster.expect(query, entries)
    for statement in "DELETE FROM {}", "INSERT INTO {} (action) VALUES ('')", "DROP TABLE {}", "TRUNCATE {}":
        for table in "raftduck.audit_log", "raftduck_storage.audit_log":
            pytest.raises(psycopg.Error, cluster.sql, statement.format(table))
    pytest.raises(Denied, new_user("reader", "IN ROLE read").postgres, "FROM raftduck_storage.audit_log")
    with stopped(cluster):
        cluster.gateways[1].start()
        pytest.raises(Unknown, auditor.postgres, query).match("did not have the current users yet")
        cluster.gateways[1].kill()
    assert auditor.postgres(query)[: len(entries)] == entries
    pytest.raises(Denied, auditor.postgres, "FROM pay")


def test_a_backup_has_users_and_no_file_has_their_secrets(cluster, new_user, folder, tmp_path):
    ((token,),) = new_user("ann").postgres("CREATE TOKEN ci")
    cluster.sql("""CREATE TABLE kept AS SELECT range AS n FROM range(3); GRANT SELECT ON kept TO ann;
        ALTER TABLE kept ENABLE ROW LEVEL SECURITY; CREATE POLICY one ON kept USING (n = 1)""")
    texts = []
    for typo in "CREATE USER ann PASSWORD '{}'", "ALTER USER ann PASWORD '{}'", "CRATE USER bob PASSWORD '{}'":
        texts.append(pytest.raises(psycopg.Error, cluster.sql, typo.format(PASSWORD)).value.diag.message_primary)
    cluster.command("backup", "create", "--to=disk/backups")
    pytest.raises(Denied, new_user("bob", "IN ROLE write").http, "COPY kept FROM 'disk/backups/**/*.parquet'")
    cluster.expect("SELECT count(*) FROM raftduck.audit_log WHERE action = 'BACKUP'", [(2,)])
    texts += [repr(cluster.sql(f"FROM raftduck.{name}")) for name in ("audit_log", "query_log", "roles", "tokens")]
    texts.append(call(PROGRAMS / "pg_dump", cluster.server.url()))
    with stopped(cluster):
        files = [path.read_bytes() for path in folder.rglob("*") if path.is_file()]
    for content in files + [text.encode() for text in texts]:
        assert PASSWORD.encode() not in content and token.encode() not in content
    with ExitStack() as stack:
        restored = Cluster(stack, tmp_path, [f"--location=disk={folder}/files"], cluster.port + 10)
        restored.command("restore", "--from=disk/backups")
        for secret in PASSWORD, token:
            assert stack.enter_context(User(restored, "ann", secret)).postgres("FROM kept") == [(1,)]
        assert restored.sql("SELECT count(*) FROM raftduck.audit_log WHERE 'kept' IN objects AND action = 'GRANT'") == [
            (1,)
        ]
