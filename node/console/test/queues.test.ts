// The page for job queues, in a browser, with scripted data.

import assert from "node:assert/strict";
import { test } from "node:test";
import { assertAccessible, openConsole, signIn, skip } from "./browser.ts";
import { startFakeGateway } from "./gateway.ts";
import { browser, gateway } from "./session.ts";

test("a dead job can be found, inspected and requeued", { skip }, async () => {
  const { page, errors } = await openConsole(browser, gateway.url);
  await signIn(page);
  await page.getByRole("link", { name: "Queues" }).click();
  await page.getByRole("button", { name: "1 dead jobs of emails" }).click();
  await page.getByText("550 no such address", { exact: true }).waitFor();
  await assertAccessible(page, "queues");
  await page.getByRole("button", { name: "00000000000000000000000000000007" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText("user-7@example.org").waitFor();
  await assertAccessible(page, "job");
  await dialog.getByRole("button", { name: "Run again" }).click();
  await page.getByText("No job is dead.").waitFor();
  await page.getByRole("button", { name: "Resume reports" }).click();
  await page.getByRole("button", { name: "Pause reports" }).waitFor();
  assert.deepEqual(errors, []);
});

test("a running job says who has it", { skip }, async () => {
  const { page, errors } = await openConsole(browser, gateway.url);
  await signIn(page);
  await page.getByRole("link", { name: "Queues" }).click();
  await page.getByRole("button", { name: "1 running jobs of emails" }).click();
  await page.getByRole("cell", { name: "worker-7/1" }).waitFor();
  assert.deepEqual(errors, []);
});

test("all dead jobs can be requeued, and a queue shows its totals", { skip }, async () => {
  const own = await startFakeGateway();
  const [dead] = own.queues.jobs.filter((job) => job.state === "dead");
  own.queues.jobs.push({ ...dead!, id: "8".repeat(32) });
  const { page, errors } = await openConsole(browser, own.url);
  await signIn(page);
  await page.getByRole("link", { name: "Queues" }).click();
  await page.getByRole("button", { name: "2 dead jobs of emails" }).click();
  await page.getByText("1,234 completed, 3 failed attempts since its leader was elected").waitFor();
  own.queues.queues[0]!.totals = { added: 1310, completed: 1244, failed: 3 };
  await page.getByText("; 10 completed, 0 failed attempts in the last").waitFor();
  await page.getByRole("button", { name: "Retry all dead jobs" }).click();
  await page.getByText("No job is dead.").waitFor();
  await page.getByRole("button", { name: "7 ready jobs of emails" }).waitFor();
  assert.deepEqual(errors, []);
  own.server.closeAllConnections();
  own.server.close();
});

test("all jobs in a state can be cancelled, and a job deleted", { skip }, async () => {
  const own = await startFakeGateway();
  const { page, errors } = await openConsole(browser, own.url);
  page.on("dialog", (dialog) => void dialog.accept());
  await signIn(page);
  await page.getByRole("link", { name: "Queues" }).click();
  await page.getByRole("button", { name: "5 ready jobs of emails" }).click();
  await page.getByRole("button", { name: "Cancel all ready jobs" }).click();
  await page.getByText("No job is ready.").waitFor();
  await page.getByRole("button", { name: "5 cancelled jobs of emails" }).click();
  await page.getByRole("button", { name: "00000000000000000000000000000001" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Delete the job" }).click();
  await page.getByRole("button", { name: "4 cancelled jobs of emails" }).waitFor();
  assert.deepEqual(errors, []);
  own.server.closeAllConnections();
  own.server.close();
});

test("a list of jobs has pages, and a job is found by its id", { skip }, async () => {
  const own = await startFakeGateway();
  const [dead] = own.queues.jobs.filter((job) => job.state === "dead");
  const id = (index: number) => `a${index}`.padEnd(32, "0");
  own.queues.jobs.push(...Array.from({ length: 150 }, (_, index) => ({ ...dead!, state: "done" as const, id: id(index + 100) })));
  const { page, errors } = await openConsole(browser, own.url);
  await signIn(page);
  await page.getByRole("link", { name: "Queues" }).click();
  await page.getByRole("button", { name: "150 done jobs of emails" }).click();
  await page.getByRole("button", { name: id(199) }).waitFor();
  await page.getByRole("button", { name: "Next" }).click();
  await page.getByRole("button", { name: id(249) }).waitFor();
  // The next page began after this job.
  own.queues.jobs = own.queues.jobs.filter((job) => job.id !== id(199));
  await page.getByRole("button", { name: id(100) }).waitFor();
  const search = page.getByLabel("Open a job by its id");
  await search.fill(` ${id(249)} `);
  await search.press("Enter");
  await page.getByRole("dialog", { name: id(249) }).getByText("user-7@example.org").waitFor();
  await page.keyboard.press("Escape");
  await search.fill("0".repeat(32));
  await search.press("Enter");
  await page.getByRole("alert").filter({ hasText: "there is no such job" }).waitFor();
  assert.deepEqual(errors, []);
  own.server.closeAllConnections();
  own.server.close();
});

test("a queue shows its limits, and keeps them when it takes jobs again", { skip }, async () => {
  const own = await startFakeGateway();
  const { page, errors } = await openConsole(browser, own.url);
  await signIn(page);
  await page.getByRole("link", { name: "Queues" }).click();
  await page.getByRole("button", { name: "5 ready jobs of emails" }).click();
  await page.getByText("At most 5 jobs at the same time").waitFor();
  await page.getByText("At most 100 jobs started in 1 min 0 s").waitFor();
  // The page does not know of this change.
  own.queues.queues[1]!.settings.concurrency = 2;
  await page.getByRole("button", { name: "Accept jobs for reports" }).click();
  await page.getByText("draining").waitFor({ state: "detached" });
  assert.deepEqual(own.queues.queues[1]!.settings, { paused: true, draining: false, concurrency: 2 });
  assert.deepEqual(errors, []);
  own.server.closeAllConnections();
  own.server.close();
});

test("a schedule can be read and deleted", { skip }, async () => {
  const own = await startFakeGateway();
  const { page, errors } = await openConsole(browser, own.url);
  await signIn(page);
  await page.getByRole("link", { name: "Queues" }).click();
  await page.getByRole("button", { name: "5 ready jobs of emails" }).click();
  await page.getByRole("button", { name: "digest" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText('"payload": "digest"').waitFor();
  await assertAccessible(page, "schedule");
  await dialog.getByRole("button", { name: "Delete the schedule" }).click();
  await page.getByRole("button", { name: "digest" }).waitFor({ state: "detached" });
  assert.deepEqual(errors, []);
  own.server.closeAllConnections();
  own.server.close();
});
