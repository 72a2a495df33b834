// The query tabs: their texts, and the outcomes of running them.

import { batch, computed, signal } from "@preact/signals";
import { asProblem, isCancelled, MAX_QUERY_MILLIS, type Params, Problem, runStatement, type StatementResult } from "./api.ts";
import { catalogProblem, refreshCatalog } from "./catalog.ts";
import type { ChartSettings } from "./chart-data.ts";
import type { Language } from "./language.tsx";
import { persistentSignal } from "./persistent-signal.ts";
import { type PromResult, runPromQL } from "./promql-api.ts";
import type { QueryLink } from "./promql-link.ts";
import { isReadOnly, isRemoval, planSteps, type Script, type Settings, type Step, toScript } from "./session.ts";
import { findErrorSpan, type Span, splitStatements } from "./statements.ts";
import type { Vault } from "./storage.ts";
import { DEFAULT_RANGE, rangeParams, type TimeRange, toPeriod } from "./time-range.ts";
import { vault } from "./user.ts";

export interface Tab {
  /** Never reused, so that the editor knows whose text it shows. */
  id: number;
  /** For the title, unless the text starts with a comment. */
  number: number;
  text: string;
  /** Absent in what earlier releases stored, which is SQL. */
  language?: Language;
  /** Those that were run in it. */
  settings?: Settings;
}

/** The outcome of a tab's last run. `sql` is the text that ran, in either language. */
export type Outcome =
  | { state: "running"; sql: string; since: number; step: number; steps: number; stop: AbortController }
  | { state: "answered"; sql: string; params?: Params; answer: StatementResult; notes: string[]; millis: number }
  | { state: "evaluated"; sql: string; range: TimeRange; result: PromResult; millis: number }
  | { state: "failed"; sql: string; params?: Params; problem: Problem; millis: number; errorSpan?: Span }
  | { state: "cancelled"; sql: string; millis: number };

type Ended = Exclude<Outcome, { state: "running" }>;

export interface HistoryEntry {
  sql: string;
  language?: Language;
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

/** The time range of PromQL, and of SQL's `$from`, `$to` and `$bucket`, as on a dashboard. */
export const queryRange = signal(DEFAULT_RANGE);

export const views = signal<ReadonlyMap<number, View>>(new Map());
/** The user's settings for each tab's chart. They apply to results with the same `columns`. */
export const chartSettings = signal<ReadonlyMap<number, { columns: string; settings: ChartSettings }>>(new Map());

export const currentTab = computed(() => tabs.value.find((tab) => tab.id === selectedId.value) ?? tabs.value[0]!);
export const currentOutcome = computed(() => outcomes.value.get(currentTab.value.id));

/** The comment at the start of the text, or the tab's number. */
export function title(tab: Tab): string {
  const comment = tab.language === "promql" ? /^\s*#\s*(\S.{0,40})/ : /^\s*--\s*(\S.{0,40})/;
  return comment.exec(tab.text)?.[1]?.trim() ?? `Query ${tab.number}`;
}

export function selectTab(id: number) {
  selectedId.value = id;
}

let lastId = Math.max(...tabs.value.map((tab) => tab.id));

function newTab(beside: Tab[], text: string, language?: Language): Tab {
  let number = 1;
  while (beside.some((tab) => tab.number === number)) number += 1;
  return { id: (lastId += 1), number, text, language };
}

/** Opens a tab. One with a text replaces the current tab if that is empty. */
export function openTab(text = "", language?: Language): number {
  const old = currentTab.value;
  const replacesCurrent = text !== "" && old.text.trim() === "" && !currentOutcome.value;
  const others = replacesCurrent ? tabs.value.filter((tab) => tab !== old) : tabs.value;
  const tab = newTab(others, text, language);
  batch(() => {
    tabs.value = replacesCurrent ? tabs.value.map((other) => (other === old ? tab : other)) : [...others, tab];
    selectTab(tab.id);
  });
  return tab.id;
}

export function closeTab(id: number) {
  cancel(id);
  const index = tabs.value.findIndex((tab) => tab.id === id);
  saveUnrunText(tabs.value[index]?.text.trim() ?? "", tabs.value[index]?.language);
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
function saveUnrunText(text: string, language?: Language) {
  const statementsOf = (sql: string) => (language === "promql" ? [sql].filter(Boolean) : splitStatements(sql).map(({ from, to }) => sql.slice(from, to)));
  const known = new Set(history.value.flatMap((run) => (run.end === "closed" ? [] : statementsOf(run.sql))));
  const isLost = statementsOf(text).some((sql) => !known.has(sql));
  if (isLost) addToHistory({ sql: text, language, at: Date.now(), millis: 0, end: "closed" });
}

/**
 * Prefixes of the stored names for texts of closed pages. Each holds one text, since pages that close at the same time
 * would overwrite a common list.
 */
const CLOSED_TEXT: Record<Language, string> = { sql: "left ", promql: "left-promql " };

// A new page starts with the tabs of the page that wrote last, so the texts of other pages would be lost.
addEventListener("pagehide", () => {
  for (const { text, language = "sql" } of tabs.value) {
    if (text && text.length <= MAX_HISTORY_TEXT) vault.write([localStorage], CLOSED_TEXT[language] + vault.digest(text), text);
  }
});

/** Moves the texts of closed pages into the history, unless a tab here has them: this page may have been reloaded. */
export function recoverClosedTexts(from = vault) {
  const own = new Set(tabs.value.map((tab) => tab.text));
  for (const [language, prefix] of Object.entries(CLOSED_TEXT)) {
    for (const name of from.names(localStorage, prefix)) {
      // The consoles of earlier releases have the text in the name.
      const text = from.take<string>(localStorage, name) ?? name.slice(prefix.length);
      if (!own.has(text)) saveUnrunText(text.trim(), language as Language);
    }
  }
}

/** Moves the tabs and the history of another vault into this user's. */
export function inheritTabs(from: Vault) {
  for (const { text, language, settings } of [sessionStorage, localStorage].flatMap((store) => from.take<Tab[]>(store, "tabs") ?? [])) {
    if (text && !tabs.value.some((tab) => tab.text === text)) setSettings(openTab(text, language), settings ?? {});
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

/** The text stays. The result goes, since it belongs to the other language. */
export function setLanguage(id: number, language: Language) {
  cancel(id);
  batch(() => {
    outcomes.value = without(outcomes.value, id);
    views.value = without(views.value, id);
    tabs.value = tabs.value.map((tab) => (tab.id === id ? { ...tab, language } : tab));
  });
}

function setOutcome(id: number, value: Outcome) {
  outcomes.value = new Map(outcomes.value).set(id, value);
}

export function setView(id: number, view: View) {
  const before = promqlView(id);
  views.value = new Map(views.value).set(id, view);
  if (promqlView(id) !== before) repeatPromQL(id);
}

export function setRange(range: TimeRange) {
  queryRange.value = range;
  repeatPromQL(currentTab.value.id);
}

export const promqlView = (id: number) => (views.value.get(id) === "table" ? "table" : "chart");

const isPromQL = (id: number) => tabs.value.some((tab) => tab.id === id && tab.language === "promql");

/** PromQL cannot write, so its result follows the view and the range without being asked. */
function repeatPromQL(id: number) {
  const last = outcomes.value.get(id);
  if (last && isPromQL(id)) void evaluate(id, last.sql);
}

/** Shows a link's query, in the tab that has it already or in a new one. */
export function followLink({ promql, range = DEFAULT_RANGE, view }: QueryLink) {
  const id = tabs.value.find((tab) => tab.language === "promql" && tab.text === promql)?.id ?? openTab(promql, "promql");
  selectTab(id);
  queryRange.value = range;
  views.value = new Map(views.value).set(id, view);
  void evaluate(id, promql.trim());
}

/** Opens a tab with a statement, runs it, and shows the result in the given view. */
export function runInNewTab(text: string, view: View, language?: Language) {
  const id = openTab(text, language);
  setView(id, view);
  void runSelection(id, { from: 0, to: 0 });
}

export function cancel(id: number) {
  const running = outcomes.value.get(id);
  if (running?.state === "running") running.stop.abort();
}

/** Whether a run is still the tab's: it was neither closed nor run again. */
function isLatestRun(id: number, stop: AbortController): boolean {
  const latest = outcomes.value.get(id);
  return latest?.state === "running" && latest.stop === stop;
}

async function evaluate(id: number, promql: string) {
  if (!promql) return;
  cancel(id);
  const [stop, since, range] = [new AbortController(), performance.now(), queryRange.value];
  setOutcome(id, { state: "running", sql: promql, since, step: 0, steps: 1, stop });
  const common = () => ({ sql: promql, millis: performance.now() - since });
  const outcome = await runPromQL(promql, promqlView(id) === "chart" ? "range" : "instant", toPeriod(range), MAX_QUERY_MILLIS, stop.signal).then(
    (result): Ended => ({ state: "evaluated", result, range, ...common() }),
    (error: unknown): Ended => (isCancelled(error) ? { state: "cancelled", ...common() } : { state: "failed", problem: asProblem(error), ...common() }),
  );
  if (!isLatestRun(id, stop)) return;
  setOutcome(id, outcome);
  recordRun(outcome, "promql");
}

/** Runs the selected statements one after the other, or what is at the cursor. */
export async function runSelection(id: number, selection: Span) {
  const tab = () => tabs.value.find((tab) => tab.id === id);
  const text = tab()?.text ?? "";
  if (isPromQL(id)) return evaluate(id, text.slice(selection.from, selection.to).trim() || text.trim());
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
    if (!isLatestRun(id, stop)) return;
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

async function execute(sql: string, step: Step, script: Script, signal: AbortSignal, since: number): Promise<Ended> {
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

function recordRun(result: Ended, language?: Language) {
  const rows = result.state === "answered" && "row_count" in result.answer ? result.answer.row_count : undefined;
  const end = result.state === "answered" || result.state === "evaluated" ? undefined : result.state;
  addToHistory({ sql: result.sql, language, at: Date.now(), millis: result.millis, rows, end });
}

function addToHistory(run: HistoryEntry) {
  if (run.sql.length > MAX_HISTORY_TEXT || /\bpassword\s+(e?'|\$)/i.test(run.sql)) return;
  history.value = [run, ...history.value.filter((old) => old.sql !== run.sql)].slice(0, MAX_HISTORY_ENTRIES);
}
