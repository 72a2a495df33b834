// Shows the dialect that the gateway has detected, and lets the user overrule each option.

import type { VNode } from "preact";
import { type Dialect, type LoadOptions, optionValues } from "./load-options.ts";

interface Field {
  name: string;
  label: string;
  /** The formats that have this option. By default, all do. */
  formats?: Dialect["format"][];
  /** Usual values, separated by spaces. */
  suggestions?: string;
  /** Takes several values, which the user separates with commas. */
  isList?: boolean;
  /** Shown without opening "More options". */
  isCommon?: boolean;
}

const CSV: Field["formats"] = ["csv"];
const CELLS: Field["formats"] = ["csv", "xlsx"];
const UNTYPED: Field["formats"] = ["csv", "xlsx", "json", "ndjson"];

const FIELDS: Field[] = [
  { name: "sheet", label: "Sheet", formats: ["xlsx"], isCommon: true },
  { name: "json_path", label: "JSON path", formats: ["json", "ndjson"], isCommon: true },
  { name: "encoding", label: "Encoding", formats: ["csv", "json", "ndjson"], suggestions: "utf-8 windows-1252 windows-1250 windows-1251 utf-16le shift_jis gbk", isCommon: true },
  { name: "separator", label: "Separator", formats: CSV, suggestions: ", ; tab | space", isCommon: true },
  { name: "quote", label: "Quote", formats: CSV, suggestions: `" ' none`, isCommon: true },
  { name: "skip", label: "Lines to skip", formats: CELLS, isCommon: true },
  { name: "header_rows", label: "Header rows", formats: CELLS, suggestions: "0 1 2", isCommon: true },
  { name: "decimal", label: "Decimal mark", formats: CELLS, suggestions: ". , both", isCommon: true },
  { name: "date_format", label: "Date format", formats: UNTYPED, suggestions: "dmy mdy ymd %d.%m.%Y", isCommon: true },
  { name: "time_format", label: "Time format", formats: UNTYPED },
  { name: "timestamp_format", label: "Timestamp format", formats: UNTYPED },
  { name: "epoch", label: "Epoch unit", formats: UNTYPED, suggestions: "s ms us ns excel" },
  { name: "time_zone", label: "Time zone", formats: UNTYPED, suggestions: Intl.DateTimeFormat().resolvedOptions().timeZone },
  { name: "null", label: "NULL texts", formats: UNTYPED, isList: true },
  { name: "missing", label: "NULL except in text", formats: UNTYPED, isList: true },
  { name: "escape", label: "Escape", formats: CSV, suggestions: "\\ none" },
  { name: "comment", label: "Comment prefix", formats: CSV, suggestions: "# none" },
  { name: "skip_footer", label: "Footer lines", formats: CELLS },
  { name: "trim", label: "Trim spaces", formats: CSV, suggestions: "true false" },
  { name: "ragged", label: "Allow short rows", formats: CSV, suggestions: "true false" },
  { name: "skip_empty", label: "Skip empty rows", formats: CELLS, suggestions: "true false" },
  { name: "header", label: "Names, if no header", formats: CELLS },
  { name: "exclude", label: "Excluded columns", isList: true },
  { name: "ignore_unknown", label: "Ignore unknown columns", suggestions: "true false" },
  { name: "member", label: "Files in an archive" },
];

export const optionLabel = (name: string): string => FIELDS.find((field) => field.name === name)?.label ?? name;

interface Props {
  /** Empty until a detection has succeeded. */
  dialects: Dialect[];
  given: LoadOptions;
  onChange(name: string, values: string[]): void;
}

export function DialectFields(props: Props): VNode {
  const { dialects, given } = props;
  const applies = ({ name, formats }: Field): boolean =>
    !formats || dialects.length === 0 || dialects.some(({ format }) => formats.includes(format)) || optionValues(given, name).length > 0;
  const inputs = (fields: Field[]): VNode => (
    <div class="options">{fields.filter(applies).map((field) => <OptionInput key={field.name} field={field} {...props} />)}</div>
  );
  const others = FIELDS.filter((field) => !field.isCommon);
  const inEffect = others.flatMap(({ name, label }) => {
    const value = detectedValue(dialects, name);
    return ["", "none", "false", "0"].includes(value) ? [] : [`${label}: ${value}`];
  });
  return (
    <div class="dialect" role="group" aria-label="Dialect">
      {inputs(FIELDS.filter((field) => field.isCommon))}
      <details>
        <summary>More options <span class="dim">{inEffect.join(" · ")}</span></summary>
        {inputs(others)}
      </details>
    </div>
  );
}

/** The members of an archive may differ. */
function detectedValue(dialects: Dialect[], name: string): string {
  return [...new Set(dialects.map(({ options }) => optionValues(options, name).join(",")))].filter(Boolean).join(" or ");
}

/** An empty field leaves the option to the gateway, and shows what it has detected. */
function OptionInput({ field, dialects, given, onChange }: Props & { field: Field }): VNode {
  const { name, label, isList } = field;
  const suggestions = name === "sheet" ? dialects.flatMap(({ sheets }) => sheets ?? []) : field.suggestions?.split(" ");
  const change = (text: string): void => onChange(name, text === "" ? [] : isList ? text.split(",") : [text]);
  return (
    <div>
      <label title={`The option ${name}${isList ? ", with commas between values" : ""}`}>
        {label}
        <input
          value={optionValues(given, name).join(",")}
          placeholder={detectedValue(dialects, name) || "auto"}
          list={`load-${name}`}
          spellcheck={false}
          autocomplete="off"
          onInput={(event) => change(event.currentTarget.value)}
        />
      </label>
      <datalist id={`load-${name}`}>{suggestions?.map((value) => <option key={value} value={value} />)}</datalist>
    </div>
  );
}
