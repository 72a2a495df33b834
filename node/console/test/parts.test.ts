// Tests without a browser: splitting statements, values, charts and rates.

import assert from "node:assert/strict";
import { test } from "node:test";
import { buildChartData, isolatedPoints, suggestChart } from "../src/chart-data.ts";
import { csvFile, toCsv, toTsv } from "../src/csv.ts";
import { parseMetrics, quantiles, total } from "../src/metrics.ts";
import { wholeFile } from "../src/file-reader.ts";
import { planSteps } from "../src/session.ts";
import { findErrorSpan, splitStatements } from "../src/statements.ts";
import { comparatorFor, formatBytes, formatExactJson, formatHex, formatJson, formatRounded, formatValue, longestText, parseExactJson, prettyPrintJson, shorten, tickLabels } from "../src/values.ts";

// The browser globals that modules need on import if they call the gateway.
Object.assign(globalThis, { location: { pathname: "/", hash: "" }, sessionStorage: { getItem: () => null, setItem: () => undefined } });

test("semicolons in strings and comments do not end a statement", () => {
  const text = "SELECT ';', \"a;b\" -- one; two\n; /* ; */ ;\nSELECT $$;$$, $x$ $$; $x$;;\n  SELECT 'it''s;'";
  assert.deepEqual(splitStatements(text).map(({ from, to }) => text.slice(from, to)), [
    "SELECT ';', \"a;b\" -- one; two",
    "SELECT $$;$$, $x$ $$; $x$",
    "SELECT 'it''s;'",
  ]);
  assert.deepEqual(splitStatements(" -- nothing\n"), []);
  const at = planSteps(text, { from: text.indexOf("$x$"), to: text.indexOf("$x$") })[0]!;
  assert.ok(text.slice(at.from, at.to).startsWith("SELECT $$"));
});

test("nothing runs that is in a nested comment or after an escaped quote", () => {
  const parts = (text: string) => splitStatements(text).map(({ from, to }) => text.slice(from, to));
  assert.deepEqual(parts("/* old; /* why */ ; DELETE FROM t; */ SELECT 1; /* /* */ ; DROP TABLE t"), ["/* old; /* why */ ; DELETE FROM t; */ SELECT 1"]);
  assert.deepEqual(parts("SELECT E'it\\'s; DELETE FROM t; --'; SELECT DATE'2026-01-01'"), ["SELECT E'it\\'s; DELETE FROM t; --'", "SELECT DATE'2026-01-01'"]);
});

test("an error's position is an offset in bytes, or the name in its message", () => {
  const sql = "SELECT 'größe', nobody FROM t";
  const markedText = (detail: string, offset?: number) => {
    const span = findErrorSpan(sql, detail, offset);
    return span && sql.slice(span.from, span.to);
  };
  assert.equal(markedText("", Buffer.byteLength("SELECT 'größe', ")), "nobody");
  assert.equal(markedText('there is no column "Nobody"'), "nobody");
  assert.equal(markedText("too much is under way"), undefined);
  assert.deepEqual(findErrorSpan(sql, "", 9999), { from: sql.length, to: sql.length });
});

test("integers in nested values are shown as numbers", () => {
  assert.equal(formatValue(["1", "9007199254740993"], "BIGINT[]"), "[1,9007199254740993]");
  assert.equal(formatValue(["1", null], "VARCHAR[]"), '["1",null]');
  assert.equal(formatValue({ a: ["7"], "b,c": [] }, "MAP(DECIMAL(4,2), BIGINT[])"), '{"a":[7],"b,c":[]}');
  const type = 'STRUCT("a b" BIGINT[], c STRUCT(d DECIMAL(4,2), e VARCHAR), f UBIGINT)';
  assert.equal(formatValue({ "a b": ["7"], c: { d: 1.5, e: "7" }, f: "8" }, type), '{"a b":[7],"c":{"d":1.5,"e":"7"},"f":8}');
  assert.equal(formatJson({ a: ["1"], b: {} }, "STRUCT(a BIGINT[], b VARCHAR)", "\n"), '{\n  "a": [\n    1\n  ],\n  "b": {}\n}');
});

test("a job's payload keeps all digits", () => {
  const text = '{\n  "id": 9007199254740993,\n  "7\\"8": [\n    -1.10,\n    "2",\n    1e400,\n    null\n  ]\n}';
  assert.equal(formatExactJson(parseExactJson(text)), text);
});

test("rows for a spreadsheet have readable times, and the same number of cells", () => {
  const columns = [{ name: "at", type: "TIMESTAMP" }, { name: "a\tb", type: "VARCHAR" }];
  const rows = [["2026-01-02T03:04:05.000000Z", '5" pipe'], [null, "two\nlines"], [null, '"x"']];
  assert.equal(toTsv(columns, rows), 'at\t"a\tb"\n2026-01-02 03:04:05\t5" pipe\n\t"two\nlines"\n\t"""x"""');
});

test("text that contains JSON is indented and keeps all digits", () => {
  assert.equal(prettyPrintJson('{"id":9007199254740993,"a":[1]}'), '{\n  "id": 9007199254740993,\n  "a": [\n    1\n  ]\n}');
  assert.equal(prettyPrintJson("[draft] letter"), "[draft] letter");
});

test("values keep every digit, and are sorted like in DuckDB", () => {
  assert.equal(formatValue("2026-01-02T03:04:05.120000Z", "TIMESTAMP WITH TIME ZONE"), "2026-01-02 03:04:05.12Z");
  assert.equal(formatValue("2026-01-02T00:00:00.000000", "TIMESTAMP"), "2026-01-02 00:00:00");
  assert.equal(formatValue("12:00:00+02", "TIME WITH TIME ZONE"), "12:00:00+02");
  assert.equal(formatValue("infinity", "TIMESTAMP WITH TIME ZONE"), "infinity");
  assert.equal(formatValue({ a: [1, null] }, "STRUCT(a INTEGER[])"), '{"a":[1,null]}');
  const sorted = ["9007199254740993", "NaN", "-5", "9007199254740992"].sort(comparatorFor("BIGINT"));
  assert.deepEqual(sorted, ["-5", "9007199254740992", "9007199254740993", "NaN"]);
  const decimals = ["9007199254740993.02", "9007199254740993.01", "-0.05"].sort(comparatorFor("DECIMAL(18,2)"));
  assert.deepEqual(decimals, ["-0.05", "9007199254740993.01", "9007199254740993.02"]);
  assert.equal(formatBytes(1_234_567), "1.2 MB");
  assert.equal(toCsv([{ name: "a,b", type: "VARCHAR" }], [[null], [""], ['x"y']]), '"a,b"\r\n\r\n""\r\n"x""y"\r\n');
});

test("a column is wide enough for its last number or time", () => {
  const rows = Array.from({ length: 1001 }, (_, index) => [String(index), `2026-01-01T00:00:00.${index === 999 ? "5" : "0"}00000`]);
  assert.equal(longestText(rows, 0, "BIGINT"), "1000");
  assert.equal(longestText(rows, 1, "TIMESTAMP"), "2026-01-01 00:00:00.5");
});

test("long names that start alike remain distinguishable", () => {
  assert.deepEqual(["Oslo", "a very long name number 1", "a very long name number 2"].map(shorten), ["Oslo", "a very…umber 1", "a very…umber 2"]);
});

test("a saved CSV file is marked as UTF-8", async () => {
  const saved = new Uint8Array(await csvFile("Grüße\r\n1\r\n").arrayBuffer());
  assert.deepEqual([...saved.subarray(0, 4)], [0xef, 0xbb, 0xbf, 0x47]);
});

test("an error names its row once, in the gateway's message or before it", async () => {
  const { Problem } = await import("../src/api.ts");
  const { problemLocation } = await import("../src/problem.tsx");
  const problem = (detail: string) => new Problem({ status: 422, detail, row: 1200, column: "n" });
  assert.equal(problemLocation(problem("row 1200: it has 2 cells, the header has 3"), "Line 1"), "Line 1");
  assert.equal(problemLocation(problem("Some of the rows were loaded before.")), "row 1,200, column n");
});

test("names are quoted if DuckDB would read them differently", async () => {
  const { quoteIdentifier } = await import("../src/api.ts");
  assert.deepEqual(["time", "at", "left", "select", "Ab", 'a"b'].map(quoteIdentifier), ["time", '"at"', '"left"', '"select"', '"Ab"', '"a""b"']);
});

test("numbers keep the digits that distinguish them", () => {
  assert.deepEqual([12345678, -1234567.891, 21.33333333, 0.000123456789, 0, NaN].map(formatRounded), ["12345678", "-1234567.89", "21.3333", "0.000123457", "0", "NaN"]);
  assert.deepEqual(tickLabels([0, 500_000, 1_000_000]), ["0", "500K", "1M"]);
  assert.deepEqual(tickLabels([1_000_500, 1_000_600, 1_000_700]), ["1.0005M", "1.0006M", "1.0007M"]);
});

test("a refused retry does not turn the next one into a new statement", async (t) => {
  const { runStatement } = await import("../src/api.ts");
  const keys: (string | null)[] = [];
  const refusal = (status: number, code: string) => Response.json({ status, code }, { status });
  const answers = [() => Promise.reject(new TypeError("network error")), () => refusal(429, "busy"), () => Response.json({ table: "t", rows: 1 })];
  t.mock.method(globalThis, "fetch", async (_: string, { headers }: { headers: Headers }) => answers[keys.push(headers.get("idempotency-key")) - 1]!());
  const insert = () => runStatement("INSERT INTO t VALUES (1)");
  await assert.rejects(insert(), TypeError);
  await assert.rejects(insert(), { code: "busy" });
  await insert();
  assert.ok(keys[0]);
  assert.deepEqual(keys, [keys[0], keys[0], keys[0]]);
});

test("a key is changed only if it is as it was seen, and keeps the time after which it ends", async (t) => {
  const { changeKey } = await import("../src/keys-api.ts");
  const [key, now] = ["a/b%", { key: "a/b%", value: "new", revision: 8 }];
  const refused = () => Response.json({ code: "condition_failed" }, { status: 412 });
  const listed = () => Response.json({ keys: [now], more: false });
  const answers = [() => Response.json({ revision: 8 }), refused, listed, refused, listed, refused, listed];
  const asked: (string | null | undefined)[][] = [];
  t.mock.method(globalThis, "fetch", async (path: string, { method, headers }: { method?: string; headers: Headers }) => {
    asked.push([method, path, headers.get("if-match"), headers.get("if-none-match")]);
    return answers.shift()!();
  });
  const seen = { key, value: "old", revision: 7, ttl_ms: 30_000 };
  assert.deepEqual(await changeKey(key, seen, "new"), { isDone: true, now: { ...now, ttl_ms: 30_000, lease: undefined } });
  // The answer to an earlier attempt was lost.
  assert.deepEqual(await changeKey(key, seen, "new"), { isDone: true, now });
  assert.deepEqual(await changeKey(key, undefined, "other"), { isDone: false, now });
  assert.deepEqual(await changeKey(key, seen), { isDone: false, now });
  const list = [undefined, "/v1/kv?prefix=a%2Fb%25&after=&limit=1", null, null];
  const put = ["PUT", "/v1/kv/a%2Fb%25?ttl_ms=30000", '"7"', null];
  assert.deepEqual(asked, [put, put, list, ["PUT", "/v1/kv/a%2Fb%25", null, "*"], list, ["DELETE", "/v1/kv/a%2Fb%25", '"7"', null], list]);
});

test("bytes are shown as hexadecimal numbers, and many of them in part", () => {
  const lines = (length: number) => formatHex(Buffer.from(Array.from({ length }, (_, index) => index)).toString("base64")).split("\n");
  assert.deepEqual(lines(18), ["00 01 02 03 04 05 06 07 08 09 0a 0b 0c 0d 0e 0f", "10 11"]);
  assert.deepEqual(lines(300).slice(15), ["f0 f1 f2 f3 f4 f5 f6 f7 f8 f9 fa fb fc fd fe ff", "…"]);
});

test("a load continues after a slow attempt, or one interrupted by sleep, has failed", async (t) => {
  const { uploadFile } = await import("../src/upload.ts");
  let now = Date.now();
  t.mock.method(Date, "now", () => now);
  t.mock.method(globalThis, "setTimeout", (done: () => void) => setImmediate(done));
  const answers = [() => Promise.reject(new TypeError("network error")), () => new Response("Bad Gateway", { status: 502 }), () => Response.json({ rows: 2 })];
  let asked = 0;
  t.mock.method(globalThis, "fetch", async () => {
    now += 3_600_000;
    return answers[asked++]!();
  });
  const chunks = wholeFile(new File(["n\n1\n2\n"], "a.csv"), []);
  const table = { name: "t", id: 1, version: 1, partitions: 1, columns: [] };
  const { rows } = await uploadFile(chunks, table, "", new AbortController().signal, () => undefined);
  assert.deepEqual([rows, asked], [2, 3]);
});

test("the suggested chart suits the columns", () => {
  const columns = [{ name: "day", type: "DATE" }, { name: "city", type: "VARCHAR" }, { name: "n", type: "BIGINT" }];
  const rows = [["2026-01-02", "Oslo", "3"], ["2026-01-01", "Oslo", "1"], ["2026-01-01", "Rome", "2"], [null, "Rome", "9"]];
  const choice = suggestChart({ columns, rows })!;
  assert.deepEqual(choice, { shape: "line", x: 0, y: [2], split: 1 });
  const drawing = buildChartData({ columns, rows }, choice);
  assert.deepEqual(drawing.x, [Date.UTC(2026, 0, 1) / 1000, Date.UTC(2026, 0, 2) / 1000]);
  assert.deepEqual(drawing.series, [{ name: "Oslo", values: [1, 3] }, { name: "Rome", values: [2, undefined] }]);
  assert.match(drawing.note!, /^1 row/);
  const raw = suggestChart({ columns, rows: [...rows, ["2026-01-01", "Oslo", "4"]] });
  assert.deepEqual(raw, { shape: "scatter", x: 0, y: [2] });
  assert.equal(suggestChart({ columns: columns.slice(1), rows: rows.map((row) => row.slice(1)) })!.shape, "bar");
  assert.equal(suggestChart({ columns: columns.slice(0, 2), rows }), undefined);
});

test("a NULL is a gap in its line, and a row of another series is not", () => {
  const columns = [{ name: "day", type: "DATE" }, { name: "city", type: "VARCHAR" }, { name: "n", type: "BIGINT" }];
  const row = (day: number, city: string, n: string | null) => [`2026-01-0${day}`, city, n];
  const rows = [row(1, "Oslo", "1"), row(2, "Rome", "5"), row(3, "Oslo", null), row(4, "Rome", "6"), row(5, "Oslo", "2")];
  const { series } = buildChartData({ columns, rows }, { shape: "line", x: 0, y: [2], split: 1 });
  assert.deepEqual(series.map(({ values }) => values), [[1, null, null, null, 2], [undefined, 5, undefined, 6, undefined]]);
  assert.deepEqual(series.map(({ values }) => isolatedPoints(values)), [[0, 4], []]);
});

test("the number of bars is limited, and lines have all points", () => {
  const columns = [{ name: "city", type: "VARCHAR" }, { name: "n", type: "BIGINT" }];
  const rows = Array.from({ length: 100_000 }, (_, index) => [`city ${index}`, String(index)]);
  for (const split of [undefined, 1]) {
    const { x, series, note } = buildChartData({ columns, rows }, { shape: "bar", x: 0, y: [1], split });
    assert.deepEqual([x.length, series[0]!.values.length], split === undefined ? [500, 500] : [12, 12]);
    assert.match(note!, split === undefined ? /^Only the first 500 of 100,000 .*GROUP BY/ : /first 12 values/);
  }
  assert.equal(buildChartData({ columns, rows }, { shape: "bar", y: [1] }).x.length, 2000);
  assert.equal(buildChartData({ columns, rows }, { shape: "line", x: 0, y: [1] }).x.length, 100_000);
});

test("a query has the longest timeout, and a write the default", async (t) => {
  const { runStatement } = await import("../src/api.ts");
  const asked: (number | undefined)[] = [];
  t.mock.method(globalThis, "fetch", async (_: string, { body }: { body: string }) => {
    asked.push((JSON.parse(body) as { timeout_ms?: number }).timeout_ms);
    return Response.json({});
  });
  await runStatement("SELECT 1");
  await runStatement("SUMMARIZE t");
  await runStatement("DELETE FROM t");
  assert.deepEqual(asked, [600_000, 600_000, undefined]);
});

test("a result that breaks off is not reported as an unreachable gateway", async (t) => {
  const { runStatement, fetchResultFile } = await import("../src/api.ts");
  t.mock.method(globalThis, "fetch", async () => {
    const body = new ReadableStream({ start: (rows) => rows.error(new TypeError("network error")) });
    return new Response(body, { headers: { "x-request-id": "r-7" } });
  });
  const wanted = { code: "broken_off", hint: /TRY_CAST.* r-7\.$/ };
  await assert.rejects(runStatement("SELECT a::INTEGER FROM t"), wanted);
  await assert.rejects(fetchResultFile("SELECT a::INTEGER FROM t", "csv"), wanted);
  // A write keeps the original error, after which it can be sent again.
  await assert.rejects(runStatement("DELETE FROM t"), TypeError);
});

test("a result that is too large for the page has its own code, since it can still be saved", async (t) => {
  const { runStatement, RESULT_TOO_LARGE } = await import("../src/api.ts");
  const part = new Uint8Array(64 << 20);
  const body = new ReadableStream({ pull: (rows) => rows.enqueue(part) });
  t.mock.method(globalThis, "fetch", async () => new Response(body));
  await assert.rejects(runStatement("FROM t"), { code: RESULT_TOO_LARGE, hint: /save the result as a file/ });
});

test("rates and quantiles are computed from two samples of the metrics", () => {
  const text = (scale: number) => `# HELP x y
raftduck_statements_total{plan="ship"} ${3 * scale}
raftduck_statements_total{plan="a\\"b"} ${scale}
s_bucket{plan="ship",le="0.1"} ${scale}
s_bucket{plan="ship",le="0.2"} ${2 * scale}
s_bucket{plan="ship",le="+Inf"} ${2 * scale}`;
  const [one, two] = [parseMetrics(text(5)), parseMetrics(text(10))];
  assert.equal(total(two, "raftduck_statements_total") - total(one, "raftduck_statements_total"), 20);
  assert.deepEqual(quantiles(one, two, "s", [0.5, 0.75]).map((value) => value!.toFixed(3)), ["0.100", "0.150"]);
  assert.deepEqual(quantiles(two, two, "s", [0.5]), [null]);
});
