"""Each test has a cluster of its own, which knows all upstreams by name."""

import itertools
from contextlib import ExitStack

import pytest

from servers import BASE_PORT, KAFKA, KAFKA_TLS, MINIO, POSTGRES, REGISTRY, SECRET, STANDBY, Cluster, Postgres, call


@pytest.fixture(scope="session")
def certificate(tmp_path_factory):
    """A key and its certificate for 127.0.0.1. Beside it are its `authority`, and `another` of the same name."""
    folder = tmp_path_factory.mktemp("tls")
    request = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-config", "/dev/null", "-keyout", "-"]
    for name in "authority", "another":
        (folder / name).write_text(call(*request, "-subj", "/CN=authority", "-addext", "basicConstraints=CA:TRUE"))
    signed = ["-subj", "/CN=broker", "-CA", folder / "authority", "-addext", "subjectAltName=IP:127.0.0.1"]
    (folder / "broker").write_text(call(*request, *signed))
    return folder / "broker"


@pytest.fixture
def new_cluster(tmp_path, tmp_path_factory, certificate):
    secure = f"@127.0.0.1:{KAFKA_TLS}?sslrootcert={certificate.parent}/authority"
    connections = {
        "shop": f"postgres://admin:{SECRET}@127.0.0.1:{POSTGRES},127.0.0.1:{STANDBY}/raftduck",
        "bus": f"kafka://127.0.0.1:{KAFKA}?registry=http://127.0.0.1:{REGISTRY}/apis/ccompat/v6",
        "scram": f"kafka://me:{SECRET}{secure}&sasl=scram-sha-512",
        "plain": f"kafka://me:{SECRET}{secure}&sasl=plain&sslrootcert={certificate}",
        "untrusted": f"kafka://me:{SECRET}{secure}&sslrootcert={certificate.parent}/another",
        "misnamed": f"kafka://me:{SECRET}{secure}".replace("127.0.0.1", "localhost"),
        "wrong": f"kafka://me:wrong{secure}&sasl=scram-sha-512",
        "alias": f"kafka://localhost:{KAFKA}",
    }
    flags = [f"--connection={name}={url}" for name, url in connections.items()]
    flags += [f"--location=disk={tmp_path}", f"--location=lake=s3://lake?endpoint=http://127.0.0.1:{MINIO}"]
    ports = itertools.count(BASE_PORT, 10)
    with ExitStack() as stack:
        yield lambda *more: Cluster(stack, tmp_path_factory.mktemp("cluster"), [*flags, *more], next(ports))


@pytest.fixture
def cluster(new_cluster):
    return new_cluster()


@pytest.fixture
def restore(new_cluster):
    """Ends a cluster, and restores its last backup into a new one."""

    def replace(old):
        for process in old.gateways + old.workers:
            process.kill()
        new = new_cluster()
        new.command("restore", "--from=disk/backups")
        return new

    return replace


@pytest.fixture
def shop(tmp_path_factory):
    with Postgres(tmp_path_factory.mktemp("shop")) as server:
        server.sql("CREATE PUBLICATION everything FOR ALL TABLES")
        yield server
