// Scripted system tables: a long query, and an UPDATE that a transaction on another gateway blocks.

export type SystemTables = Record<string, object[]>;

const ANN = { pid: 4101, gateway: "gateway-0", user_name: "ann", client_address: "10.0.3.17", application: "Metabase" };
const BOB = { pid: 7302, gateway: "gateway-1", user_name: "bob", client_address: "10.0.8.4", application: "<b>billing</b>" };
const EVE = { pid: 4177, gateway: "gateway-0", user_name: "eve", client_address: "10.0.1.90", application: "psql" };
const REPORT = `SELECT carrier, origin, dest, median(dep_delay) AS delay, count(*) AS flights FROM flights JOIN readings ON time_hour = ts
  WHERE distance > 500 GROUP BY ALL HAVING flights > 10 ORDER BY delay DESC`;
const UPDATE = "UPDATE flights SET dest = '<img src=x>' WHERE tailnum = 'N101DL'";
const FREE = { wait: null, blocked_by: [] };
const BLOCKED = { wait: "row", blocked_by: [EVE.pid] };

export function sampleActivity(): SystemTables {
  const session = { protocol: "postgres", state: "active", began_at: "2026-03-01T09:30:00.5", transaction_began_at: null };
  const lock = { schema_name: "main", table_name: "flights" };
  return {
    queries: [
      { ...ANN, ...FREE, id: "report", sql: REPORT, elapsed_ms: 4_520_000, memory_bytes: 2.4e9, progress: 0.625 },
      { ...BOB, ...BLOCKED, id: "bill/7?", sql: UPDATE, elapsed_ms: 12_300, memory_bytes: 0, progress: null },
    ],
    sessions: [
      { ...EVE, ...FREE, ...session, state: "idle in transaction", transaction_began_at: "2026-03-01T10:41:07", sql: "DELETE FROM flights WHERE carrier = 'DL'" },
      { ...ANN, ...FREE, ...session, sql: REPORT },
      { ...BOB, ...BLOCKED, ...session, protocol: "http", sql: UPDATE },
    ],
    locks: [
      { ...BOB, ...lock, kind: "row", mode: "ExclusiveLock", granted: false, waiting_since: "2026-03-01T10:45:08", blocked_by: [EVE.pid] },
      { ...EVE, ...lock, kind: "table", mode: "RowExclusiveLock", granted: true, waiting_since: null, blocked_by: [] },
    ],
    statements: [
      { user_name: "ann", sql: "SELECT * FROM flights WHERE tailnum = $1", calls: 48_211, errors: 3, total_ms: 443_541, mean_ms: 9.2, max_ms: 2140, rows: 1_204_000, rows_read: 98_000_000 },
    ],
    table_sizes: [{ table_id: 1, table_bytes: 2.4e6, history_bytes: 6e5, index_bytes: 2e5, total_bytes: 3.2e6, all_replicas_bytes: 9.6e6 }],
    moved_rows: [{ table_id: 1, location: "cold", bytes: 8.1e7, pending_rows: 1200, error: "<b>denied</b>" }],
  };
}

/** The whole table that a query names. As on a real gateway, tables of statements list that query too. */
export function readSystemTable(tables: SystemTables, sql: string) {
  const records = tables[/raftduck\.(\w+)/.exec(sql)?.[1] ?? ""];
  if (!records) return undefined;
  const first = records[0] ?? {};
  const all = "sql" in first ? [...records, { ...first, sql }] : records;
  const names = Object.keys(first);
  return { columns: names.map((name) => ({ name })), rows: all.map((record) => names.map((name): unknown => Reflect.get(record, name))) };
}
