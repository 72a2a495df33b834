// Formats and compares values according to their column's type.

import type { Value } from "./api.ts";

export type Kind = "number" | "time" | "boolean" | "text" | "nested";

const NUMBERS = /^(U?(TINY|SMALL|BIG|HUGE)INT|U?INTEGER|FLOAT|DOUBLE|DECIMAL\(.*\))$/;

export function kindOf(type: string): Kind {
  if (/[\])]$/.test(type) && !type.startsWith("DECIMAL")) return "nested";
  if (NUMBERS.test(type)) return "number";
  if (type === "DATE" || type.startsWith("TIMESTAMP")) return "time";
  return type === "BOOLEAN" ? "boolean" : "text";
}

/** Formats a value for a cell: exact, but without the trailing zeros of a time. */
export function formatValue(value: Value, type: string): string {
  if (value === null) return "NULL";
  if (typeof value === "object") return formatJson(value, type);
  if (typeof value !== "string" || !/^TIME/.test(type)) return String(value);
  // Infinity has no time zone, and a TIME includes its own.
  const zone = value.endsWith("Z") && /WITH TIME ZONE|TZ$/.test(type) ? "Z" : "";
  const fraction = /\.(\d*?)0*Z?$/.exec(value);
  const whole = fraction ? value.slice(0, fraction.index) : value.replace(/Z$/, "");
  return whole.replace("T", " ") + (fraction?.[1] ? `.${fraction[1]}` : "") + zone;
}

/** Number of rows that are measured in a column of text. */
const MEASURED_ROWS = 200;

/** A column's longest text. All numbers and times are measured, since a truncated one would look like another value. */
export function longestText(rows: Value[][], index: number, type: string): string {
  const counted = ["number", "time"].includes(kindOf(type)) ? rows : rows.slice(0, MEASURED_ROWS);
  let found = "";
  for (const row of counted) {
    const value = row[index]!;
    // Formatting never makes text longer.
    if (typeof value === "string" && value.length <= found.length) continue;
    const text = formatValue(value, type);
    if (text.length > found.length) found = text;
  }
  return found;
}

/** Shortens a name to 14 characters. Names that start alike mostly differ at their ends. */
export const shorten = (name: string) => (name.length > 14 ? `${name.slice(0, 6)}…${name.slice(-7)}` : name);

/**
 * Formats a nested value as JSON, on one line. Large integers arrive as strings, and become numbers again. If `line` is
 * a line break with an indentation, each part gets its own line.
 */
export function formatJson(value: Value, type: string, line = ""): string {
  if (value === null) return "null";
  const inner = line && `${line}  `;
  const all = (parts: string[]) => (parts.length > 0 ? inner + parts.join(`,${inner}`) + line : "");
  if (Array.isArray(value)) {
    const item = type.replace(/\[\d*\]$/, "");
    return `[${all(value.map((one) => formatJson(one, item, inner)))}]`;
  }
  if (typeof value === "object") {
    const [kinds, mapped] = [structFields(type), mapValueType(type)];
    const colon = line ? ": " : ":";
    const field = ([name, one]: [string, Value]) => JSON.stringify(name) + colon + formatJson(one, kinds.get(name) ?? mapped ?? "VARCHAR", inner);
    return `{${all(Object.entries(value).map(field))}}`;
  }
  return typeof value === "string" && kindOf(type) === "number" && /^-?\d/.test(value) ? value : JSON.stringify(value);
}

/** Matches JSON's strings, in order to skip them, and its numbers. */
const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/**
 * Parses JSON, but keeps numbers as strings that start with a NUL. So they keep all of their digits, and not only the
 * 16 that JavaScript keeps. `formatExactJson` turns them into numbers again.
 */
export const parseExactJson = (text: string): unknown =>
  JSON.parse(text.replace(TOKENS, (token) => (token.startsWith('"') ? token : `"\\u0000${token}"`)));

/** Formats what `parseExactJson` returned, with indentation. */
export const formatExactJson = (value: unknown) => JSON.stringify(value, null, 2)?.replace(/"\\u0000([\d.eE+-]+)"/g, "$1");

/** Indents text that contains JSON. Any other text is returned unchanged. */
export function prettyPrintJson(text: string, maxLength = 100_000): string {
  // A result's longer texts would block the page, and are shown only in part.
  if (!/^\s*[[{]/.test(text) || text.length > maxLength) return text;
  try {
    return formatExactJson(parseExactJson(text));
  } catch {
    return text;
  }
}

/** The first 256 bytes of a value in base64, as hexadecimal numbers, 16 on a line. */
export function formatHex(base64: string): string {
  const bytes = atob(base64);
  const numbers = Array.from(bytes.slice(0, 256), (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0"));
  return numbers.join(" ").replace(/(.{47}) /g, "$1\n") + (bytes.length > 256 ? "\n…" : "");
}

/** The types of a STRUCT's fields, by name. */
function structFields(type: string): Map<string, string> {
  const found = new Map<string, string>();
  const list = /^STRUCT\((.*)\)$/s.exec(type)?.[1] ?? "";
  // Matches a field's name, which may be quoted. Its type follows.
  const field = /\s*(?:"((?:[^"]|"")*)"|([^\s"]+))\s+/gy;
  for (let name = field.exec(list); name; name = field.exec(list)) {
    const to = typeEnd(list, field.lastIndex);
    found.set(name[1]?.replaceAll('""', '"') ?? name[2]!, list.slice(field.lastIndex, to));
    field.lastIndex = to + 1;
  }
  return found;
}

/** The type of a MAP's values. */
function mapValueType(type: string): string | undefined {
  const sides = /^MAP\((.*)\)$/s.exec(type)?.[1];
  return sides?.slice(typeEnd(sides, 0) + 1).trim();
}

/** Where the type that starts at `from` ends in a list: at the next comma outside brackets. */
function typeEnd(list: string, from: number): number {
  let [index, depth, quoted] = [from, 0, false];
  for (; index < list.length && (quoted || depth > 0 || list[index] !== ","); index += 1) {
    const char = list[index]!;
    if (char === '"' || char === "'") quoted = !quoted;
    else if (!quoted) depth += char === "(" ? 1 : char === ")" ? -1 : 0;
  }
  return index;
}

/** Milliseconds since 1970, or NaN if the value is not a time. Only for charts: digits below a millisecond are lost. */
export function toMillis(value: Value): number {
  return typeof value === "string" ? Date.parse(value.includes("T") ? value : `${value}T00:00:00Z`) : NaN;
}

/** The nearest double, for charts and statistics only. */
export function toNumber(value: Value): number {
  return typeof value === "number" || typeof value === "string" ? Number(value) : NaN;
}

/** Returns the comparison of two values of a column. NULLs are not passed to it: the table always shows them last. */
export function comparatorFor(type: string): (one: Value, other: Value) => number {
  const kind = kindOf(type);
  if (kind === "number") return compareNumbers;
  // ISO 8601 times can be compared as text.
  if (kind === "time" || kind === "boolean") return (one, other) => (one! < other! ? -1 : one! > other! ? 1 : 0);
  const text = (value: Value) => (typeof value === "string" ? value : JSON.stringify(value));
  const collator = new Intl.Collator(undefined, { numeric: true });
  return (one, other) => collator.compare(text(one), text(other));
}

function compareNumbers(one: Value, other: Value): number {
  const [a, b] = [toNumber(one), toNumber(other)];
  // DuckDB sorts NaN above all numbers.
  if (Number.isNaN(a) || Number.isNaN(b)) return Number(Number.isNaN(a)) - Number(Number.isNaN(b));
  if (a !== b) return a - b;
  const exact = /^-?\d+(\.\d+)?$/;
  // Different large integers or decimals may be equal as doubles. All values of a column have the same scale.
  if (typeof one === "string" && typeof other === "string" && exact.test(one) && exact.test(other)) {
    const [x, y] = [BigInt(one.replace(".", "")), BigInt(other.replace(".", ""))];
    return x < y ? -1 : x > y ? 1 : 0;
  }
  return 0;
}

/** Rounds a number for reading: to six digits, or two decimal places if that is more, but at most 15 digits. */
export function formatRounded(number: number): string {
  const whole = Math.floor(Math.log10(Math.abs(number))) + 1;
  return String(+number.toPrecision(Math.min(15, Math.max(6, whole + 2))));
}

const compact = [2, 4, 6, 9].map((digits) => new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: digits }));

/** Labels for an axis: short, but with enough digits to distinguish all numbers. */
export function tickLabels(numbers: number[]): string[] {
  const short = (style: Intl.NumberFormat) =>
    numbers.map((number) => (Math.abs(number) >= 10_000 ? style.format(number) : String(+number.toPrecision(12))));
  const styles = compact.map(short);
  return styles.find((texts) => new Set(texts).size === texts.length) ?? styles.at(-1)!;
}

const count = new Intl.NumberFormat("en");

/** Formats 1234567 as 1,234,567. */
export const formatCount = (number: number) => count.format(number);

const headline = new Intl.NumberFormat("en", { maximumFractionDigits: 2, maximumSignificantDigits: 3, roundingPriority: "morePrecision" });

/** Formats a value that stands alone. A number is rounded only after its point. */
export function formatHeadline(value: Value, type: string): string {
  const isNumber = kindOf(type) === "number" && Number.isFinite(toNumber(value));
  // As text, a large integer keeps all its digits.
  return isNumber ? headline.format(value as number) : formatValue(value, type).slice(0, 100);
}

/** Formats 1 as "1 row", and 2 as "2 rows". */
export const formatQuantity = (number: number, one: string) => `${formatCount(number)} ${one}${number === 1 ? "" : "s"}`;

export function formatBytes(bytes: number): string {
  const units = ["B", "KB", "MB", "GB", "TB", "PB"];
  const power = Math.min(units.length - 1, Math.max(0, Math.floor(Math.log10(Math.max(bytes, 1)) / 3)));
  const value = bytes / 1000 ** power;
  return `${value < 10 && power > 0 ? value.toFixed(1) : Math.round(value)} ${units[power]}`;
}

export function formatMillis(millis: number): string {
  if (millis < 10) return `${millis.toFixed(1)} ms`;
  if (millis < 1000) return `${Math.round(millis)} ms`;
  if (millis < 60_000) return `${(millis / 1000).toFixed(1)} s`;
  const seconds = Math.round(millis / 1000);
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min ${seconds % 60} s`;
  return `${formatCount(Math.floor(seconds / 3600))} h ${Math.floor((seconds % 3600) / 60)} min`;
}
