// Shown instead of a result until a statement has run: suggests how to start.

import { useMemo } from "preact/hooks";
import type { Table } from "./api.ts";
import { catalog, MAX_AUTO_COUNTED, tableSizes, totalBytes } from "./catalog.ts";
import { Icon } from "./icon.tsx";
import { MODIFIER_KEY } from "./shortcuts.tsx";
import { queueFiles } from "./load.tsx";
import { sampleFile } from "./sample.ts";
import { mayLoad } from "./role.ts";
import { FileButton } from "./sidebar.tsx";
import { formatBytes, formatQuantity } from "./values.ts";

/** Maximum number of suggested tables. */
const MAX_SUGGESTIONS = 6;

interface Props {
  onRows(table: Table): void;
  onChart(table: Table): void;
}

export function StartScreen(props: Props) {
  const tables = catalog.value;
  if (!tables) return <div class="results" />;
  return (
    <section class="results start" aria-label="Begin">
      {tables.length > 0 ? <Suggestions tables={tables} {...props} /> : mayLoad() ? <FirstUse /> : <NothingToRead />}
    </section>
  );
}

function FirstUse() {
  return (
    <div class="first-use">
      <Icon name="upload" />
      <h2>Drop a file here to create the first table</h2>
      <p>CSV, Excel, JSON, Parquet or Arrow, also in an archive. You see the columns and their types before anything is stored.</p>
      <div>
        <FileButton label="Choose a file" primary />
        <button type="button" onClick={() => queueFiles([sampleFile()])}>Try sample data</button>
      </div>
    </div>
  );
}

function NothingToRead() {
  return (
    <div class="first-use">
      <Icon name="table" />
      <h2>There is no table that you may read yet</h2>
      <p>Ask an admin to load one, or to grant you <code>SELECT</code> on one. A query without tables works already: try <code>SELECT 42</code>.</p>
    </div>
  );
}

function Suggestions({ tables, onRows, onChart }: Props & { tables: Table[] }) {
  const rows = (table: Table) => tableSizes.value.get(table.id)?.rows;
  // Sort by size only once all tables are counted. Otherwise each count could move tables under the pointer.
  const counted = tables.slice(0, MAX_AUTO_COUNTED).every((table) => table.is_view || rows(table) !== undefined);
  const largest = useMemo(
    () => (counted ? [...tables].sort((one, other) => (rows(other) ?? 0) - (rows(one) ?? 0)) : tables).slice(0, MAX_SUGGESTIONS),
    [tables, counted],
  );
  return (
    <>
      <p>
        Write a statement and run it<span class="wide"> with <kbd>{MODIFIER_KEY} Enter</kbd></span>, or begin with a table:
      </p>
      <ul>
        {largest.map((table) => (
          <li key={table.id}>
            <h2>{table.name}</h2>
            <small>
              {rows(table) !== undefined && `${formatQuantity(rows(table)!, "row")}, `}
              {formatQuantity(table.columns.length, "column")}
              {totalBytes(table) !== undefined && `, ${formatBytes(totalBytes(table)!)}`}
            </small>
            <div>
              <button type="button" onClick={() => onChart(table)}><Icon name="chart" /> Chart</button>
              <button type="button" onClick={() => onRows(table)}><Icon name="table" /> Rows</button>
            </div>
          </li>
        ))}
      </ul>
    </>
  );
}
