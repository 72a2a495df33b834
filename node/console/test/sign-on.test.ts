// Signing in to a real cluster, with passwords and with a real OIDC provider.

import assert from "node:assert/strict";
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import type { Server } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { after, before, test } from "node:test";
import { promisify } from "node:util";
import Provider from "oidc-provider";
import type { Browser, Page } from "playwright-core";
import { assertAccessible, launch, openConsole, runStatement, signIn, skip as noBrowser } from "./browser.ts";
import { TOKEN } from "./gateway.ts";
import { freeBlock, stop, untilReady } from "./process.ts";

const program = process.env.RAFTDUCK;
const skip = noBrowser || (program ? false : "no program: build it, and name it in RAFTDUCK");
const groups: Record<string, string[]> = { ada: ["data"], bo: ["data"] };

let browser: Browser;
let cluster: ChildProcess;
let provider: Server;
let folder: string;
let url: string;

const run = (...words: string[]) => promisify(execFile)(program!, words, { env: { RAFTDUCK_URL: url, XDG_STATE_HOME: folder }, timeout: 60_000 });
const pages = (page: Page) => page.getByRole("navigation", { name: "Pages" }).getByRole("link").allTextContents();
const admin = async (sql: string) => (await run("sql", `--token=${TOKEN}`, sql)).stdout;
const PASSWORD = "a long phrase";

before(async () => {
  if (skip) return;
  const port = await freeBlock(5);
  const issuer = `http://127.0.0.1:${port + 4}`;
  url = `http://127.0.0.1:${port}`;
  const grant_types = ["authorization_code", "refresh_token", "urn:ietf:params:oauth:grant-type:device_code"];
  provider = new Provider(issuer, {
    clients: [{ client_id: "raftduck", client_secret: "hush", token_endpoint_auth_method: "client_secret_post", redirect_uris: [`${url}/`], grant_types }],
    features: { deviceFlow: { enabled: true } },
    claims: { email: ["email"], profile: ["groups"] },
    conformIdTokenClaims: false,
    issueRefreshToken: () => true,
    // So short that each use renews it.
    ttl: { IdToken: 20 },
    findAccount: (_, id) => ({ accountId: id, claims: () => ({ sub: id, email: `${id}@example.com`, groups: groups[id] ?? [] }) }),
  }).listen(port + 4, "127.0.0.1");
  folder = await mkdtemp(join(tmpdir(), "raftduck-console-"));
  const flags = [`--data=${folder}/data`, `--base-port=${port}`, `--token=${TOKEN}`, "--workers=1", "--memory=1GiB", `--location=here=${folder}/backups`];
  cluster = spawn(program!, ["dev", ...flags, `--oidc-issuer=${issuer}`, "--oidc-client-secret=hush"], { stdio: ["ignore", "inherit", "inherit"] });
  browser = await launch();
  await untilReady(cluster, url);
  await run("sql", `--token=${TOKEN}`, `
    CREATE ROLE analysts OIDC GROUP 'data'; CREATE SCHEMA sales; CREATE TABLE sales.orders AS SELECT 41 AS n;
    GRANT USAGE ON SCHEMA sales TO analysts; GRANT SELECT ON sales.orders TO analysts`);
});

after(async () => {
  await browser?.close();
  provider?.close().closeAllConnections();
  await stop(cluster);
  if (folder) await rm(folder, { recursive: true, force: true });
});

async function open(): Promise<Page> {
  const { page } = await openConsole(browser, url);
  // The provider's pages name a web font.
  await page.route(({ hostname }) => hostname !== "127.0.0.1", (route) => route.abort());
  return page;
}

async function atProvider(page: Page, account: string) {
  await page.locator("[name=login]").fill(account);
  await page.locator("[name=password]").fill("any");
  await page.getByRole("button", { name: "Sign-in" }).click();
  await page.getByRole("button", { name: "Continue" }).click();
}

void test("the provider signs a user in, whose group decides what they see", { skip }, async () => {
  const page = await open();
  await page.getByRole("button", { name: "Sign in with" }).click();
  await atProvider(page, "ada");
  await page.locator(".top").getByText("ada@example.com").waitFor();
  await page.locator(".schema", { hasText: "sales" }).getByText("orders").waitFor();
  assert.deepEqual(await pages(page), ["Query", "Activity"]);
  assert.equal(await page.locator("input[type=file]").count(), 0);
  await runStatement(page, "SELECT current_user || (n + 1) AS who FROM sales.orders");
  await page.getByRole("gridcell", { name: "ada@example.com42" }).waitFor();
  groups.ada = [];
  await page.reload();
  await page.getByRole("button", { name: "Sign in with" }).click();
  await page.getByRole("alert").getByText("in no group that has a role").waitFor();
});

void test("a sign-in that another site has begun is refused", { skip }, async () => {
  const page = await open();
  await page.goto(`${url}/?code=theirs&state=theirs`);
  await page.getByRole("alert").getByText("not begun in this browser tab").waitFor();
});

void test("the command line signs in by a device code", { skip }, async () => {
  const login = run("login");
  const [line] = (await once(createInterface(login.child.stderr!), "line")) as [string];
  const page = await open();
  await page.goto(/http\S+/.exec(line)![0], { waitUntil: "commit" });
  await page.getByRole("button", { name: "Continue" }).click();
  await atProvider(page, "bo");
  assert.match((await login).stdout, /as bo@example.com/);
  assert.match((await run("sql", "SELECT current_user || n FROM sales.orders")).stdout, /bo@example.com41/);
  await run("logout");
  await assert.rejects(run("login", "--print-token"), /raftduck login/);
});

void test("without the provider, an admin makes a user and a backup, and an auditor sees that", { skip }, async () => {
  provider.close().closeAllConnections();
  const page = await open();
  await signIn(page);
  await page.getByRole("link", { name: "Users" }).click();
  await page.getByLabel("Name", { exact: true }).fill("cy");
  await page.getByLabel("Password").fill("it's sécret");
  await page.getByLabel("Role", { exact: true }).selectOption("auditor");
  await page.getByRole("button", { name: "Create user" }).click();
  await page.getByRole("button", { name: "cy", exact: true }).waitFor();
  await assertAccessible(page, "users");
  await page.getByRole("button", { name: "analysts" }).click();
  await page.getByRole("cell", { name: "table sales.orders" }).waitFor();
  await page.getByRole("link", { name: "Backups" }).click();
  await page.getByLabel("Location").fill("here");
  await page.keyboard.press("Enter");
  await page.getByRole("button", { name: "Back up now" }).click();
  await page.getByRole("button", { name: "Verify" }).waitFor();
  await assertAccessible(page, "backups");

  await page.getByRole("button", { name: "Sign out" }).click();
  await page.getByLabel("User", { exact: true }).fill("cy");
  await page.getByLabel("Password").fill("it's sécret");
  await page.keyboard.press("Enter");
  await page.getByRole("link", { name: "Audit" }).click();
  assert.deepEqual(await pages(page), ["Query", "Activity", "Audit"]);
  await page.getByRole("cell", { name: /CREATE USER .*cy/ }).waitFor();
  assert.doesNotMatch(await page.locator("main.cluster").innerText(), /sécret/);
  await assertAccessible(page, "audit");

  const login = run("login", "cy");
  login.child.stdin!.end("it's sécret\n");
  await login;
  const token = (await run("login", "--print-token")).stdout.trim();
  assert.match((await run("sql", `--token=${token}`, "SELECT 'I am ' || current_user AS who")).stdout, /I am cy/);
  await run("logout");
  await assert.rejects(run("sql", `--token=${token}`, "SELECT 1"), /token is not known/);
});

async function enterPassword(page: Page, user: string) {
  await page.getByLabel("User", { exact: true }).fill(user);
  await page.getByLabel("Password").fill(PASSWORD);
  await page.keyboard.press("Enter");
}

async function assertSignedIn(page: Page, user: string) {
  await runStatement(page, "SELECT 'I am ' || current_user AS who");
  await page.getByRole("gridcell", { name: `I am ${user}` }).waitFor();
  assert.doesNotMatch(await page.evaluate(() => JSON.stringify([localStorage, sessionStorage])), /basic\.|long phrase/);
}

void test("a password is exchanged for a token, which signing out drops", { skip }, async () => {
  await admin(`CREATE USER di PASSWORD '${PASSWORD}'`);
  const tokens = () => admin("SELECT name FROM raftduck.tokens WHERE user_name = 'di' AND expires_at < now() + INTERVAL 13 HOURS");
  const page = await open();
  await enterPassword(page, "di");
  await assertSignedIn(page, "di");
  await page.reload();
  await assertSignedIn(page, "di");

  await admin(`DROP TOKEN ${/console_\w+/.exec(await tokens())![0]} FOR di`);
  await runStatement(page, "SELECT 1");
  await page.getByRole("alert").getByText("Your session has ended").waitFor();
  await enterPassword(page, "di");
  await assertSignedIn(page, "di");
  await page.getByRole("button", { name: "Sign out" }).click();
  for (const end = Date.now() + 30_000; /console_/.test(await tokens()); ) assert.ok(Date.now() < end, "the token remains");
});

for (const [user, cause] of [["ed", "no token can be created"], ["flo", "the user chooses that"]] as const) {
  void test(`the password stays in memory if ${cause}`, { skip }, async () => {
    await admin(`CREATE USER ${user} PASSWORD '${PASSWORD}'`);
    const page = await open();
    await page.getByLabel("User", { exact: true }).fill(user);
    if (user === "flo") await page.getByLabel("This page only").check();
    else await page.route("**/v1/sql", (route) => route.fulfill({ status: 503, json: { detail: "no quorum" } }), { times: 1 });
    await enterPassword(page, user);
    await page.getByRole("alert").getByText(user === "flo" ? /^Enter your password once more/ : /no quorum.*once more/).waitFor();
    await assertAccessible(page, "password for this page");
    await enterPassword(page, user);
    await assertSignedIn(page, user);
    await runStatement(page, "CREATE TOKEN mine");
    await page.getByRole("gridcell", { name: /^rdk_/ }).waitFor();
    await page.reload();
    await page.getByLabel("Token").waitFor();
  });
}

void test("a password that an earlier release has stored is removed", { skip }, async () => {
  await admin(`CREATE USER gil PASSWORD '${PASSWORD}'`);
  const page = await open();
  await page.getByLabel("Token").waitFor();
  await page.evaluate((pair) => {
    sessionStorage.setItem("raftduck/token", "storage key");
    sessionStorage.setItem("raftduck/login", JSON.stringify({ token: `basic.${btoa(pair)}` }));
  }, `gil:${PASSWORD}`);
  await page.reload();
  await page.getByLabel("Token").waitFor();
  assert.doesNotMatch(await page.evaluate(() => JSON.stringify(sessionStorage)), /basic\./);
});
