"""Tools that load rows, with their default settings."""

import json

import pytest

from program_clients import PROGRAMS, output, run_psql
from scenario import TOOLS

pytestmark = pytest.mark.full


def test_dlt(either, run):
    run(TOOLS / "dlt/bin/python", PROGRAMS / "dlt_pipeline.py", either.url(), RUNTIME__DLTHUB_TELEMETRY="false")
    expected = {"appended": "1223", "replaced": "23", "merged": "123", "upserted": "123", "versioned": "1223"}
    for table, ids in expected.items():
        assert run_psql(either, f"SELECT id FROM dlt.{table} ORDER BY id").split() == list(ids), table
    rows = "SELECT name, at, extra, tag FROM dlt.merged m LEFT JOIN dlt.merged__tags ON _dlt_parent_id = m._dlt_id"
    expected = ["it's 1\\|2024-01-01 10:00:00+00||1", 'new||{"a": [2]}|', 'new||{"a": [3]}|']
    assert run_psql(either, f"{rows} ORDER BY id").splitlines() == expected


def test_singer(either, tmp_path):
    login = {"host": "127.0.0.1", "port": either.port, "user": "admin", "password": either.token}
    (tmp_path / "config").write_text(json.dumps(login | {"database": "raftduck"}))

    def load(version, properties, records):
        messages = [{"type": "SCHEMA", "schema": {"properties": properties}, "key_properties": ["id"]}]
        messages += [{"type": "RECORD", "record": record, "version": version} for record in records]
        messages += [{"type": "ACTIVATE_VERSION", "version": version}]
        lines = "".join(json.dumps(message | {"stream": "users"}) + "\n" for message in messages)
        output([TOOLS / "singer/bin/target-postgres", "--config", tmp_path / "config"], either.environment(), lines)

    fields = {"id": {"type": "integer"}, "name": {"type": ["string", "null"]}, "price": {"type": "number"}}
    load(1, fields, [{"id": 1, "name": "it's", "price": 1.5}, {"id": 2, "name": None}])
    fields |= {"extra": {"type": "object"}, "tags": {"type": "array", "items": {"type": "string"}}}
    load(2, fields, [{"id": 2, "name": "b", "extra": {"a": 1}}, {"id": 3, "tags": ["x"]}])
    rows = "SELECT id, name, price::float, extra->'a', tags, _sdc_deleted_at IS NULL FROM melty.users ORDER BY id"
    assert run_psql(either, rows).split() == ["1|it's|1.5|||f", "2|b||1||t", "3||||{x}|t"]


@pytest.mark.parametrize("option", ["", "tags_as_foreign_keys", "tags_as_jsonb"])
def test_telegraf(either, run, tmp_path, option):
    name, setting = f"cpu{option}", option and f"{option} = true"
    (tmp_path / "config").write_text(f"[[inputs.file]]\nfiles = ['lines']\n[[outputs.postgresql]]\n{setting}")
    for second, more in (1, ""), (2, ',ok=true,note="x"'):
        lines = [f"{name},host={host} load={second}.5,n=1i{more} {second}000000000\n" for host in ("a", second)]
        (tmp_path / "lines").write_text("".join(lines))
        run(TOOLS / "telegraf/telegraf", "--once", "--config", "config")
    host = "tags->>'host'" if option == "tags_as_jsonb" else "host"
    join = f"JOIN {name}_tag USING (tag_id)" if option == "tags_as_foreign_keys" else ""
    rows = run_psql(either, f"SELECT {host}, load, ok FROM {name} {join} ORDER BY time, 1")
    assert rows.split() == ["1|1.5|", "a|1.5|", "2|2.5|t", "a|2.5|t"]


def test_jdbc_sink(either, run):
    run("java", "-Dfile.encoding=UTF-8", "-cp", TOOLS / "sink/*", PROGRAMS / "sink/Sink.java")
    rows = run_psql(either, "SELECT note, count(*), sum(price)::float FROM sunk GROUP BY 1 ORDER BY 1")
    assert rows.split() == ["é|200|2", "|50|462.25"]
