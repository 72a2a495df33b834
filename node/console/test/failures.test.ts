// Concurrent changes and partial failures: nothing is written twice, lost, or shown in the wrong place.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Page } from "playwright-core";
import { openConsole, runStatement, signIn, skip } from "./browser.ts";
import { browser, gateway } from "./session.ts";

const chooseFile = (page: Page, name: string, lines: string[]) =>
  page.locator(".sidebar input[type=file]").setInputFiles({ name, mimeType: "text/csv", buffer: Buffer.from(lines.join("\n")) });
const findTable = (name: string) => gateway.tables.find(({ table }) => table.name === name);

test("a file that has grown since it was loaded does not duplicate rows without being asked to", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  const dialog = page.getByRole("dialog");
  await chooseFile(page, "grown.csv", ["n", "1", "2"]);
  await dialog.getByRole("button", { name: "Create table and load" }).click();
  await dialog.getByRole("button", { name: "See the rows" }).waitFor();
  await page.keyboard.press("Escape");
  await chooseFile(page, "grown.csv", ["n", "1", "2", "3"]);
  await dialog.getByRole("button", { name: "Add the rows" }).click();
  await dialog.getByRole("alert").filter({ hasText: "row 1: Some of the rows from here on were loaded before" }).waitFor();
  assert.equal(findTable("grown")!.rows.length, 2);
  await dialog.getByRole("button", { name: "Add the rows" }).click();
  await dialog.getByRole("button", { name: "See the rows" }).waitFor();
  assert.equal(findTable("grown")!.rows.length, 5);
});

test("a failed load does not drop a table to which others have written", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  const dialog = page.getByRole("dialog");
  const load = async (name: string) => {
    await chooseFile(page, `${name}.csv`, ["n", ...Array.from({ length: 5000 }, (_, index) => String(index)), "x"]);
    await dialog.getByRole("button", { name: "Create table and load" }).click();
    await dialog.getByRole("alert").filter({ hasText: "is not BIGINT" }).waitFor();
    await page.keyboard.press("Escape");
  };
  await load("own");
  assert.equal(findTable("own"), undefined);
  await page.route("**/v1/tables/shared/rows?*", async (route) => {
    findTable("shared")!.rows.push(["7"]);
    await route.continue();
  });
  await load("shared");
  assert.deepEqual(findTable("shared")!.rows, [["7"]]);
});

test("a partial write is completed with its idempotency key", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  const keys: string[] = [];
  await page.route("**/v1/sql", async (route) => {
    const key = route.request().headers()["idempotency-key"]!;
    keys.push(key);
    if (keys.length > 1) return route.fulfill({ json: { table: "flights", rows: 2, duplicate: true, elapsed_ms: 3 } });
    return route.fulfill({ status: 507, json: { status: 507, code: "disk_full", detail: "partition 3: its volume is full", idempotency_key: key } });
  });
  await runStatement(page, "INSERT INTO flights (carrier) VALUES ('AA'), ('UA')");
  await page.getByRole("alert").filter({ hasText: "its volume is full" }).waitFor();
  await page.keyboard.press("Control+Enter");
  await page.getByText("2 rows into flights").waitFor();
  assert.equal(keys[1], keys[0]);
  // The write is complete, so the same text is a new statement.
  await page.keyboard.press("Control+Enter");
  while (keys.length < 3) await new Promise(setImmediate);
  assert.notEqual(keys[2], keys[0]);
});

test("a tab shows its own rows, whatever cell is selected in another tab", { skip }, async () => {
  const { page, errors } = await openConsole(browser, gateway.url);
  await signIn(page);
  await runStatement(page, "SELECT carrier, distance FROM flights LIMIT 40");
  await page.getByRole("gridcell").first().waitFor();
  await page.keyboard.press("Alt+n");
  await runStatement(page, "SELECT 42");
  await page.getByRole("gridcell", { name: "42", exact: true }).waitFor();
  await page.keyboard.press("Alt+ArrowLeft");
  await page.getByRole("columnheader", { name: "distance" }).waitFor();
  await page.getByRole("gridcell").nth(1).click();
  await page.keyboard.press("Alt+ArrowRight");
  await page.getByRole("gridcell", { name: "42", exact: true }).waitFor();
  assert.deepEqual(errors, []);
});

test("rates are computed for one gateway, even if a load balancer alternates between several", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  let looks = 0;
  await page.route("**/metrics", (route) => {
    const which = looks % 2;
    looks += 1;
    return route.fulfill({ body: `process_start_time_seconds ${which + 1}\nraftduck_statements_total{plan="local"} ${which * 1e6}\n` });
  });
  await page.getByRole("link", { name: "Cluster" }).click();
  const rate = page.locator(".rates figure b").first().filter({ hasNotText: "–" });
  await rate.waitFor();
  assert.equal(await rate.textContent(), "0");
});

test("a dropped file is visible on every page, and keeps its dialog until it is loaded", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  const drop = (...names: string[]) =>
    page.evaluate((names) => {
      const data = new DataTransfer();
      for (const name of names) data.items.add(new File(["n\n1\n"], name));
      document.body.dispatchEvent(new DragEvent("drop", { dataTransfer: data, bubbles: true, cancelable: true }));
    }, names);
  let answer = () => {};
  const answered = new Promise<void>((done) => (answer = done));
  await page.route("**/v1/tables/dropped/rows?*", async (route) => {
    await answered;
    await route.continue();
  });
  await page.getByRole("link", { name: "Cluster" }).click();
  await drop("dropped.csv");
  const dialog = page.getByRole("dialog");
  await dialog.waitFor();
  await page.goBack();
  await dialog.getByRole("button", { name: "Create table and load" }).click();
  await dialog.getByRole("button", { name: "Stop" }).waitFor();
  await drop("other.csv", "last.csv");
  answer();
  await dialog.getByRole("heading", { name: "Loaded dropped.csv" }).waitFor();
  for (const name of ["other.csv", "last.csv"]) {
    await page.keyboard.press("Escape");
    await dialog.getByRole("heading", { name: `Load ${name}` }).waitFor();
  }
});

test("closing the dialog of a running load stops it, and says how to resume", { skip }, async () => {
  const { page, errors } = await openConsole(browser, gateway.url);
  await signIn(page);
  const dialog = page.getByRole("dialog");
  const closings = [() => page.keyboard.press("Escape"), () => dialog.getByRole("button", { name: "Close" }).click()];
  // No rows arrive until both ways of closing have been tried.
  await page.route("**/v1/tables/stopped/rows?*", () => undefined, { times: closings.length });
  await chooseFile(page, "stopped.csv", ["n", "1", "2"]);
  for (const [index, close] of closings.entries()) {
    const sent = page.waitForRequest("**/v1/tables/stopped/rows?*");
    await dialog.getByRole("button", { name: index === 0 ? "Create table and load" : "Add the rows" }).click();
    await sent;
    await close();
    await dialog.getByRole("alert").filter({ hasText: /The load was stopped.*Load the file again to resume/ }).waitFor();
  }
  await dialog.getByRole("button", { name: "Add the rows" }).click();
  await dialog.getByRole("heading", { name: "Loaded stopped.csv" }).waitFor();
  assert.equal(findTable("stopped")!.rows.length, 2);
  assert.deepEqual(errors, []);
});

test("files that are chosen together are loaded one after the other, even if one is broken", { skip }, async () => {
  const { page, errors } = await openConsole(browser, gateway.url);
  await signIn(page);
  const file = (name: string, text: string) => ({ name, mimeType: "text/csv", buffer: Buffer.from(text) });
  const files = [file("first.csv", "n\n1\n"), file("second.csv", "n\n"), file("third.csv", "n\n3\n")];
  await page.locator(".sidebar input[type=file]").setInputFiles(files);
  const dialog = page.getByRole("dialog");
  const load = async (name: string) => {
    await dialog.getByRole("heading", { name: `Load ${name}` }).waitFor();
    await dialog.getByRole("button", { name: "Create table and load" }).click();
    await dialog.getByRole("heading", { name: `Loaded ${name}` }).waitFor();
    await page.keyboard.press("Escape");
  };
  await dialog.getByText("2 more to come").waitFor();
  await load("first.csv");
  await dialog.getByRole("heading", { name: "Load second.csv" }).waitFor();
  await dialog.getByRole("alert").filter({ hasText: "The file has no rows." }).waitFor();
  await page.keyboard.press("Escape");
  await load("third.csv");
  await dialog.waitFor({ state: "hidden" });
  assert.deepEqual([findTable("first")!.rows, findTable("third")!.rows], [[["1"]], [["3"]]]);
  assert.deepEqual(errors, []);
});

test("Escape first closes the completion list, and only then cancels the statement", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  await runStatement(page, "SELECT slow ");
  await page.getByRole("status").filter({ hasText: "Running" }).waitFor();
  await page.keyboard.type("carr");
  const list = page.locator(".cm-tooltip-autocomplete");
  await list.waitFor();
  await page.keyboard.press("Escape");
  await list.waitFor({ state: "detached" });
  await page.evaluate(() => new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn))));
  assert.equal(await page.getByText(/Cancelled after/).count(), 0);
  await page.keyboard.press("Escape");
  await page.getByText(/Cancelled after/).waitFor();
});

test("running a statement closes the completion list", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  await page.keyboard.press("Alt+e");
  await page.keyboard.type("SELECT carr");
  const list = page.locator(".cm-tooltip-autocomplete");
  await list.waitFor();
  await page.keyboard.press("Control+Enter");
  await list.waitFor({ state: "detached" });
});

test("on a Mac, Alt types characters and moves by words in the editor, and does not switch tabs", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await page.addInitScript(() => Object.defineProperty(navigator, "platform", { value: "MacIntel" }));
  await page.reload();
  await signIn(page);
  await page.keyboard.press("Alt+n");
  await page.keyboard.type("SELECT 42");
  await page.keyboard.press("Alt+ArrowLeft");
  await page.keyboard.type("1");
  assert.equal(await page.getByRole("textbox", { name: "SQL" }).textContent(), "SELECT 142");
  const tabs = page.getByRole("list", { name: "Queries" }).getByRole("listitem");
  const before = await tabs.count();
  await page.keyboard.press("Alt+n");
  assert.equal(await tabs.count(), before);
});

test("if saving a whole result fails, the page says why", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  const cut = { columns: [{ name: "n", type: "BIGINT" }], rows: [["1"]], row_count: 1, truncated: true, is_partial: false, elapsed_ms: 1 };
  await page.route("**/v1/sql", (route) =>
    route.request().headers().accept === "text/csv"
      ? route.fulfill({ status: 503, json: { status: 503, code: "no_leader", detail: "partition 3 has no leader" } })
      : route.fulfill({ json: cut }),
  );
  await runStatement(page, "SELECT n FROM t");
  await page.getByText("cover only these rows").waitFor();
  await page.getByRole("button", { name: "CSV" }).click();
  await page.getByRole("alert").filter({ hasText: "partition 3 has no leader" }).waitFor();
});

test("signing out discards what was read with the token", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  await runStatement(page, "SELECT 42");
  await page.getByRole("gridcell", { name: "42", exact: true }).waitFor();
  await page.getByRole("button", { name: "Sign out" }).click();
  await signIn(page);
  await page.getByRole("region", { name: "Begin" }).waitFor();
});

test("a token that is no longer valid can be replaced, and the queries are kept", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  const refusal = { status: 401, code: "unauthorized", detail: "the token is not known here" };
  await page.route("**/v1/sql", (route) => route.fulfill({ status: 401, json: refusal }));
  await runStatement(page, "SELECT 42");
  await page.getByRole("button", { name: "Enter another token" }).click();
  await signIn(page);
  assert.equal(await page.getByRole("textbox", { name: "SQL" }).textContent(), "SELECT 42");
});

test("the tables are listed again once an unreachable gateway answers", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  await page.route("**/v1/tables", (route) => route.abort());
  await page.getByRole("button", { name: "Refresh the tables" }).click();
  const alert = page.locator(".sidebar").getByRole("alert");
  await alert.waitFor();
  await page.unroute("**/v1/tables");
  await runStatement(page, "SELECT 42");
  await alert.waitFor({ state: "detached" });
});

test("a load whose token becomes invalid reports that before it asks for another token", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  await chooseFile(page, "refused.csv", ["n", "1"]);
  const refusal = { status: 401, json: { status: 401, code: "unauthorized", detail: "the token is not known here" } };
  await page.route(/v1\/tables(\/refused\/rows.*)?$/, (route) => route.fulfill(refusal));
  const dialog = page.getByRole("dialog");
  await dialog.getByRole("button", { name: "Create table and load" }).click();
  await dialog.getByRole("alert").filter({ hasText: "Load the file again to resume" }).waitFor();
  await dialog.getByRole("button", { name: "Enter another token" }).click();
  await page.getByLabel("Token").waitFor();
});

test("a token that becomes invalid also discards what was read with it", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  await runStatement(page, "SELECT 42");
  await page.getByRole("gridcell", { name: "42", exact: true }).waitFor();
  const refusal = { status: 401, code: "unauthorized", detail: "the token is not known here" };
  await page.route("**/v1/tables", (route) => route.fulfill({ status: 401, json: refusal }), { times: 1 });
  await page.getByRole("button", { name: "Refresh the tables" }).click();
  await page.getByRole("region", { name: "Begin" }).waitFor();
});

test("a write without a response is recognised after the page was reloaded", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  const keys: string[] = [];
  await page.route("**/v1/sql", (route) => {
    keys.push(route.request().headers()["idempotency-key"]!);
    if (keys.length === 1) return route.abort();
    return route.fulfill({ json: { table: "flights", rows: 1, duplicate: true, elapsed_ms: 3 } });
  });
  await runStatement(page, "INSERT INTO flights (carrier) VALUES ('AA')");
  await page.getByRole("alert").filter({ hasText: "nothing is written twice" }).waitFor();
  await page.reload();
  await page.getByRole("link", { name: "Cluster" }).waitFor();
  await page.getByRole("button", { name: "Run" }).click();
  await page.getByText("nothing was duplicated").waitFor();
  assert.ok(keys[0]);
  assert.deepEqual(keys, [keys[0], keys[0]]);
});

test("the cluster is not reported as healthy while the gateway hangs", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  await page.getByRole("link", { name: "Cluster" }).click();
  const well = page.getByRole("heading", { name: "every partition has a leader" });
  await well.waitFor();
  // All timeouts expire at once, as they finally do if a gateway accepts requests but does not answer.
  await page.evaluate(() => {
    AbortSignal.timeout = () => AbortSignal.abort(new DOMException("late", "TimeoutError"));
  });
  await page.getByRole("alert").filter({ hasText: "The gateway is unreachable." }).waitFor();
  await page.getByRole("heading", { name: "This is how it was at" }).waitFor();
  assert.equal(await well.count(), 0);
});

test("the error of a failed change to a queue stays visible while the page polls", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  const refusal = { status: 403, code: "forbidden", detail: "this token may only read" };
  await page.route("**/v1/queues/emails", (route) => route.fulfill({ status: 403, json: refusal }));
  await page.getByRole("link", { name: "Queues" }).click();
  await page.getByRole("button", { name: "Pause emails" }).click();
  const alert = page.getByRole("alert").filter({ hasText: "this token may only read" });
  await alert.waitFor();
  // The second poll starts only after the first one is shown.
  for (let looks = 0; looks < 2; looks += 1) await page.waitForResponse((response) => response.url().endsWith("/v1/queues"));
  assert.equal(await alert.count(), 1);
});

test("a query that was closed before it was run is in the history", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  await page.keyboard.press("Alt+e");
  await page.keyboard.type("SELECT 4711");
  await page.keyboard.press("Alt+w");
  await page.keyboard.press("Alt+h");
  await page.getByRole("dialog", { name: "History" }).getByRole("button", { name: /SELECT 4711.*closed before/ }).click();
  assert.equal(await page.getByRole("textbox", { name: "SQL" }).textContent(), "SELECT 4711");
});

test("the text of a closed window is in the history, even if other windows have written since", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  const other = await page.context().newPage();
  await other.goto(`${gateway.url}/`);
  await signIn(other);
  await other.getByRole("textbox", { name: "SQL" }).fill("SELECT 4711");
  await page.getByRole("textbox", { name: "SQL" }).fill("SELECT 4712");
  await other.goto("about:blank");
  await page.waitForFunction(() => Object.keys(localStorage).some((key) => key.includes(" left ")));
  // This page's own text is still in its tab after the reload.
  await page.reload();
  await page.getByRole("button", { name: "History" }).click();
  const history = page.getByRole("dialog", { name: "History" });
  await history.getByRole("button", { name: /SELECT 4711.*closed before/ }).waitFor();
  assert.equal(await history.getByRole("button", { name: /SELECT 4712/ }).count(), 0);
});

test("a page reads the current value from the browser's storage, not the one in an older event", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  const kept = await page.evaluate(() => {
    const key = "raftduck/theme";
    localStorage.setItem(key, '"dark"');
    dispatchEvent(new StorageEvent("storage", { storageArea: localStorage, key, newValue: '"light"' }));
    return [localStorage.getItem(key), document.documentElement.dataset.theme];
  });
  assert.deepEqual(kept, ['"dark"', "dark"]);
});
