// The console with a real cluster: `raftduck dev`, run by the program that `RAFTDUCK` names.

import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { gzipSync } from "node:zlib";
import type { Browser, Locator } from "playwright-core";
import { assertAccessible, launch, openConsole, runStatement, signIn, skip as noBrowser } from "./browser.ts";
import { TOKEN } from "./gateway.ts";

const program = process.env.RAFTDUCK;
const skip = noBrowser || (program ? false : "no program: build it, and name it in RAFTDUCK");

let browser: Browser;
let cluster: ChildProcess;
let folder: string;
let url: string;

before(async () => {
  if (skip) return;
  const port = await freeBlock(4);
  url = `http://127.0.0.1:${port}`;
  folder = await mkdtemp(join(tmpdir(), "raftduck-console-"));
  const flags = ["--data", folder, "--base-port", String(port), "--token", TOKEN, "--memory", "2GiB"];
  cluster = spawn(program!, ["dev", ...flags], { stdio: ["ignore", "inherit", "inherit"] });
  browser = await launch();
  while (!(await fetch(`${url}/readyz`).then((answer) => answer.ok, () => false))) {
    assert.equal(cluster.exitCode, null, "the cluster ended");
    await setTimeout(100);
  }
});

after(async () => {
  await browser?.close();
  if (cluster?.exitCode === null) {
    cluster.kill("SIGTERM");
    await once(cluster, "exit");
  }
  if (folder) await rm(folder, { recursive: true, force: true });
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
  assert.deepEqual(errors, []);
});

test("an error of the engine is marked at its position", { skip }, async () => {
  const { page } = await openConsole(browser, url);
  await signIn(page);
  await runStatement(page, "SELECT 1;\nSELECT city,\n  nobody FROM weather");
  await page.getByRole("alert").filter({ hasText: "Line 3, column 3" }).waitFor();
  assert.equal(await page.locator(".cm-wrong").textContent(), "nobody");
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

async function load(dialog: Locator, written: string) {
  await dialog.getByRole("button", { name: /Create table and load|Add the rows/ }).click();
  await dialog.getByText(`${written} written`).waitFor();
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
  const choice = dialog.getByRole("button", { name: "Date format dmy" });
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

test("an exported file of each format is loaded with the same values", { skip }, async () => {
  const sql = "SELECT '=1+1' AS formula, '01067' AS code, 2.5::DOUBLE AS amount, 9007199254740993 AS id";
  for (const format of ["xlsx", "parquet", "arrow", "json", "ndjson", "csv"]) {
    const dialog = await chooseFile(`from_${format}`, Buffer.from(await (await query(sql, format)).arrayBuffer()));
    await dialog.getByRole("cell", { name: "9007199254740993" }).waitFor();
    await load(dialog, "1 row");
    assert.deepEqual(await rowsOf(`SELECT formula, code, amount, id::VARCHAR FROM from_${format}`), [["=1+1", "01067", 2.5, "9007199254740993"]]);
  }
});

/** The first of several consecutive free ports, below the range from which the kernel assigns ports. */
async function freeBlock(length: number): Promise<number> {
  const free = async (port: number) => {
    const server = createServer();
    const listening = await new Promise<boolean>((done) => {
      server.once("error", () => done(false)).listen(port, "127.0.0.1", () => done(true));
    });
    if (listening) await new Promise((closed) => server.close(closed));
    return listening;
  };
  for (;;) {
    const first = 20_000 + Math.floor(Math.random() * 12_000);
    const block = await Promise.all(Array.from({ length }, (_, index) => free(first + index)));
    if (block.every(Boolean)) return first;
  }
}
