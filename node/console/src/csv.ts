// Results as text for spreadsheets. The CSV follows the gateway's with the option `spreadsheet`.

import type { Column, Value } from "./api.ts";
import { formatJson, formatValue, kindOf } from "./values.ts";

/** Some spreadsheets drop leading spaces and control characters first. */
const FORMULA = /^[\0- ]*[=+\-@]/;

/** Puts an apostrophe before anything but a number that a spreadsheet would evaluate. Quotes do not prevent that. */
function escapeFormula(text: string, type: string): string {
  const isNumber = kindOf(type) === "number" && text !== "-Infinity";
  return !isNumber && FORMULA.test(text) ? `'${text}` : text;
}

const quote = (text: string) => `"${text.replaceAll('"', '""')}"`;
const csvCell = (text: string) => (/^$|^ | $|[",;|\t\r\n]/.test(text) ? quote(text) : text);
const tsvCell = (text: string) => (/^"|[\t\r\n]/.test(text) ? quote(text) : text);

/** A value as the gateway sent it, and empty for NULL. */
export function exactText(value: Value, type: string): string {
  if (value === null) return "";
  return typeof value === "object" ? formatJson(value, type) : String(value);
}

/** The cells of the header and of each row. */
function toCells(columns: Column[], rows: Value[][], format: typeof exactText, cell: (text: string) => string): string[][] {
  const write = (value: Value, type: string) => (value === null ? "" : cell(escapeFormula(format(value, type), type)));
  return [columns.map(({ name }) => write(name, "VARCHAR")), ...rows.map((row) => row.map((value, index) => write(value, columns[index]!.type)))];
}

export function toCsv(columns: Column[], rows: Value[][]): string {
  return toCells(columns, rows, exactText, csvCell).map((cells) => `${cells.join(",")}\r\n`).join("");
}

/** A CSV file with a byte order mark. Without it, Excel on Windows assumes an older encoding. */
export const csvFile = (content: string) => new Blob(["\ufeff", content], { type: "text/csv" });

/** Tab-separated rows for spreadsheets, with times formatted for people: spreadsheets recognise no others. */
export function toTsv(columns: Column[], rows: Value[][]): string {
  return toCells(columns, rows, formatValue, tsvCell).map((cells) => cells.join("\t")).join("\n");
}

/** One value for the clipboard. It is unchanged unless pasting it, which splits at tabs and lines, gives a formula. */
export function cellText(value: Value, type: string): string {
  const text = exactText(value, type);
  const hasFormula = text.replaceAll('"', "").split(/[\t\r\n]/).some((part) => FORMULA.test(part));
  return hasFormula ? tsvCell(escapeFormula(text, type)) : text;
}

/** Saves a file on the user's machine. */
export function download(content: Blob, name: string) {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(content);
  link.download = name;
  link.click();
  // The browser may still be reading it.
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}
