// Runs a panel's query. Somebody else wrote it, and it runs with the viewer's token, so the gateway must not let it write.

import { asProblem, JSON_HEADERS, Problem, type QueryResult, readAnswer, request } from "./api.ts";
import { type Period, rangeParams } from "./time-range.ts";

export const MAX_PANEL_ROWS = 10_000;
const TIMEOUT_MILLIS = 60_000;
/** The gateway ends a query itself, so after this time it is the connection that hangs. */
const MAX_WAIT_MILLIS = TIMEOUT_MILLIS + 10_000;
/** Browsers open six connections to a host. The others stay free for saving, and for other pages. */
const MAX_RUNNING = 4;

/** `GET /v1/sql` runs only queries too, but takes no parameters. */
const READ_ONLY = "SET default_transaction_read_only = on;\n";

const notAQuery = (why = "") => new Problem({ status: 0, detail: `A panel runs one query, and nothing that writes.${why}` });

/** Texts with a semicolon that the gateway has found to be one query. */
const singleQueries = new Set<string>();

/**
 * In a script, one statement could turn writes on for the next. Only the gateway knows for sure where its statements
 * end, and `GET /v1/sql` refuses everything but one query before it looks for parameters.
 */
async function checkIsSingle(sql: string, signal: AbortSignal) {
  if (!/;\s*[^;\s]/.test(sql) || singleQueries.has(sql)) return;
  try {
    await (await request(`v1/sql?${new URLSearchParams({ sql, max_rows: "1" })}`, { signal })).body?.cancel();
  } catch (error) {
    if (!(error instanceof Problem && /^parameter \$\w+ is missing/.test(error.message))) throw error;
  }
  singleQueries.add(sql);
}

async function run(sql: string, period: Period, signal: AbortSignal): Promise<QueryResult> {
  // The one query that changes something.
  if (/\bnextval\b/i.test(sql)) throw notAQuery(" nextval advances a sequence.");
  await checkIsSingle(sql, signal);
  const options = { params: rangeParams(sql, period), numbers: "string", max_rows: MAX_PANEL_ROWS, timeout_ms: TIMEOUT_MILLIS };
  const body = JSON.stringify({ sql: READ_ONLY + sql, ...options });
  const answer = await readAnswer(sql, await request("v1/sql", { method: "POST", headers: JSON_HEADERS, body, signal }));
  if (!("columns" in answer)) throw notAQuery();
  return answer;
}

/** The problem as one of the panel's text, and not of the script around it. */
function ofPanel(problem: Problem): Problem {
  if (/the transaction is read-only$|^a GET runs only queries|^SET alone/.test(problem.message)) return notAQuery();
  const { status, code, message, hint } = problem;
  if (code === "unreachable") return new Problem({ status, code, detail: message });
  return new Problem({ status, code, detail: message.replace(/^statement 2: (at byte \d+: )?/, ""), hint });
}

let running = 0;
const waiting: (() => void)[] = [];

/** Throws a `Problem`. Aborting the signal also cancels the query on the server. */
export async function runPanelQuery(sql: string, period: Period, signal: AbortSignal): Promise<QueryResult> {
  if (running < MAX_RUNNING) running += 1;
  else await new Promise<void>((start) => waiting.push(start));
  try {
    return await run(sql, period, AbortSignal.any([signal, AbortSignal.timeout(MAX_WAIT_MILLIS)]));
  } catch (error) {
    throw ofPanel(asProblem(error));
  } finally {
    const next = waiting.shift();
    if (next) next();
    else running -= 1;
  }
}
