"""The cluster that `run` has started, and the table of what each client did."""

import os
from collections.abc import Iterator
from typing import Any

import psycopg
import pytest

from scenario import EXPECTED, Server

RESULTS: dict[str, dict[str, bool]] = {}


@pytest.fixture(scope="session")
def base_port() -> int:
    return int(os.environ["DRIVERS_BASE_PORT"])


@pytest.fixture(scope="session")
def token() -> str:
    return os.environ["DRIVERS_TOKEN"]


@pytest.fixture(scope="session")
def server(base_port: int, token: str) -> Server:
    return Server(base_port + 100, token)


@pytest.fixture(scope="module")
def postgres(server: Server) -> Iterator[psycopg.Connection]:
    """A connection that sends statements as they are written, with $1 for parameters."""
    with psycopg.connect(server.url(), autocommit=True, cursor_factory=psycopg.RawCursor) as connection:
        yield connection


@pytest.fixture
def results() -> dict[str, dict[str, bool]]:
    return RESULTS


def pytest_terminal_summary(terminalreporter: Any) -> None:
    words = {True: "yes", False: "NO", None: "–"}
    rows = [[name, *(words[steps.get(step)] for step in EXPECTED)] for name, steps in RESULTS.items()]
    if rows:
        for row in [["client", *EXPECTED], ["---"] * (1 + len(EXPECTED)), *rows]:
            terminalreporter.write_line(f"| {' | '.join(row)} |")
