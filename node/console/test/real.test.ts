// The console with a real cluster: `raftduck dev`, run by the program that `RAFTDUCK` names.

import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { mkdir, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { gzipSync } from "node:zlib";
import type { Browser, Locator } from "playwright-core";
import { assertAccessible, launch, openConsole, runStatement, signIn, skip as noBrowser } from "./browser.ts";
import { dashboardOf, KEY, openDashboard, panelOf } from "./dashboards.ts";
import { TOKEN } from "./gateway.ts";
import { complete, editorOf, runPromQL, switchToPromQL } from "./promql.ts";
import { freeBlock, stop, untilReady } from "./process.ts";

const program = process.env.RAFTDUCK;
const skip = noBrowser || (program ? false : "no program: build it, and name it in RAFTDUCK");

let browser: Browser;
let cluster: ChildProcess;
let folder: string;
let url: string;
/** The address of the first worker. */
let worker: string;

before(async () => {
  if (skip) return;
  const port = await freeBlock(4);
  url = `http://127.0.0.1:${port}`;
  worker = `127.0.0.1:${port + 1}`;
  folder = await mkdtemp(join(tmpdir(), "raftduck-console-"));
  const flags = ["--data", folder, "--base-port", String(port), "--token", TOKEN, "--memory", "2GiB", `--location=here=${folder}`];
  cluster = spawn(program!, ["dev", ...flags], { stdio: ["ignore", "inherit", "inherit"] });
  browser = await launch();
  await untilReady(cluster, url);
});

after(async () => {
  await browser?.close();
  await stop(cluster);
  if (folder) await rm(folder, { recursive: true, force: true });
});

test("each page of a new cluster says how to begin, and shows no error", { skip }, async () => {
  const { page, errors } = await openConsole(browser, url);
  await signIn(page);
  const advice = {
    Dashboards: "Create one, or run a query",
    Sources: "CREATE SOURCE",
    Keys: "raftduck kv set",
    Queues: "raftduck queue add",
    Activity: "Nothing is running",
    Audit: "ALTER SYSTEM SET audit = on",
    Backups: "Enter a location",
  };
  for (const [name, text] of Object.entries(advice)) {
    await page.getByRole("link", { name, exact: true }).click();
    await page.getByText(text).waitFor();
    assert.deepEqual(await page.getByRole("alert").allInnerTexts(), [], name);
  }
  assert.deepEqual(errors, []);
  await page.close();
});

test("sample data can be loaded and shown as a chart", { skip }, async () => {
  const { page, errors } = await openConsole(browser, url);
  await signIn(page);
  await page.getByRole("button", { name: "Try sample data" }).click();
  const dialog = page.getByRole("dialog");
  assert.equal(await dialog.getByLabel("Type of time").inputValue(), "TIMESTAMP");
  await dialog.getByRole("button", { name: "Create table and load" }).click();
  await dialog.getByText("14,600 rows written").waitFor();
  await dialog.getByRole("button", { name: "Chart it" }).click();
  await page.getByRole("img", { name: /^Line chart of .*Oslo.*, 365 points/ }).waitFor();
  await page.locator(".sidebar summary", { hasText: "weather" }).click();
  await page.locator(".sidebar .count", { hasText: "14,600" }).waitFor();
  await page.locator(".sidebar").getByText("Indexes").waitFor();
  assert.deepEqual(errors, []);
});

test("an error of the engine is marked at its position", { skip }, async () => {
  const { page } = await openConsole(browser, url);
  await signIn(page);
  await runStatement(page, "SELECT 1;\nSELECT city,\n  nobody FROM weather");
  await page.getByRole("alert").filter({ hasText: "Line 3, column 3" }).waitFor();
  assert.equal(await page.locator(".cm-wrong").textContent(), "nobody");
});

test("EXPLAIN ANALYZE is shown as a tree with times", { skip }, async () => {
  const { page, errors } = await openConsole(browser, url);
  await signIn(page);
  await runStatement(page, "EXPLAIN ANALYZE SELECT city, max(rain_mm) FROM weather WHERE rain_mm > 1 GROUP BY city");
  const rows = page.getByRole("region", { name: "Plan" }).getByRole("row");
  await rows.filter({ hasText: /by store 127\.0\.0\.1:\d+.* ms/ }).waitFor();
  await rows.filter({ hasText: /scan (weather|rows in memory)/ }).locator(".operator").first().waitFor();
  await assertAccessible(page, "a plan");
  assert.deepEqual(errors, []);
});

test("the notice of a statement is shown", { skip }, async () => {
  const { page } = await openConsole(browser, url);
  await signIn(page);
  await runStatement(page, "ANALYZE weather");
  await page.getByText(/^ANALYZE has no effect/).waitFor();
});

test("a cancelled query ends on the stores", { skip }, async () => {
  const { page } = await openConsole(browser, url);
  await signIn(page);
  await runStatement(page, "SELECT count(*) FROM weather a, weather b, weather c WHERE hash(a.rain_mm, b.rain_mm, c.rain_mm) = 0");
  const running = async () => {
    const answer = await fetch(`${url}/v1/stores`, { headers: { authorization: `Bearer ${TOKEN}` } });
    const { stores } = (await answer.json()) as { stores: { queries: number }[] };
    return stores.reduce((sum, { queries }) => sum + queries, 0);
  };
  while ((await running()) === 0) await setTimeout(50);
  await page.keyboard.press("Escape");
  await page.getByText(/Cancelled after/).waitFor();
  while ((await running()) > 0) await setTimeout(50);
});

test("the activity page cancels the statement of another client", { skip }, async () => {
  const { page, errors } = await openConsole(browser, url);
  await signIn(page);
  const response = query("SELECT count(*) FROM weather a, weather b, weather c WHERE hash(a.city, b.rain_mm, c.rain_mm) = 0", "json");
  await page.getByRole("link", { name: "Activity" }).click();
  const running = page.getByRole("region", { name: "Running statements" });
  await running.getByRole("row", { name: "hash(a.city" }).getByRole("button", { name: "Cancel" }).click();
  assert.equal((await (await response).json()).code, "cancelled");
  await running.getByText("Nothing is running").waitFor();
  await page.reload();
  await page.getByRole("region", { name: "Costliest statements" }).getByText("weather").first().waitFor();
  assert.doesNotMatch(await page.getByRole("main").innerText(), /raftduck\.(sessions|queries|locks|statements)/i, "the page lists its own queries");
  assert.deepEqual(errors, []);
  await page.close();
});

test("a key with a strange name can be created, changed and deleted", { skip }, async () => {
  const { page, errors } = await openConsole(browser, url);
  page.on("dialog", (dialog) => void dialog.accept());
  await signIn(page);
  await page.getByRole("link", { name: "Keys" }).click();
  await page.getByRole("button", { name: "New key" }).click();
  const [name, dialog] = ["a//b 100%2F <i>🦆</i>", page.getByRole("dialog")];
  await dialog.getByLabel("Key", { exact: true }).fill(name);
  await dialog.getByLabel("New value").fill("first");
  await dialog.getByRole("button", { name: "Create the key" }).click();
  await page.getByRole("button", { name, exact: true }).click();
  await dialog.getByRole("button", { name: "Change the value" }).click();
  // Chromium takes minutes to insert thousands of lines.
  await dialog.getByLabel("New value").fill(`${"x".repeat((1 << 17) - 1)}\n`.repeat(8));
  await dialog.getByRole("button", { name: "Save" }).click();
  await page.getByRole("cell", { name: "xxx" }).waitFor();
  await page.getByRole("button", { name, exact: true }).click();
  await dialog.getByText("1.0 MB").waitFor();
  await dialog.getByRole("button", { name: "Delete the key" }).click();
  await page.getByText("There is none.").waitFor();
  assert.deepEqual(errors, []);
});

test("the cluster page shows the disks", { skip }, async () => {
  const { page, errors } = await openConsole(browser, url);
  await signIn(page);
  await page.getByRole("link", { name: "Cluster" }).click();
  await page.getByRole("heading", { name: "All 3 workers are reachable, and every partition has a leader." }).waitFor();
  await page.getByText(/B free$/).nth(2).waitFor();
  assert.deepEqual(errors, []);
});

const query = (sql: string, format: string) =>
  fetch(`${url}/v1/sql?${new URLSearchParams({ sql, format })}`, { headers: { authorization: `Bearer ${TOKEN}` } });
const rowsOf = async (sql: string) => (await (await query(sql, "json")).json()).rows;

/** Chooses a file on a new page, and returns its dialog. */
async function chooseFile(name: string, buffer: Buffer): Promise<Locator> {
  const { page } = await openConsole(browser, url);
  await signIn(page);
  await page.locator(".sidebar input[type=file]").setInputFiles({ name, mimeType: "", buffer });
  return page.getByRole("dialog");
}

async function load(dialog: Locator, written: string, remark = written) {
  await dialog.getByRole("button", { name: /Create table and load|Add the rows/ }).click();
  await dialog.getByText(`${written} written`).waitFor();
  await dialog.getByText(remark).first().waitFor();
  await dialog.page().close();
}

test("the preview shows what was detected, and follows the user's changes", { skip }, async () => {
  const text = "Umsätze;;;\r\n\r\nOrt;PLZ;Preis;Tag\r\nKöln;50667;1.234,50;31.01.2026\r\nunbekannt;01067;19,99;01.02.2026\r\n";
  const dialog = await chooseFile("sales.csv", Buffer.from(text, "latin1"));
  await dialog.getByRole("row", { name: "Köln 50667 1234.5 2026-01-31" }).waitFor();
  const detected = ["Separator", "Decimal mark"].map((label) => dialog.getByLabel(label).getAttribute("placeholder"));
  assert.deepEqual(await Promise.all(detected), [";", ","]);
  await dialog.getByText("More options").click();
  await dialog.getByLabel("NULL texts").fill("unbekannt");
  await dialog.getByLabel("Name of column 3").fill("price");
  await dialog.getByLabel("Type of price").selectOption("DECIMAL(18,2)");
  await dialog.getByRole("row", { name: "Köln 50667 1234.50 2026-01-31" }).waitFor();
  await assertAccessible(dialog.page(), "preview");
  await load(dialog, "2 rows");
  const expected = [["Köln", "50667", "1234.50", "2026-01-31"], [null, "01067", "19.99", "2026-02-01"]];
  assert.deepEqual(await rowsOf("SELECT Ort, PLZ, price, Tag FROM sales ORDER BY Tag"), expected);
});

test("an ambiguous file is loaded only after the user has chosen", { skip }, async () => {
  const dialog = await chooseFile("days.csv", Buffer.from("id,day\n1,01/02/2026\n"));
  const choice = dialog.getByRole("button", { name: "Day first" });
  await choice.waitFor();
  assert.ok(await dialog.getByRole("button", { name: "Create table and load" }).isDisabled());
  await choice.click();
  await load(dialog, "1 row");
  assert.deepEqual(await rowsOf("FROM days"), [[1, "2026-02-01"]]);
});

test("text of several chunks is written once, however often it is loaded", { skip }, async () => {
  const lines = Array.from({ length: 5000 }, (_, index) => `${index}\t"ü\n${"x".repeat(1000)}"\r\n`);
  const file = gzipSync(Buffer.from(`\ufeff# Exported today\r\nid\tnote\r\n${lines.join("")}`, "utf16le"));
  for (const written of ["5,000 rows", "0 rows"]) await load(await chooseFile("notes.tsv.gz", file), written);
  assert.deepEqual(await rowsOf("SELECT count(*), count(DISTINCT id), min(length(note)) FROM notes"), [[5000, 5000, 1002]]);
});

test("the demo's file is loaded, although zstd has packed it with a large window", { skip }, async () => {
  // The tests run in node/console.
  const dialog = await chooseFile("flights.csv.zst", await readFile("../data/flights.csv.zst"));
  // One request parses all of it.
  dialog.page().setDefaultTimeout(300_000);
  await load(dialog, "336,776 rows");
  assert.deepEqual(await rowsOf("SELECT count(*), count(dep_delay), sum(distance)::BIGINT FROM flights"), [[336_776, 328_521, 350_217_607]]);
});

test("a file is loaded again after its table was emptied, and rows that were deleted are reported", { skip }, async () => {
  const choose = () => chooseFile("again.csv", Buffer.from("n,word\n1,a\n2,b\n3,c\n"));
  const headers = { authorization: `Bearer ${TOKEN}`, "content-type": "application/json" };
  const execute = async (sql: string) => assert.ok((await fetch(`${url}/v1/sql`, { method: "POST", headers, body: JSON.stringify({ sql }) })).ok, sql);
  await load(await choose(), "3 rows");
  await execute("TRUNCATE again");
  await load(await choose(), "3 rows");
  assert.deepEqual(await rowsOf("SELECT count(*) FROM again"), [[3]]);
  await execute("DELETE FROM again WHERE n = 2");
  await load(await choose(), "0 rows", "The table lacks 1 of them");
});

/** Opens a page, and returns functions that run all of a text or what is at its end, and that wait for a cell. */
async function openEditor() {
  const { page, errors } = await openConsole(browser, url);
  await signIn(page);
  const enter = (keys: string[]) => async (sql: string) => {
    // Chromium would copy the colours of replaced text into a style, which the page's policy reports.
    const editor = page.getByRole("textbox", { name: "SQL" });
    for (const key of ["Control+a", "Backspace"]) await editor.press(key);
    await editor.fill(sql);
    for (const key of [...keys, "Control+Enter"]) await editor.press(key);
  };
  const shows = (name: string) => page.getByRole("gridcell", { name, exact: true }).waitFor();
  return { page, errors, runAll: enter(["Control+a"]), run: enter([]), shows };
}

test("a setting holds for the rest of its tab", { skip }, async () => {
  const { page, errors, runAll, run, shows } = await openEditor();
  const hour = (label: string) => `SELECT '${label} ' || hour(TIMESTAMPTZ '2026-01-01 12:00+00') AS hour`;
  await run(`SET TimeZone = 'Asia/Tokyo'; ${hour("above")}`);
  await shows("above 21");
  await runAll(`SET TimeZone = 'Europe/Berlin'; ${hour("selected")}`);
  await shows("selected 13");
  await run("SET TimeZone = 'Nowhere'");
  await page.getByRole("alert").filter({ hasText: "TimeZone must be" }).waitFor();
  await page.reload();
  await run(hour("later"));
  await shows("later 13");
  await assertAccessible(page, "settings");
  const saving = page.waitForRequest("**/v1/sql");
  await page.getByRole("button", { name: "Parquet" }).click();
  assert.match((await saving).postData()!, /Europe\/Berlin/);
  await run("SELECT 1,\n  nobody");
  await page.getByRole("alert").filter({ hasText: /^Line 2, column 3: (?!statement)/ }).waitFor();
  await page.getByRole("button", { name: "Reset" }).click();
  await run(hour("reset"));
  await shows("reset 12");
  assert.deepEqual(errors, []);
});

test("a transaction, and a temporary table with its users, run in one session", { skip }, async () => {
  const { page, errors, runAll, run, shows } = await openEditor();
  await runAll(`CREATE SCHEMA shop; USE shop; CREATE TABLE sold (n INTEGER);
    BEGIN; INSERT INTO sold VALUES (1); ROLLBACK; BEGIN; INSERT INTO sold VALUES (20); COMMIT;
    CREATE TEMP TABLE more AS SELECT 300 AS n; INSERT INTO sold FROM more; SELECT 'sum ' || sum(n) FROM sold`);
  await shows("sum 320");
  await run("BEGIN; INSERT INTO sold VALUES (4000); ROLLBACK");
  await page.getByText("ROLLBACK: done").waitFor();
  await run("CREATE TEMP TABLE sold AS SELECT 5 AS n; SELECT 'temporary ' || n FROM sold");
  await shows("temporary 5");
  await run("CREATE TEMP TABLE sold AS SELECT 5 AS n; DROP TABLE shop.other; DELETE FROM sold");
  await page.getByRole("alert").filter({ hasText: '"sold" is temporary' }).waitFor();
  assert.deepEqual([await rowsOf("FROM shop.sold ORDER BY n"), errors], [[[20], [300]], []]);
});

test("an exported file of each format is loaded with the same values", { skip }, async () => {
  const sql = "SELECT '=1+1' AS formula, '01067' AS code, 2.5::DOUBLE AS amount, 9007199254740993 AS id";
  for (const format of ["xlsx", "parquet", "arrow", "json", "ndjson", "csv"]) {
    const dialog = await chooseFile(`from_${format}`, Buffer.from(await (await query(sql, format)).arrayBuffer()));
    await dialog.getByRole("cell", { name: "9007199254740993" }).waitFor();
    await load(dialog, "1 row");
    assert.deepEqual(await rowsOf(`SELECT formula, code, amount, id::VARCHAR FROM from_${format}`), [["=1+1", "01067", 2.5, "9007199254740993"]]);
  }
});

test("a column that an existing table lacks can be renamed", { skip }, async () => {
  await load(await chooseFile("towns.csv", Buffer.from("town,n\nUlm,1\n")), "1 row");
  const dialog = await chooseFile("towns.csv", Buffer.from("n,city\n2,Bonn\n"));
  await dialog.getByRole("alert").filter({ hasText: 'no column "city"' }).waitFor();
  await dialog.getByLabel("Name of column 2").fill("town");
  await load(dialog, "1 row");
  assert.deepEqual(await rowsOf("FROM towns ORDER BY n"), [["Ulm", 1], ["Bonn", 2]]);
});

test("another part of the same file is not taken for a retry", { skip }, async () => {
  for (const path of ["north", "south"]) {
    const dialog = await chooseFile("regions.json", Buffer.from('{"north": [{"n": 1}], "south": [{"n": 2}]}'));
    await dialog.getByRole("button", { name: `JSON path: ${path}` }).click();
    await load(dialog, "1 row");
  }
  assert.deepEqual(await rowsOf("FROM regions ORDER BY n"), [[1], [2]]);
});

test("rows that the console of an earlier release has sent are recognised", { skip }, async () => {
  const file = Buffer.from("a;b\r\n1;2\r\n");
  const earlier = await chooseFile("resumed.csv", file);
  await earlier.page().route("**/rows?*", (route) => route.continue({ url: `${url}/v1/tables/resumed/rows`, postData: 'sep=;\n"a";"b"\n1;2\r\n' }));
  await load(earlier, "1 row");
  await load(await chooseFile("resumed.csv", file), "0 rows");
  assert.deepEqual(await rowsOf("FROM resumed"), [[1, 2]]);
});

async function send(method: string, path: string, body: string) {
  const answer = await fetch(`${url}/v1/${path}`, { method, body, headers: { authorization: `Bearer ${TOKEN}` } });
  const text = await answer.text();
  assert.ok(answer.ok, text);
  return text;
}

test("a query follows the time range in its tab and on a dashboard", { skip }, async () => {
  await send("POST", "sql", "CREATE TABLE visits (ts TIMESTAMP, zoned TIMESTAMPTZ)");
  await send("POST", "sql", "INSERT INTO visits SELECT now() - to_hours(n), now() - to_hours(n) FROM (VALUES (2), (3), (50)) t(n)");
  await send("POST", "sql", "INSERT INTO visits VALUES ('2020-01-01 10:00:00', '2020-01-01 10:00:00Z'), ('2020-01-01 11:00:00', '2020-01-01 11:00:00Z')");
  const { page, errors } = await openConsole(browser, url, { timezoneId: "Asia/Tokyo" });
  await signIn(page);
  await runStatement(page, "-- Visits\nSELECT time_bucket($bucket, ts) AS time, count(*) AS n FROM visits WHERE ts >= $from AND ts < $to GROUP BY ALL");
  await page.getByText(/^2 rows in/).waitFor();
  const [file] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "Parquet" }).click()]);
  assert.equal(file.suggestedFilename(), "Visits.parquet");
  await page.getByRole("group", { name: "Show as" }).getByRole("button", { name: "Chart" }).click();
  await page.getByRole("button", { name: "Add to dashboard" }).click();
  await page.getByLabel("Name of the dashboard").fill("Site");
  await page.getByRole("button", { name: "Add", exact: true }).click();
  const chart = (points: number) => panelOf(page, "Visits").getByRole("img", { name: `Line chart of n, ${points} points` }).waitFor();
  await chart(2);
  await page.getByRole("button", { name: "Edit", exact: true }).click();
  await page.getByRole("button", { name: "Add a panel" }).click();
  await page.getByRole("textbox", { name: "Title" }).fill("Zoned");
  await page.getByRole("textbox", { name: "SQL" }).fill("SELECT count(*) FROM visits WHERE zoned >= $from AND zoned < $to -- one; two");
  await page.getByRole("button", { name: "Number" }).click();
  await page.getByRole("button", { name: "Save" }).click();
  await panelOf(page, "Zoned").getByText("2", { exact: true }).waitFor();
  await page.getByRole("button", { name: /^Time range/ }).click();
  await page.getByRole("button", { name: "Last 7 days" }).click();
  await chart(3);
  await page.getByRole("button", { name: /^Time range/ }).click();
  await page.getByLabel("From (UTC)").fill("2020-01-01T10:00");
  await page.getByLabel("To (UTC)").fill("2020-01-01T11:00");
  await page.getByRole("button", { name: "Apply" }).click();
  await chart(1);
  await panelOf(page, "Zoned").getByText("1", { exact: true }).waitFor();
  await page.getByRole("button", { name: "Keep this range and refresh" }).click();
  await page.getByText("Changes are saved").waitFor();
  await page.getByRole("link", { name: "Dashboards" }).first().click();
  await page.getByRole("link", { name: "Site 2 panels" }).click();
  await chart(1);
  assert.deepEqual(errors, []);
});

test("no panel writes, even with the token of an admin", { skip }, async () => {
  await send("POST", "sql", "CREATE TABLE kept (n INTEGER); INSERT INTO kept VALUES (1); CREATE SEQUENCE tickets");
  const off = "SET default_transaction_read_only = off";
  const refused = {
    "DELETE FROM kept": "nothing that writes",
    "DROP TABLE kept;": "nothing that writes",
    "INSERT INTO kept VALUES (2) RETURNING n": "nothing that writes",
    "WITH one AS (SELECT 1) UPDATE kept SET n = 3": "nothing that writes",
    "CREATE TABLE made AS SELECT ';x' AS text": "nothing that writes",
    "SELECT nextval('tickets')": "nothing that writes",
    [off]: "nothing that writes",
    "-- only a comment": "is empty",
    [`${off}; DELETE FROM kept`]: "the end of the statement",
    "SELECT $from; RESET ALL; DELETE FROM kept": "one statement",
    // The console's own splitter does not know backticks, and takes this for one statement.
    [`SELECT 1 AS \`'\`; ${off}; DELETE FROM kept; SELECT 1 AS \`'\``]: "one statement",
  };
  const panels = [...Object.keys(refused), "SELECT 'a;b';"].map((sql) => ({ sql, view: "number" as const }));
  await send("PUT", `kv/${KEY}`, JSON.stringify(dashboardOf(panels)));
  const { page, errors } = await openDashboard(browser, url);
  for (const [index, message] of Object.values(refused).entries()) {
    assert.match(await panelOf(page, `Panel ${index}`).getByRole("alert").innerText(), new RegExp(message));
  }
  await panelOf(page, `Panel ${panels.length - 1}`).getByText("a;b").waitFor();
  const ticket = JSON.parse(await send("POST", "sql", "SELECT nextval('tickets')")).rows;
  assert.deepEqual([await rowsOf("FROM kept"), ticket, (await query("FROM made", "json")).ok], [[[1]], [[1]], false]);
  assert.deepEqual(errors, []);
});

test("a token sees as much of a dashboard as its limits allow", { skip }, async (t) => {
  // The gateway of `raftduck dev` has only one token.
  const [tokens, address] = [join(folder, "tokens"), `127.0.0.1:${await freeBlock(1)}`];
  await writeFile(tokens, "reads-everything read\ntables-and-dashboards read read=shown keys=console/dashboards/\nonly-some-tables read read=shown\n");
  const flags = ["--listen", address, "--stores", worker, "--token-file", tokens, "--cluster-token-file", join(folder, "cluster-token")];
  const gateway = spawn(program!, ["control", "--memory", "1GiB", ...flags], { stdio: ["ignore", "inherit", "inherit"] });
  t.after(() => stop(gateway));
  await untilReady(gateway, `http://${address}`);
  const openWith = async (token: string) => (await openDashboard(browser, `http://${address}`, { token })).page;
  await send("POST", "sql", "CREATE TABLE shown AS SELECT 7 AS n; CREATE TABLE secret AS SELECT 8 AS n");
  await send("PUT", `kv/${KEY}`, JSON.stringify(dashboardOf([{ sql: "FROM shown", view: "number" }, { sql: "FROM secret", view: "number" }])));
  const reader = await openWith("reads-everything");
  await panelOf(reader, "Panel 1").getByText("8", { exact: true }).waitFor();
  const guest = await openWith("tables-and-dashboards");
  await panelOf(guest, "Panel 0").getByText("7", { exact: true }).waitFor();
  await panelOf(guest, "Panel 1").getByRole("alert").filter({ hasText: /^there is no table/ }).waitFor();
  const limited = await openWith("only-some-tables");
  await limited.getByRole("alert").filter({ hasText: "needs keys=console/dashboards/" }).waitFor();
});

test("PromQL completes, draws and saves the metrics that OpenTelemetry sent", { skip }, async () => {
  const { page, errors } = await openConsole(browser, url);
  await signIn(page);
  await switchToPromQL(page);
  await page.getByText("There are no metrics that you may read yet").waitFor();
  const points = (pod: string, asDouble: number) =>
    [20, 40, 60].map((age) => ({ timeUnixNano: `${Date.now() - age * 1000}000000`, asDouble, attributes: [{ key: "k8s.pod", value: { stringValue: pod } }] }));
  const metrics = [{ name: "queue.depth", gauge: { dataPoints: [...points('a"b', 3), ...points("c", 4)] } }];
  const body = JSON.stringify({ resourceMetrics: [{ scopeMetrics: [{ metrics }] }] });
  const sent = await fetch(`${url}/v1/metrics`, { method: "POST", body, headers: { authorization: `Bearer ${TOKEN}`, "content-type": "application/json" } });
  assert.ok(sent.ok, await sent.text());
  await page.getByRole("button", { name: "Look again" }).click();
  await page.getByRole("button", { name: "queue.depth" }).click();
  await page.getByRole("img", { name: /^Line chart of k8s.pod=.*k8s.pod=/ }).waitFor();
  await page.keyboard.press("Alt+1");
  await editorOf(page).fill("");
  await complete(page, "queue.d", "queue.depth");
  await page.keyboard.press("ArrowLeft");
  await complete(page, ",k8", "k8s.pod");
  await complete(page, '="a', 'a"b');
  assert.equal(await editorOf(page).innerText(), String.raw`{"queue.depth","k8s.pod"="a\"b"}`);
  await page.keyboard.press("Control+Enter");
  await page.getByText(/^1 series in/).waitFor();
  await runPromQL(page, "sum(");
  assert.doesNotMatch(await page.getByRole("alert").innerText(), /HTTP status/);
  await runPromQL(page, '# Depth\nsum(max_over_time({"queue.depth"}[$__range]))');
  await page.getByRole("button", { name: "Add to dashboard" }).click();
  await page.getByLabel("Name of the dashboard").fill("Queues");
  await page.getByRole("button", { name: "Add", exact: true }).click();
  await panelOf(page, "Depth").getByText("7", { exact: true }).waitFor();
  assert.deepEqual(errors, []);
});

test("a failed source shows its error, and can be resumed", { skip }, async () => {
  await mkdir(join(folder, "inbox"));
  await writeFile(join(folder, "inbox/arrived.csv"), "n\n<b>one</b>\n");
  await send("POST", "sql", "CREATE TABLE arrived (n INTEGER); CREATE SOURCE inbox FROM FILES 'here/inbox/' INTO arrived");
  const { page, errors } = await openConsole(browser, url);
  await signIn(page);
  await page.getByRole("link", { name: "Sources" }).click();
  await page.getByText('"<b>one</b>" is not INTEGER').waitFor({ timeout: 60_000 });
  await assertAccessible(page, "sources");
  await writeFile(join(folder, "inbox/arrived.csv"), "n\n1\n");
  await page.getByRole("button", { name: "Resume" }).click();
  await page.getByText("1 loaded").waitFor({ timeout: 60_000 });
  assert.deepEqual(errors, []);
});
