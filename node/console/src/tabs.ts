// The query tabs: their texts, and the outcomes of running them.

import { batch, computed, signal } from "@preact/signals";
import { asProblem, isCancelled, type Params, type Problem, runStatement, type StatementResult, storageKey } from "./api.ts";
import { catalogProblem, refreshCatalog } from "./catalog.ts";
import type { ChartSettings } from "./chart-data.ts";
import { persistentSignal } from "./persistent-signal.ts";
import { findErrorSpan, isReadOnly, isRemoval, type Span, splitStatements, statementAt } from "./statements.ts";
import { DEFAULT_RANGE, rangeParams, toPeriod } from "./time-range.ts";

export interface Tab {
  /** Never reused, so that the editor knows whose text it shows. */
  id: number;
  /** For the title, unless the text starts with a comment. */
  number: number;
  text: string;
}

/** The outcome of a tab's last run. */
export type Outcome =
  | { state: "running"; sql: string; since: number; step: number; steps: number; stop: AbortController }
  | { state: "answered"; sql: string; params?: Params; answer: StatementResult; millis: number }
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

export const tabs = persistentSignal<Tab[]>("tabs", [{ id: 1, number: 1, text: "" }], true);
const selectedId = persistentSignal("tab", 1, true);
export const history = persistentSignal<HistoryEntry[]>("history", []);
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
  const known = new Set(history.value.map((run) => run.sql));
  const isLost = splitStatements(text).some(({ from, to }) => !known.has(text.slice(from, to)));
  if (isLost) addToHistory({ sql: text, at: Date.now(), millis: 0, end: "closed" });
}

/**
 * Prefix of the storage keys for texts of closed pages. Each key holds one text, since pages that close at the same
 * time would overwrite a common list.
 */
const CLOSED_TEXT_PREFIX = storageKey("left ");

// A new page starts with the tabs of the page that wrote last, so the texts of other pages would be lost.
addEventListener("pagehide", () => {
  for (const { text } of tabs.value) {
    if (text.length > MAX_HISTORY_TEXT) continue;
    try {
      localStorage.setItem(CLOSED_TEXT_PREFIX + text, "");
    } catch {
      // The storage is full or forbidden.
    }
  }
});

/** Moves the texts of closed pages into the history, unless a tab here has them: this page may have been reloaded. */
export function recoverClosedTexts() {
  const own = new Set(tabs.value.map((tab) => tab.text));
  for (const key of Object.keys(localStorage).filter((key) => key.startsWith(CLOSED_TEXT_PREFIX))) {
    const text = key.slice(CLOSED_TEXT_PREFIX.length);
    localStorage.removeItem(key);
    if (!own.has(text)) saveUnrunText(text.trim());
  }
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

/** Runs the selected statements one after the other, or the statement at the cursor. */
export async function runSelection(id: number, selection: Span) {
  const text = tabs.value.find((tab) => tab.id === id)?.text ?? "";
  const selectedText = text.slice(selection.from, selection.to);
  const spans = selectedText.trim()
    ? splitStatements(selectedText).map(({ from, to }) => ({ from: from + selection.from, to: to + selection.from }))
    : [statementAt(text, selection.from)].filter((span) => span !== undefined);
  if (spans.length === 0) return;
  cancel(id);
  const stop = new AbortController();
  for (const [step, span] of spans.entries()) {
    const statement = text.slice(span.from, span.to);
    const since = performance.now();
    setOutcome(id, { state: "running", sql: statement, since, step, steps: spans.length, stop });
    const result = await execute(statement, stop.signal, since);
    // Meanwhile, the tab was closed or run again.
    const latest = outcomes.value.get(id);
    if (latest?.state !== "running" || latest.stop !== stop) return;
    if (result.state === "failed") {
      const errorSpan = findErrorSpan(statement, result.problem.message, result.problem.offset);
      if (errorSpan) result.errorSpan = { from: errorSpan.from + span.from, to: errorSpan.to + span.from };
    }
    setOutcome(id, result);
    recordRun(result);
    if (result.state !== "answered") return;
    // A response also shows that the gateway is reachable again.
    if ("done" in result.answer || "table" in result.answer || catalogProblem.value) void refreshCatalog();
    // This run may have removed what an earlier attempt wrote. The user has to see that before the next statement runs.
    const hasRemoved = spans.slice(0, step).some(({ from, to }) => isRemoval(text.slice(from, to)));
    if (hasRemoved && "duplicate" in result.answer && result.answer.duplicate) return;
  }
}

async function execute(sqlText: string, signal: AbortSignal, since: number): Promise<Exclude<Outcome, { state: "running" }>> {
  // Not for a write, whose retry has to mean the same rows.
  const params = isReadOnly(sqlText) ? rangeParams(sqlText, toPeriod(queryRange.value)) : undefined;
  const common = () => ({ sql: sqlText, params, millis: performance.now() - since });
  try {
    const answer = await runStatement(sqlText, signal, params);
    return { state: "answered", answer, ...common() };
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
  if (run.sql.length > MAX_HISTORY_TEXT) return;
  history.value = [run, ...history.value.filter((old) => old.sql !== run.sql)].slice(0, MAX_HISTORY_ENTRIES);
}
