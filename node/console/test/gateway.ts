// A fake gateway with the paths and responses of docs/reference/http.md and scripted data. The browser tests use it,
// and so does `node test.mjs serve`, for work on the page.

import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { gunzipSync } from "node:zlib";
import { files } from "../build.mjs";
import type { Column, Table, Value } from "../src/api.ts";
import type { KeyValue } from "../src/keys-api.ts";
import { type SystemTables, readSystemTable, sampleActivity } from "./activity.ts";
import { handleKeys, sampleKeys } from "./keys.ts";
import { type FakeMetrics, handlePrometheus, sampleMetrics } from "./prometheus.ts";
import { type FakeQueues, handleQueues, sampleQueues } from "./queues.ts";

export const TOKEN = "local-dev-token-123";
/** A token of the role `read`. */
export const READ_TOKEN = "only-reads";

interface FakeTable {
  table: Table;
  rows: Value[][];
}

const HOUR = 3_600_000;
const CARRIERS = ["B6", "DL", "EV", "UA", "AA"];

/** Uniformly distributed pseudo-random numbers from 0 to 1, the same for each start. */
function randoms(seed: number): () => number {
  return () => (seed = (seed * 48271) % 2147483647) / 2147483647;
}

/** Creates a table as the gateway lists it, from `name TYPE, name TYPE NOT NULL`. */
function makeTable(id: number, name: string, columns: string, key?: string): Table {
  const parts = columns.split(/,(?![^(]*\))/).map((part) => /^\s*("(?:[^"]|"")*"|\S+)\s+(.*?)( NOT NULL)?\s*$/.exec(part)!);
  return {
    name,
    id,
    version: 1,
    partition_key: key,
    partitions: 12,
    columns: parts.map(([, name, type, required]) => ({ name: name!.replace(/^"|"$/g, ""), type: type!, nullable: !required })),
  };
}

function flights(): FakeTable {
  const random = randoms(11);
  const table = makeTable(1, "flights", "time_hour TIMESTAMP, carrier VARCHAR, origin VARCHAR, dest VARCHAR, dep_delay INTEGER, distance BIGINT, air_time DOUBLE, tailnum VARCHAR", "tailnum");
  const rows = Array.from({ length: 24_000 }, (_, index): Value[] => {
    const time = new Date(Date.UTC(2013, 0, 1) + Math.floor(index / 2.74) * HOUR).toISOString().replace(/\.000Z$/, ".000000");
    const delay = random() < 0.03 ? null : Math.round(random() ** 4 * 60 + 14 + 12 * Math.sin(index / 1900) - 8);
    const distance = Math.round(180 + random() ** 2 * 2600);
    const [carrier, origin, dest] = [CARRIERS[Math.floor(random() ** 1.4 * 5)]!, ["EWR", "JFK", "LGA"][index % 3]!, ["LAX", "ATL", "ORD", "MIA", "SFO"][Math.floor(random() * 5)]!];
    return [time, carrier, origin, dest, delay, String(distance), +(distance / 7.4 + random() * 20).toFixed(1), `N${100 + Math.floor(random() * 800)}${carrier}`];
  });
  return { table, rows };
}

function readings(): FakeTable {
  const random = randoms(5);
  const table = makeTable(2, "readings", `sensor VARCHAR NOT NULL, ts TIMESTAMP WITH TIME ZONE, celsius DOUBLE, ok BOOLEAN, tags STRUCT(room VARCHAR, floor INTEGER), "comment" VARCHAR`, "sensor");
  const rows = Array.from({ length: 400 }, (_, index): Value[] => {
    const ts = new Date(Date.UTC(2026, 10, 21) + index * HOUR).toISOString().replace("Z", "000Z");
    return ["abcd"[index % 4]!, ts, +(21 + Math.sin(index / 8) * 4 + random()).toFixed(2), random() > 0.1, { room: "R" + (index % 7), floor: index % 3 }, index % 9 ? null : index % 2 ? "" : "was moved, then cleaned"];
  });
  return { table, rows };
}

/** The state of the fake gateway, which tests can read and change while the page is open. */
export interface FakeGateway {
  url: string;
  /** All statements that it received. */
  statements: string[];
  /** Number of statements that the client cancelled. */
  cancelled: number;
  /** Requests that wrote rows, with their table and idempotency key. */
  writes: { table: string; key: string; rows: number }[];
  tables: FakeTable[];
  queues: FakeQueues;
  keys: KeyValue[];
  metrics: FakeMetrics;
  systemTables: SystemTables;
  /** About other gateways that do not answer. */
  notes?: string[];
  /** The number of a store that does not answer. */
  unreachableStore?: number;
  server: Server;
}

/** Serves the page below `prefix`, like an Ingress path. */
export async function startFakeGateway({ port = 0, prefix = "", empty = false } = {}): Promise<FakeGateway> {
  const page = await files();
  const gateway: FakeGateway = { url: "", statements: [], cancelled: 0, writes: [], tables: empty ? [] : [flights(), readings()], queues: empty ? { queues: [], jobs: [] } : sampleQueues(), keys: empty ? [] : sampleKeys(), metrics: { series: empty ? [] : sampleMetrics(), requests: [], cancelled: 0 }, systemTables: sampleActivity(), server: createServer() };
  const begun = Date.now();
  gateway.server.on("request", (request, response) => {
    void answer(request, response).catch((error: unknown) => {
      problem(response, 500, "internal", String(error));
    });
  });

  async function answer(request: IncomingMessage, response: ServerResponse) {
    const url = new URL(request.url!, "http://gateway");
    if (!url.pathname.startsWith(prefix)) return problem(response, 404, "not_found", "there is nothing here");
    const path = decodeURIComponent(url.pathname.slice(prefix.length)) || "/";
    if (path === "/") {
      response.writeHead(200, { "content-type": "text/html; charset=utf-8", "content-security-policy": page["policy.txt"] });
      return response.end(page["index.html"]);
    }
    if (path === "/v1/login") return json(response, { issuer: null });
    const isReader = request.headers.authorization === `Bearer ${READ_TOKEN}`;
    if (!isReader && request.headers.authorization !== `Bearer ${TOKEN}`) {
      return problem(response, 401, "unauthorized", "the token is not known here", { hint: "send a token of this cluster as `Authorization: Bearer TOKEN`" });
    }
    const body = await bodyOf(request);
    if (path.startsWith("/api/v1/")) return handlePrometheus(gateway.metrics, path.slice(8), new URLSearchParams(body.toString() || url.search), response);
    if (isReader && request.method !== "GET" && path !== "/v1/sql") return problem(response, 403, "forbidden", "this needs a token of the role write");
    const named = /^\/v1\/tables\/([^/]+)(\/rows)?$/.exec(path);
    const held = named && gateway.tables.find(({ table }) => table.name === named[1]);
    if (path === "/v1/sql" && gateway.notes) response.setHeader("x-raftduck-warning", gateway.notes);
    if (path === "/v1/sql" && request.method === "GET") {
      const result = readSystemTable(gateway.systemTables, url.searchParams.get("sql")!);
      return result ? json(response, result) : problem(response, 400, "not_supported", "that table is not here");
    }
    if (path === "/v1/sql") return statement(JSON.parse(body.toString()), response);
    if (path === "/v1/queries") return json(response, { queries: url.searchParams.get("all") === "true" ? gateway.systemTables.queries : [], notes: gateway.notes });
    if (path === "/v1/user") {
      const roles = isReader ? ["read"] : ["write", "read"];
      return json(response, { name: roles[0], credential: "tokens file", roles, creates_roles: false, loads: !isReader, storage_key: null });
    }
    if (path === "/v1/infer") return json(response, infer(body.toString(), url.searchParams));
    if (path === "/v1/tables") return json(response, { tables: gateway.tables.map(({ table }) => table) });
    if (named && !held) return problem(response, 404, "no_such_table", `there is no table "${named[1]}"`);
    if (held && named[2]) return insert(held, request, parse(body.toString(), url.searchParams), response);
    if (held) return json(response, { ...held.table, rows: held.rows.length, bytes: held.rows.length * 300 });
    if (path.startsWith("/v1/queues")) {
      const told = handleQueues(gateway.queues, request.method!, path, url.searchParams, body.toString());
      if (told === 404) return problem(response, 404, "no_such_job", "there is no such job, or not any more");
      return told === 204 ? response.writeHead(204).end() : json(response, told);
    }
    if (path.startsWith("/v1/kv")) {
      const told = handleKeys(gateway.keys, request, path, url.searchParams, body.toString());
      return told === 412 ? problem(response, 412, "condition_failed", "the key does not meet the request's conditions") : json(response, told);
    }
    if (path === "/v1/cluster") return json(response, cluster(gateway.unreachableStore));
    if (path === "/v1/stores") return json(response, { stores: stores(gateway.unreachableStore) });
    if (path === "/metrics") return response.end(metrics((Date.now() - begun) / 1000));
    return problem(response, 404, "not_found", `there is nothing at ${path}`);
  }

  function statement({ sql, max_rows = 1e9 }: { sql: string; max_rows?: number }, response: ServerResponse) {
    gateway.statements.push(sql);
    const elapsed_ms = 12.4;
    const bare = sql.replace(/--[^\n]*/g, "").trim();
    const unknown = /\b(nobody|selec)\b/i.exec(sql);
    if (unknown) {
      const offset = Buffer.byteLength(sql.slice(0, unknown.index));
      const detail = unknown[1] === "nobody" ? 'there is no table "nobody"' : `syntax error at or near "${unknown[1]}"`;
      return problem(response, 400, "bad_statement", `at byte ${offset}: ${detail}`, { offset, hint: unknown[1] === "nobody" ? "SHOW TABLES lists them" : undefined });
    }
    if (/\bslow\b/.test(sql)) {
      // Runs until the client disconnects.
      response.on("close", () => (gateway.cancelled += 1));
      return;
    }
    const created = /^CREATE TABLE ("(?:[^"]|"")*"|\w+) \((.*?)\)(?: PARTITIONED BY \((.*)\))?$/is.exec(bare);
    if (created) {
      const [, name, columns, key] = created;
      const table = makeTable(gateway.tables.length + 10, name!.replaceAll('"', ""), columns!, key?.replaceAll('"', ""));
      gateway.tables.push({ table, rows: [] });
      return json(response, { done: "CREATE TABLE", table, elapsed_ms });
    }
    const dropped = /^DROP TABLE "?(\w+)"?$/i.exec(bare);
    if (dropped) {
      gateway.tables = gateway.tables.filter(({ table }) => table.name !== dropped[1]);
      return json(response, { done: "DROP TABLE", elapsed_ms });
    }
    const { columns, rows } = select(bare, gateway.tables);
    const shown = rows.slice(0, max_rows);
    const partial = /\bpartial\b/.test(sql);
    json(response, {
      columns,
      rows: shown,
      row_count: shown.length,
      is_partial: partial,
      ...(partial && { missing_partitions: [3, 7] }),
      ...(shown.length < rows.length && { truncated: true }),
      total_nodes: 3,
      responding_nodes: partial ? 2 : 3,
      elapsed_ms,
    });
  }

  function insert({ table, rows }: FakeTable, request: IncomingMessage, read: Record<string, Value>[], response: ServerResponse) {
    const key = String(request.headers["idempotency-key"]);
    for (const [index, row] of read.entries()) {
      for (const { name, type } of table.columns) {
        if (type === "BIGINT" && row[name] != null && !/^-?\d+$/.test(String(row[name]))) {
          const detail = `row ${index + 1}, column "${name}": "${String(row[name])}" is not BIGINT`;
          return problem(response, 422, "bad_value", detail, { row: index + 1, column: name });
        }
      }
    }
    const before = gateway.writes.find((write) => write.key === key);
    if (before && before.rows !== read.length) return problem(response, 422, "idempotency_key_reused", "the Idempotency-Key was used for another body");
    const duplicate = before !== undefined;
    if (!duplicate) for (const row of read) rows.push(table.columns.map(({ name }) => row[name] ?? null));
    gateway.writes.push({ table: table.name, key, rows: read.length });
    json(response, { table: table.name, rows: read.length, duplicate, elapsed_ms: 30 });
  }

  await new Promise<void>((listening) => gateway.server.listen(port, "127.0.0.1", listening));
  gateway.url = `http://127.0.0.1:${(gateway.server.address() as AddressInfo).port}${prefix}`;
  return gateway;
}

async function bodyOf(request: IncomingMessage): Promise<Buffer> {
  const parts: Buffer[] = [];
  for await (const part of request) parts.push(part as Buffer);
  const body = Buffer.concat(parts);
  return request.headers["content-encoding"] === "gzip" ? gunzipSync(body) : body;
}

function json(response: ServerResponse, body: unknown) {
  response.setHeader("content-type", "application/json").end(JSON.stringify(body));
}

function problem(response: ServerResponse, status: number, code: string, detail: string, more = {}) {
  response.writeHead(status, { "content-type": "application/problem+json" });
  response.end(JSON.stringify({ type: "about:blank", title: code, status, code, detail, ...more }));
}

/** Supports the SQL that the page generates: one table, columns, and aggregates grouped by some columns. */
function select(sql: string, tables: FakeTable[]): { columns: Column[]; rows: Value[][] } {
  const from = /\bFROM\s+"?(\w+)/i.exec(sql)?.[1];
  const held = tables.find(({ table }) => table.name === from);
  const limit = Number(/\bLIMIT\s+(\d+)/i.exec(sql)?.[1] ?? Infinity);
  if (!held) return { columns: [{ name: "42", type: "INTEGER" }], rows: [[42]] };
  const { table, rows } = held;
  const list = /^SELECT\s+([\s\S]*?)\s+FROM/i.exec(sql)?.[1] ?? "*";
  if (list === "*") return { columns: table.columns, rows: rows.slice(0, limit) };
  const columnIndex = (name: string) => table.columns.findIndex((column) => column.name === name.replaceAll('"', ""));
  const items = list.split(/,(?![^(]*\))/).map((item) => {
    const [, source, name] = /^\s*([\s\S]*?)(?:\s+AS\s+"?(\w+)"?)?\s*$/i.exec(item)!;
    const [, call, inside = source!] = /^(\w+)\((.*)\)$/.exec(source!) ?? [];
    const at = columnIndex(inside.split(",").at(-1)!.trim());
    return { name: name ?? source!, call: call?.toLowerCase(), unit: /'(\w+)'/.exec(inside)?.[1], at };
  });
  const typeOf = ({ call, at }: (typeof items)[number]) =>
    call === "count" || call === "approx_count_distinct" ? "BIGINT" : call === "avg" ? "DOUBLE" : table.columns[at]?.type ?? "BIGINT";
  const columns = items.map((item) => ({ name: item.name, type: typeOf(item) }));
  const keys = items.filter(({ call }) => !call || call === "date_trunc");
  const groups = new Map<string, Value[][]>();
  const cut = (value: Value, unit?: string) => {
    const text = String(value);
    if (unit === "month") return `${text.slice(0, 7)}-01T00:00:00.000000`;
    if (unit === "week") return new Date(Math.floor(Date.parse(`${text.slice(0, 10)}Z`) / (168 * HOUR)) * 168 * HOUR).toISOString().replace("Z", "000");
    return unit === "day" ? `${text.slice(0, 10)}T00:00:00.000000` : value;
  };
  if (!items.some(({ call }) => call && call !== "date_trunc")) {
    return { columns, rows: rows.slice(0, limit).map((row) => items.map(({ at, unit }) => cut(row[at]!, unit))) };
  }
  for (const row of rows) {
    const key = JSON.stringify(keys.map(({ at, unit }) => cut(row[at]!, unit)));
    groups.set(key, [...(groups.get(key)?.splice(0) ?? []), row]);
    if (groups.get(key)!.length > 400) groups.get(key)!.shift();
  }
  const made = [...groups].map(([key, rows]) => {
    const values = JSON.parse(key) as Value[];
    return items.map(({ call, at }): Value => {
      if (!call || call === "date_trunc") return values.shift()!;
      const present = rows.map((row) => row[at] ?? null).filter((value) => value !== null);
      if (call === "count") return String(rows.length);
      if (call === "approx_count_distinct") return String(new Set(present).size);
      if (call === "min") return held.rows[0]?.[at] ?? null;
      if (call === "max") return held.rows.at(-1)?.[at] ?? null;
      return present.length ? present.reduce<number>((sum, value) => sum + Number(value), 0) / present.length : null;
    });
  });
  made.sort((one, other) => (JSON.stringify(one) < JSON.stringify(other) ? -1 : 1));
  return { columns, rows: made.slice(0, limit) };
}

const separatorOf = (text: string, options: URLSearchParams) => options.get("separator") ?? /[,;]/.exec(text)?.[0] ?? ",";
const assigned = (options: URLSearchParams, option: string, column: string) =>
  options.getAll(option).find((pair) => pair.startsWith(`${column}=`))?.slice(column.length + 1);

/** Reads simple CSV. Other files are tested with a real gateway. */
function parse(text: string, options: URLSearchParams): Record<string, Value>[] {
  const separator = separatorOf(text, options);
  const lines = text.trim().split(/\r?\n/);
  const cells = (line: string) => [...line.matchAll(new RegExp(`(?:^|[${separator}])("[^"]*"|[^${separator}]*)`, "g"))].map(([, cell]) => cell!.replace(/^"|"$/g, ""));
  const names = cells(lines[0]!).map((name) => assigned(options, "rename", name) ?? name);
  return lines.slice(1).map((line) => Object.fromEntries(cells(line).map((cell, index) => [names[index]!, cell || null])));
}

function infer(text: string, options: URLSearchParams) {
  const rows = parse(text, options).slice(0, 5000);
  const columns = Object.keys(rows[0] ?? {}).map((name) => {
    const values = rows.map((row) => row[name]).filter((value) => value != null).map(String);
    const all = (pattern: RegExp) => values.length > 0 && values.every((value) => pattern.test(value));
    const found = all(/^-?\d+$/) ? "BIGINT" : all(/^-?\d+(\.\d+)?$/) ? "DOUBLE" : all(/^\d{4}-\d\d-\d\d$/) ? "DATE" : all(/^\d{4}-\d\d-\d\dT/) ? "TIMESTAMP" : "VARCHAR";
    return { name, type: assigned(options, "types", name) ?? found };
  });
  const dialect = { name: "", format: "csv", options: [["separator", separatorOf(text, options)]], header_lines: 1 };
  return { columns, rows: rows.slice(0, 10).map(Object.values), row_count: rows.length, files: [dialect] };
}

const storeId = (index: number) => `018f0000-0000-7000-8000-00000000000${index}`;

function cluster(away?: number) {
  const partitions = Array.from({ length: 12 }, (_, index) => {
    const leader = away === index % 3 ? (index + 1) % 3 : index % 3;
    const replicas = [0, 1, 2].map((store) => ({
      id: index * 3 + store + 1,
      store: storeId(store),
      role: store === away ? "unknown" : store === leader ? "leader" : "follower",
    }));
    const moves = index === 4 && { change: { add: storeId(3), remove: storeId(1), cancelled: false } };
    if (moves) replicas.push({ id: 90, store: storeId(3), role: "learner" });
    return { id: index + 1, term: 3, leader: storeId(leader), replicas, ...moves };
  });
  const stores = [0, 1, 2, 3].map((index) => ({
    id: storeId(index),
    address: `flights-worker-${index}.flights-worker.default.svc:8081`,
    connected: index !== away,
    leads: partitions.filter((partition) => partition.leader === storeId(index)).length,
    groups: index === 3 ? 1 : 13,
    draining: false,
    level: 1,
  }));
  return { cluster: "018f0000-0000-7000-8000-0000000000ff", level: 1, epoch: 7, catalog_version: 3, stores, meta: partitions[0], partitions };
}

function stores(away?: number) {
  return [0, 1, 2, 3].filter((index) => index !== away).map((index) => ({
    id: storeId(index),
    rows_bytes: index === 3 ? 2.1e9 : 31.4e9 + index * 1e8,
    log_bytes: 1.2e9,
    volume_bytes: 107e9,
    free_bytes: index === 3 ? 99e9 : 71e9,
    queries: index === 1 ? 3 : 0,
    lag: index === 3 ? { 5: 1280 } : {},
  }));
}

/** Counters that grow as under some load. */
function metrics(seconds: number): string {
  const wave = (speed: number) => seconds * speed + Math.sin(seconds / 4) * speed * 1.5;
  const all = wave(40);
  const buckets: [string, number][] = [["0.001", 0.1], ["0.005", 0.55], ["0.01", 0.8], ["0.05", 0.95], ["0.25", 0.995], ["+Inf", 1]];
  return [
    `raftduck_statements_total{plan="ship"} ${all}`,
    `raftduck_rows_written_total{duplicate="false"} ${wave(21_000)}`,
    `raftduck_http_problems_total{code="bad_statement"} ${seconds * 0.4}`,
    ...buckets.map(([bound, share]) => `raftduck_statement_seconds_bucket{plan="ship",le="${bound}"} ${all * share}`),
  ].join("\n");
}
