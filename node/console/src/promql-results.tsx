// The result of a PromQL tab, with its controls.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { AddPanel } from "./add-panel.tsx";
import { CopyLink } from "./copy-link.tsx";
import { csvFile, download, toCsv } from "./csv.ts";
import type { PanelView } from "./dashboard-format.ts";
import { Icon } from "./icon.tsx";
import { toRows } from "./promql-data.ts";
import { formatQueryLink } from "./promql-link.ts";
import { hasMetricsTable, NoMetrics } from "./promql-start.tsx";
import { formatEnd, PromView } from "./promql-view.tsx";
import { ModalDialog } from "./shortcuts.tsx";
import { type Outcome, promqlView, setRange, setView, type Tab, title } from "./tabs.ts";
import { toRange } from "./time-range.ts";
import { formatCount, formatMillis } from "./values.ts";

const VIEWS = [["table", "Table", "The values at the end of the time range"], ["chart", "Chart", "The values over the time range"]] as const;

/** Also shown with an error, since a range vector such as `up[5m]` has a table, but no chart. */
export function PromBar({ tab, children }: { tab: Tab; children?: preact.ComponentChildren }): VNode {
  return (
    <header class="result-bar">
      <div class="segments" role="group" aria-label="Show as">
        {VIEWS.map(([view, label, meaning]) => (
          <button key={view} type="button" title={meaning} aria-pressed={promqlView(tab.id) === view} onClick={() => setView(tab.id, view)}><Icon name={view} /> {label}</button>
        ))}
      </div>
      {children}
    </header>
  );
}

export function PromResults({ tab, outcome }: { tab: Tab; outcome: Outcome & { state: "evaluated" } }): VNode {
  const { sql: promql, result, range, millis } = outcome;
  const { series, steps } = result;
  const [isAdding, setAdding] = useState(false);
  const name = title({ ...tab, text: promql });
  const view: PanelView = steps ? "chart" : series.length === 1 && result.type !== "matrix" ? "number" : "table";
  const save = (): void => {
    const { columns, rows } = toRows(result);
    download(csvFile(toCsv(columns, rows)), `${name}.csv`);
  };
  return (
    <>
      <PromBar tab={tab}>
        <span class="dim" role="status">
          {formatCount(series.length)} series in {formatMillis(millis)}, {steps ? `a point every ${formatStep(steps.step)}` : `at ${formatEnd(result.period)}`}
        </span>
        <span class="spring" />
        <button type="button" class="quiet" onClick={() => setAdding(true)}><Icon name="dashboard" /> Add to dashboard</button>
        <CopyLink hash={formatQueryLink({ promql, range, view: steps ? "chart" : "table" })} title="With this query and range, and without your token" isQuiet />
        <button type="button" class="quiet" onClick={save}><Icon name="download" /> CSV</button>
      </PromBar>
      <ModalDialog open={isAdding} title="Add to a dashboard" onClose={() => setAdding(false)}>
        <AddPanel proposed={{ title: name, promql, view }} onDone={() => setAdding(false)} />
      </ModalDialog>
      {series.length === 0 && !hasMetricsTable() ? (
        <div class="results start"><NoMetrics /></div>
      ) : (
        <PromView result={result} title="Series" onZoom={(period) => setRange(toRange(period))} />
      )}
    </>
  );
}

function formatStep(seconds: number): string {
  const [length, unit] = ([[86_400, "d"], [3600, "h"], [60, "min"]] as const).find(([whole]) => seconds % whole === 0) ?? [1, "s"];
  return `${seconds / length} ${unit}`;
}
