// PromQL as text: its strings and names, and the variables through which a time range reaches it.

import { bucketSeconds, type Period } from "./time-range.ts";

export const METRIC_NAME = "__name__";

/** Each of JSON's escapes means the same in PromQL. */
export const quote = (text: string): string => JSON.stringify(text);

/** The inside of a string between two of `mark`. Backticks have no escapes. */
export function escapeString(text: string, mark: string): string {
  if (mark === "`") return text;
  return [...text].map((char) => (char === mark ? `\\${char}` : char === '"' ? char : quote(char).slice(1, -1))).join("");
}

export const escapeRegex = (text: string): string => text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");

const isPlainLabel = (name: string): boolean => /^[a-z_]\w*$/i.test(name);
/** Alone, these would be a number or an operator. */
const RESERVED = /^(inf|nan|atan2|bool|on|ignoring|group_left|group_right)$/i;

/** Names with other characters, such as OpenTelemetry's with dots, need quotes. */
export const formatLabelName = (name: string): string => (isPlainLabel(name) ? name : quote(name));
export const formatMetricName = (name: string): string => (/^[a-z_:][\w:]*$/i.test(name) && !RESERVED.test(name) ? name : `{${quote(name)}}`);

/** A label's name in a URL's path, with Prometheus' escapes. Proxies would decode a `%2F`. */
export function labelInPath(name: string): string {
  if (isPlainLabel(name) && !name.startsWith("U__")) return name;
  return `U__${name.replace(/[^a-z0-9]/giu, (char) => (char === "_" ? "__" : `_${char.codePointAt(0)!.toString(16)}_`))}`;
}

/** The default of Prometheus and OpenTelemetry. The real interval is not stored. */
const SCRAPE_SECONDS = 60;

/** Grafana's variables, and the parameters of SQL. Each value is a number or a duration, so none needs escapes. */
const VARIABLES = new Map<string, (period: Period) => string | number>([
  ["__interval", (period) => `${bucketSeconds(period)}s`],
  ["__interval_ms", (period) => bucketSeconds(period) * 1000],
  // A rate needs two samples, and must not miss the increase between two steps.
  ["__rate_interval", (period) => `${Math.max(bucketSeconds(period), SCRAPE_SECONDS) + SCRAPE_SECONDS}s`],
  ["__range", ({ from, to }) => `${to - from}s`],
  ["__range_s", ({ from, to }) => to - from],
  ["__range_ms", ({ from, to }) => (to - from) * 1000],
  ["from", ({ from }) => from],
  ["to", ({ to }) => to],
  ["bucket", (period) => `${bucketSeconds(period)}s`],
]);

export const VARIABLE_NAMES = [...VARIABLES.keys()];

/** Matches strings and comments, in order to skip them, and `$name` or `${name}`. */
const TOKENS = /"(?:[^"\\]|\\.)*"?|'(?:[^'\\]|\\.)*'?|`[^`]*`?|#[^\r\n]*|\$(\w+)|\$\{(\w+)\}/gs;

/** Strings stay as they are: there, `$name` is a group of `label_replace`. */
export function withVariables(text: string, period: Period): string {
  return text.replace(TOKENS, (token, plain?: string, braced?: string) => String(VARIABLES.get(plain ?? braced ?? "")?.(period) ?? token));
}
