"""Generates what scrapes of unreliable targets give: restarts, gaps, stale markers, and pods that come and go.

Prometheus 2 and 3 must agree about these samples:

- Only 2 includes a window's left edge. So no sample is on a whole or a half second, where all edges are.
- They extrapolate a counter differently if its first value after a gap is close to zero, but not zero. So a target has no
  gap soon after its restart.
"""

import itertools
import math
from collections.abc import Iterator
from random import Random

from prometheus_api import Series

# In seconds. Prometheus refuses samples that are an hour older than its newest.
START, END = 1_700_000_000, 1_700_002_400
BOUNDS = ["0.1", "0.5", "2.5", "+Inf"]
JOBS, ZONES = ["api", "db", "web"], ["eu", "us", 'it\'s "ü" \\%_', ""]
# The scrapes after a restart that have no gap between them.
SETTLING = 12

# A time in milliseconds, and the number of scrapes since the last restart. None marks the series as stale.
Scrape = tuple[int, int | None]


def scrapes(random: Random) -> Iterator[Scrape]:
    interval, age = random.choice([10, 15, 30]), random.choice([0, 1000])
    second = START + random.choice([0, 0, random.randrange(1200)])
    end = END - random.choice([0, 0, random.randrange(900)])
    while second < end:
        yield second * 1000 + random.randint(1, 300), age
        second, age = second + interval, age + 1
        if age < SETTLING or random.random() > 0.06:
            continue
        if random.random() < 0.4:
            yield second * 1000 + random.randint(1, 300), None
            second += interval
        second += interval * random.choice([0, 1, 3, 400 // interval])
        age = random.choice([0, age])


def counts(random: Random, times: list[Scrape]) -> list[float | None]:
    values: list[float | None] = []
    total = 5000
    for _, age in times:
        total = 0 if age == 0 else total + random.randint(5, 10)
        values.append(None if age is None else total)
    return values


def of_target(random: Random, number: int, labels: dict[str, str]) -> Iterator[Series]:
    """Values are small multiples of a power of two, so that their sums are exact."""
    times = list(scrapes(random))

    def series(name: str, values: list[float | None], **own: str) -> Series:
        samples = [(time, None if age is None else value) for (time, age), value in zip(times, values, strict=True)]
        return Series({"__name__": name, **labels, **own}, samples)

    for code in ["200", "500"][: random.randint(1, 2)]:
        counter = series("requests_total", counts(random, times), code=code)
        counter.exemplars = [(time, 0.25, {"trace_id": f"{time:x}"}) for time, age in times[::20] if age is not None]
        yield counter
    # No two targets ever have the same load, so topk and sort have one answer.
    yield series("load", [random.randint(1, 40) + number / 64 for _ in times])
    yield series("temperature", [math.nan if random.random() < 0.03 else random.randint(-12, 12) / 4 for _ in times])
    yield series("build_info", [1 for _ in times], version=f"v{number % 3}")
    below = [0.0 for _ in times]
    for bound in BOUNDS:
        below = [total + (count or 0) for total, count in zip(below, counts(random, times), strict=True)]
        yield series("latency_bucket", list(below), le=bound)


def generate_series(seed: int) -> list[Series]:
    random, found = Random(seed), list[Series]()
    for number, (job, pod) in enumerate(itertools.product(JOBS, range(4))):
        labels = {"job": job, "instance": f"{job}-{pod}", "zone": random.choice(ZONES)}
        found += of_target(random, number, {name: value for name, value in labels.items() if value})
    return found
