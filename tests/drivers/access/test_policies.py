"""Policies hold on every way to a table's rows."""

import json

import psycopg
import pytest
from users import PROTOCOLS, Denied, User

from servers import RAFTDUCK, SECRET, call

SCHEMA = """CREATE TABLE notes (id int PRIMARY KEY, who text, note text);
    INSERT INTO notes VALUES (1, 'ann', '1'), (2, 'bob', 'hidden'), (3, 'line', '3');
    ALTER TABLE notes ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON notes USING (who = current_user);
    CREATE VIEW plain WITH (security_invoker = true) AS FROM notes; CREATE MACRO called() AS TABLE FROM notes;
    CREATE MATERIALIZED VIEW incremental AS SELECT note, count(*) FROM notes GROUP BY note;
    CREATE MATERIALIZED VIEW refreshed AS SELECT note, random() FROM notes;
    GRANT ALL ON ALL TABLES IN SCHEMA main TO PUBLIC"""
RELATIONS = ["notes", "plain", "called()", "incremental", "refreshed", "changes('notes')"]
RELATIONS += ["notes AT (TIMESTAMP => now())", "changes('notes', since => now() - INTERVAL 10 MINUTE)"]


@pytest.fixture(scope="module", autouse=True)
def objects(cluster):
    for statement in SCHEMA.split(";"):
        cluster.sql(statement)


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_the_same_text_gives_each_their_own_rows(cluster, new_user, protocol):
    with User(cluster, "any", SECRET) as admin, User(cluster, "any", "token-of-a-line") as line:
        expected = {admin: ["1", "3", "hidden"], new_user("ann"): ["1"], new_user("bob"): ["hidden"], line: ["3"]}
        for relation in RELATIONS:
            for user, notes in expected.items():
                rows = getattr(user, protocol)(f"SELECT note FROM {relation} ORDER BY 1")
                assert rows == [(note,) for note in notes], relation


def test_no_predicate_meets_a_hidden_row(new_user):
    ann = new_user("ann")
    for relation in RELATIONS:
        assert ann.postgres(f"SELECT note FROM {relation} WHERE note::int > 0") == [("1",)], relation
        assert ann.postgres(f"SELECT note FROM {relation} JOIN range(3) ON note::int = range") == [("1",)], relation
    assert ann.postgres("DELETE FROM notes WHERE note::int > 5 RETURNING id") == []
    for statement in [
        "INSERT INTO notes VALUES (2, 'ann', '') ON CONFLICT (id) DO UPDATE SET note = notes.note::int",
        "INSERT INTO notes VALUES (2, 'ann', '') ON CONFLICT (id) DO UPDATE SET note = '' WHERE notes.note::int > 0",
        "INSERT OR REPLACE INTO notes VALUES (2, 'ann', '')",
        "EXPLAIN ANALYZE FROM notes",
        "EXPLAIN ANALYZE DELETE FROM notes",
        "EXPLAIN INSERT INTO notes SELECT * FROM notes",
        "SELECT stats(note) FROM notes",
    ]:
        with pytest.raises((Denied, psycopg.NotSupportedError)) as refusal:
            ann.postgres(statement)
        assert "'hidden'" not in str(refusal.value)


def test_streams_and_loads(cluster, new_user):
    ann = new_user("ann")
    changes = map(json.loads, ann.request("GET /v1/tables/notes/changes").splitlines())
    assert [change["id"] for change in changes if "id" in change] == [1]
    assert ann.copy("COPY notes (id) TO STDOUT") == b"1\n"
    assert json.loads(ann.request("GET /v1/tables/notes"))["rows"] == 1
    cluster.sql("""CREATE TABLE loaded (who text); GRANT ALL ON loaded TO ann;
        ALTER TABLE loaded ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON loaded USING (who = current_user)""")

    def batch(who):
        try:
            ann.connection.cursor().executemany("INSERT INTO loaded VALUES (%s)", [[who]] * 20)
        except psycopg.errors.InsufficientPrivilege as error:
            raise Denied from error

    for load in [
        lambda who: ann.copy("COPY loaded FROM STDIN", f"{who}\n"),
        lambda who: ann.ingest("loaded", who=[who]),
        lambda who: ann.request("POST /v1/tables/loaded/rows", [{"who": who}]),
        batch,
    ]:
        load("ann")
        pytest.raises(Denied, load, "bob")
    assert cluster.sql("SELECT who, count(*) FROM loaded GROUP BY 1") == [("ann", 23)]


def test_remote_read_and_write(cluster, new_user):
    ann = new_user("ann", "IN ROLE write")
    with User(cluster, "", SECRET) as admin:
        admin.remote_write("bob_up")
    assert b"bob_up" in ann.remote_read()
    cluster.sql("""ALTER TABLE metric_samples ENABLE ROW LEVEL SECURITY;
        CREATE POLICY own ON metric_samples USING (starts_with(name, current_user))""")
    ann.remote_write("ann_up")
    pytest.raises(ValueError, ann.remote_write, "bob_down").match("1 rejected.*violates row-level security")
    answer = ann.remote_read()
    assert b"ann_up" in answer and b"bob" not in answer


def test_a_prepared_statement_follows_the_tenant(cluster, new_user):
    app = new_user("app")
    cluster.sql("CREATE POLICY tenant ON notes TO app USING (id = current_setting('app.tenant', true)::int)")
    assert app.prepared("SELECT id FROM notes") == []
    for tenant in 1, 2:
        with app.connection.transaction():
            app.connection.execute("SELECT set_config('app.tenant', %s, true)", [str(tenant)])
            assert app.prepared("SELECT id FROM notes") == [(tenant,)]


def test_parameters_need_no_more_privileges_than_constants(cluster, new_user):
    ann = new_user("ann")
    cluster.sql("CREATE TABLE box (id serial, day date); GRANT INSERT (day), UPDATE (day) ON box TO ann")
    for statement in b"INSERT INTO box (day) VALUES ($1)", b"UPDATE box SET day = $1":
        assert not ann.connection.pgconn.prepare(b"", statement).error_message
        assert ann.connection.pgconn.describe_prepared(b"").param_type(0) == psycopg.postgres.types["date"].oid
        assert ann.connection.pgconn.exec_prepared(b"", [b"2030-01-01"]).command_tuples == 1


def test_the_names_in_a_policy_keep_their_meaning(cluster, new_user):
    ann = new_user("ann")
    cluster.sql("""CREATE TABLE sales AS SELECT 'us' AS region, 1 AS n; CREATE TABLE areas AS SELECT 'eu' AS region;
        GRANT SELECT ON sales, areas TO ann; GRANT CREATE ON SCHEMA main TO ann;
        ALTER TABLE sales ENABLE ROW LEVEL SECURITY;
        CREATE POLICY own ON sales USING (region IN (SELECT region FROM areas WHERE n > 0));
        ALTER TABLE areas ADD x int""")
    for change in [
        "ALTER TABLE areas RENAME region TO area",
        "ALTER TABLE areas DROP region",
        "ALTER TABLE areas ADD n int",
        "ALTER TABLE sales DROP n",
        "CREATE OR REPLACE TABLE areas (area text)",
        "CREATE OR REPLACE TABLE sales AS SELECT 1 AS n",
    ]:
        pytest.raises(psycopg.errors.DependentObjectsStillExist, cluster.sql, change)
    cluster.sql("ALTER TABLE areas RENAME TO old_areas")
    pytest.raises(psycopg.errors.UndefinedTable, ann.postgres, "FROM sales")
    pytest.raises(Denied, ann.postgres, "CREATE TABLE areas AS SELECT 'us' AS region")
    cluster.sql("ALTER TABLE old_areas RENAME TO areas")
    assert ann.postgres("FROM sales") == []


def test_no_error_quotes_a_hidden_column(cluster, new_user):
    ann = new_user("ann")
    cluster.sql("""CREATE TABLE staff (
            secret text, a int, b int, c int UNIQUE, PRIMARY KEY (secret, a), UNIQUE (secret, b),
            CHECK (CASE WHEN b = 9 THEN secret::int > 0 END));
        INSERT INTO staff VALUES ('hidden', 1, 1, 1), ('hidden', 2, 2, 2);
        GRANT INSERT, ALL (a, b, c) ON staff TO ann""")
    assert ann.postgres("SELECT * EXCLUDE (secret) FROM staff WHERE a = 1") == [(1, 1, 1)]
    pytest.raises(Denied, ann.postgres, "SELECT #1 FROM staff")
    for change in "a = 1", "b = 1", "b = 9":
        for start in "UPDATE staff", "INSERT INTO staff VALUES ('', 0, 0, 2) ON CONFLICT (c) DO UPDATE":
            refusal = pytest.raises(psycopg.Error, ann.postgres, f"{start} SET {change}")
            assert "hidden" not in str(refusal.value) and "need SELECT" in str(refusal.value)


def test_a_materialized_view_keeps_its_columns_and_estimates(cluster, new_user):
    ann = new_user("ann")
    for statement in [
        "CREATE TABLE calls (who text, took int)",
        "INSERT INTO calls VALUES ('ann', 1), ('bob', 2)",
        "CREATE MATERIALIZED VIEW all_calls AS FROM calls",
        "CREATE MATERIALIZED VIEW call_times (mid, n) AS SELECT approx_quantile(took, 0.5), count(*) FROM calls",
        "ALTER TABLE calls ADD COLUMN secret text DEFAULT 'hidden'",
        "ALTER TABLE calls ENABLE ROW LEVEL SECURITY",
        "CREATE POLICY own ON calls USING (who = current_user)",
        "GRANT SELECT ON all_calls TO ann",
        "GRANT SELECT (mid) ON call_times TO ann",
    ]:
        cluster.sql(statement)
    assert ann.postgres("FROM all_calls") == [("ann", 1)]
    assert ann.postgres("SELECT mid FROM call_times") == [(1,)]
    pytest.raises(Denied, ann.postgres, "SELECT n FROM call_times")


def test_later_columns_and_macros_do_not_change_an_incremental_view_under_a_policy(cluster, new_user):
    ann = new_user("ann")
    for statement in [
        "CREATE TABLE visits (who text, site int, took int)",
        "CREATE TABLE sites (site int PRIMARY KEY, town text)",
        "INSERT INTO visits VALUES ('ann', 1, 5), ('bob', 1, 7)",
        "INSERT INTO sites VALUES (1, 'Ulm')",
        "CREATE MATERIALIZED VIEW by_place (a, b, c, d) AS SELECT visits.*, town FROM visits JOIN sites USING (site)",
        "CREATE MATERIALIZED VIEW by_town AS SELECT town, max(took) FROM visits JOIN sites USING (site) GROUP BY town",
        "CREATE MATERIALIZED VIEW by_alias AS SELECT upper(who) AS town, count(*) FROM visits GROUP BY town",
        "CREATE MATERIALIZED VIEW by_none AS SELECT took, count(*) FROM visits, sites GROUP BY took",
        "CREATE MACRO masked(x) AS 0 * x",
        "CREATE MATERIALIZED VIEW by_macro AS SELECT masked(took) FROM visits",
        "CREATE OR REPLACE MACRO masked(x) AS x",
        "ALTER TABLE visits ADD COLUMN town text DEFAULT 'hidden'",
        "ALTER TABLE visits RENAME took TO lasted CASCADE",
        "ALTER TABLE sites ADD COLUMN took int DEFAULT 99",
        "ALTER TABLE visits ENABLE ROW LEVEL SECURITY",
        "CREATE POLICY own ON visits USING (who = current_user)",
        "GRANT SELECT ON by_place, by_town, by_alias, by_none, by_macro TO ann",
    ]:
        cluster.sql(statement)
    assert ann.postgres("FROM by_place") == [("ann", 1, 5, "Ulm")]
    assert ann.postgres("FROM by_town") == [("Ulm", 5)]
    assert ann.postgres("FROM by_alias") == [("ANN", 1)]
    assert ann.postgres("FROM by_none") == [(5, 1)]
    assert ann.postgres("FROM by_macro") == [(0,)]


def test_a_dump_does_not_leave_rows_out(cluster, tmp_path):
    options = f"--url=http://127.0.0.1:{cluster.port}", "--token=token-of-a-line"
    pytest.raises(AssertionError, call, RAFTDUCK, "dump", tmp_path, *options).match("policies would leave rows out")


def test_only_its_owner_changes_whose_policies_a_view_has(cluster, new_user):
    ann, query = new_user("ann"), "SELECT count(*) FROM lent.switched"
    cluster.sql("CREATE SCHEMA lent; CREATE VIEW lent.switched AS FROM notes; GRANT SELECT ON lent.switched TO ann")
    cluster.sql("ALTER SCHEMA lent OWNER TO ann")
    own, every = ann.postgres("SELECT count(*) FROM notes"), ann.postgres(query)
    assert own != every
    for change, expected in [
        ("SET (security_invoker = true)", own),
        ("RESET (security_barrier)", own),
        ("RESET (security_invoker)", every),
    ]:
        pytest.raises(Denied, ann.postgres, f"ALTER VIEW lent.switched {change}")
        cluster.sql(f"ALTER VIEW lent.switched {change}")
        assert ann.postgres(query) == expected, change


def test_the_data_roles_pass_policies_and_see_no_system_tables(cluster, new_user):
    ann, bob = new_user("ann", "IN ROLE pg_read_all_data"), new_user("bob", "IN ROLE pg_write_all_data")
    cluster.sql("""CREATE SCHEMA closed; CREATE TABLE closed.t (who text);
        ALTER TABLE closed.t ENABLE ROW LEVEL SECURITY; CREATE POLICY few ON closed.t USING (who <> 'hidden');
        INSERT INTO closed.t VALUES ('hidden')""")
    bob.postgres("INSERT INTO closed.t VALUES ('bob')")
    pytest.raises(Denied, bob.postgres, "INSERT INTO closed.t VALUES ('hidden')")
    pytest.raises(Denied, bob.postgres, "FROM closed.t")
    pytest.raises(Denied, bob.postgres, "TRUNCATE closed.t")
    for protocol in PROTOCOLS:
        assert getattr(ann, protocol)("FROM closed.t") == [("bob",)]
    assert ann.postgres("SELECT has_table_privilege('pg_read_all_data', 'closed.t', 'SELECT')") == [(True,)]
    pytest.raises(Denied, ann.postgres, "DELETE FROM closed.t")
    pytest.raises(Denied, ann.postgres, "FROM raftduck.audit_log")
    pytest.raises(Denied, ann.request, "GET /v1/kv/a")
    pytest.raises((Denied, psycopg.errors.UndefinedTable), ann.postgres, "FROM raftduck.stores")
