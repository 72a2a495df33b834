// Shows one dashboard, and lets those who may write edit it.

import { useEffect, useState } from "preact/hooks";
import { CopyLink } from "./copy-link.tsx";
import { type Panel, queryOf, usualSize, withPanel, withPanelAt } from "./dashboard-format.ts";
import { DASHBOARDS, formatLink, type Link } from "./dashboard-link.ts";
import { useEdits, useRounds } from "./dashboard-state.ts";
import type { StoredDashboard } from "./dashboards-api.ts";
import { Icon } from "./icon.tsx";
import { newId } from "./id.ts";
import { PanelEditor } from "./panel-editor.tsx";
import { PanelCard, type PanelEdits } from "./panel.tsx";
import { ProblemBox } from "./problem.tsx";
import { RangePicker } from "./range-picker.tsx";
import { canWrite } from "./role.ts";
import { openTab, queryRange, setView } from "./tabs.ts";
import { isSameRange, type TimeRange, toRange } from "./time-range.ts";

const REFRESHES = ["off", "5s", "10s", "30s", "1m", "5m", "15m", "1h"];

export function DashboardView({ stored, link }: { stored: StoredDashboard; link: Link }) {
  const { dashboard, problem, isSaving, save, remove, dismiss } = useEdits(stored);
  const { panels } = dashboard;
  const [range, refresh] = [link.range ?? dashboard.range, link.refresh ?? dashboard.refresh];
  const [round, reload] = useRounds(range, refresh);
  const [wantsEdit, setWantsEdit] = useState(panels.length === 0);
  const [edited, setEdited] = useState<Panel>();
  const isEditing = wantsEdit && canWrite.value;

  useEffect(() => {
    const before = document.title;
    document.title = `${dashboard.title} · ${before}`;
    return () => void (document.title = before);
  }, [dashboard.title]);

  // Through the address, so that the browser's Back undoes a zoom.
  const show = (range: TimeRange, refresh: string) => void (location.hash = formatLink(stored.id, range, refresh));
  const edit = (panel?: Panel) => {
    dismiss();
    setEdited(panel);
  };
  const savePanel = async (panel: Panel) => {
    const old = panels.find(({ id }) => id === panel.id);
    // A chart does not fit where a number was.
    const { width, height } = old && (old.view === "number") === (panel.view === "number") ? old : usualSize(panel.view);
    if (await save(withPanel(dashboard, { ...panel, width, height }))) setEdited(undefined);
  };
  const openQuery = (panel: Panel) => {
    const { text, language } = queryOf(panel);
    queryRange.value = range;
    // It is not run: there, it could write.
    setView(openTab(text, language), panel.view === "chart" ? "chart" : "table");
    location.hash = "#query";
  };
  const editsOf = (panel: Panel, index: number): PanelEdits => {
    const move = (moved: Panel | undefined, to: number) => void (moved && moved !== panels[to] && save(withPanelAt(dashboard, moved, to)));
    return {
      moveEarlier: index > 0 ? () => move(panel, index - 1) : undefined,
      moveLater: index < panels.length - 1 ? () => move(panel, index + 1) : undefined,
      receive: (dropped) => move(panels.find(({ id }) => id === dropped), index),
      resize: (size) => void ((size.width !== panel.width || size.height !== panel.height) && save(withPanel(dashboard, { ...panel, ...size }))),
      remove: () => void (confirm(`Remove the panel "${panel.title}"?`) && save({ ...dashboard, panels: panels.toSpliced(index, 1) })),
    };
  };
  const rename = () => {
    const title = prompt("The name of the dashboard", dashboard.title)?.trim();
    if (title) void save({ ...dashboard, title });
  };
  const removeAll = async () => {
    if (confirm(`Delete the dashboard "${dashboard.title}" for everybody?`) && (await remove())) location.replace(DASHBOARDS);
  };

  return (
    <main class="dashboard">
      <header>
        <h1><a href={DASHBOARDS}>Dashboards</a> <span aria-hidden="true">/</span> {dashboard.title}</h1>
        <RangePicker range={range} onChange={(chosen) => show(chosen, refresh)} />
        <div class="segments">
          <button type="button" aria-label="Refresh now" title="Refresh now" onClick={reload}><Icon name="refresh" /></button>
          <select aria-label="Refresh automatically" title="Refresh automatically" value={refresh} onChange={(event) => show(range, event.currentTarget.value)}>
            {[...new Set([...REFRESHES, refresh])].map((every) => <option key={every} value={every}>{every === "off" ? "Off" : every}</option>)}
          </select>
        </div>
        <CopyLink hash={formatLink(stored.id, range, refresh)} title="With this range and refresh, and without your token" />
        {canWrite.value && (
          <button type="button" class={isEditing ? "primary" : ""} onClick={() => setWantsEdit(!isEditing)}>
            {isEditing ? "Done" : <><Icon name="edit" /> Edit</>}
          </button>
        )}
      </header>
      {isEditing && (
        <div class="edit-bar">
          <button type="button" onClick={() => edit({ id: newId(), title: "", sql: "", view: "chart", ...usualSize("chart") })}><Icon name="plus" /> Add a panel</button>
          <button type="button" onClick={rename}>Rename</button>
          <button type="button" disabled={isSameRange(range, dashboard.range) && refresh === dashboard.refresh} onClick={() => void save({ ...dashboard, range, refresh })}>
            Keep this range and refresh
          </button>
          <button type="button" onClick={() => void removeAll()}><Icon name="trash" /> Delete</button>
          <span class="dim" role="status">{isSaving ? "Saving…" : "Changes are saved as you make them."}</span>
        </div>
      )}
      {link.ignored && <p class="note">The link's {link.ignored} cannot be used, so the dashboard's own applies.</p>}
      {problem && !edited && <ProblemBox problem={problem} />}
      {panels.length === 0 && <p class="empty">This dashboard has no panels yet.</p>}
      <div class="panels">
        {panels.map((panel, index) => (
          <PanelCard
            key={panel.id}
            panel={panel}
            round={round}
            edits={isEditing ? editsOf(panel, index) : undefined}
            onOpen={() => (isEditing ? edit(panel) : openQuery(panel))}
            onZoom={(period) => show(toRange(period), refresh)}
          />
        ))}
      </div>
      {edited && <PanelEditor panel={edited} range={range} problem={problem} onSave={(panel) => void savePanel(panel)} onClose={() => edit(undefined)} />}
    </main>
  );
}
