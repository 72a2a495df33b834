"""Kills five of 13 workers, one after the other, during `raftduck bench raft`. The cluster starts each again."""

import argparse
import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor

from cluster import dev_cluster, raftduck

KILLS, PAUSE_SECONDS = 5, 5

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--calls", type=int, default=14_000, help="of each kind")
options = parser.parse_args()
with dev_cluster("--workers=13") as cluster, ThreadPoolExecutor(1) as pool:
    benchmark = pool.submit(raftduck, "bench", "raft", f"--calls={options.calls}")
    for worker in cluster.workers()[:KILLS]:
        time.sleep(PAUSE_SECONDS)
        assert not benchmark.done(), benchmark.exception() or "the benchmark ended before the last kill: raise --calls"
        os.kill(worker.pid, signal.SIGKILL)
        print(f"killed {worker.address}")
    benchmark.result()
