// Several users of one browser.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Page } from "playwright-core";
import { assertAccessible, openConsole, runStatement, signIn, skip } from "./browser.ts";
import { READ_TOKEN, TOKEN } from "./gateway.ts";
import { browser, gateway } from "./session.ts";

const SECRET = "SELECT 4711";

/** A page on which a user has run a statement, and has typed another. */
async function openUsed(): Promise<Page> {
  const { page } = await openConsole(browser, gateway.url);
  await signIn(page);
  await runStatement(page, "SELECT 42");
  await page.getByRole("gridcell", { name: "42", exact: true }).waitFor();
  await page.getByRole("textbox", { name: "SQL" }).fill(SECRET);
  return page;
}

/** The editor's text, and the statements in the history. */
async function workOf(page: Page): Promise<string[]> {
  await page.getByRole("button", { name: "History" }).click();
  const dialog = page.getByRole("dialog", { name: "History" });
  await dialog.waitFor();
  const runs = await dialog.locator("pre").allTextContents();
  await page.keyboard.press("Escape");
  const isEmpty = (await page.locator(".cm-placeholder").count()) > 0;
  return [isEmpty ? "" : await page.getByRole("textbox", { name: "SQL" }).innerText(), ...runs];
}

async function assertNothingRemains(page: Page) {
  assert.deepEqual(await workOf(page), [""]);
  assert.equal(await page.getByRole("gridcell").count(), 0);
  const stored = await page.evaluate(() => JSON.stringify([localStorage, sessionStorage]));
  assert.ok(!stored.includes("SELECT ") && !stored.includes(TOKEN), stored);
}

const signOut = (page: Page) => page.getByRole("button", { name: "Sign out" }).click();

/** Makes the gateway refuse the first user's token from now on. */
async function removeToken(page: Page) {
  await page.route("**/v1/**", (route) => {
    const isRemoved = route.request().headers().authorization === `Bearer ${TOKEN}`;
    return isRemoved ? route.fulfill({ status: 401, json: { code: "unauthorized" } }) : route.continue();
  });
  await page.getByRole("button", { name: "Refresh the tables" }).click();
}

test("the next user finds nothing, and the first finds their work again", { skip }, async () => {
  const page = await openUsed();
  await signOut(page);
  await signIn(page, READ_TOKEN);
  await assertNothingRemains(page);
  await signOut(page);
  await signIn(page);
  assert.deepEqual(await workOf(page), [SECRET, "SELECT 42"]);
});

test("signing out ends the token's other browser tabs, also one that comes back later", { skip }, async () => {
  const page = await openUsed();
  const [open, away] = [await page.context().newPage(), await page.context().newPage()];
  for (const other of [open, away]) {
    await other.goto(`${gateway.url}/`);
    await signIn(other);
  }
  await away.goto("about:blank");
  await signOut(page);
  await open.getByLabel("Token").waitFor();
  await away.goBack();
  await signIn(away, READ_TOKEN);
  await assertNothingRemains(away);
});

test("nothing remains of a token that is removed, or replaced by a link", { skip }, async () => {
  const removed = await openUsed();
  await removeToken(removed);
  await signIn(removed, READ_TOKEN);
  await assertNothingRemains(removed);

  const linked = await openUsed();
  linked.on("dialog", (dialog) => void dialog.accept());
  await Promise.all([linked.waitForEvent("load"), linked.evaluate((token) => void (location.hash = `#token=${token}`), READ_TOKEN)]);
  await assertNothingRemains(linked);
});

test("a new token takes over the work of the previous one, if the user knows that", { skip }, async () => {
  const page = await openUsed();
  await removeToken(page);
  await page.getByRole("button", { name: "My token was replaced" }).click();
  await page.getByLabel("Previous token").fill(TOKEN);
  await assertAccessible(page, "previous token");
  await page.getByLabel("Token", { exact: true }).fill(READ_TOKEN);
  await page.keyboard.press("Enter");
  assert.deepEqual(await workOf(page), [SECRET, "SELECT 42"]);
});

test("work that is stored without an owner goes to the first user, and to no other", { skip }, async () => {
  const { page } = await openConsole(browser, gateway.url);
  await page.getByLabel("Token").waitFor();
  await page.evaluate((text) => {
    localStorage.setItem("raftduck/tabs", JSON.stringify([{ id: 7, number: 1, text }]));
    localStorage.setItem("raftduck/history", JSON.stringify([{ sql: "SELECT 1", at: 1, millis: 1 }]));
    localStorage.setItem("raftduck/left SELECT 2", "");
  }, SECRET);
  await signIn(page);
  assert.deepEqual(await workOf(page), [SECRET, "SELECT 2", "SELECT 1"]);
  await signOut(page);
  await signIn(page, READ_TOKEN);
  await assertNothingRemains(page);
});
