// Dashboards: their format and time ranges, and their pages in a browser, with scripted data.

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import type { Page } from "playwright-core";
import { buildChartData } from "../src/chart-data.ts";
import { type Dashboard, type Panel, parseDashboard } from "../src/dashboard-format.ts";
import { formatLink, parseLink } from "../src/dashboard-link.ts";
import { isRange, rangeParams, toPeriod } from "../src/time-range.ts";
import { formatHeadline } from "../src/values.ts";
import { assertAccessible, runStatement, skip } from "./browser.ts";
import { dashboardOf, KEY, openDashboard, panelOf } from "./dashboards.ts";
import { READ_TOKEN, startFakeGateway } from "./gateway.ts";
import { browser } from "./session.ts";

const SERIES = "SELECT ts, celsius FROM readings WHERE ts >= $from AND ts < $to";

test("a query gets the parameters that it uses, and no others", () => {
  const period = toPeriod({ from: "now-6h", to: "now" }, Date.parse("2026-04-29T11:59:59.5Z"));
  assert.deepEqual(rangeParams("SELECT $FROM, $to, $bucket, $other", period), { from: "2026-04-29 06:00:00", to: "2026-04-29 12:00:00", bucket: "120 seconds" });
  assert.equal(rangeParams(`SELECT '$from', "$to", $$ $to $$, $from$x$from$, a$to, $total /* /* */ $to */ -- $bucket`, period), undefined);
});

test("a link keeps its range, and what is invalid in it is ignored", () => {
  const range = { from: "2026-04-29T06:00:00Z", to: "now-1h" };
  assert.deepEqual(parseLink(formatLink("a&b #", { ...range, from: "now-7d" }, "45s")), { id: "a&b #", range: { ...range, from: "now-7d" }, refresh: "45s", ignored: "" });
  assert.deepEqual(parseLink("#dashboards?id=%&from=now-1h';--&refresh=0s"), { id: "%", range: undefined, refresh: undefined, ignored: "time range and refresh" });
  assert.ok(isRange({ from: "2020-02-29T00:00:00Z", to: "now" }));
  for (const from of ["now", "now-99999y", "2020-02-30T00:00:00Z", "2020-02-01T00:00:00", "1", ""]) assert.ok(!isRange({ from, to: "now" }), from);
});

test("a value that is no dashboard says why", () => {
  const good = dashboardOf([{}]);
  const reasons = new Map<unknown, string>([
    [null, '"version" is missing or invalid'],
    [{ ...good, version: 3 }, "its version 3 needs a newer release"],
    [{ ...good, range: { from: 1 } }, '"range" is missing or invalid'],
    [{ ...good, panels: [null] }, '"id" of panel 1 is missing or invalid'],
    [dashboardOf([{}, { width: 1e9 }]), '"width" of panel 2 is missing or invalid'],
    [dashboardOf([{ chart: { shape: "bar", y: [] } }]), '"chart" of panel 1 is missing or invalid'],
    [dashboardOf([{}, { id: "p0" }]), "panel 2 has the id of another"],
  ]);
  for (const [value, reason] of reasons) assert.equal(parseDashboard(JSON.stringify(value)), reason);
  assert.deepEqual(parseDashboard(JSON.stringify({ ...good, owner: "ada" })), { ...good, owner: "ada" });
});

test("a single number is rounded only after its point", () => {
  const values: [string | number | null, string][] = [["9007199254740993", "BIGINT"], [1234.5678, "DOUBLE"], [0.00012345, "DOUBLE"], [null, "DOUBLE"], ["007", "VARCHAR"]];
  assert.deepEqual(values.map(([value, type]) => formatHeadline(value, type)), ["9,007,199,254,740,993", "1,234.57", "0.000123", "NULL", "007"]);
});

test("the order of series, and so their colour, does not depend on that of the rows", () => {
  const columns = [{ name: "host", type: "VARCHAR" }, { name: "n", type: "INTEGER" }];
  const { series } = buildChartData({ columns, rows: [["h10", 1], ["h2", 2], ["h1", 3]] }, { shape: "line", y: [1], split: 0 });
  assert.deepEqual(series.map(({ name }) => name), ["h1", "h2", "h10"]);
});

/** Opens a dashboard with these panels on a new gateway. */
async function open(t: TestContext, panels: Partial<Panel>[], options?: { token?: string; more?: string }) {
  const gateway = await startFakeGateway();
  gateway.keys.push({ key: KEY, value: JSON.stringify(dashboardOf(panels)), revision: 1 });
  const { page, errors } = await openDashboard(browser, gateway.url, options);
  t.after(async () => {
    await page.context().close();
    gateway.server.closeAllConnections();
    gateway.server.close();
  });
  const entry = () => gateway.keys.find(({ key }) => key === KEY)!;
  const stored = () => JSON.parse(entry().value!) as Dashboard;
  const changeElsewhere = (part: Partial<Dashboard>) => Object.assign(entry(), { value: JSON.stringify({ ...stored(), ...part }), revision: entry().revision + 1 });
  return { page, errors, gateway, stored, changeElsewhere };
}

async function until(isMet: () => boolean) {
  const deadline = Date.now() + 30_000;
  while (!isMet()) {
    assert.ok(Date.now() < deadline, `never true: ${String(isMet)}`);
    await setTimeout(10);
  }
}

const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });

test("a query is added with its chart to a dashboard, beside what others have added", { skip }, async (t) => {
  const { page, errors, stored, changeElsewhere } = await open(t, []);
  await page.getByRole("link", { name: "Query" }).click();
  await runStatement(page, "-- Delays\nSELECT carrier, avg(dep_delay) AS delay, count(*) AS n FROM flights GROUP BY carrier");
  await page.getByRole("group", { name: "Show as" }).getByRole("button", { name: "Chart" }).click();
  await button(page, "Scatter").click();
  await button(page, "Add to dashboard").click();
  await page.getByRole("combobox", { name: "Add to" }).selectOption("Operations");
  await assertAccessible(page, "adding");
  changeElsewhere(dashboardOf([{}]));
  await button(page, "Add").click();
  await panelOf(page, "Delays").getByRole("img", { name: /^Scatter chart of delay/ }).waitFor();
  assert.deepEqual(stored().panels.map(({ title, chart }) => [title, chart?.x]), [["Panel 0", undefined], ["Delays", "carrier"]]);
  assert.deepEqual(errors, []);
});

test("panels can be edited, moved, resized and removed", { skip }, async (t) => {
  const { page, errors, stored } = await open(t, [{ sql: SERIES, view: "chart" }, {}, { view: "number" }]);
  page.on("dialog", (dialog) => void dialog.accept());
  const order = () => stored().panels.map(({ id }) => id).join(" ");
  await button(page, "Edit").click();
  await assertAccessible(page, "dashboard");
  await panelOf(page, "Panel 0").getByRole("button", { name: "Move later" }).click();
  await until(() => order() === "p1 p0 p2");
  await panelOf(page, "Panel 2").getByRole("heading").dragTo(panelOf(page, "Panel 1"));
  await until(() => order() === "p2 p1 p0");
  const corner = panelOf(page, "Panel 2").getByRole("button", { name: /^Resize/ });
  for (const key of ["ArrowLeft", "ArrowUp", "ArrowUp"]) await corner.press(key);
  await until(() => stored().panels[0]!.width === 3 && stored().panels[0]!.height === 2);
  await corner.hover();
  await page.mouse.down();
  await page.mouse.move(1279, (await corner.boundingBox())!.y + 140);
  await page.mouse.up();
  await until(() => stored().panels[0]!.width === 12 && stored().panels[0]!.height === 4);
  await panelOf(page, "Panel 1").getByRole("button", { name: "Remove the panel" }).click();
  await panelOf(page, "Panel 0").getByRole("button", { name: "Edit the panel" }).click();
  await page.getByRole("textbox", { name: "Title" }).fill("<b>Heat</b>");
  await button(page, "Bar").click();
  await assertAccessible(page, "editor");
  await button(page, "Save").click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  await page.reload();
  await panelOf(page, "<b>Heat</b>").getByRole("img", { name: /^Bar chart of celsius/ }).waitFor();
  assert.equal(order(), "p2 p0");
  assert.deepEqual(errors, []);
});

test("dashboards can be created, renamed and deleted, beside a damaged one", { skip }, async (t) => {
  const { page, errors, gateway } = await open(t, []);
  page.on("dialog", (dialog) => void dialog.accept("Sales"));
  gateway.keys.push({ key: "console/dashboards/bad", base64: "/9j/", revision: 3 });
  await button(page, "Rename").click();
  await until(() => gateway.keys.some(({ value }) => value?.includes("Sales")));
  await page.getByRole("link", { name: "Dashboards" }).first().click();
  await page.getByRole("link", { name: "Sales" }).waitFor();
  await page.getByText("The key console/dashboards/bad is not a dashboard: it is not JSON.").waitFor();
  await assertAccessible(page, "list");
  await button(page, "New dashboard").click();
  await page.getByRole("textbox", { name: "Name" }).fill("Second");
  await button(page, "Create").click();
  await page.getByRole("heading", { name: "Dashboards Second" }).waitFor();
  const link = page.url();
  await button(page, "Delete").click();
  await page.getByRole("link", { name: "Sales" }).waitFor();
  await page.goto(link);
  await page.getByRole("alert").filter({ hasText: "There is no such dashboard." }).waitFor();
  await page.goto(`${gateway.url}/#dashboards?id=bad`);
  await page.getByRole("alert").filter({ hasText: "it is not JSON" }).waitFor();
  assert.deepEqual(errors, []);
});

test("nobody's change is overwritten or deleted unseen, and a draft survives that", { skip }, async (t) => {
  const { page, stored, changeElsewhere } = await open(t, [{}]);
  page.on("dialog", (dialog) => void dialog.accept());
  const conflict = page.getByRole("alert").filter({ hasText: "Somebody else has changed this dashboard" });
  await button(page, "Edit").click();
  await button(page, "Edit the panel").click();
  await page.getByRole("textbox", { name: "Title" }).fill("Mine");
  changeElsewhere({ title: "Theirs" });
  await button(page, "Save").click();
  await conflict.waitFor();
  assert.equal(stored().panels[0]!.title, "Panel 0");
  await button(page, "Save").click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  assert.deepEqual([stored().title, stored().panels[0]!.title], ["Theirs", "Mine"]);
  changeElsewhere({ title: "Still needed" });
  await button(page, "Delete").click();
  await conflict.waitFor();
  await page.getByRole("heading", { name: "Still needed" }).waitFor();
  assert.equal(stored().title, "Still needed");
});

test("changes that wait behind a conflict are not saved over the other version", { skip }, async (t) => {
  const { page, stored, changeElsewhere } = await open(t, [{}]);
  await button(page, "Edit").click();
  let release!: () => void;
  const released = new Promise<void>((done) => (release = done));
  await page.route("**/v1/kv/*", (route) => released.then(() => route.continue()));
  changeElsewhere({ title: "Theirs" });
  for (const width of [4, 5, 6]) await page.getByRole("button", { name: `${width} wide` }).press("ArrowRight");
  release();
  await page.getByRole("alert").waitFor();
  await page.getByText("Changes are saved").waitFor();
  assert.deepEqual([stored().title, stored().panels[0]!.width], ["Theirs", 4]);
});

test("a reader sees each panel's result or error, and gets a link without the token", { skip }, async (t) => {
  const more = "&from=2026-11-21T00:00:00Z&to=2026-12-08T00:00:00Z&refresh=1h";
  const { page, errors, gateway } = await open(t, [{ sql: SERIES, view: "chart" }, { sql: "FROM nobody" }, { view: "number" }], { token: READ_TOKEN, more });
  await panelOf(page, "Panel 1").getByRole("alert").filter({ hasText: 'there is no table "nobody"' }).waitFor();
  await panelOf(page, "Panel 2").getByText("42").waitFor();
  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await button(page, "Copy link").click();
  await button(page, "Copied").waitFor();
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), `${gateway.url}/#dashboards?id=ops${more}`);
  assert.equal(await button(page, "Edit").count(), 0);

  const plot = (await page.locator(".panel .u-over").boundingBox())!;
  await page.mouse.move(plot.x + plot.width / 4, plot.y + 10);
  await page.mouse.down();
  await page.mouse.move(plot.x + plot.width / 2, plot.y + 10, { steps: 3 });
  const isSeries = (body: string | null) => body?.includes("celsius") === true;
  const [zoomed] = await Promise.all([page.waitForRequest((request) => isSeries(request.postData())), page.mouse.up()]);
  assert.match(JSON.stringify(zoomed.postDataJSON().params), /^{"from":"2026-11-25 [\d:]+","to":"2026-11-29 [\d:]+"}$/);
  const [back] = await Promise.all([page.waitForRequest((request) => isSeries(request.postData())), page.goBack()]);
  assert.ok(back.postDataJSON().sql.endsWith(SERIES));
  assert.deepEqual(back.postDataJSON().params, { from: "2026-11-21 00:00:00", to: "2026-12-08 00:00:00" });
  assert.deepEqual(errors, []);
});

test("a refresh leaves out panels that still load, and waits for a hidden tab", { skip }, async (t) => {
  const { page, gateway, changeElsewhere } = await open(t, []);
  await button(page, "Done").waitFor();
  const runs = (word: string) => gateway.statements.filter((sql) => sql.endsWith(word)).length;
  const loaded = async (count: number) => {
    await until(() => runs("42") >= count && runs("slow") > 0);
    await page.locator('[aria-label="Panel 1"][aria-busy="false"]').waitFor();
  };
  const setHidden = (value: boolean) =>
    page.evaluate((value) => Object.defineProperty(document, "hidden", { value, configurable: true }).dispatchEvent(new Event("visibilitychange")), value);
  await page.clock.install();
  // Otherwise the slow query would time out when the clock jumps.
  await page.addInitScript(() => (AbortSignal.timeout = () => new AbortController().signal));
  changeElsewhere({ ...dashboardOf([{ sql: "SELECT slow" }, { sql: "SELECT 42" }]), refresh: "1h" });
  await page.reload();
  await loaded(1);
  await page.clock.fastForward("01:00:00");
  await loaded(2);
  await setHidden(true);
  for (let hour = 0; hour < 3; hour += 1) await page.clock.runFor("01:00:00");
  assert.equal(runs("42"), 2);
  await setHidden(false);
  await loaded(3);
  assert.deepEqual([runs("slow"), runs("42"), gateway.cancelled], [1, 3, 0]);
  await button(page, "Refresh now").click();
  await until(() => runs("slow") === 2 && gateway.cancelled === 1);
  await page.getByLabel("Refresh automatically").selectOption("off");
  await page.waitForURL(/refresh=off$/);
  await page.getByRole("link", { name: "Keys" }).click();
  await until(() => gateway.cancelled === 2);
});

test("a refresh keeps a table's order and a chart's hidden series", { skip }, async (t) => {
  const { page, gateway } = await open(t, [{ sql: "SELECT celsius FROM readings" }, { sql: SERIES, view: "chart" }]);
  await page.getByRole("button", { name: /^celsius/ }).click();
  await page.locator(".panel .u-legend").getByText("celsius").click();
  gateway.tables[1]!.rows.push(["a", "2026-12-09T00:00:00Z", -40]);
  await button(page, "Refresh now").click();
  await page.getByRole("gridcell", { name: "-40" }).waitFor();
  await page.getByRole("img", { name: /401 points/ }).locator(".u-series.u-off").waitFor();
});

test("after a dollar sign, the editor completes a parameter and not a function", { skip }, async (t) => {
  const { page } = await open(t, []);
  await button(page, "Add a panel").click();
  await page.getByRole("textbox", { name: "SQL" }).pressSequentially("SELECT $buck");
  await page.getByRole("option", { name: /^bucket/, selected: true }).waitFor();
  assert.equal(await page.getByRole("option", { name: "time_bucket" }).count(), 0);
});
