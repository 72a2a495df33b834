// Shows what a table's size consists of.

import type { TableStorage } from "./system-tables.ts";
import { formatBytes } from "./values.ts";

export function StorageParts({ storage }: { storage: TableStorage }) {
  const parts = { "Rows": storage.table_bytes, "History": storage.history_bytes, "Indexes": storage.index_bytes, "All replicas": storage.all_replicas_bytes };
  return (
    <dl class="storage" aria-label="Size">
      {Object.entries(parts).map(([name, bytes]) => bytes !== null && <div key={name}><dt>{name}</dt><dd>{formatBytes(bytes)}</dd></div>)}
    </dl>
  );
}
