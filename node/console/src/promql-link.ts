// The address of a PromQL query: `#query?promql=…&from=…&to=…&view=…`.

import { isRange, type TimeRange } from "./time-range.ts";

export const QUERY = "#query";

export interface QueryLink {
  promql: string;
  /** Absent if the link has none that can be used. */
  range?: TimeRange;
  view: "chart" | "table";
}

export function parseQueryLink(hash: string): QueryLink | undefined {
  if (!hash.startsWith(`${QUERY}?`)) return undefined;
  const { promql, from, to = "now", view } = Object.fromEntries(new URLSearchParams(hash.slice(QUERY.length)));
  const range = { from, to };
  return promql ? { promql, range: isRange(range) ? range : undefined, view: view === "table" ? view : "chart" } : undefined;
}

export function formatQueryLink({ promql, range, view }: QueryLink): string {
  return `${QUERY}?${String(new URLSearchParams({ promql, ...(range && { from: range.from, to: range.to }), view })).replaceAll("%3A", ":")}`;
}
