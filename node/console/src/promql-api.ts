// The part of Prometheus' HTTP API that the console uses.

import { Problem, readLimited, request } from "./api.ts";
import { labelInPath, withVariables } from "./promql-text.ts";
import { bucketSeconds, type Period, type TimeRange, toPeriod } from "./time-range.ts";
import { formatCount } from "./values.ts";

export type Labels = Record<string, string>;
/** Seconds since 1970, and a number as text, which may be `NaN`, `+Inf` or `-Inf`. */
export type Sample = [time: number, value: string];

export interface PromSeries {
  labels: Labels;
  samples: Sample[];
}

/** A chart evaluates a query at each step of a range. A table or a number evaluates it once, at the range's end. */
export type Evaluation = "range" | "instant";

export interface PromResult {
  type: "matrix" | "vector" | "scalar" | "string";
  series: PromSeries[];
  period: Period;
  /** The times of a range query, in seconds. */
  steps?: { start: number; end: number; step: number };
  /** The gateway's warnings, and what was left out. */
  notes: string[];
}

interface Envelope<T> {
  data: T;
  warnings?: string[];
  infos?: string[];
}

type QueryData =
  | { resultType: "scalar"; result: Sample }
  | { resultType: "string"; result: Sample }
  | { resultType: "matrix" | "vector"; result: { metric: Labels; value?: Sample; values?: Sample[]; histogram?: unknown; histograms?: unknown }[] };

/** More lines could not be told apart, and more rows would not be read. */
const MAX_SERIES: Record<Evaluation, number> = { range: 100, instant: 10_000 };

function toSeries(data: QueryData): PromSeries[] {
  if (data.resultType === "scalar" || data.resultType === "string") return [{ labels: {}, samples: [data.result] }];
  return data.result.map(({ metric, value, values = [], histogram, histograms }) => {
    if (histogram ?? histograms) throw new Problem({ status: 0, detail: "The console cannot show native histograms.", hint: "Apply histogram_quantile or histogram_count." });
    return { labels: metric, samples: value ? [value] : values };
  });
}

/** The last step is the period's end, so that a chart has the newest samples, and ends at the values of the table. */
function stepsOf(period: Period): NonNullable<PromResult["steps"]> {
  const step = bucketSeconds(period);
  return { start: period.to - Math.floor((period.to - period.from) / step) * step, end: period.to, step };
}

/** Aborting the signal also cancels the query on the server. */
export async function runPromQL(text: string, evaluation: Evaluation, period: Period, timeoutMillis: number, signal: AbortSignal): Promise<PromResult> {
  const steps = evaluation === "range" ? stepsOf(period) : undefined;
  const most = MAX_SERIES[evaluation];
  const fields = { query: withVariables(text, period), ...(steps ?? { time: period.to }), timeout: timeoutMillis / 1000, limit: most + 1 };
  const body = new URLSearchParams(Object.entries(fields).map(([name, value]) => [name, String(value)]));
  const response = await request(steps ? "api/v1/query_range" : "api/v1/query", { method: "POST", body, signal });
  const { data, warnings = [], infos = [] } = JSON.parse(await readLimited(response, "Select fewer series, or a shorter time.")) as Envelope<QueryData>;
  const series = toSeries(data);
  let notes = [...new Set([...warnings, ...infos])];
  if (series.length > most) {
    const cut = `Only the first ${formatCount(most)} series are shown. Select fewer by their labels, or use sum by (…) or topk.`;
    notes = [cut, ...notes.filter((note) => !note.includes("truncated due to limit"))];
  }
  return { type: data.resultType, series: series.slice(0, most), period, steps, notes };
}

/** A list of names or values has at most this many. */
export const MAX_LISTED = 2000;
const RECENT_SECONDS = 3600;
const LIST_TIMEOUT_MILLIS = 10_000;

/**
 * Lists the values of a label, or without one the names of labels, in the series that match any selector. Only the
 * range's last hour is read, unless that has none: the cost grows with the time, and the list hardly does.
 */
export async function fetchLabels(label: string | undefined, selectors: string[], range: TimeRange): Promise<string[]> {
  const { from, to } = toPeriod(range);
  const path = label === undefined ? "api/v1/labels" : `api/v1/label/${labelInPath(label)}/values`;
  const signal = AbortSignal.timeout(LIST_TIMEOUT_MILLIS);
  const since = async (start: number): Promise<string[]> => {
    const fields = new URLSearchParams({ start: String(start), end: String(to), limit: String(MAX_LISTED) });
    for (const selector of selectors) fields.append("match[]", selector);
    return ((await (await request(`${path}?${fields}`, { signal })).json()) as Envelope<string[]>).data;
  };
  const recent = await since(Math.max(from, to - RECENT_SECONDS));
  return recent.length > 0 || to - from <= RECENT_SECONDS ? recent : since(from);
}
