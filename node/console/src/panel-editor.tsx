// The dialog in which a panel gets its title, query and view, above a preview.

import { useRef, useState } from "preact/hooks";
import type { Problem } from "./api.ts";
import { catalog } from "./catalog.ts";
import { type Panel, PANEL_VIEWS, type PanelView, queryOf, withQuery } from "./dashboard-format.ts";
import { Editor, type EditorHandle } from "./editor.tsx";
import { Icon } from "./icon.tsx";
import { type Language, LanguageChoice } from "./language.tsx";
import { PanelResult, usePanelQuery } from "./panel-result.tsx";
import { ProblemBox } from "./problem.tsx";
import { ModalDialog, MODIFIER_KEY } from "./shortcuts.tsx";
import { type TimeRange, toPeriod } from "./time-range.ts";

const EXAMPLES: Record<Language, string> = {
  sql: "SELECT time_bucket($bucket, ts) AS time, count(*) FROM events WHERE ts >= $from AND ts < $to GROUP BY ALL",
  promql: "sum by (job) (rate(http_requests_total[$__rate_interval]))",
};
const NO_TABLES: [] = [];

interface Props {
  panel: Panel;
  range: TimeRange;
  /** Why the last save failed. */
  problem?: Problem;
  onSave(panel: Panel): void;
  onClose(): void;
}

export function PanelEditor({ panel, range, problem, onSave, onClose }: Props) {
  const [draft, setDraft] = useState(panel);
  const [preview, setPreview] = useState({ query: queryOf(panel), period: toPeriod(range) });
  const loaded = usePanelQuery(preview.query, draft.view, preview);
  const query = queryOf(draft);
  const editor = useRef<EditorHandle | undefined>(undefined);
  const change = (part: Partial<Panel>) => setDraft((old) => ({ ...old, ...part }));
  const run = () => setPreview({ query, period: toPeriod(range) });
  const setLanguage = (language: Language) => {
    setDraft(withQuery(draft, { ...query, language }));
    setPreview({ ...preview, query: { language, text: "" } });
  };
  const close = () => (draft === panel || confirm("Close this without saving the panel?")) && onClose();
  const onKey = (event: KeyboardEvent) => {
    if (event.key !== "Escape" || event.defaultPrevented) return;
    // Otherwise the browser closes the dialog, whatever the user answers.
    event.preventDefault();
    close();
  };
  const save = (event: Event) => {
    event.preventDefault();
    onSave({ ...draft, title: draft.title.trim() });
  };
  return (
    <div class="panel-editor" onKeyDown={onKey}>
      <ModalDialog open title={queryOf(panel).text ? "Edit the panel" : "New panel"} onClose={close}>
        <form class="form" onSubmit={save}>
          <div class="beside">
            <TitleField label="Title" value={draft.title} isFirst onChange={(title) => change({ title })} />
            <LanguageChoice language={query.language} onChange={setLanguage} />
            <ViewChoice view={draft.view} onChange={(view) => change({ view })} />
          </div>
          <Editor
            handle={editor}
            tab={0}
            {...query}
            tables={catalog.value ?? NO_TABLES}
            range={range}
            hint={EXAMPLES[query.language]}
            onChange={(text) => change({ [query.language]: text })}
            onRun={run}
          />
          <div class="beside">
            {query.language === "sql" ? (
              <p class="dim"><code>$from</code> and <code>$to</code> are the time range, and <code>$bucket</code> is a width for <code>time_bucket</code>.</p>
            ) : (
              <p class="dim"><code>$__rate_interval</code> is a window for <code>rate</code>. A table or a number shows the end of the time range.</p>
            )}
            {loaded.isLoading && <span class="spinner" />}
            <button type="button" onClick={run}>Preview <kbd>{MODIFIER_KEY} Enter</kbd></button>
          </div>
          <section class="panel" aria-label="Preview">
            <PanelResult panel={draft} loaded={loaded} onChart={(chart) => change({ chart })} />
          </section>
          <footer>
            {problem && <ProblemBox problem={problem} />}
            <button type="button" onClick={close}>Cancel</button>
            <button class="primary" disabled={!query.text.trim()}>Save</button>
          </footer>
        </form>
      </ModalDialog>
    </div>
  );
}

export function TitleField({ label, value, isFirst, onChange }: { label: string; value: string; isFirst?: boolean; onChange(title: string): void }) {
  return (
    <label>
      {label}
      <input value={value} required pattern=".*\S.*" maxLength={200} autofocus={isFirst} autocomplete="off" onInput={(event) => onChange(event.currentTarget.value)} />
    </label>
  );
}

export function ViewChoice({ view, onChange }: { view: PanelView; onChange(view: PanelView): void }) {
  return (
    <div class="segments" role="group" aria-label="Show as">
      {(Object.keys(PANEL_VIEWS) as PanelView[]).map((name) => (
        <button type="button" aria-pressed={view === name} onClick={() => onChange(name)}><Icon name={name} /> {PANEL_VIEWS[name]}</button>
      ))}
    </div>
  );
}
