// Finds where the records of a text end, in the dialect that the gateway has detected.

import { type Dialect, type LoadOptions, optionValues } from "./load-options.ts";

const [TAB, LF, CR, SPACE, QUOTE, BACKSLASH] = [0x09, 0x0a, 0x0d, 0x20, 0x22, 0x5c];
const NAMED_CHARACTERS: Record<string, number> = { tab: TAB, space: SPACE, none: -1 };

/** Where the last complete record ends, or 0. The bytes begin with a record. */
export function lastRecordEnd(bytes: Uint8Array, { format, options }: Dialect): number {
  return format === "csv" ? lastCsvRowEnd(bytes, options) : lastObjectEnd(bytes, format === "ndjson");
}

/** Where the first `count` lines end. */
export function linesEnd(bytes: Uint8Array, count: number): number {
  let index = 0;
  for (let lines = 0; lines < count && index < bytes.length; index += 1) {
    if (endsLine(bytes, index)) lines += 1;
  }
  return index;
}

/** A carriage return as the last byte does not count, since a line feed may follow it. */
function endsLine(bytes: Uint8Array, index: number): boolean {
  return bytes[index] === LF || (bytes[index] === CR && (bytes[index + 1] ?? LF) !== LF);
}

function character(options: LoadOptions, name: string, fallback: string): number {
  const [text = fallback] = optionValues(options, name);
  return NAMED_CHARACTERS[text] ?? text.charCodeAt(0);
}

function lastCsvRowEnd(bytes: Uint8Array, options: LoadOptions): number {
  const [separator, quote] = [character(options, "separator", ","), character(options, "quote", '"')];
  const [escape, comment] = [character(options, "escape", "none"), character(options, "comment", "none")];
  const trims = optionValues(options, "trim")[0] === "true";
  // A quote has a meaning only at a cell's start, and right after a closing quote, which it then doubles.
  let state: "start" | "plain" | "quoted" | "closed" | "comment" = "start";
  let end = 0;
  for (let index = 0; index < bytes.length; index += 1) {
    const byte = bytes[index];
    if (byte === escape && escape !== quote && (state === "quoted" || quote < 0)) {
      index += 1;
    } else if (state === "quoted") {
      if (byte === quote) state = "closed";
    } else if (endsLine(bytes, index)) {
      end = index + 1;
      state = "start";
    } else if (state === "comment" || (byte === comment && index === end)) {
      state = "comment";
    } else if (byte === separator) {
      state = "start";
    } else if (byte === quote && state !== "plain") {
      state = "quoted";
    } else if (!(trims && state === "start" && byte === SPACE)) {
      state = "plain";
    }
  }
  return end;
}

/** Where the last complete object ends, or with `atLine`, the last line that is not within an object. */
function lastObjectEnd(bytes: Uint8Array, atLine: boolean): number {
  let [end, depth, inString] = [0, 0, false];
  for (let index = 0; index < bytes.length; index += 1) {
    const byte = bytes[index];
    if (inString) {
      if (byte === BACKSLASH) index += 1;
      else if (byte === QUOTE) inString = false;
    } else if (byte === QUOTE) {
      inString = true;
    } else if (byte === 0x7b || byte === 0x5b) {
      depth += 1;
    } else if (byte === 0x7d || byte === 0x5d) {
      depth -= 1;
      if (depth === 0 && !atLine) end = index + 1;
    } else if (depth === 0 && atLine && endsLine(bytes, index)) {
      end = index + 1;
    }
  }
  return end;
}
