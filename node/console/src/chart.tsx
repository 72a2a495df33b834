// Shows a result as a chart. The settings are suggested from the columns, and the user can change them.

import { useMemo, useRef } from "preact/hooks";
import uPlot from "uplot";
import type { QueryResult } from "./api.ts";
import { buildChartData, type ChartData, type ChartSettings, type ChartShape, isolatedPoints } from "./chart-data.ts";
import { download } from "./csv.ts";
import { Icon } from "./icon.tsx";
import { axis, numberAxis, palette, Plot, timeAxis } from "./plot.tsx";
import { themeVersion } from "./theme.ts";
import type { Period } from "./time-range.ts";
import { formatCount, formatRounded, kindOf, shorten } from "./values.ts";

const SHAPES: Record<ChartShape, string> = { line: "Line", bar: "Bar", scatter: "Scatter" };

export const NoChart = () => <p class="empty">A chart needs a column of numbers. Add one, for example with <code>count(*)</code>.</p>;

interface Props {
  answer: QueryResult;
  settings: ChartSettings;
  title: string;
  onChange(settings: ChartSettings): void;
}

export function Chart({ answer, settings, title, onChange }: Props) {
  const plot = useRef<uPlot | undefined>(undefined);
  const change = (part: Partial<ChartSettings>) => onChange({ ...settings, ...part });
  const columnIndexes = [...answer.columns.keys()];
  const numbers = columnIndexes.filter((index) => kindOf(answer.columns[index]!.type) === "number");
  const columnName = (index: number) => answer.columns[index]!.name;
  const zoom = (factor: number) => {
    const { min, max } = plot.current!.scales.x!;
    const [middle, half] = [(min! + max!) / 2, ((max! - min!) / 2) * factor];
    plot.current!.setScale("x", { min: middle - half, max: middle + half });
  };

  return (
    <div class="chart">
      <div class="chart-choices">
        <div class="segments" role="group" aria-label="Kind of chart">
          {Object.entries(SHAPES).map(([shape, label]) => (
            <button type="button" aria-pressed={settings.shape === shape} onClick={() => change({ shape: shape as ChartShape })}>
              <Icon name={shape as ChartShape} /> {label}
            </button>
          ))}
        </div>
        <label>
          X
          <select value={settings.x ?? ""} onChange={(event) => change({ x: selectedColumn(event) })}>
            <option value="">row number</option>
            {columnIndexes.map((index) => <option value={index}>{columnName(index)}</option>)}
          </select>
        </label>
        <fieldset>
          <legend>Y</legend>
          {numbers.filter((index) => index !== settings.x || settings.y.includes(index)).map((index) => (
            <label class="chip">
              <input
                type="checkbox"
                checked={settings.y.includes(index)}
                onChange={() => change({ y: toggleColumn(settings, index), split: undefined })}
              />
              {columnName(index)}
            </label>
          ))}
        </fieldset>
        <label>
          Split by
          <select
            value={settings.split ?? ""}
            onChange={(event) => change({ split: selectedColumn(event), y: settings.y.slice(0, 1) })}
          >
            <option value="">nothing</option>
            {columnIndexes.filter((index) => index !== settings.x).map((index) => <option value={index}>{columnName(index)}</option>)}
          </select>
        </label>
        <div class="tools">
          <div class="segments" role="group" aria-label="Zoom">
            <button type="button" aria-label="Zoom in" title="Zoom in, or drag across the chart" onClick={() => zoom(0.5)}><Icon name="plus" /></button>
            <button type="button" aria-label="Zoom out" onClick={() => zoom(2)}><Icon name="minus" /></button>
            <button type="button" aria-label="Reset the zoom" title="Reset the zoom" onClick={() => plot.current!.setData(plot.current!.data)}><Icon name="refresh" /></button>
          </div>
          <button type="button" class="quiet" onClick={() => void savePng(plot.current!, title)}><Icon name="download" /> PNG</button>
        </div>
      </div>
      <ChartPlot answer={answer} settings={settings} handle={plot} />
    </div>
  );
}

interface PlotProps {
  /** An axis of time covers at least this period. Dragging across it then calls `onZoom`. */
  period?: Period;
  onZoom?(period: Period): void;
  handle?: { current: uPlot | undefined };
}

/** A chart without its controls. */
export function ChartPlot({ answer, settings, ...props }: PlotProps & { answer: QueryResult; settings: ChartSettings }) {
  const chart = useMemo(() => buildChartData(answer, settings), [answer, settings]);
  return <SeriesPlot chart={chart} shape={settings.shape} xLabel={settings.x === undefined ? "row" : answer.columns[settings.x]!.name} {...props} />;
}

export function SeriesPlot({ chart, shape, xLabel, period, onZoom, handle }: PlotProps & { chart: ChartData; shape: ChartShape; xLabel: string }) {
  const data = useMemo(() => [chart.x, ...chart.series.map((series) => series.values)] as uPlot.AlignedData, [chart]);
  const zoom = useRef(onZoom);
  zoom.current = onZoom;
  const hidden = useRef(new Set<string>()).current;
  const options = useMemo(() => {
    const all = chartOptions(chart, shape, xLabel);
    keepHidden(all, hidden);
    if (period && chart.axis === "time") coverPeriod(all, period, (chosen) => zoom.current?.(chosen));
    return all;
  }, [chart, period, themeVersion.value]);
  const label = `${SHAPES[shape]} chart of ${chart.series.map((series) => series.name).join(", ")}, ${formatCount(chart.x.length)} points`;
  return (
    <>
      {chart.note && <p class="note">{chart.note}</p>}
      <Plot options={options} data={data} handle={handle} label={label} />
    </>
  );
}

type Options = Omit<uPlot.Options, "width" | "height">;

/** New rows make a new plot. The series that the user has hidden in the legend stay hidden in it. */
function keepHidden(options: Options, hidden: Set<string>) {
  for (const series of options.series.slice(1)) series.show = !hidden.has(String(series.label));
  const remember = (plot: uPlot) => plot.series.forEach(({ label, show }) => (show ? hidden.delete(String(label)) : hidden.add(String(label))));
  options.hooks = { ...options.hooks, setSeries: [remember, revealInLegend] };
}

/** Scrolls a long legend to the line under the pointer. */
function revealInLegend(plot: uPlot, index: number | null) {
  const legend = plot.root.querySelector<HTMLElement>(".u-legend")!;
  const entry = legend.querySelectorAll(".u-series")[index ?? -1];
  if (!entry || legend.matches(":hover")) return;
  const [inner, outer] = [entry.getBoundingClientRect(), legend.getBoundingClientRect()];
  if (inner.top < outer.top || inner.bottom > outer.bottom) legend.scrollTop += inner.top - outer.top;
}

/** Shows where a period has no rows, and lets the user choose a part of it. */
function coverPeriod(options: Options, { from, to }: Period, onZoom: (period: Period) => void) {
  const ofRows = options.scales!.x!.range as uPlot.Range.Function;
  options.scales!.x!.range = (plot, min, max, key) => {
    const [first, last] = ofRows(plot, min, max, key);
    return [Math.min(first ?? from, from), Math.max(last ?? to, to)];
  };
  options.cursor!.drag = { x: true, y: false, setScale: false, dist: 8 };
  const select = (plot: uPlot) => {
    const { left, width } = plot.select;
    if (width > 0) onZoom({ from: plot.posToVal(left, "x"), to: plot.posToVal(left + width, "x") });
  };
  options.hooks = { ...options.hooks, setSelect: [select] };
}

const selectedColumn = (event: Event) => {
  const { value } = event.currentTarget as HTMLSelectElement;
  return value === "" ? undefined : Number(value);
};

/** Adds or removes a column, but never removes the last one. */
function toggleColumn({ y }: ChartSettings, index: number): number[] {
  if (!y.includes(index)) return [...y, index].sort((one, other) => one - other);
  return y.length > 1 ? y.filter((other) => other !== index) : y;
}

function chartOptions(chart: ChartData, shape: ChartShape, xLabel: string): Options {
  const strokes = palette();
  const step = smallestStep(chart.x);
  const points = chart.x.length < 100;
  const series = chart.series.map((one, index): uPlot.Series => {
    const stroke = strokes[index % strokes.length]!;
    const common = { label: one.name, stroke, value: (_: uPlot, value: number | null | undefined) => (value == null ? "–" : formatRounded(value)) };
    if (shape === "scatter") return { ...common, paths: () => null, points: { show: true, size: 5, fill: `${stroke}80`, width: 0 } };
    if (shape === "line") {
      const filter = (_: uPlot, __: number, all: boolean) => (all ? null : isolatedPoints(one.values));
      return { ...common, width: 2, points: { show: points, size: 5, fill: stroke, filter } };
    }
    const width = (step * 0.8) / chart.series.length;
    const start = step * -0.4 + index * width;
    const sizes = { unit: 1, values: () => [width] };
    const starts = { unit: 1, values: (plot: uPlot) => [...plot.data[0]].map((at) => at + start) };
    return { ...common, fill: `${stroke}d9`, width: 0, points: { show: false }, paths: uPlot.paths.bars!({ disp: { x0: starts, size: sizes } }) };
  });
  const padding = shape === "bar" ? step / 2 : 0;
  return {
    scales: {
      x: { time: chart.axis === "time", range: (_, min, max) => (min === max ? [min - step, max + step] : [min - padding, max + padding]) },
      // Bars are compared by their length, so they start at zero.
      y: shape === "bar" ? { range: (_, min, max) => uPlot.rangeNum(Math.min(0, min), Math.max(0, max), 0.1, true) } : {},
    },
    axes: [horizontalAxis(chart), { ...numberAxis(), size: 60 }],
    series: [{ label: xLabel, value: (plot, value, _, index) => formatPosition(plot, chart, value, index) }, ...series],
    cursor: { drag: { x: true, y: false, setScale: true }, focus: { prox: 30 } },
    focus: { alpha: 0.35 },
  };
}

function horizontalAxis(chart: ChartData): uPlot.Axis {
  if (chart.axis === "time") return timeAxis();
  if (chart.axis === "number") return { ...numberAxis(), size: 30 };
  return axis({
    size: 30,
    // Short names need less room, so that more bars get one.
    space: chart.names.reduce((most, name) => Math.max(most, Math.min(90, 16 + 8 * name.length)), 24),
    grid: { show: false },
    incrs: [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 10_000, 100_000],
    values: (_, splits) => splits.map((index) => (Number.isInteger(index) ? shorten(chart.names[index] ?? "") : "")),
  });
}

function formatPosition(_: uPlot, chart: ChartData, value: number | null, index: number | null): string {
  if (value === null || index === null) return "";
  if (chart.axis === "name") return chart.names[chart.x[index]!] ?? "";
  return chart.axis === "time" ? new Date(value * 1000).toISOString().replace("T", " ").replace(/(:00)?\.000Z$/, "") : String(value);
}

/** The smallest distance between two x values, which limits the width of a group of bars. */
function smallestStep(x: number[]): number {
  let step = Infinity;
  for (let index = 1; index < x.length; index += 1) {
    const apart = x[index]! - x[index - 1]!;
    if (apart > 0) step = Math.min(step, apart);
  }
  return Number.isFinite(step) ? step : 1;
}

/** Saves the chart with title and legend, on the page's background colour. */
async function savePng(plot: uPlot, title: string) {
  const source = plot.ctx.canvas;
  const scale = devicePixelRatio;
  const headerHeight = 56 * scale;
  const canvas = document.createElement("canvas");
  [canvas.width, canvas.height] = [source.width, source.height + headerHeight];
  const context = canvas.getContext("2d")!;
  const css = getComputedStyle(document.body);
  context.fillStyle = css.backgroundColor;
  context.fillRect(0, 0, canvas.width, canvas.height);
  context.fillStyle = css.color;
  context.font = `600 ${15 * scale}px system-ui, sans-serif`;
  context.fillText(title, 14 * scale, 22 * scale);
  context.font = `${12 * scale}px system-ui, sans-serif`;
  let left = 14 * scale;
  for (const [index, { label }] of plot.series.slice(1).entries()) {
    const name = String(label);
    context.fillStyle = palette()[index % palette().length]!;
    context.fillRect(left, 34 * scale, 10 * scale, 10 * scale);
    context.fillStyle = css.color;
    context.fillText(name, left + 15 * scale, 43 * scale);
    left += context.measureText(name).width + 32 * scale;
  }
  context.drawImage(source, 0, headerHeight);
  const blob = await new Promise<Blob | null>((done) => canvas.toBlob(done));
  if (blob) download(blob, `${title}.png`);
}
