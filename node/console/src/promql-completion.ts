// PromQL for the editor. Prometheus' library parses it, says what may stand at the cursor, and completes the language's
// own words. Names and values are completed here, since the library neither bounds its requests nor quotes names.

import type { Completion, CompletionContext, CompletionResult } from "@codemirror/autocomplete";
import { LRLanguage, syntaxTree } from "@codemirror/language";
import type { EditorState, Extension } from "@codemirror/state";
// Not the package's index, which would add its HTTP client, cache and linter to the page.
import { analyzeCompletion, ContextKind, HybridComplete } from "@prometheus-io/codemirror-promql/dist/esm/complete/hybrid.js";
import { parser } from "@prometheus-io/lezer-promql";
import { fetchLabels, MAX_LISTED } from "./promql-api.ts";
import { escapeRegex, escapeString, formatLabelName, formatMetricName, METRIC_NAME, quote, VARIABLE_NAMES } from "./promql-text.ts";
import type { TimeRange } from "./time-range.ts";

type Node = ReturnType<typeof syntaxTree>["topNode"];

const language = LRLanguage.define({
  parser: parser.configure({ top: "PromQL" }),
  languageData: { closeBrackets: { brackets: ["(", "[", "{", "'", '"', "`"] }, commentTokens: { line: "#" } },
});
const ownWords = new HybridComplete();
/** The library also knows Prometheus' experimental words. Its snippets would make the list as wide as the page. */
const EXPERIMENTAL = /^(ts_of_\w+|sort_by_label\w*|fill\w*|(min|max)_of|limitk|limit_ratio|info|mad_over_time|double_exponential_smoothing|histogram_quantiles|start|start_timestamp|end|range|step|(range|step)\(\))$/;
const isOffered = ({ label, detail }: Completion): boolean => detail !== "snippet" && !EXPERIMENTAL.test(label);
const variables = VARIABLE_NAMES.map((name): Completion => ({ label: `$${name}`, detail: "time range" }));

export const promqlLanguage = (range: () => TimeRange): Extension => [
  language,
  language.data.of({ autocomplete: (context: CompletionContext) => complete(context, range()) }),
];

const CACHE_MILLIS = 60_000;
const cache = new Map<string, Promise<string[]>>();

/** A failure is remembered too, so that typing does not repeat it. Running the query shows what is wrong. */
function listed(label: string | undefined, selectors: string[][], range: TimeRange): Promise<string[]> {
  const texts = selectors.filter((matchers) => matchers.length > 0).map((matchers) => `{${matchers.join(",")}}`);
  const key = JSON.stringify([label, texts, range]);
  if (!cache.has(key)) {
    cache.set(key, fetchLabels(label, texts, range).catch(() => []));
    setTimeout(() => cache.delete(key), CACHE_MILLIS);
  }
  return cache.get(key)!;
}

/** If a label has too many values for one list, the gateway searches them for what was typed. */
async function valuesOf(label: string, matchers: string[], typed: string, range: TimeRange): Promise<string[]> {
  const all = await listed(label, [matchers], range);
  if (all.length < MAX_LISTED || !typed) return all;
  const pattern = `(?i).*${escapeRegex(typed)}.*`;
  return listed(label, [[...matchers, `${formatLabelName(label)}=~${quote(pattern)}`]], range);
}

const enclosing = (node: Node | null, name: string): Node | null => (!node || node.name === name ? node : enclosing(node.parent, name));

/** A selector's complete matchers, without the one at the cursor. */
function matchersOf(state: EditorState, selector: Node | null, cursor: number): string[] {
  const text = ({ from, to }: Node): string => state.sliceDoc(from, to);
  const [name, braces] = [selector?.getChild("Identifier"), selector?.getChild("LabelMatchers")];
  const parts = ["QuotedLabelName", "QuotedLabelMatcher", "UnquotedLabelMatcher"].flatMap((kind) => braces?.getChildren(kind) ?? []);
  const others = parts.filter((part) => part.lastChild?.name === "StringLiteral" && (cursor < part.from || cursor > part.to));
  if (name) return [`${METRIC_NAME}=${quote(text(name))}`, ...others.map(text)];
  // A selector needs a matcher that rejects the empty text.
  return others.length === 0 || others.some((part) => part.name === "QuotedLabelName") ? others.map(text) : [`${METRIC_NAME}!=""`, ...others.map(text)];
}

/** The selector around the cursor, or in `by (…)` and `on (…)` those of the operands. */
function selectorsAt(state: EditorState, node: Node, cursor: number): string[][] {
  const scope = enclosing(node, "VectorSelector") ?? enclosing(node, "AggregateExpr") ?? enclosing(node, "BinaryExpr");
  const found: string[][] = [];
  scope?.cursor().iterate((inner) => void (inner.name === "VectorSelector" && found.push(matchersOf(state, inner.node, cursor))));
  return found;
}

/** Completes the inside of a string: a label's value, or a name in quotes. */
async function completeString({ state, pos }: CompletionContext, node: Node, range: TimeRange): Promise<CompletionResult | null> {
  const mark = state.sliceDoc(node.from, node.from + 1);
  const isClosed = node.to - node.from > 1 && state.sliceDoc(node.to - 1, node.to) === mark;
  if ((isClosed && pos === node.to) || !(enclosing(node, "LabelMatchers") ?? enclosing(node, "GroupingLabels"))) return null;
  const isRegex = state.sliceDoc(node.prevSibling?.from ?? 0, node.prevSibling?.to ?? 0).endsWith("~");
  const before = state.sliceDoc(node.from + 1, pos);
  // In a regular expression, each alternative is completed.
  const typed = isRegex ? before.slice(before.lastIndexOf("|") + 1) : before;
  const label = analyzeCompletion(state, node, pos).find(({ kind }) => kind === ContextKind.LabelValue)?.labelName;
  const selectors = selectorsAt(state, node, pos);
  const mayBeMetric = enclosing(node, "LabelMatchers") && selectors[0]?.length === 0;
  const lists = label ? [valuesOf(label, selectors[0] ?? [], typed, range)] : [listed(undefined, selectors, range), mayBeMetric ? valuesOf(METRIC_NAME, [], typed, range) : []];
  const escape = (value: string): string => escapeString(isRegex ? escapeRegex(value) : value, mark);
  const values = (await Promise.all(lists)).flat().filter((value) => mark !== "`" || !value.includes("`"));
  return { from: pos - typed.length, to: isClosed && !isRegex ? node.to - 1 : pos, options: values.map((value) => ({ label: value, apply: escape(value) })) };
}

async function complete(context: CompletionContext, range: TimeRange): Promise<CompletionResult | null> {
  const { state, pos } = context;
  const tree = syntaxTree(state);
  const atCursor = tree.resolve(pos, -1);
  if (atCursor.name === "LineComment") return null;
  if (atCursor.name === "StringLiteral") return completeString(context, atCursor, range);
  const variable = context.matchBefore(/\$\w*/);
  if (variable) return { from: variable.from, options: variables, validFor: /^\$\w*$/ };
  // The parser ends a name at its first dot.
  const dotted = context.matchBefore(/\b[a-zA-Z_][\w:]*\.[\w:.]*/);
  const at = dotted ? dotted.from + dotted.text.indexOf(".") : pos;
  const node = tree.resolve(at, -1);
  const own = dotted ? { from: dotted.from, to: pos, options: [] } : await ownWords.promQL(context);
  if (!own) return null;
  const kinds = analyzeCompletion(state, node, at).map(({ kind }) => kind);
  const options: Completion[] = own.options.filter(isOffered);
  if (kinds.includes(ContextKind.MetricName)) {
    const names = await valuesOf(METRIC_NAME, [], state.sliceDoc(own.from, pos), range);
    options.push(...names.map((name) => ({ label: name, apply: formatMetricName(name), detail: "metric", boost: 1 })));
  }
  if (kinds.includes(ContextKind.LabelName)) {
    const names = (await listed(undefined, selectorsAt(state, node, at), range)).filter((name) => name !== METRIC_NAME);
    options.push(...names.map((name) => ({ label: name, apply: formatLabelName(name), detail: "label" })));
  }
  // The library assumes that a bracket is closed, and otherwise ends before the cursor.
  return { from: own.from, to: Math.max(own.to ?? pos, pos), options };
}
