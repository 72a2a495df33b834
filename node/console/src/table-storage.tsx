// Shows what a table's size consists of.

import type { MovedRows, TableStorage } from "./system-tables.ts";
import { formatBytes, formatQuantity } from "./values.ts";

export function StorageParts({ storage }: { storage: TableStorage }) {
  const parts = { "Rows": storage.table_bytes, "History": storage.history_bytes, "Indexes": storage.index_bytes, "All replicas": storage.all_replicas_bytes };
  return (
    <dl class="storage" aria-label="Size">
      {Object.entries(parts).map(([name, bytes]) => bytes !== null && <div key={name}><dt>{name}</dt><dd>{formatBytes(bytes)}</dd></div>)}
      {storage.moves.map((moved) => <Moved key={moved.location} moved={moved} />)}
    </dl>
  );
}

function Moved({ moved: { location, bytes, pending_rows, error } }: { moved: MovedRows }) {
  return (
    <>
      <div><dt>In {location}</dt><dd>{formatBytes(bytes)}</dd></div>
      {pending_rows > 0 && <div><dt>Yet to move</dt><dd>{formatQuantity(pending_rows, "row")}</dd></div>}
      {error && <div class="failure"><dt>Moving fails</dt><dd>{error}</dd></div>}
    </>
  );
}
