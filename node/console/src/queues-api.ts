// The part of the gateway's HTTP API (docs/guides/jobs.md) that the page for queues uses.

import { getJson, request } from "./api.ts";
import { parseExactJson } from "./values.ts";

export type JobState = "ready" | "waiting" | "blocked" | "running" | "done" | "dead" | "cancelled";

export interface QueueSettings {
  paused?: boolean;
  draining?: boolean;
  /** The most jobs that run at the same time, and that start within a period. */
  concurrency?: number;
  rate?: { jobs: number; per_ms: number };
}

export interface Queue {
  queue: string;
  /** Number of jobs by state. States without jobs are absent. */
  jobs: Partial<Record<JobState, number>>;
  oldest_ready_ms?: number;
  /** Since the partition's current leader was elected. */
  totals: { added: number; completed: number; failed: number };
  settings: QueueSettings;
  /** By name. Absent if there are none. */
  schedules?: Record<string, { when: string; last?: string; next?: string }>;
}

export interface Job {
  id: string;
  state: JobState;
  /** Absent in lists. */
  payload?: unknown;
  result?: unknown;
  priority: number;
  attempt: number;
  attempts: number;
  added_at: string;
  run_at?: string;
  /** When the latest attempt started, and who leased the job for it. */
  started_at?: string;
  holder?: string;
  finished_at?: string;
  failures?: { attempt: number; at: string; error: string }[];
}

const queuePath = (queue: string, suffix = "") => `v1/queues/${encodeURIComponent(queue)}${suffix}`;

export const fetchQueues = async () => (await getJson<{ queues: Queue[] }>("v1/queues")).queues;
/** Lists jobs in a state: the first ones, or those after the job with the id `after`. */
export const fetchJobs = async (queue: string, state: JobState, limit: number, after?: string) =>
  (await getJson<{ jobs: Job[] }>(queuePath(queue, `/jobs?state=${state}&limit=${limit}${after ? `&after=${after}` : ""}`))).jobs;
/** Fetches a job. Payload and result are parsed with `parseExactJson`. */
export async function fetchJob(queue: string, id: string): Promise<Job> {
  const text = await (await request(queuePath(queue, `/jobs/${encodeURIComponent(id)}`))).text();
  const { payload, result } = parseExactJson(text) as Job;
  return { ...(JSON.parse(text) as Job), payload, result };
}
export const changeJob = (queue: string, id: string, action: "cancel" | "requeue") =>
  request(queuePath(queue, `/jobs/${id}/${action}`), { method: "POST" });
export const deleteJob = (queue: string, id: string) => request(queuePath(queue, `/jobs/${id}`), { method: "DELETE" });
/** Cancels or requeues all jobs in a state. The gateway changes a limited number for each request. */
export async function changeJobs(queue: string, state: JobState, action: "cancel" | "requeue") {
  const headers = { "content-type": "application/json" };
  for (let more = true; more; ) {
    const answer = await request(queuePath(queue, `/${action}`), { method: "POST", headers, body: JSON.stringify({ state }) });
    more = ((await answer.json()) as { more: boolean }).more;
  }
}
/** Changes some settings. The others are read first, since the gateway resets those that are left out. */
export async function changeQueueSettings(queue: string, change: QueueSettings) {
  const { settings } = await getJson<Queue>(queuePath(queue));
  const body = JSON.stringify({ ...settings, ...change });
  await request(queuePath(queue), { method: "PUT", headers: { "content-type": "application/json" }, body });
}

/** Fetches a schedule as it was put, parsed with `parseExactJson`. */
export const fetchSchedule = async (queue: string, name: string) =>
  parseExactJson(await (await request(queuePath(queue, `/schedules/${encodeURIComponent(name)}`))).text());
export const deleteSchedule = (queue: string, name: string) =>
  request(queuePath(queue, `/schedules/${encodeURIComponent(name)}`), { method: "DELETE" });
