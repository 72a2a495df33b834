// The form before a load. After each change, the gateway reads the file again, so the preview is what will be stored.

import type { VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { Problem, type Table } from "./api.ts";
import { findTable } from "./catalog.ts";
import { detect, type Detection, fileProblem } from "./detect.ts";
import { PartitionKeyField, PreviewTable } from "./load-columns.tsx";
import { DialectFields, optionLabel } from "./load-dialect.tsx";
import { type Draft, draftOptions, duplicateName, type Preview, setOption, toPreview } from "./load-draft.ts";
import { withOption } from "./load-options.ts";
import { ProblemBox } from "./problem.tsx";
import { formatQuantity } from "./values.ts";

/** The file is not sent again for each key that the user presses. */
const DEBOUNCE_MILLIS = 300;
const FORMAT_NAMES = { csv: "CSV", json: "JSON", ndjson: "NDJSON", arrow: "Arrow", parquet: "Parquet", xlsx: "Excel" };

interface PreviewState {
  /** The last one that succeeded. It stays after an error, so that the user can undo its cause. */
  preview?: Preview;
  problem?: Problem;
  /** Whether the draft has changed since. */
  isStale: boolean;
  retry(): void;
}

function usePreview(file: File, draft: Draft, table: Table | undefined): PreviewState {
  const [last, setLast] = useState<{ id?: string; preview?: Preview; problem?: Problem }>({});
  const [attempt, setAttempt] = useState(0);
  const options = table ? withOption(withOption(draftOptions(draft), "types"), "table", table.name) : draftOptions(draft);
  const id = JSON.stringify([options, attempt]);
  useEffect(() => {
    const stop = new AbortController();
    const read = async (): Promise<void> => {
      try {
        const duplicate = duplicateName(draft, last.preview?.sourceNames ?? []);
        if (duplicate) throw new Problem({ status: 400, detail: `Two columns are named ${duplicate}.` });
        const preview = toPreview(await detect(file, options, stop.signal), draft);
        if (!stop.signal.aborted) setLast({ id, preview });
      } catch (error) {
        if (!stop.signal.aborted) setLast({ id, preview: last.preview, problem: fileProblem(error) });
      }
    };
    const timer = setTimeout(() => void read(), last.id ? DEBOUNCE_MILLIS : 0);
    return () => {
      clearTimeout(timer);
      stop.abort();
    };
  }, [id]);
  return { ...last, isStale: last.id !== id, retry: () => setAttempt(attempt + 1) };
}

interface Props {
  file: File;
  initial: Draft;
  /** Why the last load has failed. */
  failure?: Problem;
  onLoad(draft: Draft, preview: Preview): void;
}

export function LoadForm({ file, initial, failure, onLoad }: Props): VNode {
  const [draft, setDraft] = useState(initial);
  const table = draft.table.trim();
  const existing = findTable(table);
  const { preview, problem, isStale, retry } = usePreview(file, draft, existing);
  const name = useRef<HTMLInputElement>(null);
  useEffect(() => name.current!.select(), []);
  const changeOption = (option: string, values: string[]): void => setDraft(setOption(draft, option, values));
  const obstacle = problem ?? (preview && rowsProblem(preview));
  const isReady = preview && !obstacle && !isStale;
  const submit = (event: Event): void => {
    event.preventDefault();
    if (isReady) onLoad({ ...draft, table }, preview);
  };
  return (
    <form method="dialog" onSubmit={submit} aria-busy={isStale}>
      <div class="settings">
        {failure && draft === initial && <ProblemBox problem={failure}><Choices problem={failure} onChoose={changeOption} /></ProblemBox>}
        <div class="target">
          <label class="field">
            Table
            <input ref={name} value={draft.table} required autofocus maxLength={255} spellcheck={false} onInput={(event) => setDraft({ ...draft, table: event.currentTarget.value })} />
            <small>{existing ? "exists: the rows are added to it" : "is new"}</small>
          </label>
          {preview && !existing && <PartitionKeyField preview={preview} draft={draft} onChange={setDraft} />}
        </div>
        {(preview || problem) && <DialectFields dialects={preview?.files ?? []} given={draft.options} onChange={changeOption} />}
        {obstacle && (
          <ProblemBox problem={obstacle}>
            <Choices problem={obstacle} onChoose={changeOption} />
            {obstacle.isTransient && <button type="button" onClick={retry}>Retry</button>}
          </ProblemBox>
        )}
        {preview && <Notes notes={preview.notes} />}
        {preview && <PreviewTable preview={preview} draft={draft} isNewTable={!existing} onChange={setDraft} />}
      </div>
      <footer>
        <p class="dim" role="status">{isStale ? "Reading the file…" : preview && !problem && describe(preview, !existing)}</p>
        <button class="primary" disabled={!isReady}>{existing ? "Add the rows" : "Create table and load"}</button>
      </footer>
    </form>
  );
}

function rowsProblem({ refusal, row_count }: Detection): Problem | undefined {
  const detail = refusal ?? (row_count === 0 ? "The file has no rows." : undefined);
  return detail ? new Problem({ status: 422, detail }) : undefined;
}

function describe({ files, row_count, columns, isPartial }: Detection, isNewTable: boolean): string {
  const facts = [
    ...new Set(files.map(({ format }) => FORMAT_NAMES[format])),
    files.length > 1 && formatQuantity(files.length, "file"),
    formatQuantity(columns.length, "column"),
    isPartial ? "detected from the first rows" : row_count !== undefined && formatQuantity(row_count, "row"),
  ];
  return `${facts.filter(Boolean).join(", ")}.${isNewTable ? " The partition key cannot be changed later." : ""}`;
}

/** The ways to read an ambiguous file. */
function Choices({ problem: { option, choices }, onChoose }: { problem: Problem; onChoose(option: string, values: string[]): void }): VNode | null {
  if (!option) return null;
  return (
    <div class="choices">
      {choices?.map((choice) => (
        <button key={choice} type="button" onClick={() => onChoose(option, [choice])}>{optionLabel(option)} <kbd>{choice}</kbd></button>
      ))}
    </div>
  );
}

/** What the gateway has skipped or converted. It names options between backticks. */
export function Notes({ notes }: { notes: string[] }): VNode {
  return <>{notes.map((note) => <p key={note} class="note">{note.split("`").map((part, index) => (index % 2 ? <code>{part}</code> : part))}</p>)}</>;
}
