// Converts the series of a PromQL result into the lines of a chart, or into rows.

import type { Column, Value } from "./api.ts";
import type { ChartData } from "./chart-data.ts";
import type { Labels, PromResult, PromSeries } from "./promql-api.ts";
import { METRIC_NAME, quote } from "./promql-text.ts";
import { comparatorFor, formatQuantity } from "./values.ts";

/** A missing label is an empty one, also if it is called `constructor`. */
const labelOf = (labels: Labels, name: string): string => (Object.hasOwn(labels, name) ? labels[name]! : "");

/** The metric's name comes first. */
function labelNames(series: PromSeries[]): string[] {
  const names = new Set(series.flatMap(({ labels }) => Object.keys(labels)));
  return [...(names.delete(METRIC_NAME) ? [METRIC_NAME] : []), ...[...names].toSorted()];
}

/** Names each series by the labels in which they differ. A single series is named by all. */
export function legends(series: PromSeries[]): string[] {
  const differs = (name: string): boolean => series.some(({ labels }) => labelOf(labels, name) !== labelOf(series[0]!.labels, name));
  const shown = labelNames(series).filter((name) => series.length === 1 || differs(name));
  const format = (name: string, value: string): string => {
    const text = /^[^\s,="]+$/.test(value) ? value : quote(value);
    return name === METRIC_NAME ? text : `${name}=${text}`;
  };
  return series.map(({ labels }) => {
    const present = shown.filter((name) => labelOf(labels, name) !== "");
    return (present.length > 0 ? present : shown).map((name) => format(name, labelOf(labels, name))).join(", ") || "value";
  });
}

/** Each step has a value or a gap, so no line crosses a time at which its series was absent. */
export function toChartData(series: PromSeries[], { start, end, step }: NonNullable<PromResult["steps"]>): ChartData {
  const x = Array.from({ length: (end - start) / step + 1 }, (_, index) => start + index * step);
  let undrawn = 0;
  const lines = legends(series).map((name, index) => {
    const values = x.map((): number | null => null);
    for (const [time, text] of series[index]!.samples) {
      if (Number.isFinite(Number(text))) values[Math.round((time - start) / step)] = Number(text);
      else undrawn += 1;
    }
    return { name, values };
  });
  const compare = comparatorFor("VARCHAR");
  const note = undrawn > 0 ? `NaN and infinity are drawn as gaps: ${formatQuantity(undrawn, "value")}.` : undefined;
  return { axis: "time", x, names: [], series: lines.toSorted((one, other) => compare(one.name, other.name)), note };
}

const MAX_ROWS = 100_000;

/** One row for each sample, in the order of `sort` or `topk`. Only a matrix has several times. */
export function toRows({ type, series }: PromResult): { columns: Column[]; rows: Value[][]; note?: string } {
  const names = labelNames(series);
  const columns = [
    ...names.map((name) => ({ name, type: "VARCHAR" })),
    ...(type === "matrix" ? [{ name: "time", type: "TIMESTAMP" }] : []),
    { name: "value", type: type === "string" ? "VARCHAR" : "DOUBLE" },
  ];
  const rows: Value[][] = [];
  for (const { labels, samples } of series) {
    const cells = names.map((name) => labelOf(labels, name));
    for (const [time, value] of samples) {
      if (rows.length === MAX_ROWS) return { columns, rows, note: `These are only the first ${formatQuantity(MAX_ROWS, "sample")}.` };
      const when = type === "matrix" ? [new Date(Math.round(time * 1000)).toISOString().slice(0, -1)] : [];
      // Infinity is spelled as in the results of SQL, which the grid can sort.
      rows.push([...cells, ...when, type === "string" ? value : value.replace(/^\+?(-?)Inf$/, "$1Infinity")]);
    }
  }
  return { columns, rows };
}
