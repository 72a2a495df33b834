"""A benchmark beside PostgreSQL, which runs only if it is named: `cargo xtask drivers --short -- -s bench.py`."""

from program_clients import PROGRAMS, output
from scenario import TOOLS


def test_speed(either, request):
    figures = output(["java", "-cp", TOOLS / "jdbc/postgresql.jar", PROGRAMS / "Speed.java"], either.environment())
    print(f"\n{request.node.callspec.id}\n{figures}")
    assert len(figures.splitlines()) == 4
