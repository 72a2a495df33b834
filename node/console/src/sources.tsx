// Shows the sources with their lag and errors, and steers them.

import { useEffect, useState } from "preact/hooks";
import { asProblem, fetchRecords, type Problem, quoteIdentifier, runStatement } from "./api.ts";
import { POLL_MILLIS } from "./cluster-state.ts";
import { fetchMirrors, type Mirror, MirrorListing } from "./mirrors.tsx";
import { ProblemBox } from "./problem.tsx";
import { canWrite, checkRole } from "./role.ts";
import { usePolled } from "./use-fetched.ts";
import { formatBytes, formatCount, formatMillis } from "./values.ts";

const ACTIONS = { Pause: "PAUSE", Resume: "RESUME", Resync: "RESYNC", Verify: "VERIFY", Repair: "VERIFY REPAIR" };

type Action = keyof typeof ACTIONS;
type Figure = number | string | null;

interface Source {
  source: string;
  kind: "kafka" | "postgres" | "files";
  target: string;
  state: string;
  lag_seconds: Figure;
  backlog: Figure;
  records: Figure;
  skipped: Figure;
  progress: string | null;
  error: string | null;
}

const RESYNC_EFFECTS = {
  kafka: "It skips the records that Kafka no longer has.",
  postgres: "It reads all tables again, and repairs their copies.",
  files: "It adds the rows of changed files again.",
};

/** The sources show even if their tables cannot be read. */
async function fetchSources(): Promise<{ sources: Source[]; mirrors: Mirror[]; problem?: Problem }> {
  const sources = await fetchRecords<Source>("FROM raftduck.sources ORDER BY source");
  if (!sources.some(({ kind }) => kind === "postgres")) return { sources, mirrors: [] };
  return fetchMirrors().then((mirrors) => ({ sources, mirrors }), (error: unknown) => ({ sources, mirrors: [], problem: asProblem(error) }));
}

export function SourcesPage() {
  const fetched = usePolled(fetchSources, POLL_MILLIS);
  const { sources, mirrors = [], problem = fetched.problem } = fetched.value ?? {};
  const [refusal, setRefusal] = useState<Problem>();
  useEffect(() => void checkRole("source"), []);
  const alter = ({ source, kind }: Source, action: Action) => {
    if (action === "Resync" && !confirm(`Resync ${source}? ${RESYNC_EFFECTS[kind]}`)) return;
    if (action === "Repair" && !confirm(`Repair ${source}? It verifies all tables, and overwrites the rows that differ from PostgreSQL's.`)) return;
    setRefusal(undefined);
    runStatement(`ALTER SOURCE ${quoteIdentifier(source)} ${ACTIONS[action]}`).then(() => fetched.retry(), (error: unknown) => setRefusal(asProblem(error)));
  };
  return (
    <main class="cluster queues">
      <h1 class="sr">Sources</h1>
      {problem && <ProblemBox problem={problem} />}
      {refusal && <ProblemBox problem={refusal} />}
      {sources?.length === 0 && (
        <section class="none">
          <h2>There is no source</h2>
          <p class="dim">A source fills tables from Kafka, PostgreSQL or files: <code>CREATE SOURCE app FROM POSTGRES shop (PUBLICATION 'analytics') INTO SCHEMA app</code></p>
        </section>
      )}
      {sources?.map((source) => (
        <SourceCard key={source.source} source={source} mirrors={mirrors.filter((it) => it.source === source.source)} onAlter={(action) => alter(source, action)} />
      ))}
    </main>
  );
}

function SourceCard({ source, mirrors, onAlter }: { source: Source; mirrors: Mirror[]; onAlter: (action: Action) => void }) {
  const { kind, state, backlog, error } = source;
  const buttons = (...actions: Action[]) => canWrite.value && actions.map((action) => <button key={action} type="button" onClick={() => onAlter(action)}>{action}</button>);
  const facts = [
    `${kind} → ${source.target}`,
    `${formatMillis(1000 * Number(source.lag_seconds))} behind`,
    Number(backlog) > 0 && `${(kind === "postgres" ? formatBytes : formatCount)(Number(backlog))} left`,
    `${formatCount(Number(source.records))} loaded`,
    Number(source.skipped) > 0 && `${formatCount(Number(source.skipped))} skipped`,
  ];
  return (
    <section class="jobs" aria-label={`Source ${source.source}`}>
      <header>
        <h2>{source.source}</h2>
        <span class={error ? "badge bad" : "badge"}>{state}</span>
        <span class="spring" />
        {buttons(["paused", "failed"].includes(state) ? "Resume" : "Pause", "Resync")}
      </header>
      <p class="dim">{facts.filter(Boolean).join(" · ")}</p>
      {source.progress && <p>{source.progress}</p>}
      {error && <p class="wrong">{error}</p>}
      {mirrors.length > 0 && <MirrorListing source={source.source} mirrors={mirrors}>{buttons("Verify", "Repair")}</MirrorListing>}
    </section>
  );
}
