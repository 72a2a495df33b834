"""Generates PromQL over the series of `sample_maker`, within what Prometheus 2 and 3 define alike."""

import json
from collections.abc import Callable
from dataclasses import dataclass, replace
from random import Random

from sample_maker import END, JOBS, START, ZONES

MATCHERS = [
    *(f'job{operator}"{job}"' for job in JOBS for operator in ["=", "!="]),
    *(f"zone{operator}{json.dumps(zone)}" for zone in ZONES for operator in ["=", "!="]),
    *['job=~"api|db"', 'job!~"a.*"', 'job=~"(?i)WEB|d"', 'instance=~".+-[01]"', r'instance!~"\\w+-\\d{2}|db-1"'],
    *['zone=~"eu|"', 'zone=~".+"', 'zone!~".*ü.*"', 'code!="500"', 'missing=""', 'missing=~".*"'],
]
GROUPINGS = ["", "by (job)", "by (zone)", "by (job, code)", "by (instance)", "without (instance)", "without ()"]
COMPARISONS = ["==", "!=", "<", "<=", ">", ">="]


@dataclass(frozen=True)
class Vector:
    text: str
    # The order of additions cannot change it. Only such values are compared, rounded, or divided by.
    is_exact: bool = True
    # It has no NaN or infinity, for which the versions have different deviations.
    is_finite: bool = True


class QueryMaker:
    def __init__(self, seed: int) -> None:
        self.random = Random(seed)

    def pick(self, *choices: object) -> str:
        return str(self.random.choice(choices))

    def selector(self, name: str) -> str:
        matchers = self.random.sample(MATCHERS, self.random.choice([0, 0, 1, 1, 2]))
        if self.random.random() < 0.15:
            return "{" + ", ".join([f'__name__{self.pick("=", "=~")}"{name}"', *matchers]) + "}"
        return f"{name}{{{', '.join(matchers)}}}"

    def offset(self) -> str:
        return self.pick("", "", "", " offset 1m", " offset 7m13s", " offset -45s")

    def modifier(self) -> str:
        at = self.pick("start()", "end()", self.random.randrange(START, END))
        return self.offset() + (f" @ {at}" if self.random.random() < 0.1 else "")

    def window(self, name: str) -> str:
        return f"{self.selector(name)}[{self.pick('20s', '1m', '95s', '5m', '17m')}]{self.modifier()}"

    def raw(self) -> Vector:
        name = self.pick("requests_total", "load", "temperature")
        return Vector(self.selector(name) + self.modifier(), is_finite=name != "temperature")

    def raw_over_time(self) -> Vector:
        name = self.pick("requests_total", "load", "temperature")
        return self.over_time(Vector(self.window(name), is_finite=name != "temperature"))

    def rate(self) -> Vector:
        return Vector(f"{self.pick('rate', 'rate', 'increase', 'irate')}({self.window('requests_total')})", False)

    def quantile(self) -> Vector:
        buckets = f"rate({self.window('latency_bucket')})"
        buckets = self.pick(buckets, f"sum by (le, job) ({buckets})", f"sum without (instance) ({buckets})")
        return Vector(f"histogram_quantile({self.pick(0.1, 0.5, 0.7, 0.99)}, {buckets})", False, False)

    def special(self) -> Vector:
        load, count = self.selector("load"), self.pick(1, 2, 5)
        return Vector(
            self.pick(
                f"{self.pick('topk', 'bottomk')} {self.pick(*GROUPINGS)} ({count}, {load})",
                f"(timestamp({load}{self.offset()}) > bool time() - 20)",
                f"absent({load}{self.offset()})",
                f"absent_over_time({load}[1m])",
                f'count by (job) ({{__name__=~"load|temp.*|b.*", {self.pick(*MATCHERS)}}})',
                f"vector(time() % {self.pick(7, 60)})",
                f"{self.pick('minute', 'hour', 'day_of_week')}(timestamp({load}))",
            )
        )

    def over_time(self, window: Vector) -> Vector:
        exact = [f"{name}_over_time({{}})" for name in ["min", "max", "sum", "count", "last", "present"]]
        exact += ["idelta({})", *["changes({})", "resets({})"] * window.is_exact]
        rounded = ["avg_over_time({})", "delta({})", "deriv({})"]
        rounded += ["stddev_over_time({})", "stdvar_over_time({})", "quantile_over_time(0.9, {})"] * window.is_finite
        rounded += ["predict_linear({}, 60)"] * ("@" not in window.text)
        form = self.pick(*exact, *rounded)
        return Vector(form.format(window.text), window.is_exact and form in exact, window.is_finite)

    def subquery(self, inner: Vector) -> Vector:
        if "@" in inner.text:
            return inner
        # Steps are on whole seconds, so the half second keeps them off the window's edge.
        window = f"[{self.pick('1m', '4m', '11m')}500ms:{self.pick('', '20s', '47s', '2m')}]{self.offset()}"
        return self.over_time(replace(inner, text=f"({inner.text}){window}"))

    def aggregation(self, inner: Vector) -> Vector:
        exact = ["sum {} ({})", "sum {} ({})", "min {} ({})", "max {} ({})", "count {} ({})", "group {} ({})"]
        exact += ['count_values {} ("value", {})'] * (inner.is_exact and inner.is_finite and "-" not in inner.text)
        rounded = ["avg {} ({})", *["stddev {} ({})", "stdvar {} ({})", "quantile {} (0.75, {})"] * inner.is_finite]
        form = self.pick(*exact, *rounded)
        return Vector(form.format(self.pick(*GROUPINGS), inner.text), inner.is_exact and form in exact, inner.is_finite)

    def function(self, inner: Vector) -> Vector:
        forms = ["abs({})", "(-{})", "clamp({}, -1, 20)", "clamp_min({}, 2)", "clamp_max({}, 2)", "({} * 2 + 1)"]
        forms += ['label_replace({}, "pod", "p$1", "instance", ".*-([0-2])")']
        forms += ['label_join({}, "place", "/", "zone", "job")']
        if inner.is_exact:
            forms += ["ceil({})", "floor({})", "round({})", "round({}, 4)", "sgn({})", "({} % 3)"]
            forms += [f"({{}} {self.pick(*COMPARISONS)} {self.pick('', 'bool')} {self.pick(1, 2, 20)})"] * 3
            forms += [f"(2 {self.pick(*COMPARISONS)} {{}})"]
            if self.random.random() < 0.2:
                return Vector(f"{self.pick('sqrt', 'ln', 'log2', 'log10', 'atan')}({inner.text})", False, False)
        return replace(inner, text=self.pick(*forms).format(inner.text))

    def binary(self, left: Vector, right: Vector) -> Vector:
        is_exact, is_finite = left.is_exact and right.is_exact, left.is_finite and right.is_finite
        if self.random.random() < 0.35:
            operator, matching = self.pick("and", "or", "unless"), self.pick("", "on (job)", "ignoring (code)", "on ()")
            # Two metrics may have the same labels once a function has dropped their names.
            return Vector(f"({left.text} * 1 {operator} {matching} {right.text} * 1)", is_exact, is_finite)
        comparison = f"{self.pick(*COMPARISONS)} {self.pick('', 'bool')}"
        operator = self.pick("+", "-", "*", *["/"] * right.is_exact, *[comparison] * 2 * is_exact)
        by_job, by_instance = f"sum by (job) ({right.text})", f"max by (instance) ({right.text})"
        text = self.pick(
            f"{left.text} {operator} {right.text}",
            f"{left.text} {operator} ignoring (code) {right.text}",
            f"sum by (job, zone) ({left.text}) {operator} ignoring (zone) group_left () {by_job}",
            f"{left.text} {operator} on (job) group_left () {by_job}",
            f"{left.text} {operator} on (instance) group_left () {by_instance}",
            f"max by (job) ({left.text}) {operator} on (job) group_right () {right.text}",
        )
        return Vector(f"({text})", is_exact and operator not in "*/", is_finite and operator != "/")

    def join(self, inner: Vector) -> Vector:
        return replace(inner, text=f"({inner.text} * on (instance) group_left (version) build_info)")

    def vector(self, depth: int) -> Vector:
        if depth == 0:
            leaves = [self.raw, self.raw_over_time, self.rate] * 2 + [self.quantile, self.special]
            return self.random.choice(leaves)()
        steps: list[Callable[[Vector], Vector]] = [self.aggregation, self.aggregation, self.subquery, self.join]
        steps += [self.function] * 2
        steps += [lambda left: self.binary(left, self.vector(self.random.randrange(depth)))] * 2
        return self.random.choice(steps)(self.vector(depth - 1))

    def call(self) -> tuple[str, dict[str, object]]:
        """A path and its parameters."""
        query, time = self.vector(self.random.randrange(4)).text, self.random.randrange(START - 60, END + 400)
        if self.random.random() < 0.05:
            query = f"scalar({query})"
        if self.random.random() < 0.3:
            return "query", {"query": self.pick(*[query] * 5, self.window("temperature")), "time": time}
        step = self.random.choice([7, 15, 60, 240])
        return "query_range", {
            "query": query,
            "start": time - step * self.random.randrange(40),
            "end": time,
            "step": step,
        }
