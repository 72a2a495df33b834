"""The cluster that `run` has started, and the table of what each client did."""

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import psycopg
import pytest

from program_clients import output
from reference import postgresql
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


@pytest.fixture(scope="session")
def reference(base_port: int, token: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with postgresql(Server(base_port + 300, token), tmp_path_factory.mktemp("postgresql")) as server:
        yield server


@pytest.fixture(params=["reference", "server"], ids=["postgresql", "raftduck"])
def either(request: pytest.FixtureRequest) -> Server:
    """Runs a test on PostgreSQL, and then on Raftduck."""
    return request.getfixturevalue(request.param)


@pytest.fixture
def connect(either: Server) -> Iterator[Callable[[], psycopg.Connection]]:
    """Opens connections like `postgres`, to a schema of the test's own."""
    schema = f"test_{os.urandom(4).hex()}"
    options = {"autocommit": True, "cursor_factory": psycopg.RawCursor, "options": f"-c search_path={schema}"}
    with psycopg.connect(either.url(), **options) as owner:
        owner.execute(f"CREATE SCHEMA {schema}")
        with ExitStack() as stack:
            yield lambda: stack.enter_context(psycopg.connect(either.url(), **options))
        owner.execute(f"DROP SCHEMA {schema} CASCADE")


@pytest.fixture
def run(either: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., str]:
    """Runs a tool in a folder that is also its home, with further variables."""
    monkeypatch.chdir(tmp_path)
    environment = either.environment() | {"HOME": str(tmp_path), "DO_NOT_TRACK": "1"}
    return lambda *command, **variables: output(list(command), environment | variables)


@pytest.fixture
def results() -> dict[str, dict[str, bool]]:
    return RESULTS


def pytest_terminal_summary(terminalreporter: Any) -> None:
    words = {True: "yes", False: "NO", None: "–"}
    rows = [[name, *(words[steps.get(step)] for step in EXPECTED)] for name, steps in RESULTS.items()]
    if rows:
        for row in [["client", *EXPECTED], ["---"] * (1 + len(EXPECTED)), *rows]:
            terminalreporter.write_line(f"| {' | '.join(row)} |")
