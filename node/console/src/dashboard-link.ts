// The address of a dashboard: `#dashboards?id=…&from=…&to=…&refresh=…`.

import { isRefresh } from "./dashboard-format.ts";
import { isRange, type TimeRange } from "./time-range.ts";

export const DASHBOARDS = "#dashboards";

export interface Link {
  /** Absent for the list of dashboards. */
  id?: string;
  /** If these are absent, those of the dashboard apply. */
  range?: TimeRange;
  refresh?: string;
  /** What the link has, but cannot be used. */
  ignored?: string;
}

export function parseLink(hash: string): Link {
  const { id, from, to, refresh } = Object.fromEntries(new URLSearchParams(hash.slice(DASHBOARDS.length)));
  const range = { from, to: to ?? "now" };
  const wrong = [(from ?? to) !== undefined && !isRange(range) && "time range", refresh !== undefined && !isRefresh(refresh) && "refresh"];
  return { id, range: isRange(range) ? range : undefined, refresh: isRefresh(refresh) ? refresh : undefined, ignored: wrong.filter(Boolean).join(" and ") };
}

export function formatLink(id: string, range?: TimeRange, refresh?: string): string {
  const parts = { id, ...(range && { from: range.from, to: range.to }), ...(refresh && { refresh }) };
  return `${DASHBOARDS}?${String(new URLSearchParams(parts)).replaceAll("%3A", ":")}`;
}
