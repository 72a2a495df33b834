"""Superset finds a table, and gets the data of a chart by month."""

import json
from pathlib import Path

import pytest

from program_clients import PROGRAMS, output, run_psql
from scenario import TOOLS, Server

JANUARY_MS, FEBRUARY_MS = 1704067200000, 1706745600000


@pytest.mark.full
def test_superset_gets_the_data_of_a_chart(server: Server, tmp_path: Path) -> None:
    run_psql(server, "CREATE SCHEMA charts; CREATE TABLE charts.sales (sold timestamp, amount numeric(12,2))")
    rows = "('2024-01-02', 1), ('2024-01-20', 2), ('2024-02-01', 4), ('2024-03-01', 8)"
    run_psql(server, f"INSERT INTO charts.sales VALUES {rows}")
    config = tmp_path / "config.py"
    config.write_text("SECRET_KEY = 'only for this test'\nWTF_CSRF_ENABLED = TALISMAN_ENABLED = False\n")
    environment = server.environment() | {"SUPERSET_HOME": str(tmp_path), "SUPERSET_CONFIG_PATH": str(config)}
    printed = output([TOOLS / "superset/bin/python", PROGRAMS / "superset_chart.py", server.url()], environment)
    bars = {row["sold"]: row["sum"] for row in json.loads(printed.splitlines()[-1])}
    assert bars == {JANUARY_MS: 3, FEBRUARY_MS: 4}
