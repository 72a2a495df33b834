// PromQL: its texts and results, and its tabs and panels in a browser, with scripted data.

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import { formatDashboard, parseDashboard } from "../src/dashboard-format.ts";
import type { Labels, PromSeries } from "../src/promql-api.ts";
import { legends, toChartData, toRows } from "../src/promql-data.ts";
import { formatQueryLink, parseQueryLink } from "../src/promql-link.ts";
import { escapeString, labelInPath, withVariables } from "../src/promql-text.ts";
import { assertAccessible, openConsole, runStatement, signIn, skip } from "./browser.ts";
import { dashboardOf, KEY, panelOf } from "./dashboards.ts";
import { startFakeGateway } from "./gateway.ts";
import { complete, editorOf, runPromQL, switchToPromQL } from "./promql.ts";
import { browser } from "./session.ts";

const HOUR = { from: 3600, to: 7200 };

test("variables are replaced, except in strings and comments", () => {
  assert.equal(withVariables("x[$__interval] x[${__rate_interval}] x[$__range] @ $to / $__range_s $other", HOUR), "x[15s] x[120s] x[3600s] @ 7200 / 3600 $other");
  assert.equal(withVariables("$__rate_interval", { from: 0, to: 86_400 }), "360s");
  const kept = "f(\"\\\"$to\", '$to', `\\`, `$to`) # it's $to\n";
  assert.equal(withVariables(`${kept}$to`, HOUR), `${kept}7200`);
});

test("values and names are escaped for their place", () => {
  assert.deepEqual(['"', "'", "`"].map((mark) => escapeString("\"'\\\n", mark)), [String.raw`\"'\\\n`, String.raw`"\'\\\n`, "\"'\\\n"]);
  assert.deepEqual(["__name__", "a_b.c/😀", "U__a"].map(labelInPath), ["__name__", "U__a__b_2e_c_2f__1f600_", "U__U____a"]);
});

test("a legend has the labels that differ", () => {
  const named = (...all: Labels[]): string[] => legends(all.map((labels) => ({ labels, samples: [] })));
  assert.deepEqual(named({ job: "a", code: "200" }, { job: "a", code: "x, y" }, { job: "a" }), ["code=200", 'code="x, y"', 'code=""']);
  assert.deepEqual(named({ __name__: "up", constructor: "b" }, { __name__: "down" } as Labels), ["up, constructor=b", "down"]);
  assert.deepEqual([named({ A: "1", __name__: "up" }), named({})], [["up, A=1"], ["value"]]);
});

test("missing steps, NaN and infinity are gaps in a chart, and a table has the values", () => {
  const series: PromSeries[] = [{ labels: { a: "b" }, samples: [[10, "1"], [30, "NaN"], [40, "-Inf"], [50, "0"]] }];
  const chart = toChartData(series, { start: 0, end: 60, step: 10 });
  assert.deepEqual(chart.series[0]!.values, [null, 1, null, null, null, 0, null]);
  assert.match(chart.note!, /2 values/);
  assert.deepEqual(toRows({ type: "matrix", series, period: HOUR, notes: [] }).rows[2], ["b", "1970-01-01T00:00:40.000", "-Infinity"]);
});

test("only a dashboard with PromQL is stored with version 2", () => {
  const mixed = JSON.parse(formatDashboard(dashboardOf([{}, { promql: "up" }])));
  assert.equal(mixed.version, 2);
  assert.deepEqual(parseDashboard(JSON.stringify(mixed)), mixed);
  assert.equal(JSON.parse(formatDashboard({ ...mixed, panels: mixed.panels.slice(0, 1) })).version, 1);
  assert.equal(parseDashboard(JSON.stringify(dashboardOf([{ promql: 1 as never }]))), '"promql" of panel 1 is missing or invalid');
});

test("a link keeps any query", () => {
  const link = { promql: '# a&b\nx{y="%3A+#"}', range: { from: "now-1h", to: "now" }, view: "table" as const };
  assert.deepEqual(parseQueryLink(formatQueryLink(link)), link);
  assert.equal(parseQueryLink("#dashboards?promql=up"), undefined);
});

/** Opens a PromQL tab on a new gateway, below a proxy's prefix. */
async function open(t: TestContext, empty = false) {
  const gateway = await startFakeGateway({ prefix: "/duck", empty });
  const { page, errors } = await openConsole(browser, gateway.url, { permissions: ["clipboard-read", "clipboard-write"] });
  t.after(async () => {
    await page.context().close();
    gateway.server.closeAllConnections();
    gateway.server.close();
    assert.deepEqual(errors, []);
  });
  await signIn(page);
  await switchToPromQL(page);
  const lastQuery = (): Record<string, string> => Object.fromEntries(gateway.metrics.requests.findLast(({ path }) => path.startsWith("query"))!.fields);
  return { page, gateway, lastQuery };
}

test("without metrics, a tab says how to send some", { skip }, async (t) => {
  const { page, gateway } = await open(t, true);
  await page.getByText(`url: ${gateway.url}/api/v1/write`).waitFor();
  await assertAccessible(page, "no metrics");
});

test("a query is a chart or a table, follows the range, and can be shared", { skip }, async (t) => {
  const { page, lastQuery } = await open(t);
  await page.getByRole("button", { name: "http_requests_total" }).click();
  await page.getByRole("img", { name: "Line chart of code=200, code=500, 289 points" }).waitFor();
  assert.equal(lastQuery().query, "rate(http_requests_total[360s])");
  await assertAccessible(page, "a chart of PromQL");
  await page.getByRole("button", { name: /^Time range/ }).click();
  await page.getByRole("button", { name: "Last hour" }).click();
  await page.getByText("a point every 15 s").waitFor();
  assert.equal(Number(lastQuery().end) - Number(lastQuery().start), 3600);
  await page.getByRole("button", { name: "Table", exact: true }).click();
  await runPromQL(page, '{"queue.depth"}');
  await page.getByRole("gridcell", { name: '<b>"a.b\\' }).waitFor();
  await page.getByRole("button", { name: "Copy link" }).click();
  const other = await (await browser.newContext()).newPage();
  t.after(() => other.context().close());
  await other.goto(await page.evaluate(() => navigator.clipboard.readText()));
  await signIn(other);
  await other.getByRole("gridcell", { name: "1234.5" }).waitFor();
  await other.getByRole("button", { name: "Time range: Last hour" }).waitFor();
});

test("warnings, limits, errors and cancelling are shown", { skip }, async (t) => {
  const { page, gateway } = await open(t);
  await runPromQL(page, "rate(ratio[5m])");
  await page.getByText("metric might not be a counter").waitFor();
  await page.getByText("NaN and infinity are drawn as gaps: 289 values.").waitFor();
  await runPromQL(page, "pod_memory");
  await page.getByText("Only the first 100 series are shown").waitFor();
  await page.locator(".u-series").nth(100).waitFor();
  assert.equal(await page.locator(".u-series").count(), 101);
  await runPromQL(page, "sum(");
  await page.getByRole("alert").getByText("unclosed left parenthesis").waitFor();
  await runPromQL(page, "slow");
  while (gateway.metrics.requests.at(-1)!.fields.get("query") !== "slow") await setTimeout(10);
  await page.getByRole("button", { name: "Cancel" }).first().click();
  await page.getByText("The gateway has stopped the query.").waitFor();
  while (gateway.metrics.cancelled === 0) await setTimeout(10);
});

test("functions, metrics, labels and values are completed, with bounded requests", { skip }, async (t) => {
  const { page, gateway } = await open(t);
  const expectText = async (text: string): Promise<void> => {
    assert.equal(await editorOf(page).innerText(), text);
    await editorOf(page).fill("");
  };
  await complete(page, "irat", "irate");
  await complete(page, "(http_", "http_requests_total");
  await complete(page, '{job="api",co', "code");
  await complete(page, '="5', "500");
  assert.equal(gateway.metrics.requests.at(-1)!.fields.get("match[]"), '{__name__="http_requests_total",job="api"}');
  await complete(page, '"}[$__ra', "$__rate_interval");
  await complete(page, "]) / sum(pod_memory) by (p", "pod");
  await expectText('irate(http_requests_total{job="api",code="500"}[$__rate_interval]) / sum(pod_memory) by (pod)');
  await complete(page, "queue.d", "queue.depth");
  await page.keyboard.press("ArrowLeft");
  await complete(page, ",k8", "k8s.pod/name");
  await complete(page, '=~"x|<', '<b>"a.b\\');
  await expectText(String.raw`{"queue.depth","k8s.pod/name"=~"x|<b>\"a\\.b\\\\"}`);
  // This value is beyond the limit of a list.
  await complete(page, 'pod_memory{pod="2499', "pod-2499");
  await expectText('pod_memory{pod="pod-2499"}');
  for (const { fields } of gateway.metrics.requests) assert.ok(["start", "end", "limit"].every((name) => fields.has(name)), String(fields));
});

test("tabs and the history remember each query's language", { skip }, async (t) => {
  const { page, gateway } = await open(t);
  await runPromQL(page, "ratio");
  await page.getByText(/^1 series in/).waitFor();
  await page.reload();
  assert.equal(await editorOf(page).innerText(), "ratio");
  await page.getByRole("button", { name: "SQL", exact: true }).click();
  await runStatement(page, "SELECT 42");
  await page.getByText(/^1 row in/).waitFor();
  await page.getByRole("button", { name: "History" }).click();
  await page.getByRole("button", { name: /^ratio.*PromQL/ }).click();
  assert.equal(await editorOf(page).innerText(), "ratio");
  assert.ok(!gateway.statements.includes("ratio"));
});

test("panels of both languages share a dashboard and its range", { skip }, async (t) => {
  const { page, gateway, lastQuery } = await open(t);
  gateway.keys.push({ key: KEY, value: JSON.stringify(dashboardOf([{ view: "number" }])), revision: 1 });
  await runPromQL(page, "# Requests\nrate(http_requests_total[$__interval])");
  await page.getByRole("button", { name: "Add to dashboard" }).click();
  await page.getByRole("combobox", { name: "Add to" }).selectOption("Operations");
  await page.getByRole("button", { name: "Add", exact: true }).click();
  await panelOf(page, "Panel 0").getByText("42").waitFor();
  await page.goto(`${gateway.url}/#dashboards?id=ops&from=now-1h`);
  await panelOf(page, "Requests").getByRole("img", { name: /241 points/ }).waitFor();
  assert.equal(lastQuery().query, "# Requests\nrate(http_requests_total[15s])");
  await page.getByRole("button", { name: "Edit", exact: true }).click();
  await panelOf(page, "Panel 0").getByRole("button", { name: "Edit the panel" }).click();
  await switchToPromQL(page);
  await runPromQL(page, "pod_memory");
  await page.getByText("A number needs one value, not 2500.").waitFor();
  await editorOf(page).fill('{"queue.depth"}');
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  await panelOf(page, "Panel 0").getByText("1,234.5").waitFor();
  const { version, panels } = JSON.parse(gateway.keys.find(({ key }) => key === KEY)!.value!);
  assert.deepEqual([version, panels[0].sql, panels[0].promql], [2, undefined, '{"queue.depth"}']);
});
