"""Sources from files."""

import gzip
import itertools
import os

import psycopg
import pyarrow
import pytest
from pyarrow import fs, parquet

import servers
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
