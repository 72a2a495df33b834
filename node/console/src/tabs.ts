// The query tabs: their texts, and the outcomes of running them.

import { batch, computed, signal } from "@preact/signals";
import { asProblem, isCancelled, type Params, Problem, runStatement, type StatementResult } from "./api.ts";
import { catalogProblem, refreshCatalog } from "./catalog.ts";
import type { ChartSettings } from "./chart-data.ts";
import { persistentSignal } from "./persistent-signal.ts";
import { isReadOnly, isRemoval, planSteps, type Script, type Settings, type Step, toScript } from "./session.ts";
import { findErrorSpan, type Span, splitStatements } from "./statements.ts";
import type { Vault } from "./storage.ts";
import { DEFAULT_RANGE, rangeParams, toPeriod } from "./time-range.ts";
import { vault } from "./user.ts";

export interface Tab {
  /** Never reused, so that the editor knows whose text it shows. */
  id: number;
  /** For the title, unless the text starts with a comment. */
  number: number;
  text: string;
  /** Those that were run in it. */
  settings?: Settings;
}

/** The outcome of a tab's last run. */
export type Outcome =
  | { state: "running"; sql: string; since: number; step: number; steps: number; stop: AbortController }
  | { state: "answered"; sql: string; params?: Params; answer: StatementResult; notes: string[]; millis: number }
  | { state: "failed"; sql: string; params?: Params; problem: Problem; millis: number; errorSpan?: Span }
  | { state: "cancelled"; sql: string; millis: number };

export interface HistoryEntry {
  sql: string;
  /** Milliseconds since 1970. */
  at: number;
  millis: number;
  rows?: number;
  /** Set if there was no result. `closed`: the tab or page was closed before all of its text was run. */
  end?: "failed" | "cancelled" | "closed";
}

/** How a tab's rows are shown. */
export type View = "table" | "chart" | "summary";

const MAX_HISTORY_ENTRIES = 200;
/** Longer texts are run, but not kept in the history. */
const MAX_HISTORY_TEXT = 20_000;

export const tabs = persistentSignal<Tab[]>(vault, "tabs", [{ id: 1, number: 1, text: "" }], true);
const selectedId = persistentSignal(vault, "tab", 1, true);
export const history = persistentSignal<HistoryEntry[]>(vault, "history", []);
export const outcomes = signal<ReadonlyMap<number, Outcome>>(new Map());

/** Gives queries their `$from`, `$to` and `$bucket`, as a dashboard does. */
export const queryRange = signal(DEFAULT_RANGE);

export const views = signal<ReadonlyMap<number, View>>(new Map());
/** The user's settings for each tab's chart. They apply to results with the same `columns`. */
export const chartSettings = signal<ReadonlyMap<number, { columns: string; settings: ChartSettings }>>(new Map());

export const currentTab = computed(() => tabs.value.find((tab) => tab.id === selectedId.value) ?? tabs.value[0]!);
export const currentOutcome = computed(() => outcomes.value.get(currentTab.value.id));

/** The comment at the start of the text, or the tab's number. */
export function title(tab: Tab): string {
  return /^\s*--\s*(\S.{0,40})/.exec(tab.text)?.[1]?.trim() ?? `Query ${tab.number}`;
}

export function selectTab(id: number) {
  selectedId.value = id;
}

let lastId = Math.max(...tabs.value.map((tab) => tab.id));

function newTab(beside: Tab[], text: string): Tab {
  let number = 1;
  while (beside.some((tab) => tab.number === number)) number += 1;
  return { id: (lastId += 1), number, text };
}

/** Opens a tab. One with a text replaces the current tab if that is empty. */
export function openTab(text = ""): number {
  const old = currentTab.value;
  const replacesCurrent = text !== "" && old.text.trim() === "" && !currentOutcome.value;
  const others = replacesCurrent ? tabs.value.filter((tab) => tab !== old) : tabs.value;
  const tab = newTab(others, text);
  batch(() => {
    tabs.value = replacesCurrent ? tabs.value.map((other) => (other === old ? tab : other)) : [...others, tab];
    selectTab(tab.id);
  });
  return tab.id;
}

export function closeTab(id: number) {
  cancel(id);
  const index = tabs.value.findIndex((tab) => tab.id === id);
  saveUnrunText(tabs.value[index]?.text.trim() ?? "");
  const remaining = tabs.value.filter((tab) => tab.id !== id);
  batch(() => {
    outcomes.value = without(outcomes.value, id);
    views.value = without(views.value, id);
    chartSettings.value = without(chartSettings.value, id);
    tabs.value = remaining.length > 0 ? remaining : [newTab([], "")];
    if (selectedId.value === id) selectTab(tabs.value[Math.min(index, tabs.value.length - 1)]!.id);
  });
}

const without = <T>(map: ReadonlyMap<number, T>, id: number) => new Map([...map].filter(([other]) => other !== id));

/** Adds a text to the history if part of it was never run. It is stored nowhere else, and one key closes its tab. */
function saveUnrunText(text: string) {
  const statementsOf = (sql: string) => splitStatements(sql).map(({ from, to }) => sql.slice(from, to));
  const known = new Set(history.value.flatMap((run) => (run.end === "closed" ? [] : statementsOf(run.sql))));
  const isLost = statementsOf(text).some((sql) => !known.has(sql));
  if (isLost) addToHistory({ sql: text, at: Date.now(), millis: 0, end: "closed" });
}

/**
 * Prefix of the stored names for texts of closed pages. Each holds one text, since pages that close at the same time
 * would overwrite a common list.
 */
const CLOSED_TEXT = "left ";

// A new page starts with the tabs of the page that wrote last, so the texts of other pages would be lost.
addEventListener("pagehide", () => {
  for (const { text } of tabs.value) {
    if (text && text.length <= MAX_HISTORY_TEXT) vault.write([localStorage], CLOSED_TEXT + vault.digest(text), text);
  }
});

/** Moves the texts of closed pages into the history, unless a tab here has them: this page may have been reloaded. */
export function recoverClosedTexts(from = vault) {
  const own = new Set(tabs.value.map((tab) => tab.text));
  for (const name of from.names(localStorage, CLOSED_TEXT)) {
    // The consoles of earlier releases have the text in the name.
    const text = from.take<string>(localStorage, name) ?? name.slice(CLOSED_TEXT.length);
    if (!own.has(text)) saveUnrunText(text.trim());
  }
}

/** Moves the tabs and the history of another vault into this user's. */
export function inheritTabs(from: Vault) {
  for (const { text, settings } of [sessionStorage, localStorage].flatMap((store) => from.take<Tab[]>(store, "tabs") ?? [])) {
    if (text && !tabs.value.some((tab) => tab.text === text)) setSettings(openTab(text), settings ?? {});
  }
  const runs = from.take<HistoryEntry[]>(localStorage, "history");
  if (runs) [...runs, ...history.value].sort((one, other) => one.at - other.at).forEach(addToHistory);
  recoverClosedTexts(from);
}

export function setSettings(id: number, settings: Settings) {
  tabs.value = tabs.value.map((tab) => (tab.id === id ? { ...tab, settings } : tab));
}

export function setText(id: number, text: string) {
  tabs.value = tabs.value.map((tab) => (tab.id === id ? { ...tab, text } : tab));
}

function setOutcome(id: number, value: Outcome) {
  outcomes.value = new Map(outcomes.value).set(id, value);
}

export function setView(id: number, view: View) {
  views.value = new Map(views.value).set(id, view);
}

/** Opens a tab with a statement, runs it, and shows the result in the given view. */
export function runInNewTab(text: string, view: View) {
  const id = openTab(text);
  setView(id, view);
  void runSelection(id, { from: 0, to: 0 });
}

export function cancel(id: number) {
  const running = outcomes.value.get(id);
  if (running?.state === "running") running.stop.abort();
}

/** Runs the selected statements one after the other, or what is at the cursor. */
export async function runSelection(id: number, selection: Span) {
  const tab = () => tabs.value.find((tab) => tab.id === id);
  const text = tab()?.text ?? "";
  const steps = planSteps(text, selection);
  if (steps.length === 0) return;
  cancel(id);
  const stop = new AbortController();
  let hasRemoved = false;
  for (const [index, step] of steps.entries()) {
    const script = toScript(text, step, tab()?.settings ?? {});
    const sql = script.prelude + text.slice(step.from, step.to);
    const since = performance.now();
    setOutcome(id, { state: "running", sql, since, step: index, steps: steps.length, stop });
    const result = await execute(sql, step, script, stop.signal, since);
    // Meanwhile, the tab was closed or run again.
    const latest = outcomes.value.get(id);
    if (latest?.state !== "running" || latest.stop !== stop) return;
    if (result.state === "failed") locateError(result, text, step, script);
    setOutcome(id, result);
    recordRun(result);
    if (result.state !== "answered") return;
    setSettings(id, script.settings);
    // A response also shows that the gateway is reachable again.
    if (!isReadOnly(sql) || catalogProblem.value) void refreshCatalog();
    // This run may have removed what an earlier attempt wrote. The user has to see that before the next statement runs.
    if (hasRemoved && "duplicate" in result.answer && result.answer.duplicate) return;
    hasRemoved ||= isRemoval(sql);
  }
}

/** Finds the error's place in the tab's text. The gateway counts bytes and statements from the start of the prelude. */
function locateError(failure: Outcome & { state: "failed" }, text: string, step: Step, { prelude }: Script) {
  const { problem } = failure;
  problem.message = problem.message.replace(/^statement \d+: (at byte \d+: )?/, "");
  const offset = problem.offset === undefined ? undefined : problem.offset - new TextEncoder().encode(prelude).length;
  if (offset !== undefined && offset < 0) {
    problem.message = `An earlier setting of this tab fails: ${problem.message}`;
    return;
  }
  const span = findErrorSpan(text.slice(step.from, step.to), problem.message, offset);
  if (span) failure.errorSpan = { from: span.from + step.from, to: span.to + step.from };
}

async function execute(sql: string, step: Step, script: Script, signal: AbortSignal, since: number): Promise<Exclude<Outcome, { state: "running" }>> {
  // Not for a write, whose retry has to mean the same rows.
  const params = isReadOnly(sql) ? rangeParams(sql, toPeriod(queryRange.value)) : undefined;
  const common = () => ({ sql, params, millis: performance.now() - since });
  try {
    if (step.missing) {
      const detail = `"${step.missing}" is temporary, and exists only in the run that creates it.`;
      throw new Problem({ status: 0, detail, hint: "Select the statements from its CREATE to here, and run them together." });
    }
    // The query makes the gateway check the settings.
    const result = await runStatement(script.isOnlySettings ? `${sql}\n;SHOW ALL` : sql, signal, params);
    const answer = script.isOnlySettings ? { done: "SET", elapsed_ms: result.elapsed_ms } : result;
    return { state: "answered", answer, notes: script.notes, ...common() };
  } catch (error) {
    if (isCancelled(error)) return { state: "cancelled", ...common() };
    return { state: "failed", problem: asProblem(error), ...common() };
  }
}

function recordRun(result: Exclude<Outcome, { state: "running" }>) {
  const rows = result.state === "answered" && "row_count" in result.answer ? result.answer.row_count : undefined;
  const end = result.state === "answered" ? undefined : result.state;
  addToHistory({ sql: result.sql, at: Date.now(), millis: result.millis, rows, end });
}

function addToHistory(run: HistoryEntry) {
  if (run.sql.length > MAX_HISTORY_TEXT || /\bpassword\s+(e?'|\$)/i.test(run.sql)) return;
  history.value = [run, ...history.value.filter((old) => old.sql !== run.sql)].slice(0, MAX_HISTORY_ENTRIES);
}
