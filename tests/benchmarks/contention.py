"""pgbench's default script at scale 1, where all transactions update one row, with 1 and with 8 clients.

It needs `pgbench` on the PATH.
"""

import argparse
import re
import subprocess

from cluster import POSTGRES_URL, dev_cluster


def pgbench(*options):
    return subprocess.run(["pgbench", *options, POSTGRES_URL], stdout=subprocess.PIPE, text=True, check=True).stdout


def measure(folder, clients, seconds):
    logging = "--log", f"--log-prefix={folder}/clients{clients}"
    summary = pgbench("--no-vacuum", f"--client={clients}", f"--time={seconds}", *logging)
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


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--seconds", type=int, default=30, help="for each number of clients")
options = parser.parse_args()
with dev_cluster() as cluster:
    pgbench("--initialize", "--scale=1", "--no-vacuum")
    print("clients      tps longest ms  least   most failed")
    one, eight = (measure(cluster.folder.parent, clients, options.seconds) for clients in (1, 8))
    print(f"ratio {eight / one:.2f}")
