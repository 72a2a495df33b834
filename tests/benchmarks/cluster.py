"""A `raftduck dev` in a temporary folder, and what the kernel knows about its workers."""

import os
import subprocess
import time
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.request import urlopen

import psycopg

PROGRAM = os.environ["BENCHMARK_PROGRAM"]
PORT = int(os.environ.get("RAFTDUCK_BASE_PORT", "19080"))
TOKEN = os.urandom(16).hex()
ENVIRONMENT = os.environ | {"RAFTDUCK_URL": f"http://127.0.0.1:{PORT}", "RAFTDUCK_TOKEN": TOKEN}
POSTGRES_URL = f"postgresql://admin:{TOKEN}@127.0.0.1:{PORT + 100}/raftduck"
MIB = 2**20


def raftduck(*arguments):
    subprocess.run([PROGRAM, *map(str, arguments)], env=ENVIRONMENT, check=True)


def connect():
    # A slow machine needs more than the default minute for the large statements.
    return psycopg.connect(POSTGRES_URL, autocommit=True, options="-c statement_timeout=0")


@contextmanager
def timed(name):
    began = time.monotonic()
    yield
    print(f"{name}: {time.monotonic() - began:.1f} s")


class Worker:
    def __init__(self, pid, arguments):
        self.pid, self.proc = pid, Path(f"/proc/{pid}")
        self.address, self.data = (arguments[arguments.index(flag) + 1] for flag in ("--listen", "--data"))

    def cpu_seconds(self):
        user, system = (self.proc / "stat").read_text().rpartition(")")[2].split()[11:13]
        return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")

    def take_peak_bytes(self):
        """The largest resident size since the last call."""
        kibibytes = (self.proc / "status").read_text().partition("VmHWM:")[2].split()[0]
        (self.proc / "clear_refs").write_text("5")
        return int(kibibytes) * 1024

    def metric(self, series):
        with urlopen(f"http://{self.address}/metrics") as answer:
            lines = answer.read().decode().splitlines()
        return next(float(line.split()[1]) for line in lines if line.startswith(f"{series} "))


class Cluster:
    def __init__(self, folder, pid):
        self.folder, self.pid = folder, pid

    def workers(self):
        threads = Path(f"/proc/{self.pid}/task").iterdir()
        children = [int(pid) for thread in threads for pid in (thread / "children").read_text().split()]
        commands = {pid: Path(f"/proc/{pid}/cmdline").read_text().split("\0") for pid in sorted(children)}
        return [Worker(pid, arguments) for pid, arguments in commands.items() if arguments[1] == "worker"]


@contextmanager
def dev_cluster(*flags):
    with TemporaryDirectory() as name:
        folder, log = Path(name, "cluster"), Path(name, "log")
        command = [PROGRAM, "dev", f"--data={folder}", f"--base-port={PORT}", *flags]
        with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output, env=ENVIRONMENT) as dev:
            try:
                deadline = time.monotonic() + 180
                # The cluster prints how to connect once it is ready.
                while "psql" not in log.read_text():
                    assert dev.poll() is None and time.monotonic() < deadline, log.read_text()
                    time.sleep(0.2)
                yield Cluster(folder, dev.pid)
            finally:
                dev.terminate()
