"""SQLMesh plans its example project, changes a model in another environment, and promotes that."""

import json

import pytest

from program_clients import run_psql
from scenario import TOOLS


@pytest.mark.full
def test_sqlmesh(either, run, tmp_path):
    def sqlmesh(*arguments):
        run(TOOLS / "sqlmesh/bin/sqlmesh", *arguments, SQLMESH__DISABLE_ANONYMIZED_ANALYTICS="true")

    sqlmesh("init", "postgres")
    login = {"host": "127.0.0.1", "port": either.port, "user": "admin", "password": either.token}
    gateways = {"own": {"connection": login | {"type": "postgres", "database": "raftduck"}}}
    (tmp_path / "config.yaml").write_text(json.dumps({"gateways": gateways, "model_defaults": {"dialect": "postgres"}}))
    for name, kind in ("keyed", "INCREMENTAL_BY_UNIQUE_KEY"), ("versioned", "SCD_TYPE_2_BY_TIME"):
        query = "SELECT id, event_date::timestamp AS updated_at FROM sqlmesh_example.incremental_model"
        (tmp_path / f"models/{name}.sql").write_text(f"MODEL (name mesh.{name}, kind {kind} (unique_key id)); {query}")
    plan = ["plan", "--auto-apply", "--no-prompts"]
    sqlmesh(*plan)
    model = tmp_path / "models/incremental_model.sql"
    model.write_text(model.read_text().replace("item_id,", "item_id, id * 2 AS twice,"))
    sqlmesh(*plan, "dev")
    sqlmesh(*plan)
    sqlmesh(*plan, "--restate-model", "sqlmesh_example.incremental_model")
    sqlmesh("invalidate", "dev")
    sqlmesh("run")
    joined = "sqlmesh_example.incremental_model JOIN mesh.keyed USING (id) JOIN mesh.versioned USING (id)"
    assert run_psql(either, f"SELECT count(*), sum(twice) FROM {joined}") == "7|56"
    assert run_psql(either, "\\dn *__dev") == ""
