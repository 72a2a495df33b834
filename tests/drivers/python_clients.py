"""The scenario with Python's clients. Each imports its own package, since `--short` installs only some."""

import asyncio
import io
from collections.abc import Callable
from contextlib import closing
from typing import Any

import pytest

from scenario import COLUMNS, CSV, ENDLESS, MISSING, ROWS, Report, Server, cancelling, list_columns

NAMES = ["id", "name", "price", "seen"]


def dbapi(
    connection: Any,
    table: str,
    *,
    load: Callable[[Any], object],
    cancel: Callable[[Any], object],
    sqlstate: Callable[[Any], str],
    columns: Callable[[Any], list[str]] | None = None,
    marks: tuple[str, str] = ("%s", "%s"),
) -> Report:
    def value(*statement: object) -> object:
        cursor.execute(*statement)
        return cursor.fetchall()[0][0]

    count = f"SELECT count(*) FROM {table}"
    with closing(connection), closing(connection.cursor()) as cursor:
        yield "connect", value("SELECT current_database()")
        cursor.execute(f"CREATE TABLE {table} ({COLUMNS})")
        yield "create", value(count)
        load(cursor)
        connection.commit()
        yield "load", value(count)
        yield "list", ",".join(columns(cursor)) if columns else value(list_columns(table))
        price = f"SELECT price FROM {table} WHERE id = {marks[0]} AND name = {marks[1]}"
        yield "parameters", value(price, (7, "it's 7"))
        with pytest.raises(Exception, match="no_such_table") as error:
            value(MISSING)
        connection.rollback()
        yield "error", f"{sqlstate(error.value)} {value(count)}"
        with pytest.raises(Exception, match="cancel") as error, cancelling(lambda: cancel(cursor)):
            value(ENDLESS)
        connection.rollback()
        yield "cancel", f"{sqlstate(error.value)} {value(count)}"


def psycopg(server: Server, table: str) -> Report:
    import psycopg

    def load(cursor: Any) -> None:
        cursor.executemany(f"INSERT INTO {table} VALUES (%s, %s, %s, %s)", ROWS[:50])
        with cursor.copy(f"COPY {table} FROM STDIN") as copy:
            for row in ROWS[50:]:
                copy.write_row(row)

    connection = psycopg.connect(server.url())
    return dbapi(connection, table, load=load, cancel=lambda _: connection.cancel_safe(), sqlstate=lambda e: e.sqlstate)


def psycopg2(server: Server, table: str) -> Report:
    import psycopg2.extras

    def load(cursor: Any) -> None:
        psycopg2.extras.execute_values(cursor, f"INSERT INTO {table} VALUES %s", ROWS[:50])
        cursor.copy_expert(f"COPY {table} FROM STDIN CSV", io.StringIO("".join(CSV.splitlines(True)[50:])))

    connection = psycopg2.connect(server.url())
    return dbapi(connection, table, load=load, cancel=lambda _: connection.cancel(), sqlstate=lambda e: e.pgcode)


def adbc(server: Server, table: str) -> Report:
    import adbc_driver_postgresql.dbapi
    import pyarrow as pa

    def columns(_: object) -> list[str]:
        catalogs = connection.adbc_get_objects(table_name_filter=table).read_all().to_pylist()
        schemas = [schema for catalog in catalogs for schema in catalog["catalog_db_schemas"]]
        [found] = [found for schema in schemas for found in schema["db_schema_tables"]]
        assert connection.adbc_get_table_schema(table).field("seen").type == pa.timestamp("us")
        return [column["column_name"] for column in found["table_columns"]]

    schema = pa.schema(zip(NAMES, [pa.int32(), pa.string(), pa.decimal128(12, 2), pa.timestamp("us")]))
    rows = pa.table(list(zip(*ROWS)), schema=schema)
    connection = adbc_driver_postgresql.dbapi.connect(server.url())
    return dbapi(
        connection,
        table,
        load=lambda cursor: cursor.adbc_ingest(table, rows, mode="append"),
        cancel=lambda cursor: cursor.adbc_cancel(),
        sqlstate=lambda error: error.sqlstate,
        columns=columns,
        marks=("$1", "$2"),
    )


def odbc(server: Server, table: str) -> Report:
    import pyodbc

    def columns(cursor: Any) -> list[str]:
        assert table in [row.table_name for row in cursor.tables()]
        return [row.column_name for row in cursor.columns(table)]

    login = {"server": "127.0.0.1", "port": server.port, "database": "raftduck", "uid": "admin", "pwd": server.token}
    return dbapi(
        pyodbc.connect(driver="PostgreSQL Unicode", **login),
        table,
        load=lambda cursor: cursor.executemany(f"INSERT INTO {table} VALUES (?, ?, ?, ?)", ROWS),
        cancel=lambda cursor: cursor.cancel(),
        sqlstate=lambda error: error.args[0],
        columns=columns,
        marks=("?", "?"),
    )


def asyncpg(server: Server, table: str) -> Report:
    import asyncpg

    count = f"SELECT count(*) FROM {table}"
    with closing(asyncio.new_event_loop()) as loop:
        run = loop.run_until_complete
        # The pool resets its connection after each call.
        pool = run(asyncpg.create_pool(server.url(), min_size=1, max_size=1, loop=loop))
        yield "connect", run(pool.fetchval("SELECT current_database()"))
        run(pool.execute(f"CREATE TABLE {table} ({COLUMNS})"))
        yield "create", run(pool.fetchval(count))
        run(pool.copy_records_to_table(table, records=ROWS))
        yield "load", run(pool.fetchval(count))
        yield "list", run(pool.fetchval(list_columns(table)))
        price = f"SELECT price FROM {table} WHERE id = ANY($1) AND name = $2"
        yield "parameters", run(pool.fetchval(price, [7, 8], "it's 7"))
        with pytest.raises(asyncpg.PostgresError) as error:
            run(pool.fetch(MISSING))
        yield "error", f"{error.value.sqlstate} {run(pool.fetchval(count))}"
        with pytest.raises(TimeoutError):
            run(pool.fetch(ENDLESS, timeout=3))
        yield "cancel", run(pool.fetchval(count))
        run(pool.close())


def sqlalchemy(server: Server, table: str) -> Report:
    import sqlalchemy as sa

    types = [sa.Integer, sa.Text, sa.Numeric(12, 2), sa.DateTime]
    items = sa.Table(table, sa.MetaData(), *map(sa.Column, NAMES, types))
    count = sa.select(sa.func.count()).select_from(items)
    with sa.create_engine(server.url("postgresql+psycopg"), poolclass=sa.NullPool).connect() as connection:
        yield "connect", connection.scalar(sa.func.current_database().select())
        items.metadata.create_all(connection)
        yield "create", connection.scalar(count)
        connection.execute(items.insert(), [dict(zip(NAMES, row)) for row in ROWS])
        connection.commit()
        yield "load", connection.scalar(count)
        assert table in sa.inspect(connection).get_table_names()
        columns = sa.Table(table, sa.MetaData(), autoload_with=connection).columns
        assert [str(column.type) for column in columns] == ["INTEGER", "TEXT", "NUMERIC(12, 2)", "TIMESTAMP"]
        yield "list", ",".join(columns.keys())
        yield "parameters", connection.scalar(sa.select(items.c.price).filter_by(id=7, name="it's 7"))
        with pytest.raises(sa.exc.DBAPIError) as error:
            connection.execute(sa.text(MISSING))
        connection.rollback()
        yield "error", f"{error.value.orig.sqlstate} {connection.scalar(count)}"
        with pytest.raises(sa.exc.DBAPIError) as error, cancelling(connection.connection.cancel_safe):
            connection.execute(sa.text(ENDLESS))
        connection.rollback()
        yield "cancel", f"{error.value.orig.sqlstate} {connection.scalar(count)}"


def pandas(server: Server, table: str) -> Report:
    import pandas as pd
    import sqlalchemy as sa

    def value(sql: str, *parameters: object) -> object:
        return pd.read_sql_query(sql, engine, params=parameters).iloc[0, 0]

    engine = sa.create_engine(server.url("postgresql+psycopg2"))
    frame = pd.DataFrame(ROWS, columns=NAMES).astype({"price": float}).set_index("id")
    count = f"SELECT count(*) FROM {table}"
    yield "connect", value("SELECT current_database()")
    frame.head(0).to_sql(table, engine)
    yield "create", value(count)
    frame.to_sql(table, engine, if_exists="replace")
    yield "load", value(count)
    yield "list", ",".join(pd.read_sql_table(table, engine).columns)
    yield "parameters", value(f"SELECT price FROM {table} WHERE id = %s AND name = %s", 7, "it's 7")
    with pytest.raises(pd.errors.DatabaseError) as error:
        value(MISSING)
    yield "error", f"{error.value.__cause__.orig.pgcode} {value(count)}"
    engine.dispose()


def polars(server: Server, table: str) -> Report:
    """Reads with connectorx. Writes, and passes parameters, with ADBC."""
    import polars as pl

    def read(sql: str, **options: Any) -> Any:
        return pl.read_database_uri(sql, server.url(), **options)

    frame = pl.DataFrame(ROWS, schema=NAMES, orient="row").cast({"price": pl.Float64})
    rows = f"SELECT * FROM {table} ORDER BY id"
    yield "connect", read("SELECT current_database()::text").item()
    frame.head(0).write_database(table, server.url(), engine="adbc")
    yield "create", len(read(rows))
    frame.write_database(table, server.url(), engine="adbc", if_table_exists="append")
    assert read(rows).rows() == frame.rows()
    yield "load", len(read(rows))
    yield "list", read(list_columns(table)).item()
    price = f"SELECT price FROM {table} WHERE id = $1 AND name = $2"
    yield "parameters", read(price, engine="adbc", execute_options={"parameters": (7, "it's 7")}).item()
    with pytest.raises(Exception, match="no_such_table") as error:
        read(MISSING, engine="adbc")
    yield "error", f"{error.value.sqlstate} {len(read(rows))}"


def pgcli(server: Server, table: str) -> Report:
    """Uses the part of pgcli that is below its prompt, with all that its completion asks for."""
    from pgcli.pgexecute import PGExecute

    client = PGExecute("raftduck", "admin", server.token, "127.0.0.1", server.port)

    def columns(_: object) -> list[str]:
        for ask in (client.views, client.view_columns, client.foreignkeys, client.functions, client.datatypes):
            list(ask())
        assert "raftduck" in client.databases()
        assert set(client.search_path()) <= set(client.schemata())
        assert table in [name for _, name in client.tables()]
        return [column[2] for column in client.table_columns() if column[1] == table]

    return dbapi(
        client.conn,
        table,
        load=lambda cursor: cursor.executemany(f"INSERT INTO {table} VALUES (%s, %s, %s, %s)", ROWS),
        cancel=lambda _: client.conn.cancel_safe(),
        sqlstate=lambda error: error.sqlstate,
        columns=columns,
    )
