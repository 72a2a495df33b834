// Shows what runs on all gateways, who waits for whom and what costs most. Cancels statements, and ends sessions.

import { request } from "./api.ts";
import { POLL_MILLIS } from "./cluster-state.ts";
import { Listing, toSeconds, useChange } from "./listing.tsx";
import { hasRole } from "./role.ts";
import { type Client, fetchLocks, fetchOverview, fetchRunning, fetchSessions, fetchTotals, isMissingTable, type Listed, type Lock, MAX_LISTED, type RunningStatement, type Session, type StatementTotals, type Waiting } from "./system-tables.ts";
import { type Fetched, usePolled } from "./use-fetched.ts";
import { formatBytes, formatCount, formatMillis, formatQuantity } from "./values.ts";

/** Totals change slowly, and are the most to read. */
const TOTALS_POLL_MILLIS = 10_000;

const WAITS: Record<string, string> = { lock: "a lock", row: "a row lock", advisory: "an advisory lock", slot: "a query slot", memory: "memory" };

function useListed<T>(fetch: () => Promise<Listed<T>>, millis: number) {
  const { value, ...rest } = usePolled(fetch, millis);
  return { ...rest, value: value?.rows, notes: value?.notes ?? [] };
}

export function ActivityPage() {
  const running = useListed(fetchRunning, POLL_MILLIS);
  const sessions = useListed(fetchSessions, POLL_MILLIS);
  const locks = useListed(fetchLocks, POLL_MILLIS);
  const totals = useListed(fetchTotals, TOTALS_POLL_MILLIS);
  const [refusal, change] = useChange(() => [running, sessions, locks].forEach((list) => list.retry()));
  const cancel = ({ id }: RunningStatement) => change(request(`v1/queries/${encodeURIComponent(id)}`, { method: "DELETE" }));
  const end = ({ pid, user_name }: Session) => {
    const question = `End session ${pid}${user_name ? ` of ${user_name}` : ""}? Its connection is closed, and its open transaction is rolled back.`;
    if (confirm(question)) change(request(`v1/sessions/${pid}`, { method: "DELETE" }));
  };
  const known = sessions.value ?? [];
  return (
    <main class="cluster activity">
      <h1 class="sr">Activity</h1>
      {refusal}
      {!hasRole("admin") && <p class="dim">You see your own activity. An admin sees everybody's.</p>}
      {[running, sessions, locks].some(({ value }) => value?.length === MAX_LISTED) && (
        <p class="note">Each list ends after {MAX_LISTED} rows. Query <code>raftduck.queries</code>, <code>raftduck.sessions</code> or <code>raftduck.locks</code> for all.</p>
      )}
      <MissingGateways notes={[...new Set([running, sessions, locks, totals].flatMap(({ notes }) => notes))]} />
      <RunningStatements fetched={running} sessions={known} onCancel={cancel} />
      {[sessions, locks, totals].some(({ problem }) => isMissingTable(problem)) ? (
        <p class="note">This gateway runs an earlier release. Upgrade it to see users, waits, sessions, locks and the costliest statements.</p>
      ) : (
        <>
          <Sessions fetched={sessions} onEnd={end} />
          <Locks fetched={locks} sessions={known} />
          <CostliestStatements fetched={totals} />
        </>
      )}
    </main>
  );
}

/** One line for the overview. It has nothing to say if the statements cannot be read. */
export function ActivitySummary() {
  const { running, notes } = usePolled(fetchOverview, POLL_MILLIS).value ?? {};
  if (!running) return null;
  const waiting = running.filter(({ wait }) => wait).length;
  return (
    <>
      <p>
        <a href="#activity">{formatQuantity(running.length, "statement")}{!hasRole("admin") && " of yours"} running</a>
        {waiting > 0 && <> <span class="badge">{formatCount(waiting)} waiting</span></>}
      </p>
      <MissingGateways notes={notes} />
    </>
  );
}

function MissingGateways({ notes = [] }: { notes?: string[] }) {
  return notes.length > 0 ? <p class="note">Some activity is missing: {notes.join("; ")}</p> : null;
}

function RunningStatements({ fetched, sessions, onCancel }: { fetched: Fetched<RunningStatement[]>; sessions: Session[]; onCancel(statement: RunningStatement): void }) {
  return (
    <Listing
      title="Running statements"
      fetched={fetched}
      empty="Nothing is running. A statement of any client is listed here while it runs."
      rowKey={(it) => `${it.gateway} ${it.pid} ${it.id}`}
      columns={{
        "Action": (it) => <button type="button" onClick={() => onCancel(it)}>Cancel</button>,
        "Statement": (it) => <Sql text={it.sql} />,
        "Session": (it) => <SessionName {...it} />,
        "Client": (it) => <ClientName {...it} />,
        "Time": (it) => formatMillis(it.elapsed_ms),
        "Memory": (it) => (it.memory_bytes ? formatBytes(it.memory_bytes) : null),
        "Progress": (it) => typeof it.progress === "number" && <><progress value={it.progress} aria-label="Progress" /> {Math.floor(it.progress * 100)} %</>,
        "Waits for": (it) => it.wait && <><span class="badge">{WAITS[it.wait] ?? it.wait}</span><Blockers pids={it.blocked_by} sessions={sessions} /></>,
      }}
    />
  );
}

function Sessions({ fetched, onEnd }: { fetched: Fetched<Session[]>; onEnd(session: Session): void }) {
  const blocked = ({ pid }: Session) => fetched.value?.filter(({ blocked_by }) => blocked_by?.includes(pid)).length ?? 0;
  return (
    <Listing
      title="Sessions"
      fetched={fetched}
      empty="No client is connected. PostgreSQL's clients are listed while they are connected, and HTTP requests while they run."
      rowKey={(it) => it.pid}
      columns={{
        "Action": (it) => <button type="button" onClick={() => onEnd(it)}>End</button>,
        "Last statement": (it) => it.sql && <Sql text={it.sql} />,
        "Session": (it) => <SessionName {...it} />,
        "Client": (it) => <ClientName {...it} />,
        "Protocol": (it) => it.protocol,
        "State": (it) => <>{it.state ?? "transaction without a session"}{blocked(it) > 0 && <div><span class="badge bad">blocks {formatQuantity(blocked(it), "session")}</span></div>}</>,
        "Began (UTC)": (it) => <>{toSeconds(it.began_at)}{it.transaction_began_at && <small>transaction {toSeconds(it.transaction_began_at)}</small>}</>,
      }}
    />
  );
}

function lockedObject({ kind, schema_name, table_name, advisory_key }: Lock) {
  if (kind === "advisory") return `advisory key ${advisory_key}`;
  return `${kind === "row" ? "rows of " : ""}${[schema_name, table_name].filter(Boolean).join(".") || "a table"}`;
}

function Locks({ fetched, sessions }: { fetched: Fetched<Lock[]>; sessions: Session[] }) {
  return (
    <Listing
      title="Locks"
      fetched={fetched}
      empty="No lock is held or waited for."
      columns={{
        "On": lockedObject,
        "Session": (it) => <SessionName {...it} />,
        "Mode": (it) => it.mode,
        "State": (it) => (it.granted ? "held" : <><span class="badge">waiting</span><Blockers pids={it.blocked_by} sessions={sessions} /></>),
        "Waiting since (UTC)": (it) => toSeconds(it.waiting_since),
      }}
    />
  );
}

function CostliestStatements({ fetched }: { fetched: Fetched<StatementTotals[]> }) {
  return (
    <Listing
      title="Costliest statements"
      fetched={fetched}
      empty={<>No statement has ended yet. <a href="#query">Run one</a>: those that differ only in their constants are added up here.</>}
      columns={{
        "Statement": (it) => <Sql text={it.sql} />,
        "User": (it) => it.user_name,
        "Total time": (it) => formatMillis(it.total_ms),
        "Calls": (it) => formatCount(it.calls),
        "Errors": (it) => formatCount(it.errors),
        "Mean": (it) => formatMillis(it.mean_ms),
        "Longest": (it) => formatMillis(it.max_ms),
        "Rows": (it) => formatCount(it.rows),
        "Rows read": (it) => formatCount(it.rows_read),
      }}
    />
  );
}

/** A longer text shows only its beginning until it is opened. */
const MAX_SHOWN = 160;

function Sql({ text }: { text: string }) {
  if (text.length <= MAX_SHOWN) return <code class="sql">{text}</code>;
  return <details class="sql"><summary><code>{text.slice(0, MAX_SHOWN)}<span>…</span></code></summary><code>{text.slice(MAX_SHOWN)}</code></details>;
}

function SessionName({ pid, user_name, gateway }: Partial<Client>) {
  return <>{user_name} <span class="dim">{pid}</span><small>{gateway}</small></>;
}

function ClientName({ application, client_address }: Partial<Client>) {
  return <><span class="name" title={application ?? undefined}>{application}</span><small>{client_address}</small></>;
}

/** Of another user's session, only an admin learns more than the pid. */
function Blockers({ pids, sessions }: { pids?: Waiting["blocked_by"]; sessions: Session[] }) {
  const describe = (pid: number) => [sessions.find((session) => session.pid === pid)?.user_name ?? "session", pid].join(" ");
  return pids?.length ? <p>blocked by {pids.map(describe).join(", ")}</p> : null;
}
