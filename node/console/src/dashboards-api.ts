// Stores dashboards as keys. Every write names the revision that it is based on.

import { asProblem, Problem } from "./api.ts";
import { type Dashboard, formatDashboard, parseDashboard } from "./dashboard-format.ts";
import { changeKey, fetchKey, fetchKeys, type KeyValue } from "./keys-api.ts";

const PREFIX = "console/dashboards/";
const PAGE_KEYS = 200;

export interface StoredDashboard {
  id: string;
  /** Absent until it is saved for the first time. */
  entry?: KeyValue;
  dashboard: Dashboard;
}

/** A key among the dashboards whose value is none. */
export interface Unreadable {
  id: string;
  entry: KeyValue;
  reason: string;
}

function read(entry: KeyValue): StoredDashboard | Unreadable {
  const [id, dashboard] = [entry.key.slice(PREFIX.length), parseDashboard(entry.value)];
  return typeof dashboard === "string" ? { id, entry, reason: `The key ${entry.key} is not a dashboard: ${dashboard}.` } : { id, entry, dashboard };
}

function explain(error: unknown): never {
  const problem = asProblem(error);
  if (problem.code !== "forbidden") throw problem;
  const hint = `Dashboards are stored as keys. A limited token needs keys=${PREFIX} to see them, and any token the role write to change them.`;
  throw new Problem({ status: problem.status, code: problem.code, detail: problem.message, hint });
}

/** All dashboards by title, and the keys that are none. */
export async function fetchDashboards(): Promise<{ dashboards: StoredDashboard[]; unreadable: Unreadable[] }> {
  const entries: KeyValue[] = [];
  for (let hasMore = true; hasMore; ) {
    const { keys, more } = await fetchKeys(PREFIX, PAGE_KEYS, entries.at(-1)?.key).catch(explain);
    entries.push(...keys);
    hasMore = more && keys.length > 0;
  }
  const all = entries.map(read);
  const dashboards = all.filter((one) => "dashboard" in one).sort((one, other) => one.dashboard.title.localeCompare(other.dashboard.title));
  return { dashboards, unreadable: all.filter((one) => "reason" in one) };
}

export async function fetchDashboard(id: string): Promise<StoredDashboard> {
  const entry = await fetchKey(PREFIX + id).catch(explain);
  if (!entry) throw new Problem({ status: 404, detail: "There is no such dashboard.", hint: "Somebody may have deleted it, or the link is for another cluster." });
  const found = read(entry);
  if ("reason" in found) throw new Problem({ status: 0, detail: found.reason, hint: "You can see, mend or delete its value on the page Keys." });
  return found;
}

/** Somebody else has changed or deleted the dashboard, so nothing was written. */
export class Conflict extends Problem {
  /** The dashboard as it is now, if it still is one. */
  readonly now?: StoredDashboard;

  constructor(entry?: KeyValue) {
    const found = entry && read(entry);
    const now = found && "dashboard" in found ? found : undefined;
    const detail = `Somebody else has ${entry ? "changed" : "deleted"} this dashboard, so your change was not saved.`;
    super({ status: 412, detail, hint: found && ("reason" in found ? found.reason : "Their version is loaded now. Repeat your change to make it there.") });
    this.now = now;
  }
}

/** Replaces the version that was `seen`, and no other. */
export async function saveDashboard(seen: StoredDashboard, dashboard: Dashboard): Promise<StoredDashboard> {
  const { isDone, now } = await changeKey(PREFIX + seen.id, seen.entry, formatDashboard(dashboard)).catch(explain);
  if (!isDone) throw new Conflict(now);
  return { id: seen.id, entry: now, dashboard };
}

export async function deleteDashboard({ id, entry }: StoredDashboard) {
  const { isDone, now } = await changeKey(PREFIX + id, entry).catch(explain);
  if (!isDone) throw new Conflict(now);
}
