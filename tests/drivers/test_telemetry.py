"""Prometheus, OpenTelemetry's SDK and InfluxDB's clients, against a cluster of their own: a worker gets killed."""

import json
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlencode
from urllib.request import Request, urlopen

import pytest

from scenario import TOOLS

pytestmark = pytest.mark.full

PROGRAMS = TOOLS / "prometheus/usr/bin"


@dataclass
class Cluster:
    port: int
    token: str
    supervisor: int

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    @property
    def headers(self) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.token}"}

    def rows(self, sql: str) -> Any:
        headers = {**self.headers, "Content-Type": "text/plain"}
        with urlopen(Request(f"{self.url}/v1/sql", sql.encode(), headers)) as response:
            return json.load(response)["rows"]

    def kill_a_worker(self) -> None:
        children = subprocess.check_output(["ps", "-ww", "-o", "pid=,args=", "--ppid", str(self.supervisor)], text=True)
        worker = next(line.split()[0] for line in children.splitlines() if " worker" in line)
        os.kill(int(worker), signal.SIGKILL)


@contextmanager
def running(*command: object) -> Iterator[int]:
    with subprocess.Popen([str(word) for word in command]) as process:
        try:
            yield process.pid
        finally:
            process.terminate()


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 180
    while time.monotonic() < deadline:
        with suppress(OSError):
            if condition():
                return
        time.sleep(0.5)
    assert condition()


@pytest.fixture(scope="module")
def cluster(base_port: int, token: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    port, data = base_port + 200, tmp_path_factory.mktemp("telemetry") / "cluster"
    with running(os.environ["DRIVERS_PROGRAM"], "dev", "--data", data, "--base-port", port, "--token", token) as pid:
        cluster = Cluster(port, token, pid)
        wait_until(lambda: cluster.rows("SHOW TABLES") == [])
        yield cluster


@contextmanager
def prometheus(folder: Path, address: str, config: dict[str, Any]) -> Iterator[None]:
    folder.mkdir()
    (folder / "config").write_text(json.dumps(config))
    files = [f"--config.file={folder}/config", f"--storage.tsdb.path={folder}/data"]
    with running(PROGRAMS / "prometheus", *files, f"--web.listen-address={address}"):
        wait_until(lambda: promql(address, "vector(1)", 0))
        yield


def promql(address: str, query: str, at: float) -> list[str]:
    with urlopen(f"http://{address}/api/v1/query?{urlencode({'query': query, 'time': at})}") as response:
        answer = json.load(response)
    if "warnings" in answer:
        raise ConnectionError(answer["warnings"])
    return sorted(json.dumps(series) for series in answer["data"]["result"])


def test_promql_over_remote_read_equals_that_over_local_storage(cluster: Cluster, tmp_path: Path) -> None:
    writer, reader, node = (f"127.0.0.1:{cluster.port + offset}" for offset in (50, 51, 52))
    login = {"authorization": {"credentials": cluster.token}}
    odd = 'it\'s "ü" \\'
    writes = {
        "global": {"scrape_interval": "2s"},
        "scrape_configs": [
            {"job_name": "node", "static_configs": [{"targets": [node], "labels": {"odd": odd}}]},
            {"job_name": "prometheus", "static_configs": [{"targets": [writer]}]},
            {"job_name": "raftduck", "static_configs": [{"targets": [f"127.0.0.1:{cluster.port}"]}], **login},
        ],
        "remote_write": [{"url": f"{cluster.url}/api/v1/write", **login}],
    }
    reads = {"remote_read": [{"url": f"{cluster.url}/api/v1/read", "read_recent": True, **login}]}
    collectors = ["--collector.disable-defaults", "--collector.cpu", "--collector.meminfo", "--collector.loadavg"]

    def loads(condition: str) -> int:
        return len(cluster.rows(f"FROM metric_samples WHERE name = 'node_load1' AND {condition}"))

    with prometheus(tmp_path / "writer", writer, writes), prometheus(tmp_path / "reader", reader, reads):
        with running(PROGRAMS / "prometheus-node-exporter", f"--web.listen-address={node}", *collectors):
            wait_until(lambda: loads("true") >= 2)
            cluster.kill_a_worker()
            killed = time.time()
            wait_until(lambda: loads(f"epoch(ts) > {killed}") >= 4)
        wait_until(lambda: loads("value IS NULL"))
        end = time.time()
        # A scrape has the time at which it began.
        wait_until(lambda: len(promql(writer, f"timestamp(up) > {end}", time.time())) == 3)
        everything = '{job=~".+"}[1h]'
        wait_until(lambda: promql(reader, everything, end) == promql(writer, everything, end))
        for query in [
            'rate(node_cpu_seconds_total{mode!="idle", mode!~"s.*|io"}[1h])',
            f'up{{odd={json.dumps(odd)}, missing=""}}',
            'count by (job) ({__name__=~"raftduck_.*|node_.*|u"})',
            "histogram_quantile(0.9, rate(prometheus_http_request_duration_seconds_bucket[1h]))",
            "absent(node_load1)",
        ]:
            assert promql(reader, query, end) == promql(writer, query, end) != [], query
    assert cluster.rows("SELECT name FROM metric_samples GROUP BY name, labels, ts HAVING count(*) > 1") == []


def test_opentelemetry_metrics(cluster: Cluster) -> None:
    from opentelemetry.exporter.otlp.proto.http.metric_exporter import OTLPMetricExporter
    from opentelemetry.sdk.metrics import MeterProvider, export, view
    from opentelemetry.sdk.resources import Resource

    exporter = OTLPMetricExporter(f"{cluster.url}/v1/metrics", headers=cluster.headers, timeout=60)
    exponential = view.View(instrument_name="size", aggregation=view.ExponentialBucketHistogramAggregation(max_scale=0))
    resource = Resource({"service.name": "shop", "host": "a"})
    provider = MeterProvider([export.PeriodicExportingMetricReader(exporter)], resource, views=[exponential])
    meter = provider.get_meter("test")
    meter.create_counter("orders.placed").add(3, {"paid": True})
    meter.create_histogram("wait", explicit_bucket_boundaries_advisory=[0.5]).record(2)
    meter.create_histogram("size").record(7)
    provider.shutdown()
    assert cluster.rows("SELECT name, labels, value FROM metric_samples WHERE labels LIKE '%shop%' ORDER BY ALL") == [
        ["orders.placed", '{"host":"a","job":"shop","otel_scope_name":"test","paid":"true"}', 3],
        ["target_info", '{"host":"a","job":"shop"}', 1],
        ["wait_bucket", '{"host":"a","job":"shop","le":"+Inf","otel_scope_name":"test"}', 1],
        ["wait_bucket", '{"host":"a","job":"shop","le":"0.5","otel_scope_name":"test"}', 0],
        ["wait_count", '{"host":"a","job":"shop","otel_scope_name":"test"}', 1],
        ["wait_sum", '{"host":"a","job":"shop","otel_scope_name":"test"}', 2],
    ]
    assert cluster.rows("SELECT sum, positive_indexes, positive_counts FROM metric_histograms") == [[7, [3], [1]]]


def test_opentelemetry_spans_and_their_logs(cluster: Cluster) -> None:
    from opentelemetry.exporter.otlp.proto.http import Compression
    from opentelemetry.exporter.otlp.proto.http.log_exporter import OTLPLogExporter
    from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
    from opentelemetry.sdk.logs import LoggerProvider
    from opentelemetry.sdk.logs.export import SimpleLogRecordProcessor
    from opentelemetry.sdk.resources import Resource
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import SimpleSpanProcessor
    from opentelemetry.trace import SpanKind, StatusCode

    options: dict[str, Any] = {"headers": cluster.headers, "timeout": 60, "compression": Compression.Gzip}
    resource = Resource({"service.name": "shop"})
    traces, logs = TracerProvider(resource=resource), LoggerProvider(resource=resource)
    traces.add_span_processor(SimpleSpanProcessor(OTLPSpanExporter(f"{cluster.url}/v1/traces", **options)))
    logs.add_log_record_processor(SimpleLogRecordProcessor(OTLPLogExporter(f"{cluster.url}/v1/logs", **options)))
    with traces.get_tracer("test").start_as_current_span("pay", kind=SpanKind.SERVER, attributes={"n": [1, 0]}) as span:
        span.add_event("retry")
        span.set_status(StatusCode.ERROR, "declined")
        logs.get_logger("test").emit(body={"card": "old"}, severity_text="WARN")
    columns = "trace_id, service, kind, status, status_message, s.attributes, events->>'$[0].name', severity, body"
    trace = f"{span.get_span_context().trace_id:032x}"
    assert cluster.rows(f"SELECT {columns} FROM otel_spans s JOIN otel_logs USING (trace_id, span_id, service)") == [
        [trace, "shop", "server", "error", "declined", '{"n":[1,0]}', "retry", "WARN", '{"card":"old"}']
    ]


def test_influxdb_clients(cluster: Cluster) -> None:
    import influxdb
    import influxdb_client
    from influxdb_client.client.write_api import SYNCHRONOUS

    first = influxdb.InfluxDBClient("127.0.0.1", cluster.port, "anyone", cluster.token, "any")
    assert first.ping()
    first.create_database("any")
    first.write_points([{"measurement": "air", "tags": {"room": "a, b=c"}, "fields": {"t": 1.5}, "time": 1}], "s")
    second = influxdb_client.InfluxDBClient(cluster.url, cluster.token, org="any", enable_gzip=True, timeout=60_000)
    with second:
        writer = second.write_api(SYNCHRONOUS)
        writer.write("any", record=influxdb_client.Point("air").field("t", 2).field("note", '"a"\\\n').time(2000, "ms"))
        with pytest.raises(influxdb_client.rest.ApiException, match="line 1: field type conflict"):
            writer.write("any", record=["air t=true 3", "air t=4 4"], write_precision="s")
    assert cluster.rows("SELECT epoch(time), room, t, note FROM air ORDER BY time") == [
        [1, "a, b=c", 1.5, None],
        [2, None, 2, '"a"\\\n'],
        [4, None, 4, None],
    ]
