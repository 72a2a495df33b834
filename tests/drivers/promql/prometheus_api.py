"""A client of Prometheus' HTTP API and of remote write, and a real Prometheus."""

import json
import os
import struct
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import Request, urlopen

import pyarrow

from scenario import TOOLS
from servers import BASE_PORT, Daemon

PROMETHEUS_PORT, VMALERT_PORT, ALERTMANAGER_PORT = BASE_PORT + 38, BASE_PORT + 39, BASE_PORT + 41
PROMETHEUS = os.environ.get("DRIVERS_PROMETHEUS", TOOLS / "prometheus/usr/bin/prometheus")
STALE = struct.pack("<Q", 0x7FF0_0000_0000_0002)


@dataclass
class Histogram:
    """A native one, whose buckets follow each other from the index 0."""

    schema: int
    sum: float
    zero_count: int
    positive: Sequence[int]
    negative: Sequence[int]

    def encode(self, time: int) -> bytes:
        count = self.zero_count + sum(self.positive) + sum(self.negative)
        numbers = [(1, count), (4, zigzag(self.schema)), (6, self.zero_count), (15, time)]
        fields = [varint(tag << 3) + varint(number) for tag, number in numbers]
        fields += [varint(tag << 3 | 1) + struct.pack("<d", number) for tag, number in [(3, self.sum), (5, 0.001)]]
        for tag, counts in (8, self.negative), (11, self.positive):
            deltas = b"".join(varint(zigzag(after - before)) for before, after in pairwise([0, *counts]))
            fields += [message(tag, varint(2 << 3) + varint(len(counts))), message(tag + 1, deltas)]
        return b"".join(fields)


@dataclass
class Series:
    labels: dict[str, str]
    # Times are in milliseconds. None is a stale marker.
    samples: Sequence[tuple[int, float | None]]
    exemplars: Sequence[tuple[int, float, dict[str, str]]] = ()
    histograms: Sequence[tuple[int, Histogram]] = ()

    def encode(self) -> bytes:
        samples = b"".join(message(2, point(1, time, value)) for time, value in self.samples)
        exemplars = b"".join(
            message(3, pairs(labels) + point(2, time, value)) for time, value, labels in self.exemplars
        )
        histograms = b"".join(message(4, histogram.encode(time)) for time, histogram in self.histograms)
        return message(1, pairs(self.labels) + samples + exemplars + histograms)


@cache
def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def zigzag(number: int) -> int:
    return number << 1 ^ number >> 63


def message(tag: int, content: bytes) -> bytes:
    return varint(tag << 3 | 2) + varint(len(content)) + content


def pairs(labels: Mapping[str, str]) -> bytes:
    return b"".join(
        message(1, message(1, name.encode()) + message(2, labels[name].encode())) for name in sorted(labels)
    )


def point(tag: int, time: int, value: float | None) -> bytes:
    """The field with this tag has the value, and the next one the time."""
    bits = STALE if value is None else struct.pack("<d", value)
    return varint(tag << 3 | 1) + bits + varint((tag + 1) << 3) + varint(time)


@dataclass
class Api:
    port: int
    headers: dict[str, str] = field(default_factory=dict)

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def call(self, path: str, method: str = "GET", match: Sequence[str] = (), **parameters: object) -> tuple[int, Any]:
        """The status and the JSON, also of an error."""
        form, url = urlencode({**parameters, "match[]": match}, doseq=True), f"{self.url}/api/v1/{path}"
        url, body = (f"{url}?{form}", None) if method == "GET" else (url, form.encode())
        try:
            with urlopen(Request(url, body, self.headers), timeout=120) as response:
                return response.status, json.load(response)
        except HTTPError as error:
            with error:
                return error.code, json.load(error)

    def data(self, path: str, **parameters: Any) -> Any:
        status, answer = self.call(path, **parameters)
        assert (status, answer["status"]) == (200, "success"), answer
        return answer["data"]

    def write(self, series: Iterable[Series]) -> None:
        body = pyarrow.compress(b"".join(one.encode() for one in series), "snappy", asbytes=True)
        headers = self.headers | {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
        urlopen(Request(f"{self.url}/api/v1/write", body, headers), timeout=120).close()


class Prometheus(Daemon):
    """It scrapes nothing, and accepts remote write."""

    def __init__(self, folder: Path, port: int = PROMETHEUS_PORT) -> None:
        self.api = Api(port)
        (folder / "prometheus.yaml").write_text("{}")
        flags = ["--config.file=prometheus.yaml", "--storage.tsdb.path=samples", "--enable-feature=exemplar-storage"]
        flags += [f"--web.listen-address=127.0.0.1:{port}", "--web.enable-remote-write-receiver"]
        flags += ["--enable-feature=native-histograms"]
        super().__init__(folder, port, [PROMETHEUS, *flags])

    def probe(self) -> None:
        urlopen(f"{self.api.url}/-/ready", timeout=10).close()
