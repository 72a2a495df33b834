// The page for dashboards: their list, or the one that the address names.

import { useEffect, useState } from "preact/hooks";
import { asProblem, type Problem } from "./api.ts";
import { newDashboard } from "./dashboard-format.ts";
import { DASHBOARDS, formatLink, type Link, parseLink } from "./dashboard-link.ts";
import { DashboardView } from "./dashboard.tsx";
import { fetchDashboard, fetchDashboards, saveDashboard } from "./dashboards-api.ts";
import { Icon } from "./icon.tsx";
import { newId } from "./id.ts";
import { TitleField } from "./panel-editor.tsx";
import { ProblemBox } from "./problem.tsx";
import { canWrite, checkRole } from "./role.ts";
import { ModalDialog } from "./shortcuts.tsx";
import { useFetched } from "./use-fetched.ts";
import { formatQuantity } from "./values.ts";

export function DashboardsPage({ hash }: { hash: string }) {
  useEffect(() => void checkRole("key prefix"), []);
  const link = parseLink(hash);
  return link.id === undefined ? <DashboardList /> : <OpenDashboard key={link.id} id={link.id} link={link} />;
}

function OpenDashboard({ id, link }: { id: string; link: Link }) {
  const { value, problem, retry } = useFetched(() => fetchDashboard(id));
  if (value) return <DashboardView stored={value} link={link} />;
  return (
    <main class="dashboard">
      <header><h1><a href={DASHBOARDS}>Dashboards</a></h1></header>
      {problem && <Failed problem={problem} retry={retry} />}
    </main>
  );
}

function Failed({ problem, retry }: { problem: Problem; retry(): void }) {
  return <ProblemBox problem={problem}>{problem.isTransient && <button type="button" onClick={retry}>Try again</button>}</ProblemBox>;
}

function DashboardList() {
  const { value, problem, retry } = useFetched(fetchDashboards);
  const [isCreating, setCreating] = useState(false);
  return (
    <main class="dashboard">
      <header>
        <h1>Dashboards</h1>
        {value && canWrite.value && <button type="button" class="primary" onClick={() => setCreating(true)}><Icon name="plus" /> New dashboard</button>}
      </header>
      {problem && <Failed problem={problem} retry={retry} />}
      {value?.dashboards.length === 0 && (
        <p class="dim">
          There is none yet. {canWrite.value ? "Create one, or run a query and choose “Add to dashboard” above its result." : "Ask a user with the role write to create one."}
        </p>
      )}
      <ul class="dashboards">
        {value?.dashboards.map(({ id, dashboard: { title, panels } }) => (
          <li key={id}>
            <a href={formatLink(id)}>
              <h2>{title}</h2>
              <small>{formatQuantity(panels.length, "panel")}{panels.length > 0 && `: ${panels.map((panel) => panel.title).join(", ")}`}</small>
            </a>
          </li>
        ))}
      </ul>
      {value?.unreadable.map(({ id, reason }) => <p key={id} class="note">{reason}</p>)}
      <ModalDialog open={isCreating} title="New dashboard" onClose={() => setCreating(false)}>
        <NewDashboard />
      </ModalDialog>
    </main>
  );
}

function NewDashboard() {
  // One id for all attempts, so that none creates a second dashboard.
  const [id] = useState(newId);
  const [title, setTitle] = useState("");
  const [problem, setProblem] = useState<Problem>();
  const create = (event: Event) => {
    event.preventDefault();
    const dashboard = newDashboard(title.trim());
    saveDashboard({ id, dashboard }, dashboard).then(() => (location.hash = formatLink(id)), (error: unknown) => setProblem(asProblem(error)));
  };
  return (
    <form class="form" onSubmit={create}>
      <TitleField label="Name" value={title} isFirst onChange={setTitle} />
      {problem && <ProblemBox problem={problem} />}
      <footer><button class="primary">Create</button></footer>
    </form>
  );
}
