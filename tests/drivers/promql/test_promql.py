"""Prometheus' HTTP API: beside a real Prometheus that has the same samples, and with promtool and vmalert."""

import gzip
import json
import math
import os
import threading
import time
from base64 import b64encode
from collections.abc import Iterator
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest
from prometheus_api import ALERTMANAGER_PORT, VMALERT_PORT, Api, Prometheus, Series
from promql_maker import QueryMaker
from sample_maker import END, START, generate_series

from scenario import TOOLS
from servers import SECRET, Cluster, Daemon, call, eventually

SEED, QUERIES = int(os.environ.get("PROMQL_SEED", "1")), int(os.environ.get("PROMQL_QUERIES", "300"))
MIDDLE = (START + END) // 2
PERIOD: dict[str, Any] = {"start": START, "end": END}
READER = "token-of-a-reader"


def bearer(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    folder = tmp_path_factory.mktemp("cluster")
    (folder / "tokens").write_text(f"{SECRET} admin\n{READER} read\n")
    with ExitStack() as stack:
        yield Cluster(stack, folder, [f"--token-file={folder}/tokens"])


@pytest.fixture(scope="module")
def ours(cluster: Cluster) -> Api:
    api = Api(cluster.port, bearer(SECRET))
    # Grafana is often set up before anything was written.
    assert (
        api.data("query", query="up")["result"] == api.data("labels") == api.data("query_exemplars", query="up") == []
    )
    api.write(generate_series(SEED))
    return api


@pytest.fixture(scope="module")
def theirs(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with Prometheus(tmp_path_factory.mktemp("prometheus")) as prometheus:
        prometheus.api.write(generate_series(SEED))
        yield prometheus.api


def points(data: Any, is_ordered: bool) -> list[tuple[Any, float, float]]:
    """The labels, the time and the value of each."""
    found = [{"metric": {}, "value": data["result"]}] if data["resultType"] == "scalar" else data["result"]
    if not is_ordered:
        found = sorted(found, key=lambda series: sorted(series["metric"].items()))
    return [(one["metric"], at, float(value)) for one in found for at, value in one.get("values") or [one["value"]]]


def difference(ours: tuple[int, Any], theirs: tuple[int, Any], is_ordered: bool) -> str | None:
    kinds = [(status, body.get("errorType") or body["data"]["resultType"]) for status, body in (ours, theirs)]
    if kinds[0] != kinds[1]:
        return f"{ours!s:.300}, not {theirs!s:.300}"
    if ours[0] != 200:
        return None
    found, expected = (points(body["data"], is_ordered) for _, body in (ours, theirs))
    for one, other in zip(found, expected, strict=False):
        are_nan = math.isnan(one[2]) and math.isnan(other[2])
        if one[:2] != other[:2] or not (are_nan or math.isclose(one[2], other[2], rel_tol=1e-9, abs_tol=1e-7)):
            return f"{one}, not {other}"
    return None if len(found) == len(expected) else f"{len(found)} points, not {len(expected)}"


def test_generated_queries_equal_prometheus(ours: Api, theirs: Api) -> None:
    maker, failures, with_points = QueryMaker(SEED), [], 0
    for _ in range(QUERIES):
        (path, parameters), method = maker.call(), maker.pick("GET", "POST")
        found, (status, body) = (api.call(path, method, (), **parameters) for api in (ours, theirs))
        assert status in (200, 422), (parameters, body)
        with_points += status == 200 and body["data"]["result"] != []
        if wrong := difference(found, (status, body), is_ordered=path == "query_range"):
            failures.append(f"{parameters}\n    {wrong}")
    assert not failures, f"{len(failures)} differ:\n" + "\n".join(sorted(failures, key=len)[:10])
    assert with_points > QUERIES / 2


@pytest.mark.parametrize("query", ["sort(load)", "sort_desc(load)", "topk(4, load)", "bottomk(4, load)", "1 + 1"])
def test_order_of_instant_queries(ours: Api, theirs: Api, query: str) -> None:
    assert ours.data("query", query=query, time=MIDDLE) == theirs.data("query", query=query, time=MIDDLE)


def test_series_and_labels_equal_prometheus(ours: Api, theirs: Api) -> None:
    # Prometheus knows only roughly when a series had samples, so a period has all or none of them.
    maker, periods = QueryMaker(SEED), [PERIOD] * 4 + [{"start": START - 86_400, "end": START - 80_000}]
    for _ in range(QUERIES // 6):
        path = maker.pick(
            "series", "labels", *(f"label/{name}/values" for name in ["__name__", "zone", "code", "none"])
        )
        count = maker.random.randint(path == "series", 2)
        match = [maker.selector(maker.pick("load", "requests_total", "build_info", "none")) for _ in range(count)]
        parameters = {"match": match, **maker.random.choice(periods)}
        found, expected = (api.data(path, **parameters) for api in (ours, theirs))
        if path == "series":
            found, expected = (sorted(sorted(labels.items()) for labels in series) for series in (found, expected))
        assert found == expected, (path, parameters)


def test_exemplars_equal_prometheus(ours: Api, theirs: Api) -> None:
    query = 'sum(rate(requests_total{job=~"api|db", code!="500"}[5m])) / sum(requests_total{job="api"} offset 1h)'
    found, expected = (
        api.data("query_exemplars", query=query, start=START + 300, end=MIDDLE) for api in (ours, theirs)
    )
    assert found == expected != []


@pytest.mark.parametrize(
    ("path", "parameters"),
    [
        ("query", {}),
        ("query", {"query": "sum("}),
        ("query", {"query": "rate(load)"}),
        ("query", {"query": "load", "time": "yesterday"}),
        ("query", {"query": "load", "timeout": "soon"}),
        ("query", {"query": "load + on (job) load", "time": MIDDLE}),
        ("query_range", {"query": "load", **PERIOD}),
        ("query_range", {"query": "load", "step": 0, **PERIOD}),
        ("query_range", {"query": "load", "step": 0.1, **PERIOD}),
        ("query_range", {"query": "load[1m]", "step": 60, **PERIOD}),
        ("query_range", {"query": "load", "step": 60, "start": END, "end": START}),
        ("series", {}),
        ("series", {"match": ['{job=~".*"}']}),
        ("labels", {"match": ["sum(load)"]}),
    ],
)
def test_errors_equal_prometheus(ours: Api, theirs: Api, path: str, parameters: dict[str, Any]) -> None:
    (status, found), (expected_status, expected) = (api.call(path, **parameters) for api in (ours, theirs))
    assert (status, found["status"], found["errorType"]) == (expected_status, "error", expected["errorType"])
    assert found["error"]


def test_parameters_of_prometheus_3(ours: Api) -> None:
    at = START - 3600
    ours.write(Series({"__name__": "cpu.time", "k8s.pod_name": pod}, [(at * 1000, 1)]) for pod in "abc")
    selected: dict[str, Any] = {"match": ['{"cpu.time"}'], "query": '{"cpu.time"}', "time": at + 90}
    assert ours.data("label/U__k8s_2e_pod__name/values", **selected) == ["a", "b", "c"]
    for lookback, count in ("91", 3), ("1m30s", 0):
        assert len(ours.data("query", lookback_delta=lookback, **selected)["result"]) == count
    for path, count in {"query": 3, "series": 3, "labels": 2, "label/k8s.pod_name/values": 3}.items():
        for limit, warnings in (1, ["results truncated due to limit"]), (count, None), (0, None):
            _, body = ours.call(path, limit=limit, **selected)
            found = body["data"]["result"] if path == "query" else body["data"]
            assert (len(found), body.get("warnings")) == (limit or count, warnings), path


def test_what_grafana_sends(ours: Api) -> None:
    grafana = Api(ours.port, {"Authorization": f"Basic {b64encode(f'grafana:{READER}'.encode()).decode()}"})
    assert grafana.data("query", method="POST", query="1+1", time=4) == {"resultType": "scalar", "result": [4, "2"]}
    assert "features" not in grafana.data("status/buildinfo")
    assert [grafana.data(path) for path in ["metadata", "rules", "alerts"]] == [{}, {"groups": []}, {"alerts": []}]
    url = f"{ours.url}/api/v1/query_range?query=load&start=2023-11-14T23:13:20%2B01:00&end={END}&step=15s"
    with urlopen(Request(url, headers=grafana.headers | {"Accept-Encoding": "gzip"})) as response:
        unpacked = json.loads(gzip.decompress(response.read()))
    assert unpacked["data"] == ours.data("query_range", query="load", step=15, **PERIOD)
    for headers in {}, bearer("a-token-that-is-unknown"):
        status, body = Api(ours.port, headers).call("query", query="load")
        assert (status, body["status"], body["errorType"]) == (401, "error", "unauthorized")


def test_row_policies_apply_to_every_call(cluster: Cluster, ours: Api) -> None:
    cluster.sql("CREATE USER team")
    team = Api(ours.port, bearer(cluster.sql("CREATE TOKEN dashboards FOR team")[0][0]))
    for table in "metric_samples", "metric_exemplars":
        cluster.sql(f"GRANT SELECT ON {table} TO team")
        cluster.sql(f'CREATE POLICY own ON {table} FOR SELECT TO team USING (labels LIKE \'%"job":"db"%\')')
        cluster.sql(f"ALTER TABLE {table} ENABLE ROW LEVEL SECURITY")
    try:
        assert team.data("label/job/values") == ["db"]
        assert team.data("series", match=["load"]) == ours.data("series", match=['load{job="db"}']) != []
        for path in "query_range", "query_exemplars":
            expected = ours.data(path, query='requests_total{job="db"}', step=60, **PERIOD)
            assert team.data(path, query="requests_total", step=60, **PERIOD) == expected
    finally:
        for table in "metric_samples", "metric_exemplars":
            cluster.sql(f"ALTER TABLE {table} DISABLE ROW LEVEL SECURITY")


@pytest.mark.parametrize(
    "words",
    [
        ["instant", f"--time={MIDDLE}", "sum by (job) (load)"],
        ["range", f"--start={START}", f"--end={END}", "--step=2m", "max by (zone) (temperature)"],
        ["series", f"--start={START}", f"--end={END}", "--match=build_info", '--match=load{job="db"}'],
        ["labels", f"--start={START}", f"--end={END}", "instance"],
    ],
    ids=lambda words: words[0],
)
def test_promtool(ours: Api, theirs: Api, words: list[str]) -> None:
    urls = ours.url.replace("//", f"//promtool:{READER}@"), theirs.url
    found, expected = (call(TOOLS / "prometheus/usr/bin/promtool", "query", words[0], url, *words[1:]) for url in urls)
    assert len(expected.splitlines()) > 1
    assert sorted(found.splitlines()) == sorted(expected.splitlines())


@pytest.fixture
def alerts() -> Iterator[list[Any]]:
    """The alerts that a stand-in for Alertmanager has received."""
    received: list[Any] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            received.extend(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response(200)
            self.end_headers()

    with HTTPServer(("127.0.0.1", ALERTMANAGER_PORT), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield received
        server.shutdown()


def test_vmalert_records_a_rule_and_alerts_on_it(ours: Api, alerts: list[Any], tmp_path: Path) -> None:
    now = int(time.time() - 10) * 1000
    queues = [("mail", "a", 30), ("mail", "b", 12), ("print", "a", 1)]
    ours.write(Series({"__name__": "waiting", "queue": queue, "pod": pod}, [(now, n)]) for queue, pod, n in queues)
    rules = [
        {"record": "queue:waiting:sum", "expr": "sum by (queue) (waiting)"},
        {"alert": "Backlog", "expr": "queue:waiting:sum > 10", "annotations": {"jobs": "{{ $value }}"}},
    ]
    (tmp_path / "rules").write_text(json.dumps({"groups": [{"name": "queues", "interval": "1s", "rules": rules}]}))
    flags = [f"-datasource.url={ours.url}", f"-datasource.bearerToken={READER}", f"-remoteWrite.url={ours.url}"]
    flags += [f"-remoteWrite.bearerToken={SECRET}", "-remoteWrite.flushInterval=200ms", "-rule=rules"]
    flags += [f"-notifier.url=http://127.0.0.1:{ALERTMANAGER_PORT}", f"-httpListenAddr=127.0.0.1:{VMALERT_PORT}"]

    def check() -> None:
        states = ours.data("query", query='ALERTS{alertstate="firing"}')["result"]
        assert alerts and [series["metric"]["queue"] for series in states] == ["mail"]

    with Daemon(tmp_path, VMALERT_PORT, [TOOLS / "vmalert/usr/bin/vmalert", *flags]):
        eventually(check)
    assert {(alert["labels"]["queue"], alert["annotations"]["jobs"]) for alert in alerts} == {("mail", "42")}
    recorded = ours.data("query", query="queue:waiting:sum")["result"]
    assert {series["metric"]["queue"]: series["value"][1] for series in recorded} == {"mail": "42", "print": "1"}
