"""Native histograms, from remote write to the API's JSON, beside a real Prometheus.

Its version 2.42 estimates quantiles in another way, so promqltest judges those.
"""

from collections.abc import Iterator
from contextlib import ExitStack
from random import Random
from typing import Any

import pytest
from prometheus_api import Api, Histogram, Prometheus, Series
from sample_maker import START

from servers import SECRET, Cluster


def latency(pod: int) -> Series:
    """The counts begin high, since 2.42 extrapolates them below zero. The first pod changes from floats."""
    random, counts, histograms = Random(pod), [1000] * 8, []
    times = [START * 1000 + 500 + 15_000 * scrape for scrape in range(60)]
    for time in times:
        counts = [count + random.randint(1, 9) for count in counts]
        histograms.append((time, Histogram(pod - 1, sum(counts) / 4, counts[0], counts[1:6], counts[6:])))
    floats = [(time, 1.5) for time in times[: 4 if pod == 0 else 0]]
    return Series({"__name__": "latency", "pod": str(pod)}, floats, histograms=histograms[len(floats) :])


@pytest.fixture(scope="module")
def apis(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Api]]:
    folder = tmp_path_factory.mktemp("cluster")
    (folder / "tokens").write_text(f"{SECRET} admin\n")
    with ExitStack() as stack:
        cluster = Cluster(stack, folder, [f"--token-file={folder}/tokens"])
        prometheus = stack.enter_context(Prometheus(tmp_path_factory.mktemp("prometheus")))
        both = [Api(cluster.port, {"Authorization": f"Bearer {SECRET}"}), prometheus.api]
        for api in both:
            api.write(latency(pod) for pod in range(4))
        yield both


def leaves(value: Any) -> list[Any]:
    """The keys and values of JSON in a row, with numbers in place of the strings that have one."""
    if isinstance(value, dict):
        return [leaf for key in sorted(value) for leaf in [key, *leaves(value[key])]]
    if isinstance(value, list):
        return [leaf for item in value for leaf in leaves(item)]
    try:
        return [float(value)]
    except ValueError:
        return [value]


@pytest.mark.parametrize(
    ("query", "first"),
    [
        ("latency", 30),
        ("count(latency)", 30),
        ("sum(latency)", 90),
        ("histogram_count(latency)", 90),
        ("sum(rate(latency[2m]))", 300),
        ("histogram_sum(increase(latency[3m]))", 300),
    ],
)
def test_histograms_equal_prometheus(apis: list[Api], query: str, first: int) -> None:
    steps = {"start": START + first, "end": START + 800, "step": 70}
    for path, times in ("query_range", steps), ("query", {"time": START + 600}):
        results = (api.data(path, query=query, **times)["result"] for api in apis)
        found, expected = (leaves(sorted(result, key=lambda one: one["metric"].get("pod", ""))) for result in results)
        assert expected
        assert found == [leaf if isinstance(leaf, str) else pytest.approx(leaf, rel=1e-12) for leaf in expected]
