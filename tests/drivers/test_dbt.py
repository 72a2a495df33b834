"""dbt builds a project, and again after its source has changed. It also passes its own tests for adapters."""

import shutil
from pathlib import Path

import pytest

from program_clients import PROGRAMS, output, run_psql
from scenario import HERE, TOOLS, Server


@pytest.mark.full
def test_dbt_runs_twice(server: Server, tmp_path: Path) -> None:
    project = shutil.copytree(HERE / "dbt", tmp_path / "dbt")

    def run() -> list[str]:
        command = [TOOLS / "dbt/bin/dbt", "run", "--project-dir", project, "--profiles-dir", project]
        output(command, server.environment() | {"DO_NOT_TRACK": "1"})
        return run_psql(server, "SELECT * FROM shop.total; SELECT * FROM shop.history ORDER BY id").split()

    run_psql(server, "CREATE SCHEMA landing; CREATE TABLE landing.orders (id integer, amount numeric(12,2))")
    run_psql(server, "INSERT INTO landing.orders VALUES (1, 10), (2, 0), (3, 30)")
    assert run() == ["2|40.00", "1|10.00", "3|30.00"]
    run_psql(server, "UPDATE landing.orders SET amount = amount * 2; INSERT INTO landing.orders VALUES (4, 5)")
    assert run() == ["3|85.00", "1|10.00", "3|60.00", "4|5.00"]
    relations = run_psql(server, "\\dtv shop.*").split()
    assert relations == ["shop|history|table|admin", "shop|paid|view|admin", "shop|total|table|admin"]


@pytest.mark.full
def test_adapter_suite(either, reference, run, tmp_path):
    # The suite expects this user to own its tables.
    run_psql(reference, f"DROP ROLE IF EXISTS root; CREATE USER root SUPERUSER PASSWORD '{reference.token}'")
    options = "" if either == reference else "-c postgres_semantics=on"
    suite = shutil.copy(PROGRAMS / "dbt_suite.py", tmp_path)
    report = run(TOOLS / "dbt/bin/pytest", "--quiet", "--tb=short", suite, PGUSER="root", PGOPTIONS=options)
    assert "\n44 passed" in report
