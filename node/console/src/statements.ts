// Splits a text into statements and words.

export interface Span {
  from: number;
  to: number;
}

/**
 * Matches a comment (only the start of a block comment), quoted text of every kind, or a semicolon. Text without a
 * closing quote extends to the end.
 */
const TOKENS = /--[^\n]*|\/\*|(?<![\w$])[eE]'(?:[^'\\]|\\[^]?|'')*(?:'|$)|'(?:[^']|'')*(?:'|$)|"(?:[^"]|"")*(?:"|$)|(\$\w*\$)[\s\S]*?(?:\1|$)|;/g;

/** Where the block comment that starts at `from` ends. DuckDB's can be nested. */
function commentEnd(text: string, from: number): number {
  const marks = /\/\*|\*\//g;
  marks.lastIndex = from;
  let depth = 0;
  for (let mark = marks.exec(text); mark; mark = marks.exec(text)) {
    depth += mark[0] === "/*" ? 1 : -1;
    if (depth === 0) return marks.lastIndex;
  }
  return text.length;
}

/** The statements of a text, without semicolons and surrounding white space. Comments alone are not a statement. */
export function splitStatements(text: string): Span[] {
  const found: Span[] = [];
  let from = 0;
  let code = "";
  const end = (to: number) => {
    const inside = text.slice(from, to);
    if ((code + text.slice(codeStart, to)).trim()) {
      found.push({ from: from + inside.length - inside.trimStart().length, to: from + inside.trimEnd().length });
    }
    from = to + 1;
    code = "";
    codeStart = from;
  };
  // `code` is the current statement without its comments, up to `codeStart`.
  let codeStart = 0;
  const parts = new RegExp(TOKENS);
  for (let part = parts.exec(text); part; part = parts.exec(text)) {
    if (part[0] === ";") {
      end(part.index);
    } else if (/^(--|\/\*)/.test(part[0])) {
      code += text.slice(codeStart, part.index);
      if (part[0] === "/*") parts.lastIndex = commentEnd(text, part.index);
      codeStart = parts.lastIndex;
    }
  }
  end(text.length);
  return found;
}

/** The names of a statement's parameters, in lower case. */
export function parameterNames(text: string): Set<string> {
  const names = new Set<string>();
  const parts = new RegExp(`${TOKENS.source}|(?<![\\w$])\\$(\\w+)`, "g");
  for (let part = parts.exec(text); part; part = parts.exec(text)) {
    if (part[0] === "/*") parts.lastIndex = commentEnd(text, part.index);
    else if (part[2]) names.add(part[2].toLowerCase());
  }
  return names;
}

/** The first words and symbols of a statement, in lower case. Names lose their quotes, and a string is one quote. */
export function words(sql: string, most = Infinity): string[] {
  const found: string[] = [];
  const parts = new RegExp(`${TOKENS.source}|[\\w$\\x80-\\uffff]+|\\S`, "g");
  for (let part = parts.exec(sql); part && found.length < most; part = parts.exec(sql)) {
    const [text] = part;
    if (text === "/*") parts.lastIndex = commentEnd(sql, part.index);
    else if (text.startsWith('"')) found.push(text.slice(1, -1).replace(/\s/g, "_").toLowerCase());
    else if (!text.startsWith("--")) found.push(part[1] || text.includes("'") ? "'" : text.toLowerCase());
  }
  return found;
}

/** The part of a statement that an error refers to. `offset` counts bytes. */
export function findErrorSpan(sql: string, detail: string, offset?: number): Span | undefined {
  if (offset !== undefined) {
    const before = new TextDecoder().decode(new TextEncoder().encode(sql).subarray(0, offset));
    const from = Math.min(before.length, sql.length);
    const word = /^(?:"(?:[^"]|"")*"|'(?:[^']|'')*'|[\w$]+|\S)/.exec(sql.slice(from));
    return { from, to: from + (word?.[0].length ?? 0) };
  }
  // Without an offset, take the first quoted name of the message that occurs in the statement.
  for (const [, name] of detail.matchAll(/["'`]([^"'`]+)["'`]/g)) {
    const escaped = name!.replace(/[.*+?^${}()|[\]\\]/g, "\\$&");
    const found = new RegExp(`(?<![\\w$])${escaped}(?![\\w$])`, "i").exec(sql);
    if (found) return { from: found.index, to: found.index + name!.length };
  }
  return undefined;
}

/**
 * Whether a statement changes nothing, judging by its keywords. WITH or EXPLAIN ANALYZE may precede a change. A word right
 * after a quote, as in `kind = 'delete'`, is none.
 */
export const isQuery = (text: string) =>
  beginsWith(text, /^(select|with|from|values|table|show|describe|explain|pivot|unpivot|summarize|desc)\b/i) &&
  !(beginsWith(text, /^with\b/i) && /(?<!['"])\b(insert|update|delete)\b/i.test(text)) &&
  !(beginsWith(text, /^explain\b/i) && /\banalyze\b/i.test(text) && /(?<!['"])\b(insert|update|delete|merge|truncate|create)\b/i.test(text));

function beginsWith(text: string, words: RegExp): boolean {
  // Skip one space, bracket or comment at a time. A single expression for all takes for ever on a line of dashes.
  const skipped = /\s+|\(|--[^\n]*|\/\*[^]*?\*\//y;
  let from = 0;
  while (skipped.test(text)) from = skipped.lastIndex;
  return words.test(text.slice(from, from + 20));
}
