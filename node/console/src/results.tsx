// Shows the outcome of a tab's last run.

import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { AddPanel } from "./add-panel.tsx";
import type { FileKind, Params, QueryResult, StatementResult, Value } from "./api.ts";
import { asProblem, fetchResultFile, forgetWrite, Problem, RESULT_TOO_LARGE } from "./api.ts";
import { type ChartSettings, suggestChart } from "./chart-data.ts";
import { Chart, NoChart } from "./chart.tsx";
import { copyToClipboard } from "./clipboard.ts";
import { csvFile, download, toCsv, toTsv } from "./csv.ts";
import { type PanelView, toSavedChart } from "./dashboard-format.ts";
import { Grid } from "./grid.tsx";
import { Icon } from "./icon.tsx";
import { Notes } from "./load-form.tsx";
import { isAnalyzedPlan, Plan } from "./plan.tsx";
import { ProblemBox } from "./problem.tsx";
import { PromBar, PromResults } from "./promql-results.tsx";
import { isOneQuery, isReadOnly, isRemoval } from "./session.ts";
import { ModalDialog } from "./shortcuts.tsx";
import { Summary } from "./summary.tsx";
import { cancel, chartSettings, type Outcome, setView, type Tab, title, type View, views } from "./tabs.ts";
import { formatMillis, formatQuantity } from "./values.ts";

const VIEWS: Record<View, string> = { table: "Table", chart: "Chart", summary: "Summary" };

export function Results({ tab, outcome }: { tab: Tab; outcome: Outcome }) {
  return (
    <section class="results" aria-label="Result">
      {outcome.state === "answered" && <Notes notes={[...outcome.notes, ...(outcome.answer.notes ?? [])]} />}
      <OutcomeView tab={tab} outcome={outcome} />
    </section>
  );
}

function OutcomeView({ tab, outcome }: { tab: Tab; outcome: Outcome }) {
  switch (outcome.state) {
    case "running":
      return <Running tab={tab} outcome={outcome} />;
    case "cancelled":
      return (
        <p class="empty">
          Cancelled after {formatMillis(outcome.millis)}. {tab.language === "promql" ? "The gateway has stopped the query." : cancelNote(outcome.sql)}
        </p>
      );
    case "failed":
      if (tab.language === "promql") return <><PromBar tab={tab} /><ProblemBox problem={outcome.problem} /></>;
      return <Failed tab={tab} outcome={outcome} />;
    case "evaluated":
      return <PromResults tab={tab} outcome={outcome} />;
    case "answered":
      if (isRows(outcome.answer)) return <RowsResult tab={tab} answer={outcome.answer} sql={outcome.sql} params={outcome.params} />;
      return <ChangeResult answer={outcome.answer} />;
  }
}

function cancelNote(sql: string): string {
  if (isReadOnly(sql)) return "The gateway has stopped the statement.";
  const going = "The gateway may still complete it.";
  // A removal that runs again is a new statement.
  return isRemoval(sql) ? going : `${going} Run it again to see: it writes nothing twice.`;
}

export const isRows = (answer: StatementResult): answer is QueryResult => "columns" in answer;

function Running({ tab, outcome }: { tab: Tab; outcome: Outcome & { state: "running" } }) {
  const [now, setNow] = useState(performance.now());
  useEffect(() => {
    const timer = setInterval(() => setNow(performance.now()), 100);
    return () => clearInterval(timer);
  }, []);
  const elapsed = Math.max(0, now - outcome.since);
  // Avoid flickering for fast statements.
  if (elapsed < 200) return null;
  return (
    <div class="running" role="status">
      <span class="spinner" aria-hidden="true" />
      Running{outcome.steps > 1 && ` ${outcome.step + 1} of ${outcome.steps}`}, {(elapsed / 1000).toFixed(1)} s
      <button type="button" onClick={() => cancel(tab.id)}>Cancel <kbd>Esc</kbd></button>
    </div>
  );
}

function Failed({ tab, outcome }: { tab: Tab; outcome: Outcome & { state: "failed" } }) {
  const { problem, sql } = outcome;
  const before = outcome.errorSpan && tab.text.slice(0, outcome.errorSpan.from);
  const lines = before?.split("\n");
  const location = lines && `Line ${lines.length}, column ${lines.at(-1)!.length + 1}`;
  return (
    <>
      {problem.code === RESULT_TOO_LARGE && <SaveOnly tab={tab} sql={sql} params={outcome.params} />}
      <ProblemBox problem={problem} location={location}>
        {problem.code === "outcome_unknown" && !problem.idempotency_key && !isRemoval(sql) && <RunAsNewButton sql={sql} />}
      </ProblemBox>
    </>
  );
}

/**
 * For a write that its idempotency key does not complete. Only the user can check which part of it was written, and
 * whether the first attempt has ended. Until then, a new statement could write its rows twice.
 */
function RunAsNewButton({ sql }: { sql: string }) {
  const [isNew, setNew] = useState(false);
  const begin = () => {
    forgetWrite(sql);
    setNew(true);
  };
  if (isNew) return <p>The next run is a new statement.</p>;
  return <button type="button" onClick={begin}>I have checked the table: make the next run a new statement</button>;
}

/** Offers a result that is too large for the page as a file. */
function SaveOnly({ tab, sql, params }: { tab: Tab; sql: string; params?: Params }) {
  const { problem, saving, save } = useSave(tab, sql, params);
  return (
    <>
      <header class="result-bar">
        <span class="dim" role="status">{saving && "saving…"}</span>
        <span class="spring" />
        <SaveButtons save={save} />
      </header>
      {problem && <ProblemBox problem={problem} />}
    </>
  );
}

function SaveButtons({ save }: { save(kind: FileKind): Promise<void> }) {
  return (
    <>
      <button type="button" class="quiet" onClick={() => void save("csv")}><Icon name="download" /> CSV</button>
      <button type="button" class="quiet" onClick={() => void save("xlsx")}><Icon name="download" /> Excel</button>
      <button type="button" class="quiet" onClick={() => void save("parquet")}><Icon name="download" /> Parquet</button>
    </>
  );
}

/** Saves a statement's result. `loadedCsv` returns its CSV if the page has all rows. */
function useSave(tab: Tab, sql: string, params?: Params, loadedCsv?: () => string) {
  const [problem, setProblem] = useState<Problem>();
  const [saving, setSaving] = useState(false);
  const attempt = async (act: () => Promise<void>) => {
    setProblem(undefined);
    await act().catch((error: unknown) => setProblem(asProblem(error)));
  };
  const save = async (kind: FileKind) => {
    // Saving a long result takes time, and a second click would run the statement twice.
    if (saving) return;
    setSaving(true);
    await attempt(async () => {
      if (!(kind === "csv" && loadedCsv) && !isReadOnly(sql)) {
        throw new Problem({ status: 0, detail: "This file needs another run, which would write again.", hint: "Run the query alone, and save its result." });
      }
      const file = kind === "csv" && loadedCsv ? csvFile(loadedCsv()) : await fetchResultFile(sql, kind, params);
      download(file, `${title(tab)}.${kind}`);
    });
    setSaving(false);
  };
  return { problem, saving, attempt, save };
}

/** Shows the response to a write, or to a change of tables. */
function ChangeResult({ answer }: { answer: Exclude<StatementResult, QueryResult> }) {
  if ("done" in answer) {
    // This is the response to an earlier attempt, and its table has been dropped since.
    const isGone = answer.done === "CREATE TABLE" && !answer.table;
    if (isGone) return <p class="empty">An earlier attempt made this table, and it was dropped since. Run it once more to make it again.</p>;
    return <p class="empty">{answer.done}: done in {formatMillis(answer.elapsed_ms)}.</p>;
  }
  const known = answer.duplicate
    ? " An earlier attempt had done this or a part of it, and nothing was duplicated. If that was undone since, run it once more."
    : "";
  const rows = formatQuantity(answer.rows, "row");
  const done = answer.change ? `${answer.change}: ${rows} of` : `${rows} into`;
  return <p class="empty">{done} {answer.table} in {formatMillis(answer.elapsed_ms)}.{known}</p>;
}

/** The settings of a tab's chart: the user's if they are for these columns, or else suggested ones if they are `needed`. */
function useChartSettings(tab: number, answer: QueryResult, needed: boolean): [ChartSettings | undefined, (settings: ChartSettings) => void] {
  const suggested = useMemo(() => (needed ? suggestChart(answer) : undefined), [answer, needed]);
  const columns = JSON.stringify(answer.columns);
  const saved = chartSettings.value.get(tab);
  const change = (settings: ChartSettings) => (chartSettings.value = new Map(chartSettings.value).set(tab, { columns, settings }));
  return [saved?.columns === columns ? saved.settings : suggested, change];
}

function RowsResult({ tab, answer, sql, params }: { tab: Tab; answer: QueryResult; sql: string; params?: Params }) {
  const view = views.value.get(tab.id) ?? "table";
  const [settings, setSettings] = useChartSettings(tab.id, answer, view === "chart");
  const isPanel = useMemo(() => isOneQuery(sql), [sql]);
  const [isAdding, setAdding] = useState(false);
  const panelView: PanelView = answer.rows.length === 1 && answer.columns.length === 1 ? "number" : view === "chart" ? "chart" : "table";
  const [copied, setCopied] = useState(false);
  const displayedRows = useRef<Value[][] | undefined>(undefined);
  const rows = () => displayedRows.current ?? answer.rows;
  // The page does not have all rows of a truncated result.
  const loadedCsv = answer.truncated ? undefined : () => toCsv(answer.columns, rows());
  const { problem, saving, attempt, save } = useSave(tab, sql, params, loadedCsv);
  const copyRows = () =>
    attempt(async () => {
      await copyToClipboard(toTsv(answer.columns, rows()));
      setCopied(true);
    });
  return (
    <>
      <header class="result-bar">
        <div class="segments" role="group" aria-label="Show as">
          {Object.entries(VIEWS).map(([name, label]) => (
            <button type="button" aria-pressed={view === name} onClick={() => setView(tab.id, name as View)}>
              <Icon name={name as View} /> {label}
            </button>
          ))}
        </div>
        <span class="dim" role="status">
          {answer.truncated ? "the first " : ""}{formatQuantity(answer.row_count, "row")} in {formatMillis(answer.elapsed_ms)}
          {copied && ", copied"}
          {saving && ", saving…"}
        </span>
        <span class="spring" />
        {isPanel && <button type="button" class="quiet" onClick={() => setAdding(true)}><Icon name="dashboard" /> Add to dashboard</button>}
        <button type="button" class="quiet" title="For a spreadsheet, with the columns' names" onClick={() => void copyRows()}>
          <Icon name="copy" /> Copy rows
        </button>
        <SaveButtons save={save} />
      </header>
      {problem && <ProblemBox problem={problem} />}
      <ModalDialog open={isAdding} title="Add to a dashboard" onClose={() => setAdding(false)}>
        <AddPanel
          proposed={{ title: title({ ...tab, text: sql }), sql, view: panelView, chart: settings && toSavedChart(settings, answer.columns) }}
          onDone={() => setAdding(false)}
        />
      </ModalDialog>
      {answer.is_partial && (
        <p class="note">
          {answer.missing_partitions?.length ?? "Some"} partitions did not respond: their rows are missing here.
        </p>
      )}
      {answer.truncated && (
        <p class="note">Sorting, charts and summaries cover only these rows. ORDER BY and GROUP BY use all, and the files have all.</p>
      )}
      {answer.rows.length === 0 ? <NoRows answer={answer} /> : view === "chart" ? (
        settings ? <Chart answer={answer} title={title(tab)} settings={settings} onChange={setSettings} /> : <NoChart />
      ) : view === "summary" ? (
        <Summary answer={answer} />
      ) : isAnalyzedPlan(answer) ? (
        <Plan answer={answer} />
      ) : (
        <Grid columns={answer.columns} rows={answer.rows} label="Rows" displayedRows={displayedRows} />
      )}
    </>
  );
}

function NoRows({ answer }: { answer: QueryResult }) {
  return (
    <p class="empty">
      No rows. The columns would be {answer.columns.map((column) => column.name).join(", ")}.
    </p>
  );
}

