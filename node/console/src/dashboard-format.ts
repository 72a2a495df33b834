// A dashboard as it is stored (docs/guides/dashboards.md). Any program may write its key, so all of it is checked.

import type { Column } from "./api.ts";
import type { ChartSettings, ChartShape } from "./chart-data.ts";
import type { Query } from "./language.tsx";
import { DEFAULT_RANGE, isRange, parseDuration, type TimeRange } from "./time-range.ts";

/** Version 2 added PromQL. */
const VERSION = 2;
/** The page is this many columns wide. */
export const COLUMNS = 12;
export const [MIN_WIDTH, MIN_HEIGHT, MAX_HEIGHT] = [2, 2, 16];

export const PANEL_VIEWS = { chart: "Chart", table: "Table", number: "Number" };
export type PanelView = keyof typeof PANEL_VIEWS;

/** A chart's settings with the names of its columns, so that they still apply when the query gets other columns. */
export interface SavedChart {
  shape: ChartShape;
  x?: string;
  y: string[];
  split?: string;
}

export interface Panel {
  id: string;
  title: string;
  /** A panel has one of these two. */
  sql?: string;
  promql?: string;
  view: PanelView;
  /** Without it, the chart is suggested from the result. */
  chart?: SavedChart;
  width: number;
  height: number;
}

export interface Dashboard {
  version: number;
  title: string;
  range: TimeRange;
  /** `off`, or a time such as `30s`. */
  refresh: string;
  panels: Panel[];
}

export const newDashboard = (title: string, range = DEFAULT_RANGE): Dashboard => ({ version: 1, title, range, refresh: "off", panels: [] });

export const queryOf = ({ sql, promql = "" }: Pick<Panel, "sql" | "promql">): Query => (sql === undefined ? { language: "promql", text: promql } : { language: "sql", text: sql });

export const withQuery = ({ sql: _sql, promql: _promql, ...panel }: Panel, { language, text }: Query): Panel => ({ ...panel, [language]: text });

/** A dashboard is stored with the oldest version that can hold it, so that earlier releases open what they can. */
export const formatDashboard = (dashboard: Dashboard): string =>
  JSON.stringify({ ...dashboard, version: dashboard.panels.every(({ sql }) => sql !== undefined) ? 1 : VERSION }, null, 2);

export const usualSize = (view: PanelView) => (view === "number" ? { width: 3, height: 2 } : { width: 6, height: 5 });

/** Replaces the panel with the same id, or adds it at the end. */
export function withPanel(dashboard: Dashboard, panel: Panel): Dashboard {
  const index = dashboard.panels.findIndex(({ id }) => id === panel.id);
  return { ...dashboard, panels: index < 0 ? [...dashboard.panels, panel] : dashboard.panels.with(index, panel) };
}

export function withPanelAt(dashboard: Dashboard, panel: Panel, index: number): Dashboard {
  return { ...dashboard, panels: dashboard.panels.filter(({ id }) => id !== panel.id).toSpliced(index, 0, panel) };
}

/** A link must not make a page ask without a pause. Browsers' timers end at 24 days. */
export const isRefresh = (value: unknown): value is string =>
  value === "off" || (typeof value === "string" && parseDuration(value) >= 5 && parseDuration(value) <= 86_400);

type Fields = Record<string, unknown>;
type Checks = Record<string, (value: unknown) => boolean>;

const isObject = (value: unknown): value is Fields => typeof value === "object" && value !== null && !Array.isArray(value);
const isText = (value: unknown) => typeof value === "string";
const isOneOf = (names: string[]) => (value: unknown) => names.includes(value as string);
const isBetween = (least: number, most: number) => (value: unknown) => Number.isInteger(value) && Number(value) >= least && Number(value) <= most;
const optional = (check: Checks[string]) => (value: unknown) => value === undefined || check(value);
const wrongField = (value: unknown, checks: Checks) => Object.keys(checks).find((name) => !isObject(value) || !checks[name]!(value[name]));

const DASHBOARD: Checks = { version: isBetween(1, VERSION), title: isText, range: isRange, refresh: isRefresh, panels: Array.isArray };
const CHART: Checks = {
  shape: isOneOf(["line", "bar", "scatter"]),
  x: optional(isText),
  y: (value) => Array.isArray(value) && value.length > 0 && value.every(isText),
  split: optional(isText),
};
const PANEL: Checks = {
  id: isText,
  title: isText,
  view: isOneOf(Object.keys(PANEL_VIEWS)),
  chart: optional((value) => !wrongField(value, CHART)),
  width: isBetween(MIN_WIDTH, COLUMNS),
  height: isBetween(MIN_HEIGHT, MAX_HEIGHT),
};

/** Returns the dashboard, or why the text is none. Unknown fields stay, so that saving does not lose them. */
export function parseDashboard(text = ""): Dashboard | string {
  let value: unknown;
  try {
    value = JSON.parse(text);
  } catch {
    return "it is not JSON";
  }
  if (isObject(value) && typeof value.version === "number" && value.version > VERSION) return `its version ${value.version} needs a newer release`;
  const wrong = wrongField(value, DASHBOARD);
  if (wrong) return `"${wrong}" is missing or invalid`;
  const dashboard = value as Dashboard;
  const ids = new Set<string>();
  for (const [index, panel] of dashboard.panels.entries()) {
    const isPromQL = panel?.sql === undefined && panel?.promql !== undefined;
    const wrong = wrongField(panel, { ...PANEL, [isPromQL ? "promql" : "sql"]: isText });
    if (wrong) return `"${wrong}" of panel ${index + 1} is missing or invalid`;
    if (ids.has(panel.id)) return `panel ${index + 1} has the id of another`;
    ids.add(panel.id);
  }
  return dashboard;
}

export function toSavedChart({ shape, x, y, split }: ChartSettings, columns: Column[]): SavedChart {
  const name = (index?: number) => columns[index ?? -1]?.name;
  return { shape, x: name(x), y: y.map((index) => name(index)!), split: name(split) };
}

/** Undefined if the result lacks one of the chart's columns. */
export function toChartSettings(chart: SavedChart, columns: Column[]): ChartSettings | undefined {
  const index = (name?: string) => (name === undefined ? undefined : columns.findIndex((column) => column.name === name));
  const [x, split, y] = [index(chart.x), index(chart.split), chart.y.map((name) => index(name)!)];
  return [x, split, ...y].includes(-1) ? undefined : { shape: chart.shape, x, y, split };
}
