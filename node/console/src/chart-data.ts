// Converts rows into the data of a chart.

import type { Column, QueryResult, Value } from "./api.ts";
import { comparatorFor, formatCount, formatValue, kindOf, toMillis, toNumber } from "./values.ts";

export type ChartShape = "line" | "bar" | "scatter";

/** What a chart shows. Columns are given by their index. */
export interface ChartSettings {
  shape: ChartShape;
  /** If undefined, the x axis has the row numbers. */
  x?: number;
  y: number[];
  /** If set, there is one series for each value of this column. */
  split?: number;
}

export interface Series {
  name: string;
  /** Null is a gap in the line. Undefined means that the series has no row here, and the line continues. */
  values: (number | null | undefined)[];
}

export interface ChartData {
  axis: "time" | "number" | "name";
  /** Ascending: seconds since 1970, numbers, or indexes into `names`. */
  x: number[];
  names: string[];
  series: Series[];
  /** Tells the user what the chart leaves out. */
  note?: string;
}

/** More series could not be told apart. */
export const MAX_SERIES = 12;
/**
 * More bars could not be told apart, and 100,000 block the page for half a minute. Lines have no limit: they are
 * simplified while drawing.
 */
const MAX_BARS: Record<ChartData["axis"], number> = { name: 500, number: 2000, time: 2000 };
/** Up to this many rows, integers on the x axis suggest bars instead of a line. */
const MAX_INTEGER_BARS = 60;
/** Columns whose largest values differ by more than this factor do not share an axis by default. */
const MAX_SCALE_RATIO = 20;

const hasDuplicates = (values: Value[]) => new Set(values).size < values.length;

/** Suggests a chart for these rows, or nothing if no column is numeric. */
export function suggestChart({ columns, rows }: Pick<QueryResult, "columns" | "rows">): ChartSettings | undefined {
  const columnsOfKind = (...kinds: string[]) => [...columns.keys()].filter((index) => kinds.includes(kindOf(columns[index]!.type)));
  const valuesOf = (index: number) => rows.map((row) => row[index]!);
  const [numbers, times, names] = [columnsOfKind("number"), columnsOfKind("time"), columnsOfKind("text", "boolean")];
  const x = times[0] ?? names[0] ?? (numbers.length > 1 ? numbers[0] : undefined);
  const measures = numbers.filter((index) => index !== x);
  if (measures.length === 0) return undefined;
  const largest = (index: number) => valuesOf(index).reduce<number>((most, value) => Math.max(most, Math.abs(toNumber(value)) || 0), 0);
  const first = largest(measures[0]!);
  const hasSimilarScale = (index: number) => largest(index) <= first * MAX_SCALE_RATIO && largest(index) * MAX_SCALE_RATIO >= first;
  const y = measures.filter(hasSimilarScale).slice(0, 4);
  if (x === undefined) return { shape: "line", y };
  if (x === times[0]) {
    const groups = hasDuplicates(valuesOf(x)) ? names.find((index) => new Set(valuesOf(index)).size <= MAX_SERIES) : undefined;
    const points = groups === undefined ? valuesOf(x) : rows.map((row) => `${String(row[x])} ${String(row[groups])}`);
    // These are raw measurements. A line through several values at the same time would be meaningless.
    if (hasDuplicates(points)) return { shape: "scatter", x, y: y.slice(0, 1) };
    return groups === undefined ? { shape: "line", x, y } : { shape: "line", x, y: y.slice(0, 1), split: groups };
  }
  if (x === names[0]) return { shape: "bar", x, y };
  const xValues = valuesOf(x).map(toNumber);
  const isAscending = xValues.every((value, index) => index === 0 || value > xValues[index - 1]!);
  if (!isAscending) return { shape: "scatter", x, y: y.slice(0, 1) };
  return { shape: rows.length <= MAX_INTEGER_BARS && xValues.every(Number.isInteger) ? "bar" : "line", x, y };
}

export function buildChartData(answer: Pick<QueryResult, "columns" | "rows">, settings: ChartSettings): ChartData {
  const chart = buildSeries(answer, settings);
  return settings.shape === "bar" ? limitBars(chart) : chart;
}

function limitBars(chart: ChartData): ChartData {
  const [limit, all] = [MAX_BARS[chart.axis], chart.x.length];
  if (all <= limit) return chart;
  const series = chart.series.map(({ name, values }) => ({ name, values: values.slice(0, limit) }));
  const cut = `Only the first ${formatCount(limit)} of ${formatCount(all)} values on the horizontal axis have bars. GROUP BY gives fewer, ORDER BY with LIMIT selects them, and a line shows all.`;
  return { ...chart, x: chart.x.slice(0, limit), series, note: [chart.note, cut].filter(Boolean).join(" ") };
}

function buildSeries({ columns, rows }: Pick<QueryResult, "columns" | "rows">, settings: ChartSettings): ChartData {
  const type = settings.x === undefined ? "" : columns[settings.x]!.type;
  const kind = settings.x === undefined ? "number" : kindOf(type);
  const axis = kind === "time" || kind === "number" ? kind : "name";
  const names: string[] = [];
  const xOf = (row: Value[], index: number): number => {
    if (settings.x === undefined) return index + 1;
    const value = row[settings.x]!;
    if (axis === "time") return toMillis(value) / 1000;
    if (axis === "number") return value === null ? NaN : toNumber(value);
    return names.push(formatValue(value, type)) - 1;
  };
  if (settings.split !== undefined) return buildSplitSeries(columns, rows, settings, axis);
  // Rows without an x value are not drawn.
  const points = rows.map((row, index) => ({ at: xOf(row, index), row })).filter(({ at }) => Number.isFinite(at));
  points.sort((one, other) => one.at - other.at);
  const series = settings.y.map((index) => ({
    name: columns[index]!.name,
    values: points.map(({ row }) => toFiniteNumber(row[index]!)),
  }));
  return { axis, x: points.map(({ at }) => at), names, series, note: missingNote(rows.length - points.length) };
}

/** Creates a series for each value of a column. All series share the x values. */
function buildSplitSeries(columns: Column[], rows: Value[][], settings: ChartSettings, axis: ChartData["axis"]): ChartData {
  const [x, split, y] = [settings.x ?? -1, settings.split!, settings.y[0]!];
  const type = columns[x]?.type ?? "";
  const names: string[] = [];
  const nameIndexes = new Map<string, number>();
  const groups = new Map<string, Map<number, number | null>>();
  let [withoutX, overlapping, beyondLimit] = [0, 0, 0];
  for (const [index, row] of rows.entries()) {
    let at = index + 1;
    if (axis === "name") {
      const name = formatValue(row[x]!, type);
      at = nameIndexes.get(name) ?? names.push(name) - 1;
      nameIndexes.set(name, at);
    } else if (x >= 0) {
      at = axis === "time" ? toMillis(row[x]!) / 1000 : row[x] === null ? NaN : toNumber(row[x]!);
    }
    const name = formatValue(row[split]!, columns[split]!.type);
    const group = groups.get(name) ?? new Map<number, number | null>();
    if (!Number.isFinite(at)) {
      withoutX += 1;
    } else if (!groups.has(name) && groups.size === MAX_SERIES) {
      beyondLimit += 1;
    } else {
      if (group.has(at)) overlapping += 1;
      groups.set(name, group.set(at, toFiniteNumber(row[y]!)));
    }
  }
  const positions = [...new Set([...groups.values()].flatMap((group) => [...group.keys()]))].sort((a, b) => a - b);
  // By name, so that a series keeps its colour when the rows come in another order.
  const compare = comparatorFor("VARCHAR");
  const series = [...groups].sort(([one], [other]) => compare(one, other)).map(([name, group]) => ({ name, values: extendGaps(positions.map((at) => group.get(at))) }));
  const notes = [
    missingNote(withoutX),
    beyondLimit > 0 ? `Only the first ${MAX_SERIES} values of ${columns[split]!.name} are drawn.` : "",
    overlapping > 0 ? "Several rows have the same horizontal value: only the last one is drawn. GROUP BY combines them." : "",
  ];
  return { axis, x: positions, names, series, note: notes.filter(Boolean).join(" ") || undefined };
}

/** Extends each gap up to the next values of the series, over x values for which it has no row. */
function extendGaps(values: Series["values"]): Series["values"] {
  const spread = (all: Series["values"]) => {
    let last: number | null | undefined;
    return all.map((value) => {
      if (value !== undefined) last = value;
      return last === null ? null : value;
    });
  };
  return spread(spread(values).toReversed()).toReversed();
}

/** Indexes of values between two gaps. No line reaches them, so they are drawn as points. */
export function isolatedPoints(values: Series["values"]): number[] {
  const indexes = [...values.keys()].filter((index) => values[index] !== undefined);
  const hasValue = (at: number) => (values[indexes[at] ?? -1] ?? null) !== null;
  return indexes.filter((_, at) => hasValue(at) && !hasValue(at - 1) && !hasValue(at + 1));
}

const missingNote = (rows: number) => (rows > 0 ? `${rows} rows have no value on the horizontal axis.` : undefined);

function toFiniteNumber(value: Value): number | null {
  const number = value === null ? NaN : toNumber(value);
  return Number.isFinite(number) ? number : null;
}
