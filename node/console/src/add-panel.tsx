// Adds the query of a result, with its chart, to a new or an existing dashboard.

import { useState } from "preact/hooks";
import { asProblem, type Problem } from "./api.ts";
import { newDashboard, type Panel, usualSize, withPanel } from "./dashboard-format.ts";
import { formatLink } from "./dashboard-link.ts";
import { fetchDashboard, fetchDashboards, saveDashboard } from "./dashboards-api.ts";
import { newId } from "./id.ts";
import { TitleField, ViewChoice } from "./panel-editor.tsx";
import { ProblemBox } from "./problem.tsx";
import { queryRange } from "./tabs.ts";
import { rangeParameters } from "./time-range.ts";
import { useFetched } from "./use-fetched.ts";

/** The dashboard that got the last panel, and probably gets the next. */
let lastUsed = "";

export function AddPanel({ proposed, onDone }: { proposed: Omit<Panel, "id" | "width" | "height">; onDone(): void }) {
  const listed = useFetched(fetchDashboards);
  // The same ids for all attempts, so that none adds anything twice.
  const [ids] = useState(() => ({ panel: newId(), dashboard: newId() }));
  const [panel, setPanel] = useState(proposed);
  const [chosen, setChosen] = useState(lastUsed);
  const [name, setName] = useState("");
  const [problem, setProblem] = useState<Problem>();
  if (listed.problem) return <ProblemBox problem={listed.problem} />;
  const dashboards = listed.value?.dashboards ?? [];
  const existing = dashboards.find(({ id }) => id === chosen)?.id;

  const add = async () => {
    const stored = existing === undefined ? { id: ids.dashboard, dashboard: newDashboard(name.trim(), queryRange.value) } : await fetchDashboard(existing);
    await saveDashboard(stored, withPanel(stored.dashboard, { id: ids.panel, ...panel, title: panel.title.trim(), ...usualSize(panel.view) }));
    lastUsed = stored.id;
    onDone();
    location.hash = formatLink(stored.id);
  };
  const submit = (event: Event) => {
    event.preventDefault();
    add().catch((error: unknown) => setProblem(asProblem(error)));
  };
  return (
    <form class="form" onSubmit={submit}>
      <div class="beside">
        <TitleField label="Title of the panel" value={panel.title} isFirst onChange={(title) => setPanel({ ...panel, title })} />
        <ViewChoice view={panel.view} onChange={(view) => setPanel({ ...panel, view })} />
      </div>
      <div class="beside">
        <label>
          Add to
          <select value={existing ?? ""} disabled={!listed.value} onChange={(event) => setChosen(event.currentTarget.value)}>
            <option value="">A new dashboard</option>
            {dashboards.map(({ id, dashboard }) => <option key={id} value={id}>{dashboard.title}</option>)}
          </select>
        </label>
        {existing === undefined && <TitleField label="Name of the dashboard" value={name} onChange={setName} />}
      </div>
      {panel.sql !== undefined && rangeParameters(panel.sql).length === 0 && (
        <p class="dim">To follow the dashboard's time range, a query needs a condition such as <code>ts &gt;= $from AND ts &lt; $to</code>.</p>
      )}
      {problem && <ProblemBox problem={problem} />}
      <footer><button class="primary" disabled={!listed.value}>Add</button></footer>
    </form>
  );
}
