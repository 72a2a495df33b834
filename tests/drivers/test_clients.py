"""Each client goes through the steps of the scenario."""

from collections.abc import Callable

import pytest

import program_clients as programs
import python_clients as python
from scenario import EXPECTED, Report, Server

Client = Callable[[Server, str], Report]


def client(name: str, run: Client, short: bool = False, **differences: str | None) -> object:
    """A difference is None if the client has no call for the step, or the bare count if it hides the SQLSTATE."""
    expected = {step: seen for step, seen in (EXPECTED | differences).items() if seen}
    return pytest.param(name, run, expected, id=run.__name__, marks=[] if short else [pytest.mark.full])


CLIENTS = [
    client("psql", programs.psql, short=True),
    client("psycopg", python.psycopg, short=True),
    client("JDBC", programs.jdbc, short=True),
    client("ADBC", python.adbc, short=True),
    client("psycopg2", python.psycopg2),
    client("asyncpg", python.asyncpg, cancel="100"),
    client("SQLAlchemy", python.sqlalchemy),
    client("pandas", python.pandas, cancel=None),
    client("Polars, connectorx", python.polars, cancel=None),
    client("ODBC", python.odbc),
    client("pgcli", python.pgcli),
    client("node-postgres", programs.node),
    client("pgx", programs.pgx),
    client("RPostgreSQL", programs.r, error="100", cancel=None),
    client("postgres_fdw", programs.postgres_fdw, create=None, cancel=None),
]


@pytest.mark.parametrize(("name", "run", "expected"), CLIENTS)
def test_client(server: Server, results: dict, name: str, run: Client, expected: dict[str, str]) -> None:
    table, seen = f"items_{run.__name__}", {}
    try:
        for step, value in run(server, table):
            seen[step] = str(value)
    finally:
        results[name] = {step: seen.get(step) == value for step, value in expected.items()}
    assert seen == expected


@pytest.mark.full
def test_an_orm_gets_the_keys_of_new_rows(server: Server) -> None:
    import sqlalchemy as sa
    from sqlalchemy import orm

    class Account(orm.declarative_base()):
        __tablename__ = "accounts"
        id = sa.Column(sa.Integer, primary_key=True)
        name = sa.Column(sa.String(20))

    engine = sa.create_engine(server.url("postgresql+psycopg"), poolclass=sa.NullPool)
    Account.metadata.create_all(engine)
    with orm.Session(engine) as session:
        accounts = [Account(name="a"), Account(name="b")]
        session.add_all(accounts)
        session.commit()
        accounts[1].name = "c"
        session.commit()
        assert [(account.id, account.name) for account in accounts] == [(1, "a"), (2, "c")]
    assert sa.inspect(engine).get_pk_constraint("accounts")["constrained_columns"] == ["id"]
