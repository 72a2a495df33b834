// A tab's session. The gateway keeps nothing between requests, so settings are sent again before each statement, and
// the statements that share a transaction or temporary objects go in one request.

import { isQuery, type Span, splitStatements, words } from "./statements.ts";

type Kind = "setting" | "begin" | "commit" | "rollback" | "within" | "temporary" | "query" | "write";

interface Statement extends Span {
  sql: string;
  /** Its first words, as `words` gives them. */
  head: string;
  /** `within` needs a transaction. `temporary` changes only a temporary object. */
  kind: Kind;
  /** The name of the temporary object that it creates. */
  creates?: string;
}

const SESSION_KINDS: [RegExp, Kind][] = [
  [/^(savepoint|release|(rollback|abort)( work| transaction)? to|set( session)? transaction|set local)\b/, "within"],
  [/^(set|reset|use|discard)\b/, "setting"],
  [/^(begin|start)\b/, "begin"],
  [/^(commit|end)\b/, "commit"],
  [/^(rollback|abort)\b/, "rollback"],
];

const NAME = String.raw`(?:if (?:not )?exists )?(?<schema>(?:[^ ]+ \. )*)(?<name>[^ ]+)`;
const CREATION = new RegExp(String.raw`^create (?:or replace )?(?<temp>(?:local )?temp(?:orary)? )?(?:table|view|macro|function|sequence|type) ${NAME}`);
const CHANGE = new RegExp(String.raw`^(?:insert (?:or \w+ )?into|update|delete from|merge into|truncate(?: table)?|(?:alter|drop) \w+) ${NAME}(?![^ ]| [,.])`);
const isTemporarySchema = (schema: string) => /^(pg_)?temp \. /.test(schema);

function parse(text: string): Statement[] {
  const temporary = new Set<string>();
  return splitStatements(text).map((span): Statement => {
    const sql = text.slice(span.from, span.to);
    const head = words(sql, 16).join(" ");
    const common = { ...span, sql, head };
    const kind = isQuery(sql) ? "query" : SESSION_KINDS.find(([pattern]) => pattern.test(head))?.[1];
    if (kind) return { ...common, kind };
    const created = CREATION.exec(head)?.groups;
    if (created && (created.temp || isTemporarySchema(created.schema!))) {
      temporary.add(created.name!);
      return { ...common, kind: "temporary", creates: created.name };
    }
    const changed = CHANGE.exec(head)?.groups;
    const isTemporary = changed && (changed.schema ? isTemporarySchema(changed.schema) : temporary.has(changed.name!));
    // After these, the name may mean a permanent object.
    if (isTemporary && /^drop |^alter .* rename to /.test(head)) temporary.delete(changed.name!);
    return { ...common, kind: isTemporary ? "temporary" : "write" };
  });
}

/** Whether a statement or script changes nothing that outlasts its request. */
export const isReadOnly = (text: string) => parse(text).every(({ kind }) => kind !== "write");

/** Whether it only removes something. Repeating it is safe, and necessary if new rows have come since. */
export function isRemoval(text: string): boolean {
  const writes = parse(text).filter(({ kind }) => kind === "write");
  return writes.length > 0 && writes.every(({ head }) => /^(delete|truncate|drop)\b/.test(head));
}

/** Whether it is one query, as a dashboard's panel needs. */
export const isOneQuery = (text: string) => parse(text).map(({ kind }) => kind).join() === "query";

/** The statement that last set each setting, by its name. */
export type Settings = Record<string, string>;

function withSetting(settings: Settings, { sql, head }: Statement): Settings {
  if (/^(reset|discard) all\b/.test(head)) return {};
  const written = /^use\b/.test(head) ? "schema" : /^\w+ (?:session )?(time zone|[^ ]+(?: \. [^ ]+)?)/.exec(head)?.[1] ?? "";
  const name = written === "schema" ? "search_path" : written.replaceAll(" ", "");
  const others = Object.entries(settings).filter(([other]) => other !== name);
  return Object.fromEntries(head.startsWith("reset ") ? others : [...others, [name, sql]]);
}

/** The settings after these statements have succeeded. */
function settingsAfter(settings: Settings, statements: Statement[]): Settings {
  // The settings at BEGIN, which has no name, and at each savepoint.
  let marks: { name?: string; settings: Settings }[] = [];
  for (const statement of statements) {
    const { kind, head } = statement;
    const name = head.split(" ").at(-1);
    const found = marks.findLastIndex((mark) => mark.name === name);
    if (kind === "setting") settings = withSetting(settings, statement);
    else if (kind === "begin") marks.push({ settings });
    else if (kind === "commit") marks = [];
    else if (kind === "rollback") [settings, marks] = [marks[0]?.settings ?? settings, []];
    else if (head.startsWith("savepoint ")) marks.push({ name, settings });
    else if (kind === "within" && found >= 0 && !head.startsWith("set ")) {
      if (head.startsWith("release ")) marks = marks.slice(0, found);
      else [settings, marks] = [marks[found]!.settings, marks.slice(0, found + 1)];
    }
  }
  return settings;
}

/** The statements of one request. */
export interface Step extends Span {
  statements: Statement[];
  /** A temporary object that it names, but that is created further up. The name would mean something else, or nothing. */
  missing?: string;
}

/** Splits statements into requests: a transaction is one, and so is everything from the first temporary object on. */
function group(statements: Statement[], joinsTemporary: boolean): Statement[][] {
  const groups: Statement[][] = [];
  let [isOpen, hasTemporary] = [false, false];
  for (const statement of statements) {
    if (isOpen || hasTemporary) groups.at(-1)!.push(statement);
    else groups.push([statement]);
    isOpen = statement.kind === "begin" || (isOpen && statement.kind !== "commit" && statement.kind !== "rollback");
    hasTemporary ||= joinsTemporary && statement.creates !== undefined;
  }
  return groups;
}

/** The first statement of `above` that creates a temporary object which `statements` use. */
function neededCreation(above: Statement[], statements: Statement[]): Statement | undefined {
  const existing = new Map<string, Statement>();
  for (const statement of above) {
    if (statement.creates) existing.set(statement.creates, statement);
    else if (statement.kind === "temporary" && statement.head.startsWith("drop ")) existing.delete(CHANGE.exec(statement.head)!.groups!.name!);
  }
  for (const { sql, creates } of statements) {
    if (creates) existing.delete(creates);
    if (existing.size === 0) break;
    const used = new Set(words(sql));
    const found = [...existing].find(([name]) => used.has(name));
    if (found) return found[1];
  }
  return undefined;
}

/** Adds the statements from the creation of the temporary objects that these use, unless one of those writes. */
function toStep(all: Statement[], statements: Statement[]): Step {
  for (;;) {
    const { from } = statements[0]!;
    const above = all.filter(({ to }) => to <= from);
    const needed = neededCreation(above, statements);
    const added = needed && group(above, false).filter((group) => group.at(-1)!.to > needed.from).flat();
    if (!added || added.some(({ kind }) => kind === "write")) return { from, to: statements.at(-1)!.to, statements, missing: needed?.creates };
    statements = [...added, ...statements];
  }
}

/** The requests for the selected statements, or else for the statement or transaction at the cursor or before it. */
export function planSteps(text: string, selection: Span): Step[] {
  const all = parse(text);
  const selected = text.slice(selection.from, selection.to);
  if (!selected.trim()) {
    const groups = group(all, false);
    const found = groups.findLast(([first]) => first!.from <= selection.from) ?? groups[0];
    return found ? [toStep(all, found)] : [];
  }
  const shifted = parse(selected).map((part) => ({ ...part, from: part.from + selection.from, to: part.to + selection.from }));
  // Everything after a step with a temporary object shares its request.
  const groups = group(shifted, true);
  const first = groups.findIndex((statements) => neededCreation(all.filter(({ to }) => to <= selection.from), statements));
  return (first < 0 ? groups : [...groups.slice(0, first), groups.slice(first).flat()]).map((statements) => toStep(all, statements));
}

/** What is sent for a step. */
export interface Script {
  /** The settings, which the step's text follows. */
  prelude: string;
  /** Whether the step only changes settings. The gateway refuses such a request. */
  isOnlySettings: boolean;
  /** The tab's settings once the step has succeeded. */
  settings: Settings;
  notes: string[];
}

/** A step runs with the settings that were run in its tab, and with those that are written above it. */
export function toScript(text: string, { from, statements }: Step, settings: Settings): Script {
  const kinds = statements.map(({ kind }) => kind);
  const isOnlySettings = kinds.every((kind) => kind === "setting");
  // The gateway explains why a COMMIT alone has no effect, but only if it is alone. And a wrong setting further up
  // must not keep a RESET from running.
  const isAlone = kinds.length === 1 && ["setting", "commit", "rollback", "within"].includes(kinds[0]!);
  const current = isAlone ? {} : settingsAfter(settings, parse(text).filter(({ to }) => to <= from));
  const notes = [
    kinds.slice(0, -1).includes("query") && "These statements ran as one script, which returns only the result of the last.",
    kinds.at(-1) === "temporary" && "Temporary objects end with their run. Run this together with the statements that use it.",
  ];
  return {
    // A statement may end with a comment.
    prelude: Object.values(current).map((sql) => `${sql}${sql.includes("--") ? "\n" : ""};\n`).join(""),
    isOnlySettings,
    settings: settingsAfter(settings, statements),
    notes: notes.filter((note) => note !== false),
  };
}
