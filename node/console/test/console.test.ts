// The main features of the console, in a browser, with scripted data.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { test } from "node:test";
import type { Download, Page } from "playwright-core";
import type { Cluster } from "../src/api.ts";
import { assertAccessible, openConsole, runStatement, signIn, skip } from "./browser.ts";
import { startFakeGateway, TOKEN } from "./gateway.ts";
import { browser, gateway } from "./session.ts";

const chart = (page: Page) => page.locator(".chart .u-over");

test("the token is requested, checked, and stored for the tab only", { skip }, async () => {
  const { page, errors } = await openConsole(browser, gateway.url);
  await assertAccessible(page, "sign-in");
  await page.getByLabel("Token").fill("wrong…");
  await page.keyboard.press("Enter");
  await page.getByRole("alert").filter({ hasText: "token" }).waitFor();
  await signIn(page);
  const storages = await page.evaluate(() => ({ tab: JSON.stringify(sessionStorage), browser: JSON.stringify(localStorage) }));
  assert.ok(storages.tab.includes(TOKEN) && !storages.browser.includes(TOKEN));
  await page.reload();
  await page.getByRole("link", { name: "Cluster" }).waitFor();
  await page.getByRole("button", { name: "Sign out" }).click();
  await page.getByLabel("Token").waitFor();
  assert.ok(!(await page.evaluate(() => JSON.stringify(sessionStorage))).includes(TOKEN));
  assert.deepEqual(errors, []);
});

test("a link can contain the token, which is then removed from the address", { skip }, async () => {
  // If the page is open already, the link does not load it again.
  for (const before of ["about:blank", `${gateway.url}/`]) {
    const { page } = await openConsole(browser, gateway.url);
    await page.goto(before);
    await page.goto(`${gateway.url}/#token=${TOKEN}`);
    await page.getByRole("link", { name: "Cluster" }).waitFor();
    assert.equal(page.url(), `${gateway.url}/`);
  }
});

test("a link replaces another token only with the user's consent", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  const asked = page.waitForEvent("dialog").then((dialog) => dialog.dismiss());
  await page.goto(`${gateway.url}/#token=other`);
  await asked;
  assert.ok((await page.evaluate(() => JSON.stringify(sessionStorage))).includes(TOKEN));
});

test("a table can be shown as a chart, and saved as a picture and a file", { skip }, async () => {
  const { page, errors } = await openConsole(browser, gateway.url);
  await signIn(page);
  await page.locator(".sidebar summary", { hasText: "flights" }).click();
  await page.locator(".sidebar").getByRole("button", { name: "Chart", exact: true }).click();
  await chart(page).waitFor();
  for (const shape of ["Bar", "Scatter", "Line"]) {
    await page.getByRole("button", { name: shape }).click();
    await page.getByRole("img", { name: new RegExp(`^${shape} chart of `) }).waitFor();
  }
  const picture = await saved(page, () => page.getByRole("button", { name: "PNG" }).click());
  assert.equal(picture.subarray(1, 4).toString(), "PNG");
  assert.ok(picture.length > 10_000, "the picture has something in it");
  await page.getByRole("button", { name: "Summary" }).click();
  await page.getByRole("heading", { name: "carrier varchar" }).waitFor();
  const file = (await saved(page, () => page.getByRole("button", { name: "CSV" }).click())).toString();
  assert.match(file, /^\ufeffday,carrier,dep_delay\r\n2013-01-01T00:00:00.000000,AA,/);
  assert.equal(file.trim().split("\r\n").length, 365 * 5 + 1);
  assert.deepEqual(errors, []);
});

test("sorted rows can be copied to a spreadsheet, and saved as a Parquet file", { skip }, async () => {
  const { page, errors } = await openConsole(browser, gateway.url, { permissions: ["clipboard-read", "clipboard-write"] });
  await signIn(page);
  const columns = [{ name: "at", type: "TIMESTAMP" }, { name: "n", type: "BIGINT" }];
  const rows = [["2026-01-02T00:00:00.000000Z", "10"], ["2026-01-01T00:00:00.000000Z", "9"]];
  await page.route("**/v1/sql", (route) =>
    route.request().headers().accept === "application/vnd.apache.parquet"
      ? route.fulfill({ body: "PAR1" })
      : route.fulfill({ json: { columns, rows, row_count: 2, is_partial: false, elapsed_ms: 1 } }),
  );
  await runStatement(page, "SELECT at, n FROM t");
  await page.getByRole("columnheader", { name: "bigint" }).click();
  await page.locator("[aria-sort=ascending]").waitFor();
  await page.getByRole("button", { name: "Copy rows" }).click();
  await page.getByRole("status").filter({ hasText: "copied" }).waitFor();
  const copied = await page.evaluate(() => navigator.clipboard.readText());
  assert.equal(copied, "at\tn\n2026-01-01 00:00:00\t9\n2026-01-02 00:00:00\t10");
  const file = await saved(page, () => page.getByRole("button", { name: "Parquet" }).click());
  assert.equal(file.toString(), "PAR1");
  assert.deepEqual(errors, []);
});

test("names that need quotes are completed with quotes", { skip }, async () => {
  const own = await startFakeGateway();
  const columns = [{ name: "n", type: "BIGINT", nullable: true }];
  own.tables.push({ table: { name: "room temps", id: 9, version: 1, partitions: 12, columns }, rows: [] });
  const { page } = await openConsole(browser, own.url);
  await signIn(page);
  await page.keyboard.press("Alt+e");
  await page.keyboard.type("SELECT * FROM room");
  await page.locator(".cm-tooltip-autocomplete li", { hasText: "room temps" }).click();
  assert.equal(await page.getByRole("textbox", { name: "SQL" }).textContent(), 'SELECT * FROM "room temps"');
  own.server.closeAllConnections();
  own.server.close();
});

test("zoom narrows the axis, typing does not change it, and Reset restores it", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  await page.getByRole("region", { name: "Begin" }).getByRole("button", { name: "Chart" }).first().click();
  await chart(page).waitFor();
  const picture = () => page.evaluate(() => document.querySelector<HTMLCanvasElement>(".chart canvas")!.toDataURL());
  const whole = await picture();
  await page.getByRole("button", { name: "Zoom in" }).click();
  await page.waitForFunction((old) => document.querySelector<HTMLCanvasElement>(".chart canvas")!.toDataURL() !== old, whole);
  const narrow = await picture();
  await page.keyboard.press("Alt+e");
  await page.keyboard.press("Control+End");
  await page.keyboard.type(" -- more");
  await page.evaluate(() => new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn))));
  assert.equal(await picture(), narrow);
  await page.getByRole("button", { name: "Reset the zoom" }).click();
  await page.waitForFunction((old) => document.querySelector<HTMLCanvasElement>(".chart canvas")!.toDataURL() === old, whole);
});

test("an error is marked at its position, also after multi-byte characters", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  await runStatement(page, "SELECT 1;\n-- Größe in ₂\nSELECT a\nFROM nobody;");
  await page.getByRole("alert").filter({ hasText: 'Line 4, column 6: there is no table "nobody"' }).waitFor();
  assert.equal(await page.locator(".cm-wrong").textContent(), "nobody");
  await assertAccessible(page, "error");
});

test("a slow statement can be cancelled, also on the server", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  const before = gateway.cancelled;
  await runStatement(page, "SELECT slow");
  await page.getByRole("status").filter({ hasText: "Running" }).waitFor();
  await page.keyboard.press("Escape");
  await page.getByText(/Cancelled after/).waitFor();
  while (gateway.cancelled === before) await new Promise(setImmediate);
});

test("a partial result says what is missing", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  await runStatement(page, "SELECT carrier FROM flights -- partial");
  await page.getByText("2 partitions did not respond").waitFor();
});

test("a dropped file shows its columns first, and is loaded twice only on request", { skip }, async () => {
  const { page, errors } = await openConsole(browser, gateway.url);
  await signIn(page);
  const lines = Array.from({ length: 600 }, (_, index) => `2026-01-01T00:00:0${index % 10},"room, ${index}",${index / 2}`);
  const drop = (lines: string[]) =>
    page.evaluate((text) => {
      // A file can arrive before the browser has reported that the previous dialog was closed.
      document.querySelector<HTMLDialogElement>("dialog[open]")?.close();
      const data = new DataTransfer();
      data.items.add(new File([text], "Room temps.csv", { type: "text/csv", lastModified: 1 }));
      for (const type of ["dragover", "drop"]) document.body.dispatchEvent(new DragEvent(type, { dataTransfer: data, bubbles: true, cancelable: true }));
    }, ["time;room;celsius", ...lines].join("\n").replaceAll(/,(?! )/g, ";"));
  await drop(lines);
  const dialog = page.getByRole("dialog");
  await dialog.getByRole("textbox", { name: "Name of column 3" }).fill("degrees");
  assert.equal(await dialog.getByLabel("Table").inputValue(), "room_temps");
  assert.equal(await dialog.getByLabel("Type of time").inputValue(), "TIMESTAMP");
  assert.equal(await dialog.getByLabel("Partition key").inputValue(), "time");
  await dialog.getByLabel("Partition key").selectOption("room");
  await dialog.getByLabel("Type of degrees").selectOption("FLOAT");
  await assertAccessible(page, "columns of a file");
  await dialog.getByRole("button", { name: "Create table and load" }).click();
  await dialog.getByText("600 rows written").waitFor();
  const made = gateway.tables.find(({ table }) => table.name === "room_temps")!;
  assert.deepEqual(made.table.columns.map(({ name, type }) => `${name} ${type}`), ["time TIMESTAMP", "room VARCHAR", "degrees FLOAT"]);
  assert.equal(made.table.partition_key, "room");
  assert.deepEqual(made.rows[1]!.slice(1), ["room, 1", "0.5"]);

  await drop(lines);
  await dialog.getByRole("textbox", { name: "Name of column 3" }).fill("degrees");
  await dialog.getByRole("button", { name: "Add the rows" }).click();
  await dialog.getByText("600 were loaded from this file before").waitFor();
  assert.equal(made.rows.length, 600);
  await dialog.getByRole("button", { name: "Load all of them once more" }).click();
  await dialog.getByText("600 rows written").waitFor();
  assert.equal(made.rows.length, 1200);
  assert.deepEqual(errors, []);
});

test("a file without a suitable column for a partition key creates a table without one", { skip }, async () => {
  const { page, errors } = await openConsole(browser, gateway.url);
  await signIn(page);
  await page.evaluate(() => {
    const data = new DataTransfer();
    data.items.add(new File(["low,high\n1.5,2.5\n3.5,4.5\n"], "range.csv"));
    for (const type of ["dragover", "drop"]) document.body.dispatchEvent(new DragEvent(type, { dataTransfer: data, bubbles: true, cancelable: true }));
  });
  const dialog = page.getByRole("dialog");
  assert.equal(await dialog.getByLabel("Partition key").inputValue(), "");
  await dialog.getByRole("button", { name: "Create table and load" }).click();
  await dialog.getByText("2 rows written").waitFor();
  assert.ok(gateway.statements.includes("CREATE TABLE range (low DOUBLE, high DOUBLE)"));
  assert.deepEqual(errors, []);
});

test("the cluster page follows the state of the cluster", { skip }, async () => {
  const { page, errors } = await openConsole(browser, gateway.url);
  await signIn(page);
  await page.getByRole("link", { name: "Cluster" }).click();
  await page.getByRole("heading", { name: "All 4 workers are reachable, and every partition has a leader." }).waitFor();
  await page.getByRole("region", { name: "Moves in progress" }).getByText("Partition 5").waitFor();
  await page.getByText("1,280 behind", { exact: true }).waitFor();
  await assertAccessible(page, "cluster");
  gateway.unreachableStore = 1;
  await page.getByRole("heading", { name: "1 of 4 workers are unreachable, and every partition has a leader." }).waitFor();
  gateway.unreachableStore = undefined;
  assert.deepEqual(errors, []);
});

test("a partition without a leader is listed with the stores that have to be started", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  await page.route("**/v1/cluster", async (route) => {
    const answer = await route.fetch();
    const seen = (await answer.json()) as Cluster;
    seen.partitions[2]!.leader = null;
    seen.stores[1]!.connected = false;
    return route.fulfill({ json: seen });
  });
  await page.getByRole("link", { name: "Cluster" }).click();
  const section = page.getByRole("region", { name: "Without a leader" });
  await section.getByRole("heading", { name: "partition 3" }).waitFor();
  await section.getByText("flights-worker-1.").waitFor();
  await assertAccessible(page, "without a leader");
});

test("keys can be found by their prefix", { skip }, async () => {
  const { page, errors } = await openConsole(browser, gateway.url);
  await signIn(page);
  await page.getByRole("link", { name: "Keys" }).click();
  await page.getByText("worker-7").waitFor();
  await assertAccessible(page, "keys");
  await page.getByLabel("Keys that begin with").fill("users/");
  await page.getByText("worker-7").waitFor({ state: "detached" });
  await page.getByText('{"age": 36}').waitFor();
  assert.deepEqual(errors, []);
});

test("everything can be reached with the keyboard, and the focus is visible", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await page.locator("input:focus").waitFor();
  await page.keyboard.type(TOKEN);
  await page.keyboard.press("Enter");
  await page.getByRole("link", { name: "Cluster" }).waitFor();
  await page.keyboard.press("Alt+e");
  await page.keyboard.type("SELECT carrier, distance FROM flights LIMIT 40");
  await page.keyboard.press("Escape");
  await page.keyboard.press("Control+Enter");
  await page.getByRole("grid").waitFor();
  await page.keyboard.press("Alt+r");
  await page.keyboard.press("Control+End");
  await page.locator(".detail", { hasText: "distance row 40" }).waitFor();
  await page.keyboard.press("s");
  await page.getByRole("columnheader", { name: "distance", exact: false }).and(page.locator("[aria-sort=ascending]")).waitFor();
  await page.keyboard.press("Alt+2");
  await chart(page).waitFor();
  await page.keyboard.press("Alt+n");
  await page.keyboard.type("SELECT 42");
  await page.keyboard.press("Alt+ArrowLeft");
  assert.match((await page.getByRole("textbox", { name: "SQL" }).textContent())!, /carrier/);
  await page.keyboard.press("Alt+w");
  assert.equal(await page.getByRole("textbox", { name: "SQL" }).textContent(), "SELECT 42");
  await page.keyboard.press("Alt+h");
  await page.getByRole("dialog", { name: "History" }).getByRole("button", { name: /carrier, distance/ }).waitFor();
  await page.keyboard.press("Escape");

  // Tab visits all elements once, can leave the editor, and always shows the focus.
  const seen: string[] = [];
  for (let steps = 0; steps < 60; steps += 1) {
    await page.keyboard.press("Tab");
    const at = await page.evaluate(() => {
      const element = document.activeElement!;
      // After the last element, the focus is on the document before it returns to the first one.
      if (element === document.body) return "";
      const { outlineStyle, outlineWidth } = getComputedStyle(element.closest("label.button") ?? element);
      const ring = element.matches(".editor") || (outlineStyle !== "none" && outlineWidth !== "0px");
      return `${element.getAttribute("aria-label") || element.textContent || element.tagName}${ring ? "" : " HAS NO RING"}`;
    });
    seen.push(at.trim());
  }
  assert.deepEqual(seen.filter((name) => name.endsWith("HAS NO RING")), []);
  for (const wanted of ["Cluster", "Sign out", "New tab", "Height of the editor"]) assert.ok(seen.includes(wanted), `${wanted} in ${seen.join(", ")}`);
});

test("every view is accessible in light and dark", { skip }, async () => {
  for (const colorScheme of ["light", "dark"] as const) {
    const { page, errors } = await openConsole(browser, gateway.url, { colorScheme });
    await signIn(page);
    await assertAccessible(page, `begin, ${colorScheme}`);
    await page.locator(".sidebar summary", { hasText: "flights" }).click();
    await page.locator(".sidebar").getByRole("button", { name: "Rows" }).click();
    await page.getByRole("gridcell").first().click();
    await assertAccessible(page, `rows, ${colorScheme}`);
    await page.getByRole("button", { name: "Summary" }).click();
    await assertAccessible(page, `summary, ${colorScheme}`);
    await page.locator(".result-bar").getByRole("button", { name: "Chart" }).click();
    await chart(page).waitFor();
    await assertAccessible(page, `chart, ${colorScheme}`);
    await page.getByRole("button", { name: "Keyboard shortcuts" }).click();
    await assertAccessible(page, `keys, ${colorScheme}`);
    assert.deepEqual(errors, []);
  }
});

test("a phone shows every page without horizontal scrolling", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url, { viewport: { width: 360, height: 700 }, hasTouch: true, isMobile: true });
  const fits = async (where: string) =>
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${where} is wider than the screen`);
  await fits("sign-in");
  await signIn(page);
  await page.getByRole("button", { name: "Tables" }).tap();
  await page.locator(".sidebar summary").first().tap();
  await fits("tables");
  await page.locator(".sidebar").getByRole("button", { name: "Chart", exact: true }).first().tap();
  await chart(page).waitFor();
  await fits("chart");
  await assertAccessible(page, "chart on a phone");
  await page.getByRole("link", { name: "Cluster" }).tap();
  await page.getByRole("heading", { name: /workers are reachable/ }).waitFor();
  await fits("cluster");
  await page.getByRole("link", { name: "Activity" }).tap();
  await page.getByRole("progressbar").waitFor();
  await fits("activity");
  await page.getByRole("link", { name: "Queues" }).tap();
  await page.getByRole("button", { name: /ready jobs of emails/ }).tap();
  await page.locator(".jobs tbody tr").first().waitFor();
  await fits("queues");
  await page.getByRole("link", { name: "Keys" }).tap();
  await page.getByText("worker-7").waitFor();
  await fits("keys");
});

test("the console works below a path of an Ingress, and an empty cluster says how to start", { skip }, async () => {
  const behind = await startFakeGateway({ prefix: "/teams/data/raftduck", empty: true });
  const { page, errors } = await openConsole(browser, behind.url);
  await signIn(page);
  await assertAccessible(page, "empty");
  await page.getByRole("button", { name: "Try sample data" }).click();
  await page.getByRole("button", { name: "Create table and load" }).click();
  await page.getByRole("button", { name: "Chart it" }).click();
  await chart(page).waitFor();
  assert.deepEqual(errors, []);
  behind.server.closeAllConnections();
  behind.server.close();
});

/** The content of the file that the browser saves during `act`. */
async function saved(page: Page, act: () => Promise<void>): Promise<Buffer> {
  const [download] = await Promise.all([page.waitForEvent("download") as Promise<Download>, act()]);
  return readFile(await download.path());
}
