"""Flight SQL's sessions with each client and way to log in: directly, and behind nginx."""

import os
import socket
import subprocess
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from adbc_driver_flightsql import dbapi
from pyarrow import flight

from scenario import HERE, TOOLS

pytestmark = pytest.mark.full

HOUR = "SELECT hour(TIMESTAMPTZ '2026-01-01 12:00+00')"
NGINX = """
daemon off; master_process off; pid nginx.pid; events {{}}
http {{
  access_log off;
  client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  upstream shared {{ server 127.0.0.1:{direct}; keepalive 4; }}
  upstream balanced {{ server 127.0.0.1:{direct}; server 127.0.0.1:{second}; keepalive 4; }}
  server {{ listen 127.0.0.1:{shared} http2; location / {{ grpc_pass grpc://shared; }} }}
  server {{ listen 127.0.0.1:{unshared} http2; location / {{ grpc_pass grpc://127.0.0.1:{direct}; }} }}
  server {{ listen 127.0.0.1:{balanced} http2; location / {{ grpc_pass grpc://balanced; }} }}
  server {{ listen 127.0.0.1:{open_shared} http2; location / {{ grpc_pass grpc://127.0.0.1:{open}; }} }}
}}
"""


@contextmanager
def serving(port, *command):
    with subprocess.Popen([str(word) for word in command]) as process:
        try:
            while True:
                assert process.poll() is None
                with socket.socket() as probe:
                    if probe.connect_ex(("127.0.0.1", port)) == 0:
                        break
                time.sleep(0.1)
            yield
        finally:
            process.terminate()


@pytest.fixture(scope="module")
def ports(base_port, token, tmp_path_factory):
    """`shared` has connections that clients share, `unshared` one for each call, and `balanced` two gateways."""
    names = ["second", "open", "shared", "unshared", "balanced", "open_shared", "second_http", "open_http"]
    ports = {name: base_port + 10 + number for number, name in enumerate(names)} | {"direct": base_port + 101}
    folder = tmp_path_factory.mktemp("nginx")
    (folder / "nginx.conf").write_text(NGINX.format(**ports))
    secret = Path(os.environ["DRIVERS_DATA"]) / "cluster-token"
    gateway = [os.environ["DRIVERS_PROGRAM"], "control", "--memory", "1GiB", "--cluster-token-file", secret]
    gateway += ["--stores", f"127.0.0.1:{base_port + 1}"]
    with ExitStack() as stack:
        for name, flags in [("second", ["--token", token]), ("open", ["--insecure"])]:
            listen = ["--listen", f"127.0.0.1:{ports[name + '_http']}", "--flight-listen", f"127.0.0.1:{ports[name]}"]
            stack.enter_context(serving(ports[name], *gateway, *listen, *flags))
        nginx = [TOOLS / "nginx/usr/sbin/nginx", "-p", folder, "-c", "nginx.conf", "-e", "stderr"]
        stack.enter_context(serving(ports["open_shared"], *nginx))
        yield ports


def field(number, value):
    """A field of protobuf with bytes."""
    length, prefix = len(value), b""
    while length > 127:
        length, prefix = length >> 7, prefix + bytes([length & 127 | 128])
    return bytes([number << 3 | 2]) + prefix + bytes([length]) + value


@contextmanager
def pyarrow(port, login, token):
    with flight.connect(f"grpc://127.0.0.1:{port}") as client:
        headers = [(b"authorization", f"Bearer {token}".encode())] if login == "bearer" else []
        if login == "basic":
            headers = [client.authenticate_basic_token("anyone", token)]
        options = flight.FlightCallOptions(headers=headers)

        def run(sql):
            kind = b"type.googleapis.com/arrow.flight.protocol.sql.CommandStatementQuery"
            command = flight.FlightDescriptor.for_command(field(1, kind) + field(2, field(1, sql.encode())))
            tables = [
                client.do_get(end.ticket, options).read_all()
                for end in client.get_flight_info(command, options).endpoints
            ]
            return [value for table in tables for value in table[0].to_pylist()]

        yield run


@contextmanager
def adbc(port, login, token):
    options = {
        "basic": {"username": "anyone", "password": token},
        "bearer": {"adbc.flight.sql.authorization_header": f"Bearer {token}"},
        "none": {},
    }
    with (
        dbapi.connect(f"grpc://127.0.0.1:{port}", db_kwargs=options[login], autocommit=True) as db,
        db.cursor() as cursor,
    ):

        def run(sql):
            cursor.execute(sql)
            return [row[0] for row in cursor.fetchall()]

        yield run


DIRECT = [("direct", "basic"), ("direct", "bearer"), ("open", "none")]
PROXIED = [(route, login) for route in ["shared", "unshared"] for login in ["basic", "bearer"]] + [
    ("open_shared", "none")
]


@pytest.mark.parametrize(
    ("client", "route", "login"),
    [(adbc, *way) for way in DIRECT + PROXIED]
    + [(pyarrow, *way) for way in [*DIRECT, ("shared", "basic"), ("unshared", "basic")]],
)
def test_two_clients_of_one_token_share_nothing(ports, token, client, route, login):
    with client(ports[route], login, token) as ann, client(ports[route], login, token) as bob:
        ann("CREATE OR REPLACE TABLE flight_shared (n INTEGER)")
        ann("BEGIN")
        ann("INSERT INTO flight_shared VALUES (1)")
        bob("INSERT INTO flight_shared VALUES (2)")
        ann("ROLLBACK")
        ann("SET TimeZone = 'Asia/Tokyo'")
        assert (ann(HOUR), bob(HOUR)) == ([21], [12])
        ann("CREATE TEMP TABLE flight_shared AS SELECT 3 AS n")
        assert (ann("FROM flight_shared"), bob("FROM flight_shared")) == ([3], [2])
        bob("DROP TABLE flight_shared")


@pytest.mark.parametrize("route", ["shared", "unshared", "balanced"])
def test_a_proxied_client_that_names_no_session_can_have_no_state(ports, token, route):
    with pyarrow(ports[route], "bearer", token) as run:
        for sql in ["BEGIN", "SET TimeZone = 'Asia/Tokyo'", "CREATE TEMP TABLE flight_own (n INTEGER)"]:
            with pytest.raises(Exception, match="need a session"):
                run(sql)
        assert run(f"{HOUR} FROM range(50000)") == [12] * 50000


@pytest.mark.parametrize(("client", "login"), [(adbc, "basic"), (adbc, "bearer"), (pyarrow, "basic")])
def test_settings_and_results_follow_a_client_to_each_gateway(ports, token, client, login):
    with client(ports["balanced"], login, token) as run:
        run("SET TimeZone = 'Asia/Tokyo'")
        for rows in [1, 50000, 1, 50000]:
            assert run(f"{HOUR} FROM range({rows})") == [21] * rows


@pytest.mark.parametrize(
    ("route", "login"), [*DIRECT, ("shared", "basic"), ("shared", "bearer"), ("open_shared", "none")]
)
def test_jdbc_gets_the_result_of_a_script_and_has_its_own_session(ports, token, route, login):
    credentials = {"basic": f"&user=anyone&password={token}", "bearer": f"&token={token}", "none": ""}
    url = f"jdbc:arrow-flight-sql://127.0.0.1:{ports[route]}/?useEncryption=false{credentials[login]}"
    java = [
        "java",
        "--add-opens=java.base/java.nio=ALL-UNNAMED",
        "-cp",
        TOOLS / "flight-jdbc/flight-sql-jdbc-driver.jar",
    ]
    printed = subprocess.check_output([*java, HERE / "programs/FlightJdbc.java", url], text=True)
    assert printed.splitlines() == ["h=21", "h=21 h=12", "n=1", "count=2", "total=4320"]
