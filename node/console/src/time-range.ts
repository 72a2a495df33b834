// Time ranges, and the parameters through which they reach a query.

import { parameterNames } from "./statements.ts";

/** Each end is `now`, a time before it such as `now-6h`, or a time in UTC such as `2026-04-29T12:00:00Z`. */
export interface TimeRange {
  from: string;
  to: string;
}

/** A range at one moment, in seconds since 1970. */
export interface Period {
  from: number;
  to: number;
}

export const DEFAULT_RANGE: TimeRange = { from: "now-24h", to: "now" };

const UNIT_SECONDS: Record<string, number> = { s: 1, m: 60, h: 3600, d: 86_400, w: 604_800, y: 31_536_000 };
/** From the year 1 to the year 9999, in which ISO 8601 has four digits. */
const [EARLIEST, LATEST] = [-62_135_596_800, 253_402_300_799];

/** The seconds of a text such as `5m`, or NaN. */
export function parseDuration(text: string): number {
  const [, count, unit] = /^(\d+)([smhdwy])$/.exec(text) ?? [];
  return Number(count) * (UNIT_SECONDS[unit ?? ""] ?? NaN);
}

const formatTime = (seconds: number) => new Date(seconds * 1000).toISOString().slice(0, 19);

function parseTime(text: string, now: number): number {
  if (text === "now") return now;
  if (text.startsWith("now-")) return now - parseDuration(text.slice(4));
  const seconds = Date.parse(text) / 1000;
  // Browsers also accept local times, and February 30.
  return Number.isFinite(seconds) && `${formatTime(seconds)}Z` === text ? seconds : NaN;
}

export function toPeriod({ from, to }: TimeRange, nowMillis = Date.now()): Period {
  // Rounded up, so that `ts < $to` includes what was just written.
  const now = Math.floor(nowMillis / 1000) + 1;
  return { from: parseTime(from, now), to: parseTime(to, now) };
}

export const toRange = ({ from, to }: Period): TimeRange => ({ from: `${formatTime(Math.floor(from))}Z`, to: `${formatTime(Math.ceil(to))}Z` });

export function isRange(value: unknown): value is TimeRange {
  const range = value as Partial<TimeRange> | null | undefined;
  if (typeof range?.from !== "string" || typeof range.to !== "string") return false;
  const { from, to } = toPeriod({ from: range.from, to: range.to });
  return EARLIEST <= from && from < to && to <= LATEST;
}

export const isSameRange = (one: TimeRange, other: TimeRange) => one.from === other.from && one.to === other.to;

const BUCKETS = "1s 5s 10s 15s 30s 1m 2m 5m 10m 15m 30m 1h 2h 3h 6h 12h 1d 1w 30d".split(" ").map(parseDuration);
const MAX_BUCKETS = 300;

/** A round width that gives a chart enough points. It is the same on every screen, so that a link shows the same values. */
export const bucketSeconds = ({ from, to }: Period) => BUCKETS.find((width) => (to - from) / width <= MAX_BUCKETS) ?? UNIT_SECONDS.y!;

const PARAMETERS: Record<string, (period: Period) => string> = {
  from: ({ from }) => formatTime(from).replace("T", " "),
  to: ({ to }) => formatTime(to).replace("T", " "),
  bucket: (period) => `${bucketSeconds(period)} seconds`,
};

/** The names of the range's parameters that a statement uses. */
export function rangeParameters(sql: string): string[] {
  // This runs for each typed character, and most texts have none.
  if (!/\$(from|to|bucket)/i.test(sql)) return [];
  const used = parameterNames(sql);
  return Object.keys(PARAMETERS).filter((name) => used.has(name));
}

/** The values for a statement. The gateway rejects those that it does not use. */
export function rangeParams(sql: string, period: Period): Record<string, string> | undefined {
  const names = rangeParameters(sql);
  return names.length > 0 ? Object.fromEntries(names.map((name) => [name, PARAMETERS[name]!(period)])) : undefined;
}
