// The sidebar with the tables and their columns.

import { useState } from "preact/hooks";
import { quoteIdentifier, type Table } from "./api.ts";
import { catalog, catalogProblem, loadTableSize, refreshCatalog, tableSizes, tableStorage, totalBytes } from "./catalog.ts";
import { Icon } from "./icon.tsx";
import { queueFiles } from "./load.tsx";
import { ProblemBox } from "./problem.tsx";
import { mayLoad } from "./role.ts";
import { StorageParts } from "./table-storage.tsx";
import { formatBytes, formatCount, formatQuantity, kindOf } from "./values.ts";

interface Props {
  onInsert(text: string): void;
  onRows(table: Table): void;
  onChart(table: Table): void;
}

/** With more, schemas begin closed. */
const MAX_OPEN_TABLES = 30;

/** Empty for `main`, whose tables are at the top of the tree. */
function schemaOf({ sql_name = "" }: Table): string {
  const [, quoted, plain] = /^(?:"((?:[^"]|"")*)"|([^."]+))\./.exec(sql_name) ?? [];
  return quoted?.replaceAll('""', '"') ?? plain ?? "";
}

export function Sidebar(props: Props) {
  const [search, setSearch] = useState("");
  const tables = catalog.value;
  const wanted = search.trim().toLowerCase();
  const has = (table: Table) => [table, ...table.columns].some(({ name }) => name.toLowerCase().includes(wanted));
  const found = tables?.filter(has) ?? [];
  const schemas = [...new Set(found.map(schemaOf))].filter(Boolean).sort();
  const entries = (schema: string) => found.filter((table) => schemaOf(table) === schema).map((table) => <TableEntry key={table.id} table={table} {...props} />);
  return (
    <aside class="sidebar" aria-label="Tables">
      <header>
        <h2>Tables</h2>
        <button type="button" class="quiet" title="Refresh" aria-label="Refresh the tables" onClick={() => void refreshCatalog()}><Icon name="refresh" /></button>
        {mayLoad() && <FileButton label="Load" />}
      </header>
      {catalogProblem.value && <ProblemBox problem={catalogProblem.value} />}
      {tables && tables.length > 5 && (
        <input type="search" placeholder="Find a table or column" aria-label="Find a table or column" value={search} onInput={(event) => setSearch(event.currentTarget.value)} />
      )}
      {tables?.length === 0 ? <p class="dim none">{mayLoad() ? "None yet. Drop a file anywhere on this page to create one." : "None that you may read."}</p> : (
        <ul>
          {entries("")}
          {schemas.map((schema) => (
            <li key={schema}>
              <details class="schema" open={found.length <= MAX_OPEN_TABLES}>
                <summary><span class="name">{schema}</span></summary>
                <ul>{entries(schema)}</ul>
              </details>
            </li>
          ))}
        </ul>
      )}
    </aside>
  );
}

function TableEntry({ table, onInsert, onRows, onChart }: Props & { table: Table }) {
  const { rows, bytes } = tableSizes.value.get(table.id) ?? {};
  const [storage, total] = [tableStorage.value.get(table.id), totalBytes(table)];
  return (
    <li>
      <details onToggle={(event) => event.currentTarget.open && rows === undefined && !table.is_view && void loadTableSize(table.name)}>
        <summary>
          <Icon name="table" />
          <span class="name" title={table.comment}>{schemaOf(table) ? table.name.replace(`${schemaOf(table)}.`, "") : table.name}</span>
          {table.is_view && <span class="count">view</span>}
          {rows !== undefined && <span class="count">{formatCount(rows)}</span>}
          {total !== undefined && <span class="count size" title="One copy, with its history and indexes">{formatBytes(total)}</span>}
        </summary>
        <div class="actions">
          <button type="button" onClick={() => onRows(table)}><Icon name="table" /> Rows</button>
          <button type="button" onClick={() => onChart(table)}><Icon name="chart" /> Chart</button>
          <span class="dim" title="The partition key decides which partition holds a row; without one a request's rows stay together">
            {bytes && total === undefined ? `${formatBytes(bytes)} including replicas, ` : ""}
            {table.is_view ? "" : table.replicated ? "replicated to every worker" : `in ${formatQuantity(table.partitions, "partition")}`}
            {table.partition_key && ` by ${table.partition_key}`}
          </span>
        </div>
        {storage && total !== undefined && <StorageParts storage={storage} />}
        <ul class="fields">
          {table.columns.map((column) => (
            <li key={column.name}>
              <button type="button" title={`Write ${column.name} into the query`} onClick={() => onInsert(quoteIdentifier(column.name))}>
                <span class={`kind ${kindOf(column.type)}`} aria-hidden="true" />
                <span class="name">{column.name}</span>
                <small>{column.type.toLowerCase()}{column.nullable ? "" : " not null"}</small>
              </button>
            </li>
          ))}
        </ul>
      </details>
    </li>
  );
}

export function FileButton({ label, primary }: { label: string; primary?: boolean }) {
  return (
    <label class={`button ${primary ? "primary" : ""}`}>
      <input
        type="file"
        multiple
        onChange={(event) => {
          queueFiles(event.currentTarget.files ?? []);
          // Otherwise the same file could not be chosen again.
          event.currentTarget.value = "";
        }}
      />
      <Icon name="upload" /> {label}
    </label>
  );
}
