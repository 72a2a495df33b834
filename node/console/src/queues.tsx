// Shows the job queues, their failed jobs, and actions for them.

import { signal } from "@preact/signals";
import { useEffect, useState } from "preact/hooks";
import { asProblem, type Problem } from "./api.ts";
import { ModalDialog } from "./shortcuts.tsx";
import { POLL_MILLIS } from "./cluster-state.ts";
import { Pager } from "./pager.tsx";
import { ProblemBox } from "./problem.tsx";
import { changeJob, changeJobs, changeQueueSettings, deleteJob, deleteSchedule, fetchJob, fetchJobs, fetchQueues, fetchSchedule, type Job, type JobState, type Queue } from "./queues-api.ts";
import { canWrite, checkRole } from "./role.ts";
import { formatCount, formatExactJson, formatMillis, formatQuantity } from "./values.ts";

const STATES: JobState[] = ["ready", "waiting", "blocked", "running", "done", "dead", "cancelled"];
const MAX_LISTED = 100;

const queues = signal<Queue[] | undefined>(undefined);
const problem = signal<Problem | undefined>(undefined);
/** Why the user's last action failed. A later poll that succeeds does not clear it. */
const actionProblem = signal<Problem | undefined>(undefined);
/** The listed jobs. `before` has the last job of each page before theirs. */
const selection = signal<{ queue: string; state: JobState; before: string[] } | undefined>(undefined);
/** One job more than a page shows, if there are more. */
const listedJobs = signal<Job[]>([]);
/** The polls of the last minute, the oldest first. */
let recentPolls: { at: number; queues: Queue[] }[] = [];

async function poll() {
  const open = selection.value;
  try {
    const now = await fetchQueues();
    const found = open ? await fetchJobs(open.queue, open.state, MAX_LISTED + 1, open.before.at(-1)) : [];
    recentPolls = [...recentPolls.filter(({ at }) => at > Date.now() - 60_000), { at: Date.now(), queues: now }];
    queues.value = now;
    if (open === selection.value) listedJobs.value = found;
    problem.value = undefined;
  } catch (error) {
    problem.value = asProblem(error);
    // The last job of the page before has been deleted, so nobody knows what comes after it.
    if (open === selection.value && open?.before.length && problem.value.code === "no_such_job") turnPage([]);
  }
}

/** Polls until the returned function is called. A hidden page sends no requests. */
function startPolling(): () => void {
  actionProblem.value = undefined;
  let timer = 0;
  const pollAgain = async () => {
    if (!document.hidden) await poll();
    if (timer >= 0) timer = window.setTimeout(() => void pollAgain(), POLL_MILLIS);
  };
  void pollAgain();
  return () => {
    clearTimeout(timer);
    timer = -1;
  };
}

async function runAction(action: Promise<unknown>) {
  actionProblem.value = undefined;
  try {
    await action;
    await poll();
  } catch (error) {
    actionProblem.value = asProblem(error);
  }
}

function selectJobs(queue: string, state: JobState) {
  actionProblem.value = undefined;
  selection.value = { queue, state, before: [] };
  listedJobs.value = [];
  void poll();
}

function turnPage(before: string[]) {
  selection.value = { ...selection.value!, before };
  void poll();
}

function cancelJobs(queue: string, state: JobState) {
  if (confirm(`Cancel all ${state} jobs of ${queue}?`)) void runAction(changeJobs(queue, state, "cancel"));
}

export function QueuesPage() {
  useEffect(startPolling, []);
  useEffect(() => void checkRole("queue"), []);
  const [shownJob, setShownJob] = useState<Job>();
  const all = queues.value;
  const open = selection.value;
  const openJob = async (id: string) => {
    actionProblem.value = undefined;
    try {
      setShownJob(await fetchJob(open!.queue, id));
    } catch (error) {
      actionProblem.value = asProblem(error);
    }
  };
  return (
    <main class="cluster queues">
      <h1 class="sr">Queues</h1>
      {problem.value && <ProblemBox problem={problem.value} />}
      {actionProblem.value && <ProblemBox problem={actionProblem.value} />}
      {all?.length === 0 && (
        <section class="none">
          <h2>No queue has a job</h2>
          <p class="dim">The first job creates its queue: <code>raftduck queue add emails '&#123;"to": "ada"&#125;'</code>, or <code>POST /v1/queues/emails/jobs</code>.</p>
        </section>
      )}
      {all && all.length > 0 && <QueueTable queues={all} />}
      {open && (
        <section class="jobs" aria-label={`Jobs of ${open.queue}`}>
          <header>
            <h2>{open.queue}</h2>
            <div class="segments">
              {STATES.map((state) => (
                <button key={state} type="button" aria-pressed={state === open.state} onClick={() => selectJobs(open.queue, state)}>{state}</button>
              ))}
            </div>
            {canWrite.value && open.state === "dead" && listedJobs.value.length > 0 && (
              <button type="button" onClick={() => void runAction(changeJobs(open.queue, "dead", "requeue"))}>Retry all dead jobs</button>
            )}
            {canWrite.value && !["done", "cancelled"].includes(open.state) && listedJobs.value.length > 0 && (
              <button type="button" onClick={() => cancelJobs(open.queue, open.state)}>Cancel all {open.state} jobs</button>
            )}
            <form onSubmit={(event) => { event.preventDefault(); void openJob(String(new FormData(event.currentTarget).get("job")).trim()); }}>
              <input type="search" name="job" required placeholder="Open a job by its id" aria-label="Open a job by its id" spellcheck={false} autocomplete="off" />
            </form>
          </header>
          {all?.filter(({ queue }) => queue === open.queue).map((queue) => <Totals key={queue.queue} {...queue} />)}
          {listedJobs.value.length === 0 && <p class="dim">No job is {open.state}.</p>}
          {listedJobs.value.length > 0 && <Jobs jobs={listedJobs.value.slice(0, MAX_LISTED)} onShow={(id) => void openJob(id)} />}
          <Pager before={open.before} last={listedJobs.value.length > MAX_LISTED ? listedJobs.value[MAX_LISTED - 1]!.id : undefined} onTurn={turnPage} />
          {all?.filter(({ queue, schedules }) => queue === open.queue && schedules).map((queue) => <Schedules key={queue.queue} {...queue} />)}
        </section>
      )}
      <ModalDialog open={shownJob !== undefined} title={shownJob ? `Job ${shownJob.id}` : "Job"} onClose={() => setShownJob(undefined)}>
        {shownJob && <JobDetails job={shownJob} queue={open!.queue} onDone={() => setShownJob(undefined)} />}
      </ModalDialog>
    </main>
  );
}

function QueueTable({ queues }: { queues: Queue[] }) {
  return (
    <div class="frame">
      <table class="columns">
        <thead>
          <tr>
            <th scope="col">Queue</th>
            {STATES.map((state) => <th key={state} scope="col" class="count">{state}</th>)}
            <th scope="col" class="count">oldest ready</th>
            <th scope="col"><span class="sr">Actions</span></th>
          </tr>
        </thead>
        <tbody>{queues.map((queue) => <QueueRow key={queue.queue} {...queue} />)}</tbody>
      </table>
    </div>
  );
}

function QueueRow({ queue, jobs, oldest_ready_ms, settings }: Queue) {
  const { paused, draining } = settings;
  const age = oldest_ready_ms === undefined ? "" : formatAge(oldest_ready_ms);
  return (
    <tr aria-current={selection.value?.queue === queue || undefined}>
      <th scope="row">
        {queue} {paused && <span class="badge">paused</span>} {draining && <span class="badge">draining</span>}
      </th>
      {STATES.map((state) => (
        <td key={state} class="count">
          <button type="button" class={`quiet ${state === "dead" && jobs[state] ? "wrong" : ""}`} aria-label={`${jobs[state] ?? 0} ${state} jobs of ${queue}`} onClick={() => selectJobs(queue, state)}>
            {formatCount(jobs[state] ?? 0)}
          </button>
        </td>
      ))}
      <td class="count">{age}</td>
      <td class="count">
        {canWrite.value && draining && (
          <button type="button" aria-label={`Accept jobs for ${queue}`} onClick={() => void runAction(changeQueueSettings(queue, { draining: false }))}>Accept jobs</button>
        )}
        {canWrite.value && (
          <button type="button" aria-label={`${paused ? "Resume" : "Pause"} ${queue}`} onClick={() => void runAction(changeQueueSettings(queue, { paused: !paused }))}>
            {paused ? "Resume" : "Pause"}
          </button>
        )}
      </td>
    </tr>
  );
}

function Totals({ queue, totals, settings: { concurrency, rate } }: Queue) {
  const [first, ...later] = recentPolls;
  const before = first?.queues.find((old) => old.queue === queue)?.totals;
  const describeTotals = (completed: number, failed: number) => `${formatCount(completed)} completed, ${formatCount(failed)} failed attempts`;
  const [completed, failed] = [totals.completed - (before?.completed ?? 0), totals.failed - (before?.failed ?? 0)];
  return (
    <p class="dim">
      {describeTotals(totals.completed, totals.failed)} since its leader was elected
      {/* A new leader starts counting from zero. */}
      {before && later.length > 0 && completed >= 0 && failed >= 0 && `; ${describeTotals(completed, failed)} in the last ${formatAge(Date.now() - first!.at)}`}
      {concurrency !== undefined && <><br />At most {formatQuantity(concurrency, "job")} at the same time</>}
      {rate && <><br />At most {formatQuantity(rate.jobs, "job")} started in {formatMillis(rate.per_ms)}</>}
    </p>
  );
}

function Jobs({ jobs, onShow }: { jobs: Job[]; onShow(id: string): void }) {
  const areRunning = jobs[0]?.state === "running";
  return (
    <div class="frame">
      <table class="columns">
        <thead>
          <tr>
            <th scope="col">Job</th>
            <th scope="col" class="count">priority</th>
            <th scope="col" class="count">attempt</th>
            <th scope="col">{areRunning ? "started" : "added"}</th>
            <th scope="col">{areRunning ? "holder" : "last failure"}</th>
          </tr>
        </thead>
        <tbody>
          {jobs.map((job) => (
            <tr key={job.id}>
              <th scope="row"><button type="button" class="quiet" onClick={() => onShow(job.id)}><code>{job.id}</code></button></th>
              <td class="count">{job.priority}</td>
              <td class="count">{job.attempt} of {job.attempts}</td>
              <td>{formatTime((areRunning && job.started_at) || job.added_at)}</td>
              <td class="samples">{areRunning ? job.holder : job.failures?.at(-1)?.error.trimStart().split("\n", 1)[0]}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

function JobDetails({ job, queue, onDone }: { job: Job; queue: string; onDone(): void }) {
  const isFinished = ["done", "dead", "cancelled"].includes(job.state);
  const act = (action: Promise<unknown>) => void runAction(action).then(onDone);
  return (
    <div class="loaded job">
      <p>
        <span class="badge">{job.state}</span> attempt {job.attempt} of {job.attempts}, added {formatTime(job.added_at)}
        {job.run_at && `, runs ${formatTime(job.run_at)}`}
        {job.started_at && `, started ${formatTime(job.started_at)}`}
        {job.holder && ` by ${job.holder}`}
        {job.finished_at && `, over ${formatTime(job.finished_at)}`}
      </p>
      <h3>Payload</h3>
      <pre tabIndex={0}>{formatExactJson(job.payload)}</pre>
      {job.result !== undefined && <><h3>Result</h3><pre tabIndex={0}>{formatExactJson(job.result)}</pre></>}
      {job.failures && <h3>Last failures</h3>}
      {job.failures?.map((failure) => (
        <pre key={failure.attempt + failure.at} tabIndex={0}>{`${failure.at}, attempt ${failure.attempt}\n${failure.error}`}</pre>
      ))}
      <footer hidden={!canWrite.value}>
        {job.state !== "running" && <button type="button" onClick={() => act(deleteJob(queue, job.id))}>Delete the job</button>}
        {(!isFinished || job.state === "dead") && <button type="button" onClick={() => act(changeJob(queue, job.id, "cancel"))}>Cancel the job</button>}
        {job.state !== "running" && <button type="button" class="primary" onClick={() => act(changeJob(queue, job.id, "requeue"))}>{isFinished ? "Run again" : "Run now"}</button>}
      </footer>
    </div>
  );
}

function Schedules({ queue, schedules = {} }: Queue) {
  const [shown, setShown] = useState<{ name: string; definition: unknown }>();
  const show = (name: string) => runAction(fetchSchedule(queue, name).then((definition) => setShown({ name, definition })));
  return (
    <>
      <div class="frame">
        <table class="columns">
          <thead>
            <tr><th scope="col">Schedule</th><th scope="col">when</th><th scope="col">last job</th><th scope="col">next job</th></tr>
          </thead>
          <tbody>
            {Object.entries(schedules).map(([name, { when, last, next }]) => (
              <tr key={name}>
                <th scope="row"><button type="button" class="quiet" onClick={() => void show(name)}>{name}</button></th>
                <td>{when}</td>
                <td>{last && formatTime(last)}</td>
                <td>{next && formatTime(next)}</td>
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      <ModalDialog open={shown !== undefined} title={shown ? `Schedule ${shown.name}` : "Schedule"} onClose={() => setShown(undefined)}>
        <div class="loaded job">
          <pre tabIndex={0}>{formatExactJson(shown?.definition)}</pre>
          <footer hidden={!canWrite.value}>
            <button type="button" onClick={() => void runAction(deleteSchedule(queue, shown!.name)).then(() => setShown(undefined))}>Delete the schedule</button>
          </footer>
        </div>
      </ModalDialog>
    </>
  );
}

function formatAge(millis: number): string {
  const seconds = Math.round(millis / 1000);
  if (seconds < 120) return `${seconds} s`;
  return seconds < 7200 ? `${Math.round(seconds / 60)} min` : `${Math.round(seconds / 3600)} h`;
}

/** Local time, with the date if it is not today. */
function formatTime(text: string): string {
  const at = new Date(text);
  const time = at.toLocaleTimeString("en-GB");
  return at.toDateString() === new Date().toDateString() ? time : `${at.toLocaleDateString("en-CA")} ${time}`;
}
