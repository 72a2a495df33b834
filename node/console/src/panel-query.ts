// Runs a panel's query. Somebody else wrote it, and it runs with the viewer's token, so the gateway must not let it write.

import { asProblem, JSON_HEADERS, Problem, type QueryResult, readAnswer, request } from "./api.ts";
import { type Evaluation, type PromResult, runPromQL } from "./promql-api.ts";
import { type Period, rangeParams } from "./time-range.ts";

export const MAX_PANEL_ROWS = 10_000;
const TIMEOUT_MILLIS = 60_000;
/** The gateway ends a query itself, so after this time it is the connection that hangs. */
const MAX_WAIT_MILLIS = TIMEOUT_MILLIS + 10_000;
/** Browsers open six connections to a host. The others stay free for saving, and for other pages. */
const MAX_RUNNING = 4;

const notAQuery = () => new Problem({ status: 0, detail: "A panel runs one query, and nothing that writes." });

async function run(sql: string, period: Period, signal: AbortSignal): Promise<QueryResult> {
  const options = { params: rangeParams(sql, period), numbers: "string", max_rows: MAX_PANEL_ROWS, timeout_ms: TIMEOUT_MILLIS };
  const body = JSON.stringify({ sql, read_only: true, ...options });
  const answer = await readAnswer(sql, await request("v1/sql", { method: "POST", headers: JSON_HEADERS, body, signal }));
  if (!("columns" in answer)) throw notAQuery();
  return answer;
}

const ofPanel = (problem: Problem) => (problem.message.startsWith("a request with read_only") ? notAQuery() : problem);

let running = 0;
const waiting: (() => void)[] = [];

/** Throws a `Problem`. Aborting the signal also cancels the query on the server. */
async function inTurn<T>(signal: AbortSignal, act: (signal: AbortSignal) => Promise<T>): Promise<T> {
  if (running < MAX_RUNNING) running += 1;
  else await new Promise<void>((start) => waiting.push(start));
  try {
    return await act(AbortSignal.any([signal, AbortSignal.timeout(MAX_WAIT_MILLIS)]));
  } catch (error) {
    throw ofPanel(asProblem(error));
  } finally {
    const next = waiting.shift();
    if (next) next();
    else running -= 1;
  }
}

export const runPanelQuery = (sql: string, period: Period, signal: AbortSignal): Promise<QueryResult> => inTurn(signal, (bounded) => run(sql, period, bounded));

export const runPanelPromQL = (text: string, evaluation: Evaluation, period: Period, signal: AbortSignal): Promise<PromResult> =>
  inTurn(signal, (bounded) => runPromQL(text, evaluation, period, TIMEOUT_MILLIS, bounded));
