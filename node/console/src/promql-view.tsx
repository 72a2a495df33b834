// Shows the result of PromQL, in a tab or a panel.

import type { VNode } from "preact";
import { useMemo } from "preact/hooks";
import { SeriesPlot } from "./chart.tsx";
import { Grid } from "./grid.tsx";
import type { PromResult } from "./promql-api.ts";
import { toChartData, toRows } from "./promql-data.ts";
import { type Period, toRange } from "./time-range.ts";
import { formatHeadline } from "./values.ts";

interface Props {
  result: PromResult;
  title: string;
  /** Whether a single value is shown as a large number. */
  asNumber?: boolean;
  onZoom?(period: Period): void;
}

/** The time at which an instant query was evaluated. */
export const formatEnd = (period: Period): string => toRange(period).to.replace("T", " ").replace("Z", " UTC");

export function PromView(props: Props): VNode {
  const { notes, series, steps, period } = props.result;
  return (
    <>
      {notes.length > 0 && <div class="notes" tabIndex={0}>{notes.map((note) => <p key={note} class="note">{note}</p>)}</div>}
      {series.length === 0 ? (
        <p class="empty">No series {steps ? "in this time range" : `at ${formatEnd(period)}, the end of the time range`}.</p>
      ) : steps ? (
        <Lines {...props} />
      ) : (
        <Values {...props} />
      )}
    </>
  );
}

function Lines({ result, onZoom }: Props): VNode {
  const chart = useMemo(() => toChartData(result.series, result.steps!), [result]);
  return <div class="chart"><SeriesPlot chart={chart} shape="line" xLabel="time" period={result.period} onZoom={onZoom} /></div>;
}

function Values({ result, title, asNumber }: Props): VNode {
  const { columns, rows, note } = useMemo(() => toRows(result), [result]);
  if (asNumber && rows.length === 1) {
    const text = formatHeadline(rows[0]!.at(-1)!, columns.at(-1)!.type);
    return <p class="headline" style={{ "--letters": text.length }}><b>{text}</b></p>;
  }
  if (asNumber) return <p class="empty">A number needs one value, not {rows.length}. Combine them, as with <code>sum(…)</code>.</p>;
  return (
    <>
      {note && <p class="note">{note}</p>}
      <Grid columns={columns} rows={rows} label={title} />
    </>
  );
}
