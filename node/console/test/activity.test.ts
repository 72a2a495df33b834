// The page for activity and the sizes of tables, in a browser, with scripted data.

import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";
import type { Locator } from "playwright-core";
import { sampleActivity } from "./activity.ts";
import { assertAccessible, openConsole, signIn, skip } from "./browser.ts";
import { browser, gateway } from "./session.ts";

beforeEach(() => void (skip || Object.assign(gateway, { systemTables: sampleActivity(), notes: undefined })));

async function open(name: string) {
  const { page, errors } = await openConsole(browser, gateway.url);
  await signIn(page);
  await page.getByRole("link", { name }).click();
  return { page, errors, region: (name: string) => page.getByRole("region", { name }) };
}

const textOf = async (locator: Locator) => (await locator.innerText()).replace(/\s+/g, " ").trim();

test("a blocked statement is counted, names its blocker, and can be cancelled", { skip }, async () => {
  gateway.notes = ["1 gateway has not answered"];
  const { page, errors, region } = await open("Cluster");
  await page.getByText("1 waiting").waitFor();
  await page.getByRole("link", { name: "2 statements of yours running" }).click();
  const row = region("Running statements").getByRole("row", { name: "blocked by eve 4177" });
  assert.equal(
    await textOf(row),
    "Cancel UPDATE flights SET dest = '<img src=x>' WHERE tailnum = 'N101DL' bob 7302 gateway-1 <b>billing</b> 10.0.8.4 12.3 s a row lock blocked by eve 4177",
  );
  await page.getByText("Some activity is missing: 1 gateway has not answered").waitFor();
  await region("Costliest statements").getByText("48,211").waitFor();
  assert.doesNotMatch(await textOf(page.getByRole("main")), /raftduck\./, "the page lists its own queries");
  await assertAccessible(page, "activity");
  await page.route("**/v1/queries/bill%2F7%3F", (route, request) => {
    if (request.method() === "DELETE") gateway.systemTables.queries!.pop();
    return route.fulfill({ status: 202, json: { cancelled: 0, told: 1 } });
  });
  await row.getByRole("button", { name: "Cancel" }).click();
  await row.waitFor({ state: "detached" });
  assert.deepEqual(errors, []);
  await page.close();
});

test("the warning of a query is shown with its rows", { skip }, async () => {
  gateway.notes = ["the gateway b is missing"];
  const { page, region } = await open("Query");
  await page.locator(".cm-content").fill("FROM flights");
  await page.keyboard.press("Control+Enter");
  await region("Result").getByText("the gateway b is missing").waitFor();
  await page.close();
});

test("a session is ended only after a confirmation, and a refusal is shown", { skip }, async () => {
  const { page, region } = await open("Activity");
  const sent: string[] = [];
  await page.route("**/v1/sessions/*", (route, request) => {
    sent.push(`${request.method()} ${new URL(request.url()).pathname}`);
    return route.fulfill({ status: 403, json: { code: "forbidden", detail: "that session is another user's" } });
  });
  for (const answer of ["dismiss", "accept"] as const) {
    page.once("dialog", (dialog) => void dialog[answer]());
    await region("Sessions").getByRole("row", { name: "blocks 1 session" }).getByRole("button", { name: "End" }).click();
  }
  await page.getByRole("alert").getByText("another user's").waitFor();
  assert.deepEqual(sent, ["DELETE /v1/sessions/4177"]);
  await page.close();
});

test("a gateway of an earlier release still shows its queries, and no error", { skip }, async () => {
  gateway.systemTables = { queries: [{ gateway: "old", id: "a", sql: "SELECT 1", elapsed_ms: 20 }] };
  const { page, errors } = await open("Activity");
  await page.getByText("This gateway runs an earlier release").waitFor();
  assert.equal(await textOf(page.getByRole("row", { name: "SELECT 1" })), "Cancel SELECT 1 old 20 ms");
  assert.equal(await page.getByRole("alert").count(), 0);
  assert.deepEqual(errors, []);
  await page.close();
});

test("a table shows its size, with its history, indexes and moved rows", { skip }, async () => {
  const { page } = await open("Query");
  await page.locator(".sidebar summary", { hasText: "3.2 MB" }).click();
  const moved = "In cold 81 MB Yet to move 1,200 rows Moving fails <b>denied</b>";
  assert.equal(await textOf(page.locator(".storage")), `Rows 2.4 MB History 600 KB Indexes 200 KB All replicas 9.6 MB ${moved}`);
  await assertAccessible(page, "sizes");
  await page.close();
});
