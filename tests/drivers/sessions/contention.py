"""Measures pgbench's default script at scale 1, where all transactions update one row, with 1 and with 8 clients."""

import argparse
import os
import re
import secrets
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

sys.path.append(str(Path(__file__).resolve().parent.parent))

from reference import PROGRAMS
from scenario import Server


@contextmanager
def dev_cluster(program, folder, port):
    server, log = Server(port + 100, secrets.token_hex(16)), folder / "log"
    command = [program, "dev", f"--data={folder}/cluster", f"--base-port={port}", f"--token={server.token}"]
    with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        try:
            deadline = time.monotonic() + 180
            # The cluster prints how to connect once it is ready.
            while "psql" not in log.read_text():
                assert process.poll() is None and time.monotonic() < deadline, log.read_text()
                time.sleep(0.2)
            yield server
        finally:
            process.terminate()


def pgbench(server, *options):
    command = [PROGRAMS / "pgbench", *options]
    done = subprocess.run(command, env=server.environment(), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def measure(server, folder, clients, seconds):
    logging = "--log", f"--log-prefix={folder}/clients{clients}"
    summary = pgbench(server, "--no-vacuum", f"--client={clients}", f"--time={seconds}", *logging)
    (log,) = folder.glob(f"clients{clients}.*")
    counts, longest, failed = [0] * clients, 0, 0
    for client, _, microseconds, *_ in map(str.split, log.read_text().splitlines()):
        if microseconds.isdigit():
            counts[int(client)] += 1
            longest = max(longest, int(microseconds))
        else:
            failed += 1
    rate = float(re.search(r"tps = ([\d.]+)", summary)[1])
    print(f"{clients:7} {rate:8.1f} {longest / 1000:10.0f} {min(counts):6} {max(counts):6} {failed:6}", flush=True)
    return rate


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("--seconds", type=int, default=30, help="for each number of clients")
    parser.add_argument("--base-port", type=int, default=os.environ.get("DRIVERS_BASE_PORT", "17080"))
    options = parser.parse_args()
    with TemporaryDirectory() as name, dev_cluster(options.program.resolve(), Path(name), options.base_port) as server:
        pgbench(server, "--initialize", "--scale=1", "--no-vacuum")
        print("clients      tps longest ms  least   most failed")
        one, eight = (measure(server, Path(name), clients, options.seconds) for clients in (1, 8))
        print(f"ratio {eight / one:.2f}")


if __name__ == "__main__":
    main()
