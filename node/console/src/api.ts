// The part of the gateway's HTTP API (docs/reference/http.md) that the console uses.

import { isReadOnly, isRemoval } from "./session.ts";
import { basePath, type Vault } from "./storage.ts";
import { endLogin, type Login, storedLogin, storeLogin, token as ownToken, vault } from "./user.ts";

/** A column of a result or table, with its type in DuckDB's notation. */
export interface Column {
  name: string;
  type: string;
}

export interface TableColumn extends Column {
  nullable: boolean;
  default?: string;
}

export interface Table {
  name: string;
  /** Present outside of the schema `main`. */
  sql_name?: string;
  comment?: string;
  is_view?: boolean;
  /** Never reused for another table. Negative for a view. */
  id: number;
  version: number;
  partition_key?: string;
  /** Whether every store has all rows of the table. */
  replicated?: boolean;
  partitions: number;
  columns: TableColumn[];
  /** Absent if a partition did not answer. */
  rows?: number;
  /** On all volumes, including replicas. Absent if a store did not answer. */
  bytes?: number;
}

/** The value of a cell. 64-bit integers arrive as strings. */
export type Value = null | boolean | number | string | Value[] | { [key: string]: Value };

export interface QueryResult {
  columns: Column[];
  rows: Value[][];
  row_count: number;
  is_partial: boolean;
  missing_partitions?: number[];
  truncated?: boolean;
  /** Its warnings, which `readAnswer` takes from the headers. */
  notes?: string[];
  elapsed_ms: number;
}

/** The response to a write. */
export interface WriteResult {
  table: string;
  rows: number;
  /** Set if existing rows were changed: UPDATE or DELETE. */
  change?: string;
  duplicate: boolean;
  /** Of an upload: the rows that an earlier load wrote, and how many of them were deleted or changed since. */
  earlier?: { rows: number; missing: number };
  /** What the gateway has skipped or converted in a file. */
  notes?: string[];
  elapsed_ms: number;
}

/** The response to CREATE, DROP and ALTER. */
export interface TableChangeResult {
  done: string;
  table?: Table;
  /** The statement's notices and warnings. */
  notes?: string[];
  elapsed_ms: number;
}

export type StatementResult = QueryResult | WriteResult | TableChangeResult;

export interface Store {
  id: string;
  address: string;
  connected: boolean;
  leads: number;
  groups: number;
  draining: boolean;
  level: number;
}

export interface Replica {
  id: number;
  store: string;
  role: "leader" | "follower" | "candidate" | "learner" | "unknown";
}

export interface Partition {
  id: number;
  leader: string | null;
  replicas: Replica[];
  change?: { add: string | null; remove: string | null; cancelled: boolean };
}

export interface Cluster {
  cluster: string | null;
  stores: Store[];
  /** The meta group, with id 0. It holds the list of tables and the partition map. */
  meta: Partition;
  partitions: Partition[];
  /** Absent if the cluster is not archived. */
  archive?: { location: string; state: string; restorable_to: string | null; error: string | null };
}

/** What a store reports about itself. */
export interface StoreStats {
  id: string;
  rows_bytes: number;
  log_bytes: number;
  /** Free space and size of the volume. Both are 0 if the store does not report them. */
  free_bytes: number;
  volume_bytes: number;
  /** Number of statements that are running there. */
  queries: number;
  /** How many log entries its replicas are behind, by partition. Partitions without lag are absent. */
  lag: Record<number, number>;
}

/** An error that the gateway returned (RFC 9457), or that prevented a response. */
export class Problem extends Error {
  readonly status: number;
  readonly code: string;
  readonly hint?: string;
  readonly row?: number;
  readonly column?: string;
  /** Position in the statement, in bytes. */
  readonly offset?: number;
  /** With this key, the same request completes a write that was only partly done. */
  readonly idempotency_key?: string;
  /** The option that decides how an ambiguous file is read, and its possible values. */
  readonly option?: string;
  readonly choices?: string[];

  constructor(body: { status: number; code?: string; detail?: string; hint?: string; row?: number; column?: string; offset?: number; idempotency_key?: string; option?: string; choices?: string[] }) {
    // The message leaves the position out, since the page marks it in the statement.
    const positionPrefix = /^at byte (\d+): /.exec(body.detail ?? "");
    super(body.detail?.slice(positionPrefix?.[0].length ?? 0) || `The gateway responded with HTTP status ${body.status}.`);
    this.status = body.status;
    this.code = body.code ?? "";
    this.hint = body.hint;
    this.row = body.row;
    this.column = body.column;
    this.offset = body.offset ?? (positionPrefix ? Number(positionPrefix[1]) : undefined);
    this.idempotency_key = body.idempotency_key;
    this.option = body.option;
    this.choices = body.choices;
  }

  /** Whether the same request may succeed later. */
  get isTransient(): boolean {
    return this.code === "unreachable" || [429, 502, 503, 504].includes(this.status);
  }
}

/** Whether the user cancelled the request. */
export function isCancelled(error: unknown): boolean {
  return error instanceof DOMException && error.name === "AbortError";
}

/** Converts any thrown value into a problem to show. */
export function asProblem(error: unknown): Problem {
  if (error instanceof Problem) return error;
  if (error instanceof TypeError || (error instanceof DOMException && error.name === "TimeoutError")) {
    // fetch throws these errors if it cannot connect, if the connection breaks, and after a timeout.
    const hint = "Check that the gateway is running and that this page may reach it, then run it again: nothing is written twice.";
    return new Problem({ status: 0, code: "unreachable", detail: "The gateway is unreachable.", hint });
  }
  return new Problem({ status: 0, detail: String(error) });
}

/** One step of single sign-on. */
export async function loginStep<T>(step: object): Promise<T> {
  return (await request("v1/login", { method: "POST", body: JSON.stringify(step) }, "")).json();
}

const RENEWAL_SECONDS = 30;
let login = storedLogin();
let renewal: Promise<void> | undefined;

/** Uses a token without storing it. */
export const keepInMemory = (token: string) => void (login = { token });

async function currentToken(): Promise<string> {
  const { expires = Infinity, refresh_token } = login ?? {};
  if (refresh_token && expires - RENEWAL_SECONDS < Date.now() / 1000) {
    // An issuer ends a login whose refresh token is used twice.
    renewal ??= loginStep<Login>({ step: "refresh", refresh_token })
      .then((next) => storeLogin((login = { ...next, refresh_token: next.refresh_token ?? refresh_token })))
      .finally(() => (renewal = undefined));
    await renewal;
  }
  return login?.token ?? ownToken;
}

export async function request(path: string, init: RequestInit = {}, given?: string): Promise<Response> {
  const token = given ?? (await currentToken());
  const headers = new Headers(init.headers);
  // fetch accepts only characters that fit into a byte, so each byte of the UTF-8 text becomes one character.
  if (token) headers.set("authorization", `Bearer ${String.fromCharCode(...new TextEncoder().encode(token))}`);
  const response = await fetch(basePath + path, { ...init, headers, cache: "no-store", credentials: "same-origin" });
  if (response.ok) return response;
  const body = await response.json().catch(() => ({}));
  // Prometheus' API has its own fields for errors.
  const ofPrometheus = body?.status === "error" && { detail: body.error, code: response.status === 401 ? "unauthorized" : body.errorType };
  const problem = new Problem({ ...body, ...ofPrometheus, status: response.status });
  if (problem.code === "unauthorized" && login?.name && token === login.token) endLogin(login, problem.message);
  throw problem;
}

export async function getJson<T>(path: string, signal?: AbortSignal): Promise<T> {
  return (await request(path, { signal })).json();
}

/** The tables, then the views. */
export async function fetchTables(): Promise<Table[]> {
  const { tables, views = [] } = await getJson<{ tables: Table[]; views?: Pick<Table, "name" | "id" | "columns">[] }>("v1/tables");
  return [...tables, ...views.map((view) => ({ ...view, id: -view.id, version: 1, partitions: 0, is_view: true }))];
}

export const fetchTable = (name: string) => getJson<Table>(`v1/tables/${encodeURIComponent(name)}`);
export const fetchCluster = (signal?: AbortSignal) => getJson<Cluster>("v1/cluster", signal);

export const fetchStoreStats = async (signal?: AbortSignal) => (await getJson<{ stores: StoreStats[] }>("v1/stores", signal)).stores;

/** Maximum number of rows that the page loads. Longer results can be saved as a file. */
export const MAX_ROWS = 100_000;
/** A larger response would crash the browser tab. */
const MAX_RESULT_BYTES = 256 << 20;
/** Code of the problem that a result is too large for the page. It can still be saved as a file. */
export const RESULT_TOO_LARGE = "too_much_for_a_page";

/** Longer than the gateway's default, since the user can cancel. Earlier releases allow no more. */
export const MAX_QUERY_MILLIS = 600_000;
/** A request's timeout would override that of a SET. */
const longTimeout = (text: string) => !/\bset\s+(\w+\s+)?statement_timeout\b/i.test(text) && { timeout_ms: MAX_QUERY_MILLIS };

/** The gateway's error code for a key that was used with a different body. */
export const KEY_REUSED = "idempotency_key_reused";

const UNANSWERED = "unanswered";
/**
 * Idempotency keys of writes that got no response, by statement. The same statement with its key writes nothing twice.
 * They are stored, since users reload the page if they get no response.
 */
const unansweredWrites = new Map<string, string>(vault.read<[string, string][]>(sessionStorage, UNANSWERED));

/** Whether a key is less than an hour old. Later, the same text is a new statement, perhaps meant for newer rows. */
function isRecentKey(key: string): boolean {
  return Date.now() - Number(key.split("-")[1]) < 3_600_000;
}

const saveUnansweredWrites = () => vault.write([sessionStorage], UNANSWERED, [...unansweredWrites]);

export function inheritUnansweredWrites(from: Vault) {
  for (const [text, key] of from.take<[string, string][]>(sessionStorage, UNANSWERED) ?? []) unansweredWrites.set(text, key);
  saveUnansweredWrites();
}

/** Removes a statement's key, since its outcome is known. From now on, the same text is a new statement. */
export function forgetWrite(text: string) {
  if (unansweredWrites.delete(text)) saveUnansweredWrites();
}

/**
 * Reads the body of a response. If a query fails after its first rows, the gateway can only close the connection, and
 * fetch throws the same error as for an unreachable gateway.
 */
async function readResult<T>(text: string, response: Response, read: () => Promise<T>): Promise<T> {
  try {
    return await read();
  } catch (error) {
    if (!(error instanceof TypeError) || !isReadOnly(text)) throw error;
    const id = response.headers.get("x-request-id");
    const where = id ? `, under the request id ${id}` : "";
    const detail = "The result is incomplete: the statement failed at a later row, or a worker or the gateway crashed.";
    const hint = `If it casts text, TRY_CAST gives NULL for what does not fit. The gateway's log says why${where}.`;
    throw new Problem({ status: 0, code: "broken_off", detail, hint });
  }
}

export const JSON_HEADERS = { "content-type": "application/json", accept: "application/json" };

/** The values of a statement's `$name`s. */
export type Params = Record<string, string>;

/** Runs a statement or script. Aborting the signal also cancels it on the server if it is read-only. */
export async function runStatement(text: string, signal?: AbortSignal, params?: Params): Promise<StatementResult> {
  // Only for queries: a write would wait this long for a partition without a leader.
  const body = JSON.stringify({ sql: text, params, numbers: "string", max_rows: MAX_ROWS, ...(isReadOnly(text) && longTimeout(text)) });
  const headers: Record<string, string> = { ...JSON_HEADERS };
  const wasSentBefore = unansweredWrites.has(text);
  if (!isReadOnly(text)) {
    const previousKey = unansweredWrites.get(text);
    const key = previousKey && isRecentKey(previousKey) && !isRemoval(text) ? previousKey : `console-${Date.now()}-${Math.random().toString(36).slice(2)}`;
    unansweredWrites.set(text, key);
    saveUnansweredWrites();
    headers["idempotency-key"] = key;
  }
  const response = await request("v1/sql", { method: "POST", headers, body, signal }).catch((error: unknown) => {
    // Otherwise part of it may be written, or a proxy may have lost the response, so its key is still needed.
    if (error instanceof Problem && !error.idempotency_key && ![502, 503, 504].includes(error.status)) {
      // If a retry is refused, for example by a busy gateway, the outcome of the earlier attempt is still unknown.
      if (!wasSentBefore || error.code === KEY_REUSED) forgetWrite(text);
    }
    throw error;
  });
  const answer = await readAnswer(text, response);
  forgetWrite(text);
  return answer;
}

export async function readAnswer(text: string, response: Response): Promise<StatementResult> {
  const answer = await readResult(text, response, async () => JSON.parse(await readLimited(response)) as StatementResult);
  // fetch joins several headers of one name with commas.
  const warnings = response.headers.get("x-raftduck-warning");
  return warnings ? { ...answer, notes: [warnings] } : answer;
}

/** Reads a body as text, up to the size that a page can hold. */
export async function readLimited(response: Response, hint = "Ask for fewer columns or rows, or save the result as a file."): Promise<string> {
  const parts: Uint8Array<ArrayBuffer>[] = [];
  let bytes = 0;
  const reader = response.body!.getReader();
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    parts.push(part.value);
    bytes += part.value.length;
    if (bytes > MAX_RESULT_BYTES) {
      await reader.cancel();
      throw new Problem({ status: 0, code: RESULT_TOO_LARGE, detail: "The result has more than 256 MiB, too much for a page.", hint });
    }
  }
  return new Blob(parts).text();
}

const RESULT_MEDIA_TYPES = {
  csv: "text/csv",
  xlsx: "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet",
  parquet: "application/vnd.apache.parquet",
};

export type FileKind = keyof typeof RESULT_MEDIA_TYPES;

/** Fetches the whole result as a file. */
export async function fetchResultFile(text: string, kind: FileKind, params?: Params): Promise<Blob> {
  const headers = { "content-type": "application/json", accept: RESULT_MEDIA_TYPES[kind] };
  const body = JSON.stringify({ sql: text, params, ...longTimeout(text), ...(kind === "csv" && { spreadsheet: true }) });
  const response = await request("v1/sql", { method: "POST", headers, body });
  return readResult(text, response, () => response.blob());
}

export const sqlName = (table: Table) => table.sql_name ?? quoteIdentifier(table.name);

/** Quotes a name for SQL if necessary. */
export function quoteIdentifier(name: string): string {
  return /^[a-z_][a-z0-9_]*$/.test(name) && !RESERVED_WORDS.has(name) ? name : `"${name.replaceAll('"', '""')}"`;
}

/** DuckDB's keywords that need quotes as names: `reserved` and `type_function` in `duckdb_keywords()`. */
const RESERVED_WORDS = new Set(
  `all analyse analyze and anti any array as asc asof asymmetric at authorization binary both by case cast check collate
  collation column concurrently constraint create cross default deferrable desc describe distinct do else end except false
  fetch for foreign freeze from full glob group having ilike in initially inner intersect into is isnull join lambda lateral
  leading left like limit natural not notnull null offset on only or order outer overlaps pivot pivot_longer pivot_wider
  placing positional primary qualify references returning right select semi show similar some summarize symmetric table
  tablesample then to trailing true union unique unpack unpivot using variadic verbose when where window with`.split(/\s+/),
);

/** The rows of a query, by the names of their columns. */
export const fetchRecords = async <T>(sql: string) => toRecords<T>((await runStatement(sql)) as QueryResult);

export function toRecords<T>({ columns, rows }: QueryResult): T[] {
  return rows.map((row) => Object.fromEntries(columns.map(({ name }, index) => [name, row[index]])) as T);
}

export const quoteText = (text: string) => `'${text.replaceAll("'", "''")}'`;
