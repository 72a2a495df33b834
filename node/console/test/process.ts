// Real processes for the tests.

import assert from "node:assert/strict";
import type { ChildProcess } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:net";
import { setTimeout } from "node:timers/promises";

export async function untilReady(child: ChildProcess, url: string) {
  while (!(await fetch(`${url}/readyz`).then((answer) => answer.ok, () => false))) {
    assert.equal(child.exitCode, null, "the program ended");
    await setTimeout(100);
  }
}

export async function stop(child?: ChildProcess) {
  if (child?.exitCode !== null) return;
  child.kill("SIGTERM");
  await once(child, "exit");
}

/** The first of several consecutive free ports, below the range from which the kernel assigns ports. */
export async function freeBlock(length: number): Promise<number> {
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
