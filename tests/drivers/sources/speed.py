"""Starts servers for `raftduck bench sources`, if it is named: `cargo xtask drivers --short -- -s sources/speed.py`."""

import subprocess

import servers


def bench(upstream):
    subprocess.run([servers.RAFTDUCK, "bench", "sources", f"--base-port={servers.BASE_PORT}", upstream], check=True)


def test_kafka(tmp_path, certificate):
    with servers.kafka(tmp_path, certificate):
        bench(f"--kafka=kafka://127.0.0.1:{servers.KAFKA}")


def test_postgres(shop):
    bench(f"--postgres=postgres://admin:{servers.SECRET}@127.0.0.1:{shop.port}/raftduck")
