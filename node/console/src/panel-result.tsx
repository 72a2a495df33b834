// Keeps a panel's result up to date, and shows it as a chart, a table or a number.

import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { asProblem, type Problem, type QueryResult } from "./api.ts";
import { suggestChart } from "./chart-data.ts";
import { Chart, ChartPlot, NoChart } from "./chart.tsx";
import { type Panel, type PanelView, type SavedChart, toChartSettings, toSavedChart } from "./dashboard-format.ts";
import { Grid } from "./grid.tsx";
import type { Query } from "./language.tsx";
import { MAX_PANEL_ROWS, runPanelPromQL, runPanelQuery } from "./panel-query.ts";
import { ProblemBox } from "./problem.tsx";
import type { PromResult } from "./promql-api.ts";
import { PromView } from "./promql-view.tsx";
import { type Period, rangeParameters } from "./time-range.ts";
import { formatCount, formatHeadline, kindOf } from "./values.ts";

/** One loading of all panels. They share its period, so that their numbers agree. */
export interface Round {
  period: Period;
  /** A timer's round leaves out the panels that are still loading. Any other replaces their queries. */
  isAutomatic?: boolean;
}

interface Loaded {
  answer?: QueryResult;
  /** The period of the answer, if its query depends on one. */
  period?: Period;
  promql?: PromResult;
  problem?: Problem;
  isLoading?: boolean;
}

/** The last result stays until the next one is there. */
export function usePanelQuery({ language, text }: Query, view: PanelView, round: Round): Loaded {
  const evaluation = language === "sql" ? undefined : view === "chart" ? "range" : "instant";
  const key = `${evaluation} ${text}`;
  const [loaded, setLoaded] = useState<Loaded>({});
  const running = useRef<{ key: string; stop: AbortController } | undefined>(undefined);
  useEffect(() => {
    if (round.isAutomatic && running.current?.key === key) return;
    running.current?.stop.abort();
    if (!text.trim()) return setLoaded({});
    const stop = new AbortController();
    running.current = { key, stop };
    setLoaded((last) => ({ ...last, isLoading: true }));
    const end = (result: Loaded) => {
      if (stop.signal.aborted) return;
      running.current = undefined;
      setLoaded(result);
    };
    const load = async (): Promise<Loaded> => {
      if (evaluation) return { promql: await runPanelPromQL(text, evaluation, round.period, stop.signal) };
      return { answer: await runPanelQuery(text, round.period, stop.signal), period: rangeParameters(text).includes("from") ? round.period : undefined };
    };
    load().then(end, (error: unknown) => end({ problem: asProblem(error) }));
  }, [key, round]);
  useEffect(() => () => running.current?.stop.abort(), []);
  return loaded;
}

interface Props {
  panel: Panel;
  loaded: Loaded;
  onZoom?(period: Period): void;
  /** If set, the chart has its controls. */
  onChart?(chart: SavedChart): void;
}

export function PanelResult(props: Props) {
  const { answer, promql, problem } = props.loaded;
  if (problem) return <div class="scrolls" tabIndex={0}><ProblemBox problem={problem} /></div>;
  if (promql) return <PromView result={promql} title={props.panel.title} asNumber={props.panel.view === "number"} onZoom={props.onZoom} />;
  if (!answer) return null;
  return (
    <>
      {answer.is_partial && <p class="note">{answer.missing_partitions?.length ?? "Some"} partitions did not respond: their rows are missing here.</p>}
      {answer.truncated && <p class="note">These are only the first {formatCount(MAX_PANEL_ROWS)} rows.</p>}
      {answer.rows.length === 0 ? (
        <p class="empty">No rows{props.loaded.period && " in this time range"}.</p>
      ) : props.panel.view === "chart" ? (
        <PanelChart {...props} answer={answer} />
      ) : props.panel.view === "table" ? (
        <Grid columns={answer.columns} rows={answer.rows} label={props.panel.title} />
      ) : (
        <SingleNumber answer={answer} />
      )}
    </>
  );
}

function PanelChart({ panel: { chart, title }, answer, loaded, onZoom, onChart }: Props & { answer: QueryResult }) {
  const saved = useMemo(() => chart && toChartSettings(chart, answer.columns), [answer, chart]);
  const settings = useMemo(() => saved ?? suggestChart(answer), [answer, saved]);
  if (!settings) return <NoChart />;
  if (onChart) return <Chart answer={answer} title={title} settings={settings} onChange={(changed) => onChart(toSavedChart(changed, answer.columns))} />;
  return (
    <div class="chart">
      {chart && !saved && <p class="note">The result lacks a column of the saved chart, so this is another chart.</p>}
      <ChartPlot answer={answer} settings={settings} period={loaded.period} onZoom={onZoom} />
    </div>
  );
}

/** The first column of numbers in the last row, which is the newest value of a series. */
function SingleNumber({ answer: { columns, rows } }: { answer: QueryResult }) {
  const index = Math.max(0, columns.findIndex(({ type }) => kindOf(type) === "number"));
  const text = formatHeadline(rows.at(-1)![index]!, columns[index]!.type);
  return (
    <p class="headline" style={{ "--letters": text.length }}>
      <b>{text}</b>
      {rows.length > 1 && <small>{columns[index]!.name} in the last of {formatCount(rows.length)} rows</small>}
    </p>
  );
}
