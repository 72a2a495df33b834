// Reads the system tables about running work and the sizes of tables.

import { getJson, type Problem, type QueryResult, readAnswer, request, toRecords } from "./api.ts";

/** Who runs a session or statement. */
export interface Client {
  pid: number;
  gateway: string | null;
  user_name: string | null;
  client_address: string | null;
  application: string | null;
}

export interface Waiting {
  wait: string | null;
  blocked_by: number[] | null;
}

/** A gateway of an earlier release knows nothing about clients, waits, memory or progress. */
export interface RunningStatement extends Partial<Client>, Partial<Waiting> {
  gateway: string;
  id: string;
  sql: string;
  elapsed_ms: number;
  memory_bytes?: number | null;
  progress?: number | null;
}

export interface Session extends Client, Waiting {
  /** These two are null for a transaction without a session. */
  protocol: string | null;
  state: string | null;
  began_at: string | null;
  transaction_began_at: string | null;
  sql: string | null;
}

export interface Lock extends Pick<Client, "pid" | "user_name">, Pick<Waiting, "blocked_by"> {
  kind: string;
  schema_name: string | null;
  table_name: string | null;
  mode: string;
  granted: boolean;
  waiting_since: string | null;
  advisory_key: string | null;
}

export interface StatementTotals extends Record<"calls" | "errors" | "total_ms" | "mean_ms" | "max_ms" | "rows" | "rows_read", number> {
  user_name: string | null;
  sql: string;
}

/** Of one copy, except for `all_replicas_bytes`. Null if a store did not answer, or the user may not read all rows. */
export interface TableStorage extends Record<`${"table" | "history" | "index" | "total" | "all_replicas"}_bytes`, number | null> {
  table_id: number;
  /** One for each location that it moves rows to. */
  moves: MovedRows[];
}

export interface MovedRows extends Record<"table_id" | "bytes" | "pending_rows", number> {
  location: string;
  error: string | null;
}

/** They have no constants, so each is its own shape. */
const QUERIES = {
  running: "FROM raftduck.queries ORDER BY began",
  sessions: "FROM raftduck.sessions ORDER BY transaction_began_at NULLS LAST, began_at",
  locks: "FROM raftduck.locks ORDER BY granted, waiting_since, pid",
  totals: "FROM raftduck.statements ORDER BY total_ms DESC",
  storage: "FROM raftduck.table_sizes ORDER BY total_bytes DESC",
  moves: "FROM raftduck.moved_rows ORDER BY location",
};

/** By the whole text. If a comment marked them, anybody could hide a statement from the admin with it. */
const isOwn = ({ sql }: { sql: string | null }) => sql !== null && Object.values(QUERIES).includes(sql);

/** An HTTP request has a session before it has a statement, and a poll may see the others of this page in that state. */
const isOwnRequest = ({ sql, state, application }: Session) => sql === null && state === "idle" && application === navigator.userAgent;

/** Maximum length of a list. */
export const MAX_LISTED = 500;
const MAX_TOTALS = 20;
/** How many more rows are read, to make up for those of consoles. */
const MAX_OWN = 200;
const MAX_TABLES = 10_000;
/** After this, an error replaces a list that is no longer current. */
const TIMEOUT_MILLIS = 10_000;

export interface Listed<T> {
  rows: T[];
  /** About the gateways and workers whose rows are missing. */
  notes: string[];
}

/** Leaves out the rows that `isHidden` accepts. */
async function read<T>(sql: string, maxRows: number, isHidden?: (row: T) => boolean): Promise<Listed<T>> {
  const options = new URLSearchParams({ sql, format: "json", max_rows: String(maxRows + (isHidden ? MAX_OWN : 0)) });
  const response = await request(`v1/sql?${options}`, { signal: AbortSignal.timeout(TIMEOUT_MILLIS) });
  const result = (await readAnswer(sql, response)) as QueryResult;
  return { rows: toRecords<T>(result).filter((row) => !isHidden?.(row)).slice(0, maxRows), notes: result.notes ?? [] };
}

export const fetchRunning = () => read<RunningStatement>(QUERIES.running, MAX_LISTED, isOwn);
export const fetchSessions = () => read<Session>(QUERIES.sessions, MAX_LISTED, (session) => isOwn(session) || isOwnRequest(session));
export const fetchLocks = () => read<Lock>(QUERIES.locks, MAX_LISTED);
export const fetchTotals = () => read<StatementTotals>(QUERIES.totals, MAX_TOTALS, isOwn);

export async function fetchStorage(): Promise<TableStorage[]> {
  // Unlike the sizes, these need every partition's leader.
  const moved = read<MovedRows>(QUERIES.moves, MAX_TABLES).catch(() => undefined);
  const [sizes, moves] = await Promise.all([read<Omit<TableStorage, "moves">>(QUERIES.storage, MAX_TABLES), moved]);
  return sizes.rows.map((size) => ({ ...size, moves: moves?.rows.filter((move) => move.table_id === size.table_id) ?? [] }));
}

/** The rows of `raftduck.queries` without a statement, which would show in the gateway's rates. */
export async function fetchOverview(): Promise<{ running: RunningStatement[]; notes: string[] }> {
  const { queries, notes = [] } = await getJson<{ queries: RunningStatement[]; notes?: string[] }>("v1/queries?all=true", AbortSignal.timeout(TIMEOUT_MILLIS));
  return { running: queries.filter((query) => !isOwn(query)), notes };
}

/** In system tables, the ids of views begin here. */
const FIRST_VIEW_ID = 2 ** 32;

/** The id of the table or materialized view in the catalog's list. */
export const listedId = ({ table_id }: TableStorage) => (table_id >= FIRST_VIEW_ID ? FIRST_VIEW_ID - table_id : table_id);

/** Whether the gateway's release lacks the table that was read. */
export const isMissingTable = (problem?: Problem) => problem?.code === "not_supported";
