// Which requests a tab's text becomes.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isReadOnly, isRemoval, planSteps, type Settings, toScript } from "../src/session.ts";

/** The requests for a text in which `|` marks the cursor, or two of them the selection. */
function requests(marked: string, settings: Settings = {}): string[] {
  const [text, from] = [marked.replaceAll("|", ""), marked.indexOf("|")];
  return planSteps(text, { from, to: Math.max(from, marked.lastIndexOf("|") - 1) }).map((step) => {
    const script = toScript(text, step, settings);
    settings = script.settings;
    return step.missing ? `missing ${step.missing}` : script.prelude.replaceAll(";\n", "; ") + text.slice(step.from, step.to);
  });
}

test("a statement follows the settings that still hold", () => {
  for (const [text, expected] of [
    ["SET TIME ZONE 'CET'; /* a */ set timezone = 'EET' -- b\n; FROM t|", "/* a */ set timezone = 'EET' -- b\n; FROM t"],
    ["USE a; SET x.y = 1; RESET search_path; FROM |t; USE b", "SET x.y = 1; FROM t"],
    ["USE a; RESET ALL; FROM t|", "FROM t"],
    ["BEGIN; USE a; SET LOCAL x.y = 1; COMMIT; BEGIN; USE b; ROLLBACK; FROM t|", "USE a; FROM t"],
    ["BEGIN; USE a; SAVEPOINT s; USE b; ROLLBACK TO s; END; FROM t|", "USE a; FROM t"],
    ["USE a; COMMIT|", "COMMIT"],
  ] as const) {
    assert.deepEqual(requests(text), [expected]);
  }
  assert.deepEqual(requests("|FROM t; USE b; FROM u|", { search_path: "USE a" }), ["USE a; FROM t", "USE b", "USE b; FROM u"]);
});

test("a transaction is one request, unless only a part of it is selected", () => {
  const transaction = "BEGIN; DELETE FROM t; SAVEPOINT s; ROLLBACK TO s; ROLLBACK";
  assert.deepEqual(requests(`FROM a; ${transaction.replace("DELETE", "DEL|ETE")}; FROM b`), [transaction]);
  assert.deepEqual(requests(`|FROM a; ${transaction}; FROM b|`), ["FROM a", transaction, "FROM b"]);
  assert.deepEqual(requests("BEGIN; |FROM t|; COMMIT"), ["FROM t"]);
});

test("a temporary object is created in the request that uses it, but no write is repeated for it", () => {
  const created = 'CREATE OR REPLACE TEMP TABLE "My t" AS FROM a; CREATE VIEW temp.v AS FROM "My t"; INSERT INTO "My t" FROM b';
  assert.deepEqual(requests(`FROM z; ${created}; FROM v|`), [`${created}; FROM v`]);
  assert.deepEqual(requests(`${created}; SELECT 'v'|`), ["SELECT 'v'"]);
  assert.deepEqual(requests(`|FROM z; ${created}; DELETE FROM a; FROM v|`), ["FROM z", `${created}; DELETE FROM a; FROM v`]);
  assert.deepEqual(requests(`${created}; DELETE FROM a; INSERT INTO a FROM v|`), ["missing v"]);
  assert.deepEqual(requests("CREATE TEMP TABLE t (n INT); DROP TABLE t; FROM t|"), ["FROM t"]);
});

test("a script writes if any statement changes a permanent object", () => {
  const temporary = "CREATE TEMP TABLE t (n INT); ";
  for (const sql of ["USE a; FROM t", `${temporary}INSERT INTO t VALUES (1); FROM t`]) assert.ok(isReadOnly(sql), sql);
  for (const sql of ["INSERT INTO main.t VALUES (1)", "INSERT INTO t.u VALUES (1)", "DROP TABLE t; DELETE FROM t", "DROP TABLE t, u"]) {
    assert.ok(!isReadOnly(temporary + sql), sql);
  }
  assert.deepEqual(["USE a; DELETE FROM t", "BEGIN; DELETE FROM t; INSERT INTO t FROM u; COMMIT"].map(isRemoval), [true, false]);
});
