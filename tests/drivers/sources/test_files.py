"""Sources from files."""

import gzip
import itertools
import os
from urllib.parse import parse_qs, urlsplit

import psycopg
import pyarrow
import pytest
from pyarrow import fs, parquet

import servers
import stand_ins
from servers import MINIO, SECRET, eventually


def test_each_file_once_and_whole(cluster, tmp_path):
    def put(name, content):
        # It appears at once, and is older than the files that were loaded before it.
        (tmp_path / "new").write_bytes(content)
        os.utime(tmp_path / "new", (0, 10_000 - len(content)))
        os.renames(tmp_path / "new", tmp_path / "in" / name)

    put("z.csv", "\ufeffn;word\r\n1;é\r\n".encode())
    cluster.sql(
        "CREATE TABLE t (n int, word text); CREATE SOURCE s FROM FILES 'disk/in/**' INTO t WITH (poll_interval '1s')"
    )
    cluster.expect("FROM t", [(1, "é")])
    put("unfinished.csv.part", b"n\n9\n")
    put("a/it's [2].json.gz", gzip.compress(b'{"n": 2}'))
    put("_SUCCESS", b"{}")
    cluster.expect("SELECT list(n ORDER BY n) FROM t", [([1, 2],)])
    put("bad.csv", b"n,word\n3,a\nfour,b\n")
    cluster.expect_failure("s", "bad.csv", "four")
    assert cluster.sql("SELECT count(*) FROM t") == [(2,)]
    cluster.sql("ALTER SOURCE s SET (on_error = 'skip'); ALTER SOURCE s RESUME")
    cluster.expect("SELECT place FROM raftduck_sources.errors", [("in/bad.csv",)])
    put("bad.csv", b"n,word\n3,a\n4,b\n")
    cluster.expect("SELECT list(n ORDER BY n) FROM t", [([1, 2, 3, 4],)])
    put("wide.csv", b"n,more\n5,a\n")
    cluster.expect("SELECT count(*) FROM raftduck_sources.errors", [(2,)])
    cluster.sql("ALTER TABLE t ADD more text; ALTER SOURCE s RESYNC")
    cluster.expect("SELECT list(n ORDER BY n) FROM t", [([1, 2, 3, 4, 5],)])


def test_dropping_a_target_warns_of_its_source(cluster, tmp_path):
    (tmp_path / "in").mkdir()
    cluster.sql("CREATE SCHEMA a; CREATE TABLE a.t (n int); CREATE TABLE t (n int)")
    cluster.sql("CREATE SOURCE s FROM FILES 'disk/in/' INTO a.t")
    warnings = []
    with cluster.connect() as connection:
        connection.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
        for statement, count in [
            ("DROP TABLE t", 0),
            ("BEGIN; DROP TABLE a.t; ROLLBACK", 1),
            ("DROP SCHEMA a CASCADE", 1),
        ]:
            warnings.clear()
            connection.execute(statement)
            assert sum('source "s" fills table "a.t"' in text for text in warnings) == count, warnings


def test_replaced_and_empty_files_and_lake_tables(cluster, tmp_path):
    times = itertools.count(1)

    def put(name, content):
        (tmp_path / "new").write_bytes(content)
        os.utime(tmp_path / "new", (0, next(times)))
        os.renames(tmp_path / "new", tmp_path / name)

    put("in/a.csv", b"n\n1\n")
    put("in/old.csv", b"n\n2\n")
    put("in/empty.csv.gz", gzip.compress(b""))
    cluster.sql("CREATE TABLE t (n int); CREATE SOURCE s FROM FILES 'disk/in/' INTO t WITH (poll_interval '1s')")
    cluster.expect("SELECT count(*), sum(row_count) FROM raftduck_sources.files", [(3, 2)])
    # A copy changes nothing, also of a file that a release without checksums has loaded.
    cluster.sql("ALTER SOURCE s PAUSE")
    cluster.sql("DELETE FROM raftduck_sources.checksums WHERE path = 'in/old.csv'")
    cluster.sql("ALTER SOURCE s RESUME")
    put("in/a.csv", b"n\n1\n")
    put("in/old.csv", b"n\n2\n")
    put("in/b.csv", b"n\n3\n")
    cluster.expect("SELECT list(n ORDER BY n) FROM t", [([1, 2, 3],)])
    put("in/old.csv", b"n\n4\n")
    cluster.expect_failure("s", "old.csv", "changed after it was loaded")
    cluster.sql("ALTER SOURCE s RESYNC")
    cluster.expect("SELECT list(n ORDER BY n) FROM t", [([1, 2, 3, 4],)])
    cluster.sql("ALTER SOURCE s SET (on_error = 'skip')")
    put("in/b.csv", b"n\n5\n")
    cluster.expect("SELECT place FROM raftduck_sources.errors", [("in/b.csv",)])
    cluster.sql("ALTER SOURCE s RESYNC")
    cluster.expect("SELECT list(n ORDER BY n) FROM t", [([1, 2, 3, 4, 5],)])

    logs = {"Delta": "_delta_log/0.json", "Hudi": ".hoodie/hoodie.properties", "Iceberg": "metadata/0-a.metadata.json"}
    for name, log in logs.items():
        put(f"in/{name}/{log}", b"{}")
        put(f"in/{name}/data/part.csv", b"n\n6\n")
        for path in f"disk/in/{name}", f"disk/in/{name}/data/", f"disk/*/{name}/**/*.csv":
            for statement in f"COPY t FROM '{path}'", f"CREATE SOURCE other FROM FILES '{path}' INTO t":
                with pytest.raises(psycopg.Error, match=f"is a table of {name}"):
                    cluster.sql(statement)
    cluster.expect_failure("s", "is a table of")
    cluster.sql("COPY t FROM 'disk/in/Delta/data/part.csv'; COPY t FROM 'disk/in/*.gz'")
    assert cluster.sql("SELECT list(n ORDER BY n) FROM t") == [([1, 2, 3, 4, 5, 6],)]
    cluster.sql("DROP SOURCE s")
    assert cluster.sql("FROM raftduck_sources.checksums") == []


def test_objects_that_cannot_be_read(cluster):
    errors = {"archived": (403, "InvalidObjectState"), "removed": (404, "NoSuchKey"), "secret": (403, "AccessDenied")}
    names = ["archived", "fine", "removed"]

    def respond(request):
        url = urlsplit(request.path)
        if "list-type" in url.query:
            entry = (
                "<Contents><Key>in/{}</Key><Size>4</Size><LastModified>2024-01-01T00:00:00Z</LastModified></Contents>"
            )
            listed = names if parse_qs(url.query).get("prefix") == ["in/"] else []
            return 200, f"<ListBucketResult>{''.join(map(entry.format, listed))}</ListBucketResult>".encode()
        status, code = errors.get(url.path.removeprefix("/lake/in/"), (200, None))
        if not code or (request.command, code) == ("HEAD", "InvalidObjectState"):
            return 200, b"n\n1\n"
        return status, f"<Error><Code>{code}</Code><Message>no</Message></Error>".encode()

    with stand_ins.http(MINIO, respond):
        cluster.sql("CREATE TABLE t (n int); CREATE SOURCE s FROM FILES 'lake/in/' INTO t WITH (poll_interval '1s')")
        cluster.expect_failure("s", "in/archived", "restore it")
        cluster.sql("ALTER SOURCE s SET (on_error = 'skip'); ALTER SOURCE s RESUME")
        cluster.expect("SELECT place FROM raftduck_sources.errors ORDER BY 1", [("in/archived",), ("in/removed",)])
        del errors["archived"]
        cluster.sql("ALTER SOURCE s RESYNC")
        cluster.expect("SELECT count(*) FROM t", [(2,)])
        # Wrong credentials would skip every file.
        names.append("secret")
        cluster.expect_failure("s", "AccessDenied")


def test_only_an_admin_without_limits_has_a_say(new_cluster, tmp_path):
    tokens = {"token-of-a-writer": "write", "token-of-a-limited-admin": "admin tables=t,raftduck_sources.*"}
    (tmp_path / "tokens").write_text(
        "".join(f"{token} {rights}\n" for token, rights in (tokens | {SECRET: "admin"}).items())
    )
    cluster = new_cluster(f"--token-file={tmp_path}/tokens")
    cluster.command("sql", "CREATE TABLE t (n int); CREATE SOURCE s FROM FILES 'disk/in/' INTO t")
    statements = [
        "CREATE SOURCE other FROM FILES 'disk/' INTO t",
        "DROP SOURCE s",
        "UPDATE raftduck_sources.tasks SET state = 'paused'",
        "INSERT INTO raftduck_sources.files (path) VALUES ('in/a.csv')",
        "DROP SCHEMA raftduck_sources CASCADE",
        "ALTER TABLE raftduck_sources.tasks RENAME TO mine",
    ]
    for token, statement in itertools.product(tokens, statements):
        connection = psycopg.connect(cluster.server.url(), password=token, autocommit=True)
        with connection, pytest.raises(psycopg.errors.InsufficientPrivilege):
            connection.execute(statement)


@pytest.mark.full
def test_a_bucket_through_faults(cluster, restore, tmp_path):
    options = {"endpoint_override": f"http://127.0.0.1:{MINIO}", "region": "us-east-1", "allow_bucket_creation": True}
    numbers = itertools.count(step=10_000)

    def more():
        for first in itertools.islice(numbers, 5):
            rows, path = pyarrow.table({"n": range(first, first + 10_000)}), f"lake/in/{first}.parquet"
            eventually(lambda rows=rows, path=path: parquet.write_table(rows, path, filesystem=bucket))

    with servers.minio(tmp_path) as server, pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        bucket = fs.S3FileSystem(access_key="admin", secret_key=SECRET, **options)
        eventually(lambda: bucket.create_dir("lake"))
        cluster.sql("CREATE TABLE t (n int); CREATE SOURCE s FROM FILES 'lake/in/' INTO t WITH (poll_interval '1s')")
        for process in [*cluster.workers, server, *cluster.gateways]:
            more()
            process.restart()
        cluster.command("backup", "create", "--to=disk/backups")
        cluster.freeze_holder("s", more)
        more()
        counts = "SELECT count(*), count(DISTINCT n) FROM t", [(next(numbers),) * 2]
        cluster.expect(*counts)
        restore(cluster).expect(*counts)
