// Shows the result of EXPLAIN ANALYZE: its tree, with a bar for the time of each part.

import type { QueryResult, Value } from "./api.ts";
import { formatBytes, formatCount, formatMillis } from "./values.ts";

const COLUMNS = ["start_ms", "ms", "rows", "bytes", "rows_read", "plan"];
/** The lines of the tree, and the text behind them. */
const LINE = /^([│├└─ ]*)(.*)$/s;

type Figure = number | null;
type Step = [start: Figure, millis: Figure, rows: Figure, bytes: Figure, rowsRead: Figure, text: string];

/** The counts are 64-bit integers, which arrive as strings. */
const toStep = (row: Value[]) => [...row.slice(0, 5).map((figure) => (figure === null ? null : Number(figure))), String(row[5])] as Step;

export function isAnalyzedPlan({ columns, rows }: QueryResult): boolean {
  return columns.map(({ name }) => name).join() === COLUMNS.join() && rows.every((row) => !toStep(row).some(Number.isNaN));
}

export function Plan({ answer }: { answer: QueryResult }) {
  const steps = answer.rows.map(toStep);
  const end = steps.reduce((end, [start, millis]) => Math.max(end, (start ?? 0) + (millis ?? 0)), Number.MIN_VALUE);
  const percent = (millis: Figure) => `${((millis ?? 0) / end) * 100}%`;
  const cell = (figure: Figure, format: (figure: number) => string) => <td>{figure !== null && format(figure)}</td>;
  return (
    <div class="plan" role="region" aria-label="Plan" tabIndex={0}>
      <table>
        <thead>
          <tr>{["Step", "Timeline", "Time", "Rows", "Sent", "Rows read"].map((name) => <th scope="col">{name}</th>)}</tr>
        </thead>
        <tbody>
          {steps.map(([start, millis, rows, bytes, rowsRead, line], index) => {
            const [, branches, text] = LINE.exec(line)!;
            return (
              <tr key={index}>
                <th scope="row" title={text}><span aria-hidden="true">{branches}</span>{text}</th>
                <td class="timeline">
                  {millis !== null && <div class={start === null ? "operator" : ""} style={{ marginLeft: percent(start), width: percent(millis) }} />}
                </td>
                {cell(millis, formatMillis)}
                {cell(rows, formatCount)}
                {cell(bytes, formatBytes)}
                {cell(rowsRead, formatCount)}
              </tr>
            );
          })}
        </tbody>
      </table>
    </div>
  );
}
