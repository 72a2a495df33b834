// Shows a file's first rows below their columns, whose names and types the user can change.

import type { VNode } from "preact";
import { type Draft, editColumn, partitionKey, type Preview } from "./load-draft.ts";
import { formatValue, kindOf } from "./values.ts";

const COLUMN_TYPES = `VARCHAR BIGINT INTEGER DOUBLE DECIMAL(18,2) BOOLEAN DATE TIMESTAMP TIME UUID HUGEINT SMALLINT UBIGINT FLOAT`.split(" ");
/** A cell is too narrow for more. */
const SHOWN_CHARACTERS = 200;

interface Props {
  preview: Preview;
  draft: Draft;
  /** An existing table keeps its types and its partition key. */
  isNewTable: boolean;
  onChange(draft: Draft): void;
}

export function PreviewTable(props: Props): VNode {
  const { columns, rows, sourceNames } = props.preview;
  return (
    <div class="scroll">
      <table class="preview" aria-label="First rows">
        <thead>
          <tr>{sourceNames.map((name, index) => <ColumnHeader key={name} index={index} {...props} />)}</tr>
        </thead>
        <tbody>
          {rows.map((row) => (
            <tr>
              {columns.map(({ type }, index) => (
                <td class={`${kindOf(type)} ${row[index] === null ? "dim" : ""}`}>{formatValue(row[index] ?? null, type).slice(0, SHOWN_CHARACTERS)}</td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

function ColumnHeader({ index, preview, draft, isNewTable, onChange }: Props & { index: number }): VNode {
  const [column, source] = [preview.columns[index]!, preview.sourceNames[index]!];
  const { name = source, type } = draft.edits.get(source) ?? {};
  return (
    <th scope="col">
      <input
        aria-label={`Name of column ${index + 1}`}
        value={name}
        required
        spellcheck={false}
        onInput={(event) => onChange(editColumn(draft, source, { name: event.currentTarget.value }))}
      />
      <select
        aria-label={`Type of ${name}`}
        value={(isNewTable && type) || column.type}
        disabled={!isNewTable}
        onChange={(event) => onChange(editColumn(draft, source, { type: event.currentTarget.value }))}
      >
        {type && <option value="">as detected</option>}
        {[...new Set([...COLUMN_TYPES, column.type])].map((other) => <option key={other}>{other}</option>)}
      </select>
    </th>
  );
}

export function PartitionKeyField({ preview, draft, onChange }: Omit<Props, "isNewTable">): VNode {
  const key = partitionKey(draft, preview);
  return (
    <label class="field" title="Decides which partition holds a row. Best is a column with many distinct values.">
      Partition key
      <select
        value={key?.name ?? ""}
        onChange={(event) => onChange({ ...draft, key: preview.sourceNames[event.currentTarget.selectedIndex - 1] ?? null })}
      >
        <option value="">none</option>
        {preview.columns.map(({ name }) => <option key={name} value={name}>{name}</option>)}
      </select>
    </label>
  );
}
