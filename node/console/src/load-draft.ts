// What the user has chosen for a load.

import type { Column } from "./api.ts";
import type { Detection } from "./detect.ts";
import { type LoadOptions, withOption } from "./load-options.ts";

export interface Draft {
  table: string;
  /** The options that overrule the detection. */
  options: LoadOptions;
  /** Changed names and types, by the column's name in the file. */
  edits: ReadonlyMap<string, Partial<Column>>;
  /** The partition key's name in the file. It is null for none, and undefined until the user chooses. */
  key?: string | null;
}

/** A detection, and the names that its columns have in the file. */
export interface Preview extends Detection {
  sourceNames: string[];
}

export function firstDraft(file: File): Draft {
  const name = file.name.replace(/\..*$/, "").toLowerCase().replace(/[^a-z0-9_]+/g, "_").replace(/^(\d)/, "t_$1");
  return { table: name || "rows", options: [], edits: new Map() };
}

/** Options after whose change the file may have other columns. */
const LAYOUT_OPTIONS = new Set("encoding separator quote comment trim skip header_rows header sheet member json_path exclude".split(" "));

export function setOption(draft: Draft, name: string, values: string[]): Draft {
  const options = withOption(draft.options, name, ...values);
  return LAYOUT_OPTIONS.has(name) ? { table: draft.table, options, edits: new Map() } : { ...draft, options };
}

export function editColumn(draft: Draft, sourceName: string, edit: Partial<Column>): Draft {
  return { ...draft, edits: new Map(draft.edits).set(sourceName, { ...draft.edits.get(sourceName), ...edit }) };
}

/** All choices as options of the gateway. */
export function draftOptions(draft: Draft): LoadOptions {
  const options = [...draft.options];
  for (const [source, { name, type }] of draft.edits) {
    if (name && name !== source) options.push(["rename", `${source}=${name}`]);
    if (type) options.push(["types", `${name || source}=${type}`]);
  }
  return options;
}

export function toPreview(detection: Detection, { edits }: Draft): Preview {
  const renamed = new Map([...edits].map(([source, { name }]) => [name, source]));
  return { ...detection, sourceNames: detection.columns.map(({ name }) => renamed.get(name) ?? name) };
}

/** A name that the user's edits give to two columns. */
export function duplicateName({ edits }: Draft, sourceNames: string[]): string | undefined {
  const names = sourceNames.map((source) => edits.get(source)?.name || source);
  const occursTwice = (name: string): boolean => names.filter((other) => other.toLowerCase() === name.toLowerCase()).length > 1;
  return [...edits.values()].find(({ name }) => name && occursTwice(name))?.name;
}

/** Types for which a partition key is suggested. BOOLEAN is possible too, but would fill only two partitions. */
const PARTITION_KEY_TYPES = /^(VARCHAR|DATE|TIMESTAMP|UUID|HUGEINT|U?(TINYINT|SMALLINT|INTEGER|BIGINT))$/;

/** The user's choice, or else the first column without repeated values, which is likely to spread the rows evenly. */
export function partitionKey({ key }: Draft, { columns, rows, sourceNames }: Preview): Column | undefined {
  if (key !== undefined) return columns.find((_, index) => sourceNames[index] === key);
  const isUnique = (index: number): boolean => rows.length > 0 && new Set(rows.map((row) => row[index])).size === rows.length;
  return columns.find(({ type }, index) => PARTITION_KEY_TYPES.test(type) && isUnique(index));
}
