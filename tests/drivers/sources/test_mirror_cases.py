"""What an application's ordinary life does to its mirror. All tests share one cluster and one PostgreSQL."""

import itertools
from contextlib import ExitStack, contextmanager
from decimal import Decimal

import psycopg
import pytest
import relay
from mirrors import FAST, KINDS, LARGE, VALUES, Mirror, Session, lsn, pgbench, postgres_url, small_cluster, verify

from reference import PROGRAMS
from servers import BASE_PORT, PATIENCE, POSTGRES, POSTGRES_PORTS, SECRET, Postgres, call, eventually

NAMES = (f"app{number}" for number in itertools.count(1))
PLAIN = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT id, id FROM generate_series(1, 100) id"
PARTITIONED = """CREATE TABLE t (id int PRIMARY KEY, n int) PARTITION BY RANGE (id);
    CREATE TABLE t1 PARTITION OF t FOR VALUES FROM (0) TO (10);
    CREATE TABLE t2 PARTITION OF t FOR VALUES FROM (10) TO (20);
    INSERT INTO t VALUES (1, 1), (2, 2), (3, 3), (11, 11)"""
ATTACH = """CREATE TABLE t3 (LIKE t); INSERT INTO t3 VALUES (21, 21), (22, 22);
    ALTER TABLE t ATTACH PARTITION t3 FOR VALUES FROM (20) TO (30)"""
HEALTHY = "CREATE TABLE healthy (id int PRIMARY KEY)"
VIA_ROOT = "FOR TABLE t WITH (publish_via_partition_root)"
# It changes the row 7, and no message tells of it.
REWRITE = "ALTER TABLE t ALTER n TYPE int USING CASE id WHEN 7 THEN -7 ELSE n END"


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    with Postgres(tmp_path_factory.mktemp("shop"), flags=FAST) as server:
        server.sql(f"CREATE USER reader REPLICATION PASSWORD '{SECRET}'")
        yield server


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    connections = {
        "shop": postgres_url(POSTGRES),
        "reader": postgres_url(POSTGRES, user="reader"),
        "relayed": postgres_url(relay.PORT) + "?sslmode=disable",
        "preferring": postgres_url(POSTGRES) + "?sslmode=prefer",
        "requiring": postgres_url(POSTGRES) + "?sslmode=require",
        "old": postgres_url(POSTGRES_PORTS[13]),
    }
    with ExitStack() as stack:
        cluster = small_cluster(stack, tmp_path_factory.mktemp("cluster"), connections)
        cluster.sql("CREATE ROLE ann")
        yield cluster


class Case(Mirror):
    """In its statements for the cluster, `app` stands for the source's name."""

    def declare(self, setup, publication="FOR ALL TABLES", options=""):
        self.upstream.sql(f"{setup}; CREATE PUBLICATION p {publication}")
        return self.create(options)

    def start(self, *arguments, **named):
        notices = self.declare(*arguments, **named)
        self.settle()
        return notices

    def change(self, *transactions):
        for statements in transactions:
            self.upstream.sql(statements)
        self.settle()

    @contextmanager
    def paused(self):
        """What happens meanwhile falls between two of the source's looks at the catalog."""
        self.alter("PAUSE")
        self.wait_for("paused")
        yield
        self.alter("RESUME")

    def wait_for(self, state):
        def check():
            assert self.source()[0] == state, self.source()

        eventually(check, PATIENCE)

    def sql(self, statement):
        return self.here.sql(statement.replace("app.", f"{self.name}."))

    def expect(self, query, rows):
        def check():
            assert self.sql(query) == rows, self.source()

        eventually(check, PATIENCE)

    def as_ann(self, query):
        self.sql("SET ROLE ann")
        try:
            return self.sql(query)
        finally:
            self.sql("RESET ROLE")

    def show_to_ann(self, condition):
        self.sql(f"""GRANT USAGE ON SCHEMA {self.name} TO ann; GRANT SELECT ON app.t TO ann;
            ALTER TABLE app.t ENABLE ROW LEVEL SECURITY; CREATE POLICY few ON app.t TO ann USING ({condition})""")

    def version(self, table="t"):
        return self.sql(f"SELECT max(_position) FROM changes('app.{table}')")[0][0]

    def written(self, version, table="t"):
        """The ids of the rows that were written since."""
        changes = f"changes('app.{table}', after => '{version}')"
        return [number for (number,) in self.sql(f"SELECT DISTINCT id FROM {changes} ORDER BY 1")]

    def check_warning(self, notices, table, *words):
        for texts in notices, self.status(table).warnings:
            assert any(all(word in text for word in words) for text in texts), texts

    def verifications(self):
        columns = "name, row_count, missing, extra, changed, is_pending, error"
        rows = self.sql(f"SELECT {columns} FROM raftduck_sources.verifications WHERE source = '{self.name}'")
        assert all(row[-2:] == (False, None) for row in rows), rows
        return {name: tuple(counts) for name, *counts, _, _ in rows}


@contextmanager
def new_case(cluster, shop):
    with Session(cluster.server.url()) as here, Session(shop.server.url()) as upstream:
        case = Case(next(NAMES), here, upstream, "shop")
        try:
            yield case
        finally:
            case.drop()


@pytest.fixture
def app(cluster, shop):
    with new_case(cluster, shop) as case:
        yield case


@contextmanager
def open_transaction(shop):
    """One that has written, in another database. No slot can be created until it ends."""
    with psycopg.connect(postgres_url(shop.port, "postgres")) as connection:
        connection.execute("CREATE TEMPORARY TABLE scratch AS SELECT 1")
        yield


@contextmanager
def configured(shop, **settings):
    def is_loaded():
        assert shop.sql("SELECT pg_conf_load_time()") != before

    try:
        for name, value in settings.items():
            shop.sql(f"ALTER SYSTEM SET {name} = '{value}'")
        before = shop.sql("SELECT pg_conf_load_time()")
        shop.sql("SELECT pg_reload_conf()")
        eventually(is_loaded)
        yield
    finally:
        shop.sql("ALTER SYSTEM RESET ALL")
        shop.sql("SELECT pg_reload_conf()")


def check_verify(cluster, app, status, *flags):
    done = verify(cluster, app.name, *flags)
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout


# Changes that send no message


def attach_and_write(app):
    app.start(PARTITIONED, VIA_ROOT)
    app.change(ATTACH)
    app.change("INSERT INTO t VALUES (23, 23); UPDATE t SET n = 0 WHERE id = 21; DELETE FROM t WHERE id = 22")
    return app.sql("FROM app.t WHERE id > 20 ORDER BY id")


def test_a_table_is_filled_and_attached_in_one_transaction(app):
    assert attach_and_write(app) == [(21, 0), (23, 23)]


def test_postgresql_crashes_after_a_filled_table_was_attached(app, shop):
    app.start(PARTITIONED, VIA_ROOT)
    with app.paused():
        app.upstream.sql(ATTACH)
        shop.restart()
    app.settle()
    assert app.sql("FROM app.t WHERE id > 20 ORDER BY id") == [(21, 21), (22, 22)]


def test_the_drop_of_a_just_attached_table_is_rolled_back(app):
    app.start(PARTITIONED, VIA_ROOT)
    app.change(f"BEGIN; {ATTACH}; COMMIT; BEGIN; DROP TABLE t3; ROLLBACK")
    assert app.sql("FROM app.t WHERE id > 20 ORDER BY id") == [(21, 21), (22, 22)]


@pytest.mark.full
def test_postgresql_13_sends_the_changes_of_an_attached_table(cluster, tmp_path):
    with Postgres(tmp_path, version=13, flags=FAST) as old, new_case(cluster, old) as app:
        app.connection = "old"
        assert attach_and_write(app) == [(21, 0), (23, 23)]
        # The server remembers that a table is not published, once it has decoded a change of it.
        app.change("CREATE TABLE t4 (LIKE t); INSERT INTO t4 VALUES (31, 31)")
        app.change("ALTER TABLE t ATTACH PARTITION t4 FOR VALUES FROM (30) TO (40)")
        app.change("INSERT INTO t VALUES (32, 32)")
        assert app.sql("SELECT id FROM app.t WHERE id > 30 ORDER BY id") == [(31,), (32,)]


def test_a_partition_is_changed_while_it_is_detached(app):
    app.start(PARTITIONED, VIA_ROOT)
    with app.paused():
        app.upstream.sql("ALTER TABLE t DETACH PARTITION t1")
        app.upstream.sql("DELETE FROM t1 WHERE id = 1")
        app.upstream.sql(
            "WITH moved AS (DELETE FROM t1 WHERE id = 2 RETURNING *) INSERT INTO t SELECT 12, n FROM moved"
        )
        app.upstream.sql("ALTER TABLE t ATTACH PARTITION t1 FOR VALUES FROM (0) TO (10)")
    app.settle()
    assert app.sql("FROM app.t ORDER BY id") == [(3, 3), (11, 11), (12, 2)]


def test_a_filled_tree_of_partitions_is_attached(app):
    app.start(PARTITIONED, VIA_ROOT)
    app.change(
        """CREATE TABLE t3 (LIKE t INCLUDING ALL) PARTITION BY RANGE (id);
        CREATE TABLE t3a PARTITION OF t3 FOR VALUES FROM (20) TO (30); INSERT INTO t3 VALUES (21, 21)""",
        "ALTER TABLE t ATTACH PARTITION t3 FOR VALUES FROM (20) TO (30)",
    )


def test_a_partition_is_created_filled_and_truncated_in_one_transaction(app):
    app.start(PARTITIONED, VIA_ROOT)
    app.change("""CREATE TABLE t3 PARTITION OF t FOR VALUES FROM (20) TO (30);
        INSERT INTO t VALUES (21, 21); TRUNCATE t3; INSERT INTO t VALUES (22, 22)""")


def test_a_partitioned_table_is_a_partition_for_a_moment(app):
    tree = """CREATE TABLE m (LIKE t INCLUDING ALL) PARTITION BY RANGE (id);
        CREATE TABLE m1 PARTITION OF m FOR VALUES FROM (20) TO (30)"""
    app.start(f"{PARTITIONED}; {tree}", "FOR ALL TABLES WITH (publish_via_partition_root)")
    app.change("""ALTER TABLE t ATTACH PARTITION m FOR VALUES FROM (20) TO (30);
        INSERT INTO t VALUES (21, 21); ALTER TABLE t DETACH PARTITION m""")


def test_a_table_leaves_the_publication_for_a_moment(app):
    app.start(PLAIN, "FOR TABLES IN SCHEMA public")
    app.change("""CREATE SCHEMA other; ALTER TABLE t SET SCHEMA other; DELETE FROM other.t WHERE id = 1;
        ALTER TABLE other.t SET SCHEMA public""")


def test_a_table_is_written_while_it_is_unlogged(app):
    app.start(PLAIN)
    version = app.version()
    with app.paused():
        for statement in "ALTER TABLE t SET UNLOGGED", "INSERT INTO t VALUES (101, 0)", "ALTER TABLE t SET LOGGED":
            app.upstream.sql(statement)
    app.settle()
    assert app.written(version) == [101]


def test_a_keyless_table_loses_a_column_and_is_written_at_once(app):
    app.start("""CREATE TABLE t (id int, x int, n int); ALTER TABLE t REPLICA IDENTITY FULL;
        INSERT INTO t VALUES (1, 1, 1), (2, 2, 2), (3, 3, 3)""")
    app.change("ALTER TABLE t DROP x; UPDATE t SET n = 0 WHERE id = 1; DELETE FROM t WHERE id = 2")
    assert app.sql("FROM app.t ORDER BY id") == [(1, 0), (3, 3)]


@pytest.mark.parametrize("identity", ["FULL", "DEFAULT"])
def test_keys_that_only_partitions_have_are_used(app, shop, identity):
    keys = "ALTER TABLE t1 ADD PRIMARY KEY (id); ALTER TABLE t2 ADD PRIMARY KEY (id)"
    app.start(f"{PARTITIONED.replace(' PRIMARY KEY', '')}; {keys}; ALTER TABLE t REPLICA IDENTITY {identity}", VIA_ROOT)
    # So the table cannot be copied again.
    with open_transaction(shop):
        app.change("UPDATE t SET n = 0 WHERE id = 1", "UPDATE t SET id = 4 WHERE id = 2", "DELETE FROM t WHERE id = 3")
        assert app.sql("FROM app.t ORDER BY id") == [(1, 0), (4, 2), (11, 11)]


def test_a_large_value_survives_a_new_key_under_a_root_with_full_identity(app):
    large = f"ALTER TABLE t ADD body text; UPDATE t SET body = {LARGE}"
    app.start(f"{PARTITIONED}; {large}; ALTER TABLE t REPLICA IDENTITY FULL", VIA_ROOT)
    app.change("UPDATE t SET id = 4 WHERE id = 1")
    assert app.sql("SELECT length(body) FROM app.t WHERE id = 4") == [(900 * 32,)]


# Identity


def test_a_copy_keeps_its_identity(app):
    app.start(PLAIN)
    app.show_to_ann("n < 3")
    app.sql("ALTER TABLE app.t SET (sort_key = 'n', history = '7 days')")
    first = app.version()

    def check(table, column, ids):
        assert app.as_ann(f"SELECT list(id ORDER BY id) FROM app.{table}") == [(ids,)]
        definition = str(app.sql(f"SHOW CREATE TABLE app.{table}"))
        assert f"sort_key = '{column}'" in definition and "history = '7 days'" in definition
        assert app.sql(f"SELECT {column} FROM app.{table} AT (VERSION => '{first}') WHERE id = 7") == [(7,)]

    app.change("ALTER TABLE t RENAME TO u; DELETE FROM u WHERE id = 1")
    check("u", "n", [2])
    assert [(status.name, status.upstream) for status in app.statuses()] == [("u", "public.u")]
    with pytest.raises(psycopg.errors.UndefinedTable):
        app.sql("FROM app.t")
    app.change("CREATE SCHEMA other; ALTER TABLE u SET SCHEMA other")
    check("other_u", "n", [2])
    app.change("ALTER TABLE other.u RENAME TO t; ALTER TABLE other.t SET SCHEMA public", REWRITE)
    check("t", "n", [2, 7])
    assert app.written(first) == [1, 7]
    app.change("ALTER TABLE t ADD done bool DEFAULT false")
    check("t", "n", [2, 7])
    app.change("ALTER TABLE t ALTER n TYPE bigint; UPDATE t SET n = 1e12 WHERE id = 2")
    check("t", "n", [7])
    app.alter("RESYNC")
    app.change("UPDATE t SET n = 0 WHERE id = 9")
    check("t", "n", [7, 9])


def test_a_policy_follows_its_renamed_column(app):
    app.start(PLAIN)
    app.show_to_ann("n < 3")
    app.sql("ALTER TABLE app.t SET (sort_key = 'n')")
    app.change("ALTER TABLE t RENAME n TO m; ALTER TABLE t ADD n int DEFAULT 0; UPDATE t SET m = 0 WHERE id = 50")
    assert app.as_ann("SELECT id, m FROM app.t ORDER BY id") == [(1, 1), (2, 2), (50, 0)]
    assert "sort_key = 'm'" in str(app.sql("SHOW CREATE TABLE app.t"))


def test_policies_follow_tables_that_swap_their_names(app):
    app.start(f"{PLAIN}; CREATE TABLE u (LIKE t INCLUDING ALL); INSERT INTO u VALUES (0, 0)")
    app.show_to_ann("n < 3")
    app.change("ALTER TABLE t RENAME TO spare; ALTER TABLE u RENAME TO t; ALTER TABLE spare RENAME TO u")
    assert app.as_ann("SELECT count(*) FROM app.u") == [(2,)]
    assert not {"policy few", "grant to ann"} & app.protection("t")


def test_views_last_through_new_columns_types_and_repairs(app):
    app.start(f"{PLAIN}; ALTER TABLE t ADD tag int")
    app.sql("CREATE VIEW app.plain AS SELECT sum(n) FROM app.t")
    app.sql("CREATE MATERIALIZED VIEW app.kept WITH (keep_history) AS SELECT sum(n) AS total FROM app.t")
    try:
        for change in "ALTER TABLE t ADD done bool DEFAULT false", "ALTER TABLE t ALTER tag TYPE text", REWRITE:
            app.change(f"{change}; UPDATE t SET n = n + 1 WHERE id = 1")
            assert app.sql("FROM app.plain") == app.sql("FROM app.kept") == app.upstream.sql("SELECT sum(n) FROM t")
    finally:
        app.sql("DROP MATERIALIZED VIEW app.kept")


def test_views_follow_renames_and_new_labels(app):
    app.start(f"""CREATE TYPE mood AS ENUM ('sad', 'ok'); {PLAIN}; ALTER TABLE t ADD m mood, ADD spare int;
        UPDATE t SET m = CASE WHEN id < 3 THEN 'sad' ELSE 'ok' END::mood""")
    query = "SELECT m, sum(n) AS total FROM app.t GROUP BY m"
    app.sql(f"CREATE VIEW app.plain AS {query}; CREATE MATERIALIZED VIEW app.total AS {query}")
    app.sql(f"CREATE MATERIALIZED VIEW app.kept WITH (keep_history) AS {query}")
    app.sql("CREATE VIEW app.whole AS FROM app.t; CREATE VIEW app.nested AS SELECT m, sum(n) FROM app.whole GROUP BY m")
    app.upstream.sql("CREATE VIEW v AS SELECT m, sum(n) FROM t GROUP BY m")
    try:
        for change in [
            "ALTER TABLE t RENAME TO u; DELETE FROM u WHERE id = 4",
            "ALTER TABLE u RENAME n TO amount; UPDATE u SET amount = amount + 1",
            "ALTER TABLE u RENAME id TO x; ALTER TABLE u RENAME amount TO id; ALTER TABLE u RENAME x TO amount",
            "ALTER TYPE mood ADD VALUE 'worst' BEFORE 'sad'",
            "ALTER TABLE u DROP spare; UPDATE u SET m = 'worst' WHERE amount = 3",
        ]:
            app.change(change)
            for view in "plain", "total", "kept", "nested":
                assert app.sql(f"FROM app.{view} ORDER BY m") == app.upstream.sql("TABLE v ORDER BY m"), (view, change)
    finally:
        app.sql("DROP MATERIALIZED VIEW app.kept")


def test_views_stay_with_a_name_that_passes_to_another_table(app):
    app.start(f"{PLAIN}; CREATE TABLE next (LIKE t INCLUDING ALL); INSERT INTO next (id, n) VALUES (1, 77)")
    app.sql("CREATE VIEW app.plain AS SELECT sum(n) FROM app.t")
    app.change("ALTER TABLE t RENAME n TO old_n; ALTER TABLE t RENAME TO former; ALTER TABLE next RENAME TO t")
    assert app.sql("FROM app.plain") == [(77,)]


def test_a_repair_of_a_keyless_table_writes_only_what_differs(app):
    app.start(f"{PLAIN.replace(' PRIMARY KEY', '')}; INSERT INTO t TABLE t; ALTER TABLE t REPLICA IDENTITY FULL")
    version = app.version()
    app.change(REWRITE)
    assert app.written(version) == [7]


def test_a_table_that_is_created_again_keeps_its_copy(app):
    app.start(PLAIN)
    app.show_to_ann("n < 3")
    version = app.version()
    app.change("DROP TABLE t")
    assert (app.status("t").state, app.sql("SELECT count(*) FROM app.t")) == ("unpublished", [(100,)])
    app.change(f"{PLAIN}; DELETE FROM t WHERE id = 1")
    assert (app.as_ann("FROM app.t"), app.written(version)) == ([(2, 2)], [1])


def test_a_policy_survives_a_table_that_is_built_beside_and_swapped_in(app):
    app.start(PLAIN)
    app.show_to_ann("n < 3")
    app.change("CREATE TABLE t_new (LIKE t INCLUDING ALL); INSERT INTO t_new TABLE t")
    app.sql(f"GRANT SELECT ON ALL TABLES IN SCHEMA {app.name} TO ann")
    app.change("DROP TABLE t; ALTER TABLE t_new RENAME TO t")
    assert app.as_ann("SELECT count(*) FROM app.t") == [(2,)], app.statuses()


def test_a_copy_that_is_altered_here_is_repaired(app):
    app.start(f"{PLAIN}; ALTER TABLE t ADD seen date DEFAULT '2001-01-01'")
    app.sql("BEGIN; ALTER TABLE app.t DROP n; ALTER TABLE app.t ADD n int; COMMIT")
    app.expect("SELECT count(n) FROM app.t", [(100,)])
    app.sql("ALTER TABLE app.t SET (retention = '30 days')")
    app.expect("SELECT count(*) FROM app.t", [(0,)])
    app.sql("ALTER TABLE app.t RESET (retention)")
    app.expect("SELECT count(*) FROM app.t", [(100,)])


def test_a_change_of_a_copy_is_noticed_although_it_was_undone(app):
    app.start(f"{PLAIN}; ALTER TABLE t ADD seen date DEFAULT '2001-01-01'")
    with app.paused():
        app.sql("ALTER TABLE app.t SET (retention = '30 days')")
        app.expect("SELECT count(*) FROM app.t", [(0,)])
        app.sql("ALTER TABLE app.t RESET (retention)")
    app.expect("SELECT count(*) FROM app.t", [(100,)])
    with app.paused():
        app.sql("ALTER TABLE app.t DROP n; ALTER TABLE app.t ADD n int")
    app.expect("SELECT count(n) FROM app.t", [(100,)])


def test_a_name_that_is_taken_gets_the_oid(app):
    app.start(PLAIN)
    app.sql("CREATE TABLE app.late AS SELECT 'mine' AS whose")
    app.change("CREATE TABLE late AS SELECT 1 AS id")
    ((oid,),) = app.upstream.sql("SELECT 'late'::regclass::oid")
    assert app.status(f"late_{oid}").upstream == "public.late"
    assert (app.sql("FROM app.late"), app.sql(f"FROM app.late_{oid}")) == ([("mine",)], [(1,)])


@pytest.mark.parametrize("fault", ["cut", pytest.param("kill", marks=pytest.mark.full)])
def test_an_interrupted_first_copy_keeps_its_finished_tables(app, cluster, fault):
    table = "CREATE TABLE {0} (id int PRIMARY KEY, mark text); INSERT INTO {0} VALUES (1, 'marked-{0}.')"
    app.connection = "relayed"
    # The first table fills a group, and the second does not end.
    with relay.Relay([10.5, 600]) as between:
        app.declare("; ".join(map(table.format, "abc")))

        def has_finished_one():
            assert len(between.seen) == 2 and app.status(between.seen[0]).state != "copying", between.seen

        eventually(has_finished_one, 11 + PATIENCE)
        first, second = between.seen
        assert (app.status(second).state, app.source()[0]) == ("copying", "copying")
        version = app.version(first)
        app.upstream.sql(f"INSERT INTO {first} VALUES (2); INSERT INTO {second} VALUES (2)")
        if fault == "kill":
            for gateway in cluster.gateways:
                gateway.restart()
        between.cut()
        app.settle()
        assert (between.seen.count(first), app.written(version, first)) == (1, [2])
        app.drop()


# Values


def test_padding_goes_and_wide_numbers_stay_numbers(app):
    app.text_columns = {"code"}
    notices = app.start("""CREATE TABLE t (code char(5) PRIMARY KEY, wide numeric(65, 30));
        INSERT INTO t VALUES ('ab', 10), ('gone', 0), ('x', 1)""")
    app.change(
        "INSERT INTO t VALUES ('cd', 9); DELETE FROM t WHERE code = 'gone'; UPDATE t SET wide = 0.5 WHERE wide = 1"
    )
    assert app.sql("SELECT code FROM app.t WHERE code IN ('ab', 'cd') ORDER BY wide") == [("cd",), ("ab",)]
    assert app.sql("SELECT DISTINCT typeof(wide) FROM app.t") == [("DECIMAL(38,18)",)]
    app.check_warning(notices, "t", "wide", "18")


def test_types_without_an_equivalent_are_text_with_a_warning(app):
    notices = app.start("""CREATE EXTENSION citext;
        CREATE TABLE t (id int PRIMARY KEY, email citext); INSERT INTO t VALUES (1, 'Ann@x');
        CREATE TABLE plain (id int PRIMARY KEY, name varchar(9), price numeric(9, 2))""")
    assert app.sql("SELECT email, typeof(email) FROM app.t") == [("Ann@x", "VARCHAR")]
    app.check_warning(notices, "t", "email", "text")
    assert not app.status("plain").warnings


def test_a_column_becomes_jsonb(app):
    app.start(PLAIN)
    app.change("ALTER TABLE t ALTER n TYPE jsonb USING jsonb_build_object('n', n)")
    assert app.sql("SELECT n ->> 'n' FROM app.t WHERE id = 7") == [("7",)]


def test_an_enum_keeps_its_order(app):
    app.start("""CREATE TYPE level AS ENUM ('low', 'high'); CREATE TABLE t (id int PRIMARY KEY, urgency level);
        INSERT INTO t VALUES (1, 'high'), (2, 'low')""")
    app.change("ALTER TYPE level ADD VALUE 'medium' BEFORE 'high'", "INSERT INTO t VALUES (3, 'medium')")
    app.change("ALTER TYPE level RENAME VALUE 'low' TO 'none'")
    assert app.sql("SELECT urgency FROM app.t ORDER BY urgency") == [("none",), ("medium",), ("high",)]


def test_rounding_is_announced_and_can_be_avoided(app):
    app.filters = {"t": "id = 1"}
    notices = app.start("CREATE TABLE t (id int PRIMARY KEY, dose numeric); INSERT INTO t VALUES (1, 2), (2, 1.23e-16)")
    app.check_warning(notices, "t", "dose", "12", "text_column")
    assert app.sql("SELECT dose FROM app.t ORDER BY id") == [(Decimal(2),), (Decimal(0),)]
    app.alter("SET (text_column = 't.dose')")
    app.expect("SELECT dose FROM app.t ORDER BY id", [("2",), ("0.000000000000000123",)])


def test_a_text_column_that_is_not_published_is_announced(app):
    notices = app.start("CREATE TABLE t (id int PRIMARY KEY, dose int)", options="text_column = 't.does'")
    app.check_warning(notices, "t", "t.does", "no published column")


def test_a_text_column_that_is_set_later_is_checked(app):
    app.start(PLAIN)
    app.here.notices.clear()
    app.alter("SET (text_column = 'typo.n')")
    app.alter("SET (text_column = 'T.n')")
    assert app.here.notices == ["text_column = 'typo.n' names no published column"]


def test_dropping_a_copy_warns_of_its_source(app):
    app.start(PLAIN)
    app.sql("CREATE TABLE app.mine (n int)")
    app.here.notices.clear()
    app.sql("DROP TABLE app.mine")
    assert app.here.notices == []
    app.sql("DROP TABLE app.t")
    (warning,) = app.here.notices
    assert warning.startswith(f'source "{app.name}" fills table "{app.name}.t", and copies it again')
    app.expect("SELECT count(*) FROM app.t", [(100,)])


def test_a_generated_column_is_announced_until_it_is_published(app):
    notices = app.start(f"{PLAIN}; ALTER TABLE t ADD twice int GENERATED ALWAYS AS (2 * n) STORED")
    app.check_warning(notices, "t", "twice")
    app.change("ALTER PUBLICATION p SET (publish_generated_columns = stored)", "UPDATE t SET n = 9 WHERE id = 1")
    assert app.sql("SELECT twice FROM app.t WHERE id < 3 ORDER BY id") == [(18,), (4,)]
    assert not app.status("t").warnings


@pytest.mark.parametrize("member", ["t", "ONLY t"])
def test_a_parent_without_the_rows_of_its_children_is_announced(app, member):
    child = "CREATE TABLE child (PRIMARY KEY (id)) INHERITS (t); INSERT INTO child VALUES (101, 0)"
    notices = app.start(f"{PLAIN}; {child}", f"FOR TABLE {member}")
    app.check_warning(notices, "t", "child")
    assert app.sql("SELECT count(*) FROM app.t") == [(100,)]


# Harm to others


@pytest.mark.parametrize("timeout", ["idle_session_timeout", "transaction_timeout"])
def test_a_copy_outlasts_the_servers_timeouts_with_two_slots(app, shop, timeout):
    app.connection = "relayed"
    # Each attempt takes longer than the timeout.
    with configured(shop, **{timeout: "1s"}), relay.Relay(itertools.repeat(2)) as between:
        app.upstream.sql(f"SET {timeout} = 0")
        app.start("CREATE TABLE t (id int PRIMARY KEY, mark text); INSERT INTO t VALUES (1, 'marked-t.')")
        assert between.seen == ["t"]
        app.drop()


def test_a_copy_that_is_cut_off_again_and_again_has_two_slots(app):
    app.connection, cuts = "relayed", 0
    with relay.Relay([600] * 3) as between:
        app.declare("CREATE TABLE t (id int PRIMARY KEY, mark text); INSERT INTO t VALUES (1, 'marked-t.')")
        for _ in app.poll():
            app.check_slots()
            if len(between.seen) > cuts:
                between.cut()
                if (cuts := cuts + 1) == 3:
                    break
        assert cuts == 3, app.source()
        app.settle()
        app.sql(f"DROP SOURCE {app.name}")
        eventually(lambda: app.upstream.sql("SELECT 1 / (count(*) = 0)::int FROM pg_replication_slots"), PATIENCE)


def tls(shop, pem):
    pem.chmod(0o600)
    return configured(shop, ssl="on", ssl_cert_file=pem, ssl_key_file=pem)


def test_a_bad_connection_fails_only_its_sources_and_channel_binding_works(shop, certificate, tmp_path):
    url = postgres_url(shop.port)
    connections = {"shop": f"{url}?sslmode=require&channel_binding=require", "bad": f"{url}?no_such_option=1"}
    with tls(shop, certificate), ExitStack() as stack:
        app = stack.enter_context(new_case(small_cluster(stack, tmp_path, connections, port=BASE_PORT + 10), shop))
        app.start(PLAIN)
        assert app.sql("SELECT count(*) FROM app.t") == [(100,)]
        with pytest.raises(psycopg.Error, match="no_such_option"):
            app.here.execute("CREATE SOURCE bad FROM POSTGRES bad (PUBLICATION 'p') INTO SCHEMA bad")


@pytest.mark.parametrize("connection", ["preferring", "requiring"])
def test_a_certificate_of_version_1(app, shop, tmp_path, connection):
    key, request, pem = tmp_path / "key", tmp_path / "request", tmp_path / "pem"
    new = [
        "openssl",
        "req",
        "-newkey",
        "rsa:2048",
        "-nodes",
        "-config",
        "/dev/null",
        "-subj",
        "/CN=old",
        "-keyout",
        key,
    ]
    # From OpenSSL 3.2 on, only this option makes one.
    if "-x509v1" in call("sh", "-c", "openssl req -help 2>&1"):
        signed = call(*new, "-x509v1")
    else:
        request.write_text(call(*new))
        signed = call("openssl", "x509", "-req", "-in", request, "-signkey", key)
    pem.write_text(key.read_text() + signed)
    assert "Version: 1 " in call("openssl", "x509", "-noout", "-text", "-in", pem)
    app.connection = connection
    with tls(shop, pem):
        app.start(PLAIN)
        assert app.upstream.sql("SELECT bool_and(ssl) FROM pg_stat_ssl JOIN pg_stat_replication USING (pid)") == [
            (True,)
        ]
        app.drop()


# What is ordinary stops nothing, or only its table


def test_a_column_is_added_while_a_transaction_is_open(app, shop):
    app.start(PLAIN)
    with open_transaction(shop):
        app.change("ALTER TABLE t ADD tag text", "UPDATE t SET tag = 'new' WHERE id = 1")
        assert app.sql("SELECT id FROM app.t WHERE tag = 'new'") == [(1,)]


EXPIRING = f"""CREATE TABLE t (id int PRIMARY KEY, seen date, n int, body text);
    INSERT INTO t VALUES (1, '2001-01-01', 0, {LARGE}), (2, '2001-01-01', 0, {LARGE}), (3, now(), 0, {LARGE})"""


def start_with_retention(app):
    app.start(EXPIRING)
    app.filters = {"t": "seen > '2002-01-01'"}
    app.sql("ALTER TABLE app.t SET (retention = '30 days')")
    app.expect("SELECT id FROM app.t", [(3,)])


def test_an_expired_row_with_a_large_value_is_updated(app):
    start_with_retention(app)
    app.change("UPDATE t SET n = 1")
    app.change("UPDATE t SET seen = now() WHERE id = 1")
    rows = "SELECT id, n, length(body) FROM app.t WHERE seen > '2002-01-01' ORDER BY id"
    assert app.sql(rows) == [(1, 1, 900 * 32), (3, 1, 900 * 32)]


def test_a_copy_says_what_a_history_may_miss(app):
    app.start("CREATE TABLE t (id int PRIMARY KEY, seen timestamp NOT NULL)")
    app.sql("CREATE MATERIALIZED VIEW app.kept WITH (keep_history) AS SELECT count(*) AS n FROM app.t")
    try:
        app.sql("ALTER TABLE app.t SET (retention = '1 day')")
        app.change("TRUNCATE t")
        (warning,) = app.status("t").warnings
        assert "kept misses rows that are past the retention" in warning
    finally:
        app.sql("DROP MATERIALIZED VIEW app.kept")


def check_that_others_go_on(app):
    app.upstream.sql("INSERT INTO healthy VALUES (1)")
    app.settle(t="stale")
    assert app.sql("FROM app.healthy") == [(1,)]


def check_recovery(app, cluster):
    app.settle()
    app.wait_for("running")
    assert (app.status("t").cause, app.source()[1]) == (None, None)
    eventually(lambda: cluster.expect_metric(f'raftduck_source_failing{{source="{app.name}"}} 0'), PATIENCE)


@pytest.mark.parametrize(("kind", "value"), [("numeric", "'NaN'"), ("numeric", "1e27"), ("int[]", "'{{1,2},{3,4}}'")])
def test_a_value_that_does_not_fit_stops_only_its_table(app, cluster, kind, value):
    app.start(f"{HEALTHY}; CREATE TABLE t (id int PRIMARY KEY, v {kind}); INSERT INTO t VALUES (1)")
    app.upstream.sql(f"INSERT INTO t VALUES (2, {value}), (3, NULL)")
    cluster.expect_trouble(app.name, "t", "text_column")
    check_that_others_go_on(app)
    assert app.sql("SELECT id FROM app.t") == [(1,)]
    app.alter("SET (text_column = 't.v')")
    app.text_columns = {"v"}
    check_recovery(app, cluster)


def test_a_row_that_is_too_large_stops_only_its_table_until_it_is_gone(app, cluster):
    app.start(f"{HEALTHY}; CREATE TABLE t (id int PRIMARY KEY, body text)")
    app.upstream.sql(f"INSERT INTO t VALUES (1, {LARGE.replace('900', '90000')}), (2, 'small')")
    cluster.expect_trouble(app.name, "t", "MiB")
    check_that_others_go_on(app)
    # No statement here tells the source to try again.
    app.upstream.sql("UPDATE t SET body = 'short' WHERE id = 1")
    check_recovery(app, cluster)


def test_a_first_copy_goes_on_beside_a_table_that_does_not_fit(app):
    app.declare(f"""CREATE TABLE t (id int PRIMARY KEY, n numeric(9, 2)); INSERT INTO t VALUES (1, 'NaN');
        {HEALTHY}; INSERT INTO healthy VALUES (1)""")
    app.expect("FROM app.healthy", [(1,)])
    app.wait_for("retrying")
    assert app.status("t").state in ("copying", "stale") and "NaN" in app.status("t").cause
    app.upstream.sql("UPDATE t SET n = 1")
    app.alter("RESUME")
    app.settle()


def test_a_table_without_a_grant_stops_only_itself(app, cluster):
    app.connection = "reader"
    app.start(f"{HEALTHY}; {PLAIN}; GRANT SELECT ON healthy, t TO reader")
    app.upstream.sql(f"REVOKE SELECT ON t FROM reader; {REWRITE}; CREATE TABLE late AS SELECT 1 AS id")
    app.expect(f"SELECT count(cause) FROM raftduck_sources.mirrors WHERE source = '{app.name}'", [(2,)])
    app.wait_for("retrying")
    app.upstream.sql("INSERT INTO healthy VALUES (1)")
    app.expect("FROM app.healthy", [(1,)])
    assert app.status("late").state in ("copying", "stale") and "GRANT" in app.status("late").cause.upper()
    app.upstream.sql("GRANT SELECT ON late TO reader")
    app.alter("RESUME")
    app.settle(t="stale")
    cluster.expect_trouble(app.name, "t", "permission denied")
    app.upstream.sql("GRANT SELECT ON t TO reader")
    app.alter("RESUME")
    check_recovery(app, cluster)


def test_a_locked_table_stops_only_itself(app, cluster, shop):
    app.start(f"{HEALTHY}; {PLAIN}")
    with shop.connect() as holder:
        with app.paused():
            app.upstream.sql(REWRITE)
            holder.execute("BEGIN; LOCK TABLE t")
        # The judge cannot be asked, since `pg_publication_tables` waits for the lock.
        app.upstream.sql("INSERT INTO healthy VALUES (1)")
        app.expect("FROM app.healthy", [(1,)])
        app.expect(f"SELECT progress LIKE 'waiting%' FROM raftduck.sources WHERE source = '{app.name}'", [(True,)])
        assert app.status("t").state == "stale"
        app.upstream.sql("INSERT INTO healthy VALUES (2)")
        app.expect("SELECT count(*) FROM app.healthy", [(2,)])
        assert app.status("healthy").state == "current"
        app.check_slots()
    app.alter("RESUME")
    check_recovery(app, cluster)


@pytest.mark.full
def test_a_copy_that_is_locked_here_stops_only_itself(app, cluster):
    app.start(f"{HEALTHY}; {PLAIN}")
    with Session(cluster.server.url()) as other:
        other.sql(f"BEGIN; LOCK TABLE {app.name}.t")
        app.upstream.sql("UPDATE t SET n = 0 WHERE id = 1; INSERT INTO healthy VALUES (1)")
        app.expect("FROM app.healthy", [(1,)])
        assert app.status("t").state == "stale"
    app.settle()


@pytest.mark.full
def test_a_change_of_100_mb_stops_only_its_table(app, cluster):
    app.start(f"{HEALTHY}; CREATE TABLE t (id int PRIMARY KEY, body text)")
    app.upstream.sql("INSERT INTO t VALUES (1, repeat('x', 101000000))")
    cluster.expect_trouble(app.name, "t", "MiB")
    check_that_others_go_on(app)
    app.upstream.sql("DELETE FROM t")
    app.alter("RESUME")
    check_recovery(app, cluster)


@pytest.mark.full
def test_a_time_without_the_publication_is_a_gap_before_postgresql_18(cluster, tmp_path):
    with Postgres(tmp_path, version=13, flags=FAST) as old, new_case(cluster, old) as app:
        app.connection = "old"
        app.start(PLAIN)
        with app.paused():
            for sql in "DROP PUBLICATION p", "DELETE FROM t WHERE id = 1", "CREATE PUBLICATION p FOR ALL TABLES":
                app.upstream.sql(sql)
        cluster.expect_failure(app.name, "does not exist", "RESYNC")
        app.alter("RESYNC")
        app.settle()


def test_a_repair_that_may_not_delete_doubles_no_rows(app, cluster):
    keyless = f"{PLAIN.replace(' PRIMARY KEY', '')}; ALTER TABLE t REPLICA IDENTITY FULL"
    app.declare(keyless, "FOR TABLE t WITH (publish = 'insert, update, delete')")
    app.settle(t="partial")
    app.upstream.sql("ALTER TABLE t ADD done bool DEFAULT false")
    cluster.expect_trouble(app.name, "t", "publish all changes")
    assert app.sql("SELECT count(*) FROM app.t") == [(100,)]
    app.change("ALTER PUBLICATION p SET (publish = 'insert, update, delete, truncate')")


def test_a_repair_keeps_the_rows_of_a_log_that_only_publishes_inserts(app):
    app.declare("CREATE TABLE t (id int); INSERT INTO t VALUES (1)", "FOR TABLE t WITH (publish = 'insert')")
    app.settle(t="partial")
    app.upstream.sql("TRUNCATE t; INSERT INTO t VALUES (2)")
    app.settle(t="partial")
    assert app.sql("FROM app.t ORDER BY ALL") == [(1,), (2,)]


def test_a_publication_without_deletes_is_partial(app):
    notices = app.declare(PLAIN, "FOR TABLE t WITH (publish = 'insert, update')")
    app.settle(t="partial")
    app.check_warning(notices, "t", "publi")
    app.upstream.sql("DELETE FROM t WHERE id = 1; UPDATE t SET n = 0 WHERE id = 2; INSERT INTO t VALUES (101, 0)")
    app.upstream.sql(REWRITE)
    app.settle(t="partial")
    assert app.sql("FROM app.t WHERE id IN (1, 2, 7, 101) ORDER BY id") == [(1, 1), (2, 0), (7, -7), (101, 0)]
    app.change("ALTER PUBLICATION p SET (publish = 'insert, update, delete, truncate')")
    assert not app.status("t").warnings


# Verify


def test_verify_finds_and_repairs_what_differs(app, cluster):
    app.start(f"{HEALTHY}; {PLAIN}; INSERT INTO t SELECT id, id FROM generate_series(101, 5000) id")
    assert "healthy" in check_verify(cluster, app, 0)
    assert app.verifications() == {"healthy": (0, 0, 0, 0), "t": (5000, 0, 0, 0)}

    app.sql(
        "UPDATE app.t SET n = 0 WHERE id = 1234; DELETE FROM app.t WHERE id = 4321; INSERT INTO app.t VALUES (7777, 0)"
    )
    version, end = app.version(), app.end_of_wal()
    check_verify(cluster, app, 1)
    assert app.verifications() == {"healthy": (0, 0, 0, 0), "t": (5000, 1, 1, 1)}
    result = f"FROM raftduck_sources.verifications WHERE source = '{app.name}' AND name = 't'"
    ((examples, position, repairs),) = app.sql(f"SELECT examples, position, repairs {result}")
    assert len(examples) == 3 and all(key in str(examples) for key in ("1234", "4321", "7777"))
    assert lsn(position) >= end and not repairs
    app.settle(t="differs")
    assert app.written(version) == []

    check_verify(cluster, app, 0, "--repair")
    assert app.difference(app.published()["public.t"], "t") is None
    app.settle()
    assert app.written(version) == [1234, 4321, 7777]
    check_verify(cluster, app, 0)
    assert app.verifications()["t"] == (5000, 0, 0, 0)


def test_verify_counts_the_equal_rows_of_a_keyless_table(app, cluster):
    app.start("""CREATE TABLE t (id int, n int); ALTER TABLE t REPLICA IDENTITY FULL;
        INSERT INTO t SELECT id, nullif(id, 1) FROM generate_series(1, 5) id, generate_series(1, 4)""")
    # Two equal rows must not cancel each other out.
    app.sql("DELETE FROM app.t WHERE id = 1; INSERT INTO app.t VALUES (1, NULL), (1, NULL), (2, 2), (2, 2)")
    version = app.version()
    check_verify(cluster, app, 1)
    assert app.verifications() == {"t": (20, 2, 2, 0)}
    app.alter("VERIFY REPAIR")
    app.expect("SELECT DISTINCT count(*) FROM app.t GROUP BY id", [(4,)])
    app.settle()
    assert app.written(version) == [1, 2]


def test_verify_knows_all_types(app, cluster):
    odd = r"""('ab', 1.23e-16, 1.0 / 3, 'NaN', 0.1, '-infinity', '10.0.0.1/8', '[1,5)', '{"b": 1,  "a": 1.10}',
            '-1 mon 1 s'),
        ('', 1e20, -1e19, '-0', 1e30, '0044-03-15 BC', '::1', 'empty', 'null', '25 hours')"""
    app.declare(f"""{KINDS}; INSERT INTO kinds VALUES (1, {VALUES}), (2, {VALUES}); INSERT INTO kinds VALUES (3);
        CREATE TABLE keyless AS SELECT * FROM kinds; ALTER TABLE keyless REPLICA IDENTITY FULL;
        CREATE TABLE odd (a char(5), b numeric, c numeric(65, 30), d float, e real, f timestamp, g inet, h int4range,
            i json, j interval, id serial PRIMARY KEY); INSERT INTO odd VALUES {odd}""")
    # Not all of its values have an equal in Python.
    app.filters = {"odd": "false"}
    app.settle()
    app.change(f"""INSERT INTO kinds VALUES (4, {VALUES}); INSERT INTO keyless SELECT * FROM kinds;
        INSERT INTO odd VALUES {odd}""")
    check_verify(cluster, app, 0)
    assert app.verifications() == {"kinds": (4, 0, 0, 0), "keyless": (7, 0, 0, 0), "odd": (4, 0, 0, 0)}

    # Each row lacks the value of another column.
    columns = [*"abcdefghijklmn", '"O o"']
    app.change(f"INSERT INTO kinds SELECT id, {VALUES} FROM generate_series(10, {9 + len(columns)}) id")
    cleared = [f"{name} = CASE WHEN id <> {number} THEN {name} END" for number, name in enumerate(columns, 10)]
    app.sql(f"UPDATE app.kinds SET {', '.join(cleared)}")
    check_verify(cluster, app, 1)
    assert app.verifications()["kinds"] == (4 + len(columns), 0, 0, len(columns))


def test_verify_applies_filters_and_column_lists(app, cluster):
    app.start(f"{PLAIN}; ALTER TABLE t ADD secret text DEFAULT 'x'", "FOR TABLE t (id, n) WHERE (id > 90)")
    check_verify(cluster, app, 0)
    assert app.verifications() == {"t": (10, 0, 0, 0)}


def test_verify_finds_nothing_while_the_upstream_is_written(app, cluster, shop):
    call(PROGRAMS / "pgbench", "--initialize", "--init-steps=dtGp", shop.server.url())
    app.text_columns = {"filler"}
    app.start("DELETE FROM pgbench_accounts WHERE aid > 20000")
    histories = set()
    with pgbench(shop):
        app.expect("SELECT count(*) > 0 FROM app.pgbench_history", [(True,)])
        for _ in range(3):
            check_verify(cluster, app, 0)
            results = app.verifications()
            assert len(results) == 4 and all(counts[1:] == (0, 0, 0) for counts in results.values()), results
            histories.add(results["pgbench_history"][0])
    assert len(histories) == 3


def test_verify_runs_on_a_schedule(app):
    app.start(PLAIN, options="verify_interval = '1s'")
    result = f"FROM raftduck_sources.verifications WHERE source = '{app.name}'"
    app.expect(f"SELECT row_count, changed, verified_at IS NOT NULL {result}", [(100, 0, True)])
    app.sql("UPDATE app.t SET n = 0 WHERE id = 5")
    app.expect(f"SELECT changed {result}", [(1,)])
    assert (app.status("t").state, app.sql("SELECT n FROM app.t WHERE id = 5")) == ("differs", [(0,)])
    app.upstream.sql("UPDATE t SET n = 6 WHERE id = 5")
    app.expect(f"SELECT changed {result}", [(0,)])
    app.settle()
    with pytest.raises(psycopg.Error, match="verify_interval"):
        app.alter("SET (verify_interval = 'often')")


def test_verify_expects_no_expired_rows(app, cluster):
    start_with_retention(app)
    check_verify(cluster, app, 0)
    app.sql("UPDATE app.t SET n = 5")
    version = app.version()
    check_verify(cluster, app, 1)
    assert app.verifications()["t"][1:] == (0, 0, 1)
    check_verify(cluster, app, 0, "--repair")
    assert (app.sql("SELECT id, n FROM app.t"), app.written(version)) == ([(3, 0)], [3])


@pytest.mark.full
def test_a_repair_of_more_rows_than_the_first_sketch_lists(app):
    app.start(PLAIN.replace("100", "300000"))
    version = app.version()
    app.change("ALTER TABLE t ALTER n TYPE int USING CASE id % 5 WHEN 0 THEN -n ELSE n END")
    assert app.written(version) == list(range(5, 300001, 5))
