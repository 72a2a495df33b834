"""TimescaleDB's functions with bound parameters, and with `postgres_semantics`."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import psycopg
import pytest
from psycopg import Connection

from scenario import Server

HOURS = [datetime(2024, 7, 1, hour, tzinfo=UTC) for hour in range(12)]


@pytest.fixture(scope="module")
def session(server: Server) -> Iterator[Connection]:
    with psycopg.connect(server.url(), autocommit=True, cursor_factory=psycopg.RawCursor) as connection:
        connection.execute("SET postgres_semantics = on")
        connection.execute("CREATE TEMP TABLE samples (ts timestamptz, n bigint)")
        connection.execute("INSERT INTO samples VALUES ($1, 1), ($2, 2)", [HOURS[0], HOURS[2]])
        yield connection


@pytest.mark.parametrize(
    "values", [[timedelta(hours=1), HOURS[0], HOURS[3]], ["1 hour", "2024-07-01 02:00:00+02", "2024-07-01T03:00:00Z"]]
)
@pytest.mark.parametrize(("ends", "condition"), [(", $2, $3", "true"), ("", "ts >= $2 AND ts < $3")])
def test_parameters_give_the_range(session: Connection, values: list[object], ends: str, condition: str) -> None:
    query = f"SELECT time_bucket_gapfill($1, ts{ends}), interpolate(sum(n)) FROM samples WHERE {condition} GROUP BY 1"
    assert session.execute(query, values).fetchall() == [(HOURS[0], 1), (HOURS[1], 1.5), (HOURS[2], 2)]


@pytest.mark.parametrize("zone", ["'Europe/Berlin'", "timezone => 'Europe/Berlin'", "$2::text"])
def test_buckets_follow_summer_time(session: Connection, zone: str) -> None:
    values = [HOURS[11], "Europe/Berlin"] if "$" in zone else [HOURS[11]]
    assert session.execute(f"SELECT time_bucket('6 hours', $1, {zone})", values).fetchall() == [(HOURS[10],)]


def test_a_generated_column_has_buckets_in_a_time_zone(session: Connection) -> None:
    generated = "GENERATED ALWAYS AS (time_bucket('6 hours', ts, 'Europe/Berlin')) STORED"
    session.execute(f"CREATE TEMP TABLE shifts (ts timestamptz, shift timestamptz {generated})")
    found = session.execute("INSERT INTO shifts (ts) VALUES ($1) RETURNING shift", [HOURS[11]])
    assert found.fetchall() == [(HOURS[10],)]
