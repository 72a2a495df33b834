"""Clusters and the servers around them, each of which a test may kill and start again."""

import os
import signal
import socket
import subprocess
import time
from pathlib import Path
from urllib.request import Request, urlopen
from uuid import uuid4

import psycopg

from reference import NEWEST, PROGRAMS, UNPRIVILEGED, initialize, programs
from scenario import TOOLS, Server

BASE_PORT = int(os.environ["DRIVERS_BASE_PORT"]) + 400
POSTGRES, STANDBY, KAFKA, KAFKA_TLS, CONTROLLER, REGISTRY, CONNECT, MINIO = range(BASE_PORT + 30, BASE_PORT + 38)
# Where each version of PostgreSQL listens.
POSTGRES_PORTS = {13: BASE_PORT + 28, 15: BASE_PORT + 29, NEWEST: POSTGRES}
SECRET = os.environ["DRIVERS_TOKEN"]
RAFTDUCK = os.environ["DRIVERS_PROGRAM"]
# How many seconds a mirror may take to catch up, or to show its trouble.
PATIENCE = float(os.environ.get("MIRROR_PATIENCE", "120"))
JAVA = ["java", "-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
KAFKA_JAVA = [*JAVA, "-cp", f"{TOOLS}/kafka/*"]


def eventually(check, seconds=120):
    """Repeats a check until it returns without an error."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return check()
        except (AssertionError, OSError, psycopg.Error):
            if time.monotonic() > deadline:
                raise
        time.sleep(0.3)


def call(*command, **options):
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, check=False, timeout=300, **options)
    assert done.returncode == 0, done.stderr
    return done.stdout


def properties(path, text):
    path.write_text("\n".join(line.strip() for line in text.splitlines()))
    return path


class Daemon:
    end = signal.SIGKILL

    def __init__(self, folder, port, command, **variables):
        self.folder, self.port, self.command, self.variables = folder, port, list(map(str, command)), variables

    def start(self):
        with (self.folder / f"{self.port}.log").open("a") as log:
            environment = os.environ | self.variables
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log, cwd=self.folder, env=environment)
        try:
            eventually(lambda: self.process.poll() is not None or self.probe(), 240)
            assert self.process.poll() is None, Path(log.name).read_text()[-3000:]
        except BaseException:
            self.kill()
            raise
        return self

    def probe(self):
        socket.create_connection(("127.0.0.1", self.port)).close()

    def kill(self, *_):
        self.process.send_signal(self.end)
        self.process.wait()

    def restart(self):
        self.kill()
        self.start()

    __enter__, __exit__ = start, kill


class Database:
    """What answers PostgreSQL's protocol."""

    server: Server

    def connect(self):
        return psycopg.connect(self.server.url(), autocommit=True, connect_timeout=30)

    def sql(self, statement):
        with self.connect() as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else None


class Postgres(Daemon, Database):
    # It ends at once, and recovers as after a crash.
    end = signal.SIGQUIT

    def __init__(self, folder, primary=None, version=NEWEST, flags=()):
        self.server, self.version = Server(STANDBY if primary else POSTGRES_PORTS[version], SECRET), version
        settings = ["--listen_addresses=127.0.0.1", "--unix_socket_directories=", "--timezone=UTC"]
        settings += [f"--port={self.server.port}", "--wal_level=logical", "--wal_sender_timeout=20s", *flags]
        if primary:
            options = ["--dbname", primary.server.url(), "--checkpoint=fast", "-R", "--create-slot", "--slot=standby"]
            call(*UNPRIVILEGED, PROGRAMS / "pg_basebackup", "-D", folder / "data", *options)
            settings += ["--hot_standby_feedback=on", "--sync_replication_slots=on"]
        else:
            initialize(self.server, folder, version)
        command = [*UNPRIVILEGED, programs(version) / "postgres", "-D", "data", *settings]
        super().__init__(folder, self.server.port, command)

    def probe(self):
        self.sql("SELECT 1")


def kafka(folder, certificate):
    listeners = f"PLAINTEXT://127.0.0.1:{KAFKA},SASL_SSL://127.0.0.1:{KAFKA_TLS}"
    login, modules = "listener.name.sasl_ssl", "org.apache.kafka.common.security"
    config = f"""process.roles=broker,controller
        node.id=1
        log.dirs={folder}/data
        controller.listener.names=CONTROLLER
        controller.quorum.voters=1@127.0.0.1:{CONTROLLER}
        listeners={listeners},CONTROLLER://127.0.0.1:{CONTROLLER}
        listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL
        ssl.keystore.type=PEM
        ssl.keystore.location={certificate}
        sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512
        {login}.plain.sasl.jaas.config={modules}.plain.PlainLoginModule required user_me="{SECRET}";
        {login}.scram-sha-512.sasl.jaas.config={modules}.scram.ScramLoginModule required;
        log.cleaner.dedupe.buffer.size=2000000
        offsets.topic.replication.factor=1
        transaction.state.log.num.partitions=1
        transaction.state.log.replication.factor=1
        transaction.state.log.min.isr=1"""
    path, user = properties(folder / "config", config), f"SCRAM-SHA-512=[name=me,password={SECRET}]"
    call(*KAFKA_JAVA, "kafka.tools.StorageTool", "format", "-t", "A" * 21 + "g", "-c", path, "--add-scram", user)
    return Daemon(folder, KAFKA, [*KAFKA_JAVA, "kafka.Kafka", path])


def registry(folder):
    (jar,) = (TOOLS / "registry").glob("*-runner.jar")
    address = ["-Dquarkus.http.host=127.0.0.1", f"-Dquarkus.http.port={REGISTRY}"]
    return Daemon(folder, REGISTRY, [*JAVA, *address, "-jar", jar])


def debezium(folder):
    worker = f"""bootstrap.servers=127.0.0.1:{KAFKA}
        listeners=http://127.0.0.1:{CONNECT}
        plugin.discovery=service_load
        offset.storage.file.filename={folder}/offsets
        offset.flush.interval.ms=1000
        key.converter=org.apache.kafka.connect.json.JsonConverter
        value.converter=org.apache.kafka.connect.json.JsonConverter"""
    connector = f"""name=shop
        connector.class=io.debezium.connector.postgresql.PostgresConnector
        plugin.name=pgoutput
        topic.prefix=shop
        database.hostname=127.0.0.1
        database.port={POSTGRES}
        database.user=admin
        database.password={SECRET}
        database.dbname=raftduck"""
    files = properties(folder / "worker", worker), properties(folder / "connector", connector)
    return Daemon(folder, CONNECT, [*KAFKA_JAVA, "org.apache.kafka.connect.cli.ConnectStandalone", *files])


def minio(folder):
    command = [TOOLS / "minio/bin/minio", "server", "data", "--address", f"127.0.0.1:{MINIO}"]
    quiet = dict.fromkeys(["MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE"], "off")
    return Daemon(folder, MINIO, command, MINIO_ROOT_USER="admin", MINIO_ROOT_PASSWORD=SECRET, **quiet)


class Cluster(Database):
    """Some workers and two gateways. Statements go to the gateway that `server` names.

    `flags` are for both gateways. `own_flags` gives further ones for a role and a process's number within it.
    """

    def __init__(self, stack, folder, flags, port=BASE_PORT, bootstrap=(), workers=3, own_flags=lambda *_: ()):
        (folder / "secret").write_text(SECRET + SECRET)
        secret, self.port = f"--cluster-token-file={folder}/secret", port
        stores = ",".join(f"127.0.0.1:{port + number}" for number in range(2, 2 + workers))
        keys = {"RAFTDUCK_TOKEN": SECRET, "AWS_ACCESS_KEY_ID": "admin", "AWS_SECRET_ACCESS_KEY": SECRET}

        def start(role, own, *more):
            command = [RAFTDUCK, role, f"--listen=127.0.0.1:{own}", "--memory=1GiB", secret, *more]
            command += own_flags(role, own - port - 2 * (role == "worker"))
            return stack.enter_context(Daemon(folder, own, command, **keys))

        self.workers = [start("worker", own, f"--data={own}") for own in range(port + 2, port + 2 + workers)]
        call(RAFTDUCK, "bootstrap", "--stores", stores, "--cluster-uuid", uuid4(), secret, *bootstrap)
        self.gateways = []
        for own in port, port + 1:
            listeners = f"--postgres-listen=127.0.0.1:{own + 5}", f"--flight-listen=127.0.0.1:{own + 7}"
            self.gateways.append(start("control", own, f"--name={own}", f"--stores={stores}", *listeners, *flags))
        self.use(self.gateways[0])
        eventually(lambda: self.sql("FROM raftduck.sources"))

    def use(self, gateway):
        self.server = Server(gateway.port + 5, SECRET)

    def command(self, *arguments):
        return call(RAFTDUCK, *arguments, f"--url=http://127.0.0.1:{self.port}", f"--token={SECRET}")

    def expect(self, query, rows):
        def check():
            status = self.sql("SELECT source, state, error, progress FROM raftduck.sources")
            print(*(row for row in status if row[2]), end="")
            assert self.sql(query) == rows, status

        eventually(check)

    def expect_failure(self, source, *words):
        self.expect(f"SELECT state FROM raftduck.sources WHERE source = '{source}'", [("failed",)])
        ((error,),) = self.sql(f"SELECT error FROM raftduck.sources WHERE source = '{source}'")
        assert all(word in error for word in words), error

    def expect_trouble(self, source, table, *words):
        """The table is stale and says why, and so does its source, which goes on."""

        def check():
            mirror = f"FROM raftduck_sources.mirrors WHERE source = '{source}' AND name = '{table}'"
            found = self.sql(f"SELECT state, cause {mirror}")
            found += self.sql(f"SELECT state, error FROM raftduck.sources WHERE source = '{source}'")
            assert [state for state, _ in found] == ["stale", "retrying"], found
            assert all(word in (cause or "") for _, cause in found for word in words), found
            assert table in found[1][1], found
            self.expect_metric(f'raftduck_source_failing{{source="{source}"}} 1')

        eventually(check, PATIENCE)

    def expect_metric(self, line):
        request = Request(f"http://127.0.0.1:{self.port}/metrics", headers={"Authorization": f"Bearer {SECRET}"})
        assert line in urlopen(request).read().decode().splitlines()

    def freeze_holder(self, source, meanwhile):
        """Stops a gateway that runs the source until the other has taken over, and `meanwhile` has run."""
        holders = f"SELECT gateway FROM raftduck.sources WHERE source = '{source}'"
        ((names,),) = eventually(lambda: self.sql(holders))
        other, frozen = sorted(self.gateways, key=lambda gateway: str(gateway.port) in names)
        self.use(other)
        frozen.process.send_signal(signal.SIGSTOP)
        try:
            self.expect(f"{holders} AND state = 'running'", [(str(other.port),)])
            meanwhile()
        finally:
            frozen.process.send_signal(signal.SIGCONT)
