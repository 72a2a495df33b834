"""A benchmark of PromQL: CPU time beside Prometheus, the cost of a longer history, and memory for many series.

It runs only if it is named. DRIVERS_PROMETHEUS may name another Prometheus than Debian's.
"""

import json
import os
import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest
from prometheus_api import Api, Prometheus, Series

from servers import SECRET, Cluster, Daemon, eventually

SERIES, SCRAPES, INTERVAL, RUNS = 4_000, 500, 15, 7
# In seconds. Prometheus keeps a period this short in its head block, in memory.
START, PERIOD = 1_699_999_200, SCRAPES * INTERVAL
QUERY = "sum by (namespace) (rate({}[5m]))"
# The columns of a process's `stat`, after its name.
PARENT, TICKS, PAGES = 1, slice(11, 15), 21


def family(daemons: list[Daemon]) -> list[list[str]]:
    """The `stat` of these processes and of all their descendants."""
    stats = {}
    for path in Path("/proc").glob("[0-9]*/stat"):
        try:
            stats[path.parent.name] = path.read_text().rpartition(")")[2].split()
        except OSError:
            continue
    members = [str(daemon.process.pid) for daemon in daemons]
    for member in members:
        members += [pid for pid, stat in stats.items() if stat[PARENT] == member]
    return [stats[member] for member in members]


def cpu_ms(daemons: list[Daemon]) -> float:
    return sum(int(ticks) for stat in family(daemons) for ticks in stat[TICKS]) * 1000 / os.sysconf("SC_CLK_TCK")


def resident_mib(daemons: list[Daemon]) -> float:
    return sum(int(stat[PAGES]) for stat in family(daemons)) * os.sysconf("SC_PAGE_SIZE") / 2**20


def median_growth(clock: Callable[[], float], run: Callable[[int], Any]) -> float:
    """Each run gets its number, by which it asks something that no cache has. The first is not counted."""
    costs = []
    for number in range(RUNS + 1):
        before = clock()
        assert run(number)
        costs.append(clock() - before)
    return statistics.median(costs[1:])


def labels(number: int) -> dict[str, str]:
    return {"container": "app", "job": "kubelet", "namespace": f"team-{number % 20}", "pod": f"pod-{number}"}


def scraped(first: int, count: int) -> Iterator[Series]:
    for number in range(SERIES):
        samples = [
            ((START + n * INTERVAL) * 1000 + 1 + number % 400, n * (5 + number % 9) + n * number % 5)
            for n in range(first, first + count)
        ]
        yield Series({"__name__": "cpu_total", **labels(number)}, samples)


def insert(cluster: Cluster, name: str, series: int, first: int, count: int) -> None:
    """Adds the rows that `scraped` would give, but faster."""
    text = json.dumps(labels(0), separators=(",", ":")).replace("-0", "-%d")
    cluster.sql(
        f"INSERT INTO metric_samples SELECT '{name}', printf('{text}', s % 20, s), "
        f"make_timestamp((({START} + n * {INTERVAL}) * 1000 + 1 + s % 400) * 1000), n * (5 + s % 9) + n * s % 5 "
        f"FROM range({first}, {first + count}) scrapes(n), range({series}) series(s)"
    )


def await_compaction(cluster: Cluster) -> None:
    def check() -> None:
        for worker in cluster.workers:
            request = Request(f"http://127.0.0.1:{worker.port}/metrics", headers={"Authorization": f"Bearer {SECRET}"})
            lines = urlopen(request).read().decode().splitlines()
            assert {line.split()[-1] for line in lines if line.startswith("raftduck_compaction_pending_rows")} == {"0"}

    # Workers count these rows once a second.
    time.sleep(2)
    eventually(check, 600)


def rates(api: Api, start: int, end: int, step: int, name: str = "cpu_total") -> list[float]:
    found = api.data("query_range", query=QUERY.format(name), start=start, end=end, step=step)["result"]
    return [float(value) for series in found for _, value in series["values"]]


def compare_cpu(sides: list[tuple[Api, list[Daemon]]], step: int) -> None:
    start, end = START + 300, START + PERIOD
    assert rates(sides[0][0], start, end, step) == pytest.approx(rates(sides[1][0], start, end, step))

    def cost(api: Api, daemons: list[Daemon]) -> float:
        return median_growth(lambda: cpu_ms(daemons), lambda run: rates(api, start - run, end - run, step))

    ours, theirs = (cost(*side) for side in sides)
    print(f"| {step} s | {ours:.0f} ms | {theirs:.0f} ms | {ours / theirs:.2f} |")


def last_hour(api: Api, end: int) -> dict[str, float]:
    """The milliseconds that each call takes."""
    calls: dict[str, dict[str, Any]] = {
        "query_range": {"query": QUERY.format("cpu_total"), "step": 60},
        "series": {"match": ['cpu_total{namespace="team-3"}']},
        "labels": {},
        "label/__name__/values": {},
        "label/pod/values": {},
    }

    def cost(path: str) -> float:
        return median_growth(
            time.perf_counter, lambda run: api.data(path, start=end - 3600 - run, end=end - run, **calls[path])
        )

    return {path: 1000 * cost(path) for path in calls}


def print_memory(cluster: Cluster, title: str, run: Callable[[], Any]) -> None:
    groups = cluster.gateways[:1], cluster.workers
    sizes = [[resident_mib(daemons)] for daemons in groups]
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(run)
        while wait([running], 0.02).not_done:
            for seen, daemons in zip(sizes, groups, strict=True):
                seen.append(resident_mib(daemons))
        assert running.result()
    print(f"| {title} |", *(f"{seen[0]:.0f} → {max(seen):.0f} MiB |" for seen in sizes))


@pytest.mark.timeout(3600)
def test_speed(tmp_path: Path) -> None:
    with ExitStack() as stack:
        cluster = Cluster(stack, tmp_path, [])
        ours = Api(cluster.port, {"Authorization": f"Bearer {SECRET}"})
        with Prometheus(tmp_path) as prometheus:
            for first in range(0, SCRAPES, 10):
                series = list(scraped(first, 10))
                ours.write(series)
                prometheus.api.write(series)
            await_compaction(cluster)
            print(
                f"\n| CPU time, step | Raftduck | Prometheus {prometheus.api.data('status/buildinfo')['version']} | ratio |"
            )
            for step in 60, 15:
                compare_cpu([(ours, cluster.gateways + cluster.workers), (prometheus.api, [prometheus])], step)

        short = last_hour(ours, START + PERIOD)
        for first in range(SCRAPES, 10 * SCRAPES, 50):
            insert(cluster, "cpu_total", SERIES, first, 50)
        await_compaction(cluster)
        print("\n| the last hour | 2 million samples | 20 million | ratio |")
        for path, long in last_hour(ours, START + 10 * PERIOD).items():
            print(f"| `{path}` | {short[path]:.0f} ms | {long:.0f} ms | {long / short[path]:.2f} |")

        for first in range(0, 40, 4):
            insert(cluster, "wide_total", 100_000, first, 4)
        await_compaction(cluster)
        period: dict[str, Any] = {"start": START, "end": START + 40 * INTERVAL}
        print("\n| 100,000 series, 4 million samples | gateway | three workers |")
        print_memory(cluster, "`query_range`", lambda: rates(ours, **period, step=INTERVAL, name="wide_total"))
        print_memory(cluster, "`series`", lambda: ours.data("series", match=["wide_total"], **period))
        print_memory(cluster, "`label/pod/values`", lambda: ours.data("label/pod/values", **period))
