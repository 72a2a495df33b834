// Suggests a first query for a table, so that its first chart is one click away.

import { quoteIdentifier, runStatement, sqlName, type Table } from "./api.ts";
import { kindOf, toMillis, toNumber } from "./values.ts";

const DAY = 86_400_000;
/** The unit by which each time span is grouped, so that a chart has some dozens to hundreds of points. */
const UNITS: [number, string][] = [
  [6 * 3_600_000, "minute"],
  [14 * DAY, "hour"],
  [500 * DAY, "day"],
  [3000 * DAY, "week"],
  [Infinity, "month"],
];
/** A column with more distinct values does not split a chart over time. */
const MAX_GROUPS = 8;

export interface TableFacts {
  /** From the first to the last value of the time column, in milliseconds. */
  span: number;
  /** Approximate number of distinct values in each text column. */
  distinct: Map<string, number>;
}

const timeColumns = (table: Table) => table.columns.filter(({ type }) => kindOf(type) === "time");
const textColumns = (table: Table) => table.columns.filter(({ type }) => type === "VARCHAR");
/** Numeric columns, without ids, years and codes, whose average would be meaningless. */
const measureColumns = (table: Table) =>
  table.columns.filter(({ name, type }) => kindOf(type) === "number" && !/(^|_)(id|key|code|year|month|day|hour|minute|lat|lon|latitude|longitude)$|Id$/i.test(name));

export async function suggestQuery(table: Table): Promise<string> {
  return buildQuery(table, await fetchTableFacts(table));
}

/** If a large table takes longer, its rows are shown instead. */
const TIMEOUT_MILLIS = 10_000;

async function fetchTableFacts(table: Table): Promise<TableFacts> {
  const time = timeColumns(table)[0];
  const wanted = textColumns(table).map(({ name }) => `approx_count_distinct(${quoteIdentifier(name)})`);
  if (time) wanted.unshift(`min(${quoteIdentifier(time.name)})`, `max(${quoteIdentifier(time.name)})`);
  if (wanted.length === 0) return { span: 0, distinct: new Map() };
  const answer = await runStatement(`SELECT ${wanted.join(", ")} FROM ${sqlName(table)}`, AbortSignal.timeout(TIMEOUT_MILLIS));
  const row = "rows" in answer && Array.isArray(answer.rows) ? answer.rows[0] ?? [] : [];
  const span = time ? toMillis(row[1] ?? null) - toMillis(row[0] ?? null) : 0;
  const counts = row.slice(time ? 2 : 0).map(toNumber);
  return { span: span || 0, distinct: new Map(textColumns(table).map(({ name }, index) => [name, counts[index] ?? 0])) };
}

export function buildQuery(table: Table, { span, distinct }: TableFacts): string {
  const from = sqlName(table);
  const [time, measure] = [timeColumns(table)[0], measureColumns(table)[0]];
  const value = measure ? `avg(${quoteIdentifier(measure.name)}) AS ${quoteIdentifier(measure.name)}` : 'count(*) AS "rows"';
  const groups = textColumns(table).filter(({ name }) => (distinct.get(name) ?? 0) > 1);
  if (time && span > 0) {
    const unit = UNITS.find(([most]) => span <= most)![1];
    const group = groups.find(({ name }) => distinct.get(name)! <= MAX_GROUPS);
    const split = group ? `\n       ${quoteIdentifier(group.name)},` : "";
    return `-- ${table.name} by ${unit}
SELECT date_trunc('${unit}', ${quoteIdentifier(time.name)}) AS ${quoteIdentifier(unit)},${split}
       ${value}
FROM ${from}
GROUP BY ALL
ORDER BY ALL`;
  }
  const group = groups.sort((one, other) => distinct.get(one.name)! - distinct.get(other.name)!)[0];
  if (group) {
    return `-- ${table.name} by ${group.name}
SELECT ${quoteIdentifier(group.name)},
       ${value}
FROM ${from}
GROUP BY ALL
ORDER BY 2 DESC
LIMIT 20`;
  }
  const numbers = table.columns.filter(({ type }) => kindOf(type) === "number").slice(0, 2);
  const columns = numbers.length > 0 ? numbers.map(({ name }) => quoteIdentifier(name)).join(", ") : "*";
  return `-- ${table.name}\nSELECT ${columns}\nFROM ${from}\nLIMIT 5000`;
}
