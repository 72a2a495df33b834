"""A user's clients for all protocols. Their connections stay open while rights change."""

import json
from base64 import b64encode
from contextlib import ExitStack
from functools import cached_property
from http.client import HTTPConnection

import psycopg
import pyarrow
from adbc_driver_flightsql import dbapi
from adbc_driver_manager import AdbcStatusCode

PASSWORD = "correct horse: ü"
PROTOCOLS = ["postgres", "prepared", "http", "flight"]


class Denied(Exception):
    """The user lacks a privilege."""


class Unknown(Exception):
    """The credential is not accepted."""


class User(ExitStack):
    def __init__(self, cluster, name, secret=PASSWORD):
        super().__init__()
        self.port, self.name, self.secret = cluster.port + 1, name, secret

    def __exit__(self, kind, error, traceback):
        try:
            return super().__exit__(kind, error, traceback)
        except dbapi.Error as refusal:
            # Flight's client ends its session with a call.
            if refusal.status_code != AdbcStatusCode.UNAUTHENTICATED:
                raise

    @cached_property
    def connection(self):
        login = {"user": self.name, "password": self.secret, "dbname": "raftduck"}
        return self.enter_context(psycopg.connect(host="127.0.0.1", port=self.port + 5, autocommit=True, **login))

    @cached_property
    def flight_connection(self):
        login = {"username": self.name, "password": self.secret}
        return self.enter_context(dbapi.connect(f"grpc://127.0.0.1:{self.port + 7}", db_kwargs=login, autocommit=True))

    def postgres(self, sql, prepare=False):
        def run():
            cursor = self.connection.execute(sql, prepare=prepare)
            return cursor.fetchall() if cursor.description else None

        return translated(run)

    def prepared(self, sql):
        return self.postgres(sql, prepare=True)

    def copy(self, sql, data=None):
        def run():
            with self.connection.cursor().copy(sql) as copy:
                return copy.write(data) if data else b"".join(copy)

        return translated(run)

    def flight(self, sql):
        def run():
            with self.flight_connection.cursor() as cursor:
                cursor.execute(sql)
                return cursor.fetchall()

        return translated(run)

    def ingest(self, table, **columns):
        def run():
            with self.flight_connection.cursor() as cursor:
                return cursor.adbc_ingest(table, pyarrow.table(columns), mode="append")

        return translated(run)

    def http(self, sql):
        rows = json.loads(self.request("POST /v1/sql", {"sql": sql})).get("rows")
        return list(map(tuple, rows)) if isinstance(rows, list) else None

    def request(self, line, body=None, **headers):
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        headers["Authorization"] = b"Basic " + b64encode(f"{self.name}:{self.secret}".encode())
        if isinstance(body, dict | list):
            body, headers["Content-Type"] = json.dumps(body), "application/json"
        connection = HTTPConnection("127.0.0.1", self.port, timeout=60)
        self.callback(connection.close)
        connection.request(*line.split(" "), body, headers | {"Connection": "close"})
        response = connection.getresponse()
        if response.status >= 400:
            raise {401: Unknown, 403: Denied}.get(response.status, ValueError)(response.read().decode(errors="replace"))
        return response if response.headers.get_content_type() == "text/event-stream" else response.read()

    def remote_write(self, metric):
        label = field(1, b"__name__") + field(2, metric.encode())
        # The value 0 at the time 1 ms.
        self.prometheus("write", field(1, field(1, label) + field(2, b"\x10\x01")))

    def remote_read(self):
        """The message with all samples up to the time 2 ms."""
        any_name = b"\x08\x02" + field(2, b"__name__") + field(3, b".+")
        answer = self.prometheus("read", field(1, b"\x10\x02" + field(3, any_name)))
        return pyarrow.decompress(answer, answer[0], "snappy", asbytes=True)

    def prometheus(self, call, message):
        headers = {"Content_Encoding": "snappy", "Content_Type": "application/x-protobuf"}
        return self.request(f"POST /api/v1/{call}", pyarrow.compress(message, "snappy", asbytes=True), **headers)


def field(number, content):
    """A field of protobuf with fewer than 128 bytes."""
    return bytes([number << 3 | 2, len(content)]) + content


def translated(call):
    try:
        return call()
    except (psycopg.Error, dbapi.Error) as error:
        code = getattr(error, "status_code", error.sqlstate)
        if code in ("42501", AdbcStatusCode.UNAUTHORIZED) or "FATAL:  permission denied" in str(error):
            raise Denied(error) from None
        if code in ("28000", AdbcStatusCode.UNAUTHENTICATED) or "FATAL" in str(error):
            raise Unknown(error) from None
        raise
