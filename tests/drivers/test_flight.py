"""Flight SQL through ADBC."""

import datetime as dt
import threading
from decimal import Decimal

import pyarrow as pa
import pytest
from adbc_driver_flightsql import dbapi
from pyarrow import flight


@pytest.fixture
def uri(base_port):
    return f"grpc://127.0.0.1:{base_port + 101}"


@pytest.fixture
def cursor(uri, token):
    login = {"username": "anyone", "password": token}
    with dbapi.connect(uri, db_kwargs=login, autocommit=True) as connection, connection.cursor() as cursor:
        yield cursor


def rows(cursor, sql, *parameters):
    cursor.execute(sql, parameters or None)
    return cursor.fetchall()


@pytest.mark.parametrize("header", [None, "Bearer wrong", "Basic YTp3cm9uZw==", "Basic !"])
def test_a_call_needs_a_valid_token_even_after_a_login(uri, token, header):
    client = flight.connect(uri)
    assert client.list_actions(flight.FlightCallOptions(headers=[client.authenticate_basic_token("a", token)]))
    with pytest.raises(flight.FlightUnauthenticatedError):
        client.list_actions(flight.FlightCallOptions(headers=[(b"authorization", header.encode())] if header else []))


@pytest.mark.parametrize(
    "value",
    [
        None,
        True,
        -(2**63),
        0.1 + 0.2,
        float("-inf"),
        Decimal("12345678901234567890.123456789"),
        "it's \\ ü; --",
        b"\x00\xff\\x",
        dt.date(2024, 2, 29),
        dt.time(1, 2, 3, 4),
        dt.datetime.fromisoformat("2024-02-29 01:02:03.000004"),
        dt.datetime.fromisoformat("2024-02-29 01:02:03.000004+02:00"),
        pa.MonthDayNano([1, -2, 3000]),
        ["a, b", "NULL", None, "it's", "\\", '"', " ", ""],
        [[1, None], [], None],
        [["]", "\\'"]],
    ],
    ids=repr,
)
def test_a_parameter_comes_back_unchanged(cursor, value):
    assert rows(cursor, "SELECT ?", value) == [(value,)]


def test_ingest_creates_appends_and_replaces(cursor):
    table = pa.table({"id": range(3000), 'the "kind"': pa.array(["a", None, "c"] * 1000).dictionary_encode()})
    with pytest.raises(dbapi.Error, match="flight_load"):
        cursor.adbc_ingest("flight_load", table, mode="append")
    for mode, total in [("create", 3000), ("append", 6000), ("create_append", 9000), ("replace", 3000)]:
        assert cursor.adbc_ingest("flight_load", table.to_reader(500), mode=mode) == 3000
        assert rows(cursor, "SELECT count(*) FROM flight_load") == [(total,)]
    with pytest.raises(dbapi.Error, match="exists"):
        cursor.adbc_ingest("flight_load", table, mode="create")
    cursor.execute("FROM flight_load ORDER BY id")
    assert cursor.fetch_arrow_table().to_pydict() == table.to_pydict()
    cursor.execute("DROP TABLE flight_load")


def test_a_failed_batch_writes_nothing_and_the_connection_goes_on(cursor):
    cursor.execute("CREATE TEMPORARY TABLE flight_many (n INTEGER NOT NULL)")
    with pytest.raises(dbapi.Error):
        cursor.executemany("INSERT INTO flight_many VALUES (?)", [(1,), (None,)])
    cursor.executemany("INSERT INTO flight_many VALUES (?)", [(2,), (3,)])
    assert cursor.rowcount == 2
    assert rows(cursor, "FROM flight_many WHERE n < ? ORDER BY n", 9) == [(2,), (3,)]


def test_the_catalog_lists_tables_views_and_columns(cursor):
    cursor.execute("CREATE SCHEMA flight; CREATE TABLE flight.t (n INTEGER); CREATE VIEW flight.v AS FROM flight.t")
    connection = cursor.connection
    [database] = connection.adbc_get_objects(db_schema_filter="flight").read_all().to_pylist()
    tables = database["catalog_db_schemas"][0]["db_schema_tables"]
    found = [(t["table_name"], t["table_type"], t["table_columns"][0]["column_name"]) for t in tables]
    assert found == [("t", "TABLE", "n"), ("v", "VIEW", "n")]
    assert connection.adbc_get_table_schema("v", db_schema_filter="flight").types == [pa.int32()]
    assert cursor.adbc_execute_schema("FROM flight.v").types == [pa.int32()]
    assert connection.adbc_get_info()["vendor_name"] == "Raftduck"
    cursor.execute("DROP SCHEMA flight CASCADE")


def test_commit_without_a_transaction_is_an_error(cursor):
    with pytest.raises(dbapi.Error, match="no transaction"):
        cursor.execute("COMMIT")


def test_a_query_is_cancelled(cursor):
    done = threading.Event()

    def cancel():
        while not done.wait(0.5):
            cursor.adbc_cancel()

    thread = threading.Thread(target=cancel)
    thread.start()
    try:
        with pytest.raises((dbapi.Error, OSError), match=r"(?i)cancel"):
            rows(cursor, "SELECT max(hash(i)) FROM range(1000000000000) r(i)")
    finally:
        done.set()
        thread.join()
    with cursor.connection.cursor() as other:
        assert rows(other, "SELECT 1") == [(1,)]


def test_an_ingested_instant_is_found_in_any_time_zone(cursor):
    instant = dt.datetime.fromisoformat("2026-01-01 10:00+01:00")
    cursor.adbc_ingest("flight_instants", pa.table({"t": [instant]}), temporary=True)
    cursor.execute("SET TimeZone = 'Asia/Tokyo'")
    assert rows(cursor, "FROM flight_instants WHERE t = ?", instant) == [(instant,)]


def test_a_statement_that_cannot_be_prepared_is_logged(cursor):
    with pytest.raises(dbapi.Error):
        cursor.execute("FROM flight_missing")
    assert rows(cursor, "SELECT outcome FROM raftduck.query_log WHERE sql = 'FROM flight_missing'") == [("no_such_table",)]
