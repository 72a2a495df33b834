// What the console copies and downloads is never a formula in a spreadsheet.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { test } from "node:test";
import { cellText, toCsv, toTsv } from "../src/csv.ts";
import { openConsole, runStatement, signIn, skip } from "./browser.ts";
import { browser, gateway } from "./session.ts";

const columns = [{ name: "+t", type: "VARCHAR" }, { name: "n", type: "DOUBLE" }];
const rows = [["=1+1", -1.5], ["-2", "-Infinity"], [" @A1,", null], ["a+b", 2]];

test("names and text that look like formulas are escaped, and numbers are not", () => {
  assert.equal(toCsv(columns, rows), `'+t,n\r\n'=1+1,-1.5\r\n'-2,'-Infinity\r\n"' @A1,",\r\na+b,2\r\n`);
  assert.equal(toTsv(columns, rows), "'+t\tn\n'=1+1\t-1.5\n'-2\t'-Infinity\n' @A1,\t\na+b\t2");
});

test("a single value is changed only if pasting it would give a formula", () => {
  const copied = ["=1", "a\t=1", '"=1"', "a\nb", '"a"'].map((text) => cellText(text, "VARCHAR"));
  assert.deepEqual(copied, ["'=1", '"a\t=1"', '"""=1"""', "a\nb", '"a"']);
  assert.equal(cellText("-9007199254740993", "BIGINT"), "-9007199254740993");
});

test("a cell is copied as text, and the gateway is asked for files that are safe", { skip }, async () => {
  const { page, errors } = await openConsole(browser, gateway.url, { permissions: ["clipboard-read", "clipboard-write"] });
  await signIn(page);
  await page.route("**/v1/sql", (route, request) =>
    request.headers().accept === "application/json"
      ? route.fulfill({ json: { columns, rows, row_count: 4, truncated: true, is_partial: false, elapsed_ms: 1 } })
      : route.fulfill({ body: `${request.headers().accept} ${request.postDataJSON().spreadsheet}` }),
  );
  await runStatement(page, "FROM t");
  const clipboard = () => page.evaluate(() => navigator.clipboard.readText());
  await page.getByRole("gridcell", { name: "=1+1" }).click();
  const unescaped = page.getByRole("button", { name: "Copy unescaped" });
  await unescaped.waitFor();
  await page.keyboard.press("Control+c");
  assert.equal(await clipboard(), "'=1+1");
  await unescaped.click();
  assert.equal(await clipboard(), "=1+1");
  for (const [name, expected] of [["CSV", /\.csv text\/csv true$/], ["Excel", /\.xlsx .*spreadsheetml\.sheet /]] as const) {
    const [file] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name }).click()]);
    assert.match(`${file.suggestedFilename()} ${await readFile(await file.path(), "utf8")}`, expected);
  }
  assert.deepEqual(errors, []);
});
