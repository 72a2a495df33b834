// Completes columns without their table's name, and DuckDB's functions. CodeMirror completes keywords and tables.

import type { Completion, CompletionSource } from "@codemirror/autocomplete";
import { quoteIdentifier, type Table } from "./api.ts";

const FUNCTIONS = `abs any_value approx_count_distinct arg_max arg_min array_agg avg ceil coalesce concat contains corr
  count date_diff date_part date_trunc dense_rank epoch exp extract first first_value floor greatest histogram ifnull
  json_extract lag last last_value lead least left length list ln log lower lpad ltrim max median min mode now nullif
  ntile percent_rank quantile_cont quantile_disc rank regexp_extract regexp_matches regexp_replace repeat replace right
  round row_number rpad rtrim sign split_part sqrt starts_with stddev strftime string_agg strptime substring sum
  time_bucket trim typeof unnest upper var_pop variance year month day hour minute`;

const functions: Completion[] = FUNCTIONS.trim()
  .split(/\s+/)
  .map((label) => ({ label, type: "function", apply: `${label}(`, detail: "function", boost: -1 }));

const parameters: Completion[] = ["from", "to", "bucket"].map((label) => ({ label, type: "variable", detail: "time range", boost: 2 }));

/** Maximum number of suggested columns. It matters while the statement names no table yet. */
const MAX_COLUMNS = 500;

export function columnsAndFunctions(tables: Table[]): CompletionSource {
  return (context) => {
    const word = context.matchBefore(/[\w"]+/);
    const from = word?.from ?? context.pos;
    if (word && context.state.sliceDoc(from - 1, from) === "$") return { from, options: parameters, validFor: /^\w*$/ };
    if (!word && !context.explicit) return null;
    // After a dot, CodeMirror suggests the columns of that table. A number is not the start of a name.
    if (context.state.sliceDoc(from - 1, from) === "." || /^\d/.test(word?.text ?? "")) return null;
    const words = new Set(context.state.doc.toString().toLowerCase().match(/[\w]+/g));
    const named = tables.filter((table) => words.has(table.name.toLowerCase()));
    const columns = new Map<string, Completion>();
    for (const table of named.length > 0 ? named : tables) {
      for (const { name, type } of table.columns) {
        if (columns.size < MAX_COLUMNS) columns.set(name, { label: name, apply: quoteIdentifier(name), type: "property", detail: type, boost: 1 });
      }
    }
    return { from, options: [...columns.values(), ...functions], validFor: /^[\w"]*$/ };
  };
}
