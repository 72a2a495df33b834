// Prometheus' API of the fake gateway. It evaluates nothing: a query selects the series of the metric that it names.

import type { ServerResponse } from "node:http";
import type { Labels } from "../src/promql-api.ts";

interface FakeSeries {
  labels: Labels;
  /** Undefined where the series is absent. */
  at(time: number): number | string | undefined;
}

export interface FakeMetrics {
  series: FakeSeries[];
  requests: { path: string; fields: URLSearchParams }[];
  /** Number of queries that the client cancelled. */
  cancelled: number;
}

export function sampleMetrics(): FakeSeries[] {
  const wave = (phase: number) => (time: number) => 20 + 8 * phase + 6 * Math.sin(time / 7000 + phase);
  return [
    { labels: { __name__: "http_requests_total", job: "api", code: "200" }, at: wave(2) },
    { labels: { __name__: "http_requests_total", job: "api", code: "500" }, at: (time) => (time % 30_000 < 5000 ? undefined : wave(0)(time)) },
    { labels: { __name__: "queue.depth", "k8s.pod/name": '<b>"a.b\\' }, at: () => 1234.5 },
    { labels: { __name__: "ratio" }, at: () => "+Inf" },
    ...Array.from({ length: 2500 }, (_, index) => ({ labels: { __name__: "pod_memory", pod: `pod-${index}` }, at: wave(index) })),
  ];
}

export function handlePrometheus(metrics: FakeMetrics, path: string, fields: URLSearchParams, response: ServerResponse): void {
  metrics.requests.push({ path, fields });
  const send = (status: number, body: object): void => void response.writeHead(status, { "content-type": "application/json" }).end(JSON.stringify(body));
  const text = fields.get("query") ?? fields.get("match[]");
  const limit = Number(fields.get("limit"));
  const selected = metrics.series.filter(({ labels }) => text === null || text.includes(labels["__name__"]!));
  if (!path.startsWith("query")) {
    const escaped = /^label\/(.*)\/values$/.exec(path)?.[1];
    const label = escaped?.startsWith("U__") ? escaped.slice(3).replace(/_([\da-f]*)_/g, (_, hex: string) => (hex ? String.fromCodePoint(parseInt(hex, 16)) : "_")) : escaped;
    const part = /\(\?i\)\.\*(.*)\.\*/.exec(text ?? "")?.[1] ?? "";
    const found = selected.flatMap(({ labels }) => (label ? labels[label] ?? [] : Object.keys(labels))).filter((value) => value.includes(part));
    return send(200, { status: "success", data: [...new Set(found)].slice(0, limit) });
  }
  if (text!.includes("slow")) return void response.on("close", () => (metrics.cancelled += 1));
  if (text!.endsWith("(")) return send(400, { status: "error", errorType: "bad_data", error: "unclosed left parenthesis" });
  const [start, end, step] = ["start", "end", "step"].map((name) => Number(fields.get(name))) as [number, number, number];
  const times = path === "query" ? [Number(fields.get("time"))] : Array.from({ length: (end - start) / step + 1 }, (_, index) => start + index * step);
  const result = selected.slice(0, limit).map(({ labels, at }) => {
    const values = times.filter((time) => at(time) !== undefined).map((time) => [time, String(at(time))]);
    return path === "query" ? { metric: labels, value: values[0] } : { metric: labels, values };
  });
  const warnings = selected.length > limit ? ["results truncated due to limit"] : [];
  const infos = text!.includes("rate(ratio") ? ["metric might not be a counter"] : [];
  send(200, { status: "success", data: { resultType: path === "query" ? "vector" : "matrix", result }, warnings, infos });
}
