"""The scenario with clients that are programs of their own. Those in programs/ print a line for each step."""

import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from scenario import COLUMNS, CSV, ENDLESS, HERE, MISSING, TOOLS, Report, Server, cancelling, list_columns

PSQL = [str(TOOLS / "postgresql/bin/psql"), "--no-psqlrc", "--quiet", "--no-align", "--tuples-only"]
PROGRAMS = HERE / "programs"


def output(command: list[str | Path], environment: dict[str, str], text: str = "") -> str:
    ended = subprocess.run(command, env=environment, input=text, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return ended.stdout.strip()


def run_psql(server: Server, script: str) -> str:
    return output([*PSQL, "--set=ON_ERROR_STOP=1"], server.environment(), script)


def psql(server: Server, table: str) -> Report:
    count = f"SELECT count(*) FROM {table};"
    yield "connect", run_psql(server, "SELECT current_database()")
    yield "create", run_psql(server, f"CREATE TABLE {table} ({COLUMNS}); {count}")
    yield "load", run_psql(server, f"\\copy {table} FROM stdin CSV\n{CSV}\\.\n{count}")
    assert f"|{table}|table|admin" in run_psql(server, "\\d")
    yield "list", ",".join(line.split("|")[0] for line in run_psql(server, f"\\d {table}").splitlines())
    price = f"SELECT price FROM {table} WHERE id = $1 AND name = $2"
    yield "parameters", run_psql(server, f"{price} \\bind 7 'it''s 7' \\g")
    yield "error", run_psql(server, f"\\unset ON_ERROR_STOP\n{MISSING};\n\\echo -n :SQLSTATE ''\n{count}")
    # Without a terminal, psql ends at Ctrl-C. Before its first output, it may not handle the signal yet.
    command = [*PSQL, "--set=VERBOSITY=sqlstate", "-c", "\\warn connected", "-c", ENDLESS]
    with subprocess.Popen(command, env=server.environment(), stderr=subprocess.PIPE, text=True) as process:
        process.stderr.readline()
        with cancelling(lambda: process.send_signal(signal.SIGINT)):
            sqlstate = process.stderr.read().split("ERROR:")[1].split()[0]
    yield "cancel", f"{sqlstate} {run_psql(server, count)}"


def program(server: Server, table: str, command: list[str | Path], **variables: str) -> Report:
    statements = {
        "TABLE": table,
        "CREATE": f"CREATE TABLE {table} ({COLUMNS})",
        "COUNT": f"SELECT count(*) FROM {table}",
        "LIST": list_columns(table),
        "PRICE": f"SELECT price FROM {table} WHERE id = $1 AND name = $2",
        "MISSING": MISSING,
        "ENDLESS": ENDLESS,
    }
    for line in output(command, server.environment() | statements | variables).splitlines():
        step, seen = line.split(" ", 1)
        yield step, seen.strip()


def jdbc(server: Server, table: str) -> Report:
    return program(server, table, ["java", "-cp", TOOLS / "jdbc/postgresql.jar", PROGRAMS / "Jdbc.java"])


def node(server: Server, table: str) -> Report:
    return program(server, table, ["node", PROGRAMS / "node.js"], NODE_PATH=str(TOOLS / "node/node_modules"))


def pgx(server: Server, table: str) -> Report:
    return program(server, table, ["go", "-C", PROGRAMS / "pgx", "run", "."])


def r(server: Server, table: str) -> Report:
    return program(server, table, ["Rscript", PROGRAMS / "rpostgresql.R"])


def postgres_fdw(server: Server, table: str) -> Report:
    """A PostgreSQL in single-user mode, which listens nowhere, reads and writes the table."""
    run_psql(server, f"CREATE TABLE {table} ({COLUMNS})")
    schema = run_psql(server, "SELECT current_schema()")
    script = (PROGRAMS / "postgres_fdw.sql").read_text()
    script = script.format(port=server.port, token=server.token, schema=schema, table=table, list=list_columns(table))
    # PostgreSQL refuses to run as root, and another user cannot read what is in root's home. So this is Debian's.
    user = ["runuser", "-u", "nobody", "--"] if os.geteuid() == 0 else []
    with tempfile.TemporaryDirectory() as folder:
        programs = max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parent
        if user:
            shutil.chown(folder, "nobody")
        environment = server.environment() | {"PGDATA": f"{folder}/data", "TZ": "GMT"}
        output([*user, programs / "initdb", "--no-sync"], environment)
        single = [programs / "postgres", "--single", "-j", "postgres"]
        for line in output([*user, *single], environment, script).splitlines():
            if 'report = "' in line:
                step, seen = line.split('"')[1].split(" ", 1)
                yield step, seen
