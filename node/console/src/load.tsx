// The dialog that loads a file into a table: it shows a preview, creates the table, and reports the progress.

import { signal } from "@preact/signals";
import { useEffect, useRef, useState } from "preact/hooks";
import { fetchTable, isCancelled, KEY_REUSED, Problem, quoteIdentifier, runStatement, type Table } from "./api.ts";
import { findTable, refreshCatalog } from "./catalog.ts";
import { fileChunks, fileProblem } from "./detect.ts";
import { Icon } from "./icon.tsx";
import { type Draft, draftOptions, editColumn, firstDraft, partitionKey, type Preview, setOption } from "./load-draft.ts";
import { LoadForm, Notes } from "./load-form.tsx";
import { createTable, type Progress, uploadFile } from "./upload.ts";
import { formatBytes, formatCount, formatMillis, formatQuantity } from "./values.ts";

/** Files that were dropped or chosen. The dialog shows the first one, and continues with the next when it is closed. */
export const pendingFiles = signal<readonly File[]>([]);

export function queueFiles(files: Iterable<File>) {
  // A running load keeps its dialog, or nobody would see its result. In any other state, the new files replace it.
  const isLoading = document.querySelector("dialog .loading") !== null;
  pendingFiles.value = isLoading ? [...pendingFiles.value, ...files] : [...files, ...pendingFiles.value.slice(1)];
}

type DialogState =
  /** `keySuffix` distinguishes the idempotency keys of this load from those of earlier loads of the same file. */
  | { step: "preview"; draft: Draft; keySuffix?: string; problem?: Problem }
  | { step: "loading"; progress: Progress; since: number; stop: AbortController }
  | { step: "loaded"; progress: Progress; millis: number; table: Table; preview: Preview; draft: Draft };

interface Props {
  onRows(table: Table): void;
  onChart(table: Table): void;
}

export function LoadDialog(props: Props) {
  const [file, ...others] = pendingFiles.value;
  // Compared by identity: the same file starts again if it is dropped again.
  return file ? <FileDialog key={file} file={file} waiting={others.length} {...props} /> : null;
}

function FileDialog({ file, waiting, onRows, onChart }: Props & { file: File; waiting: number }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [state, setState] = useState<DialogState>({ step: "preview", draft: firstDraft(file) });
  const close = () => {
    if (state.step === "loading" && !state.stop.signal.aborted) {
      // Reopen the dialog to say that the load was stopped, and how to resume it. The user can close it at once.
      state.stop.abort();
      dialog.current!.showModal();
      return;
    }
    // The browser fires this event late: the next file may be pending already.
    pendingFiles.value = pendingFiles.value.filter((other) => other !== file);
  };

  useEffect(() => {
    dialog.current!.showModal();
  }, []);

  const start = async (preview: Preview, draft: Draft, keySuffix = "") => {
    const stop = new AbortController();
    const since = performance.now();
    const initialProgress = { bytes: 0, rows: 0, duplicates: 0, missing: 0, notes: [] };
    setState({ step: "loading", progress: initialProgress, since, stop });
    const existing = findTable(draft.table);
    // Types from the first rows may not suit later ones, which then have to be rejected rather than changed.
    if (!existing && preview.isPartial) draft = setOption(draft, "lossless", ["true"]);
    let table = existing;
    let writtenRows = 0;
    const onProgress = (progress: Progress) => {
      writtenRows = progress.rows;
      setState({ step: "loading", progress, since, stop });
    };
    try {
      table ??= await createTable(draft.table, preview.columns, partitionKey(draft, preview)?.name);
      const chunks = fileChunks(file, preview, draftOptions(draft));
      const progress = await uploadFile(chunks, table, keySuffix, stop.signal, onProgress);
      setState({ step: "loaded", progress, millis: performance.now() - since, table, preview, draft });
    } catch (error) {
      let problem = toLoadProblem(error);
      // The next attempt writes all rows as new ones, as the error message says.
      if (problem.code === KEY_REUSED) keySuffix = `-${Date.now()}`;
      // If a column's type was wrong, drop the table that this load created and partly filled, unless others have
      // written to it too.
      const createdTable = !existing && problem.code === "bad_value" ? table : undefined;
      if (createdTable && (await dropIfUnchanged(createdTable, writtenRows))) {
        const source = preview.sourceNames[preview.columns.findIndex(({ name }) => name === problem.column)];
        if (source !== undefined) draft = editColumn(draft, source, { type: "VARCHAR" });
        const advice = source === undefined ? problem.hint : `${problem.column} is now VARCHAR: keep that or choose another type, and load again.`;
        problem = new Problem({ ...problem, detail: problem.message, hint: `The new table was dropped. ${advice ?? ""}` });
      }
      setState({ step: "preview", draft, keySuffix, problem });
      // Listing the tables would be refused too. That reloads the page before the user has read this error.
      if (problem.code === "unauthorized") return;
    }
    void refreshCatalog();
  };

  return (
    <dialog ref={dialog} class="load" aria-labelledby="load-title" onClose={close}>
      <header>
        <h2 id="load-title">{state.step === "loaded" ? "Loaded" : "Load"} {file.name}</h2>
        <span class="dim">{formatBytes(file.size)}</span>
        {waiting > 0 && <span class="dim">{waiting} more to come</span>}
        <button type="button" class="quiet" aria-label="Close" onClick={() => dialog.current!.close()}><Icon name="close" /></button>
      </header>
      {state.step === "preview" && (
        <LoadForm file={file} initial={state.draft} failure={state.problem} onLoad={(draft, preview) => void start(preview, draft, state.keySuffix)} />
      )}
      {state.step === "loading" && <LoadProgress {...state} size={file.size} isCompressed={/\.gz$/i.test(file.name)} />}
      {state.step === "loaded" && (
        <div class="loaded">
          <p>
            <strong>{formatQuantity(state.progress.rows - state.progress.duplicates, "row")}</strong> written to <code>{state.table.name}</code> in {formatMillis(state.millis)}.
            {state.progress.duplicates > 0 && ` ${formatCount(state.progress.duplicates)} were loaded from this file before, and are not written again.`}
            {state.progress.missing > 0 && <strong> The table lacks {formatCount(state.progress.missing)} of them, which were deleted or changed since.</strong>}
          </p>
          <Notes notes={state.progress.notes} />
          <footer>
            {state.progress.duplicates > 0 && (
              <button type="button" onClick={() => void start(state.preview, state.draft, `-${Date.now()}`)}>Load all of them once more</button>
            )}
            <button type="button" onClick={() => { dialog.current!.close(); onRows(state.table); }}>See the rows</button>
            <button type="button" class="primary" autofocus onClick={() => { dialog.current!.close(); onChart(state.table); }}>Chart it</button>
          </footer>
        </div>
      )}
    </dialog>
  );
}

/** Drops a table if it has exactly this many rows, and returns whether it is gone. */
async function dropIfUnchanged({ name }: Table, rows: number): Promise<boolean> {
  if ((await fetchTable(name).catch(() => undefined))?.rows !== rows) return false;
  return runStatement(`DROP TABLE ${quoteIdentifier(name)}`).then(() => true, () => false);
}

const RESUME_HINT = "Load the file again to resume: rows that are already loaded are not duplicated.";

/** Why a load did not finish, and how to resume it. */
function toLoadProblem(error: unknown): Problem {
  if (isCancelled(error)) return new Problem({ status: 0, detail: "The load was stopped.", hint: RESUME_HINT });
  const problem = fileProblem(error);
  return problem.code === "unauthorized" ? new Problem({ ...problem, detail: problem.message, hint: RESUME_HINT }) : problem;
}

function LoadProgress({ progress, since, size, isCompressed, stop }: { progress: Progress; since: number; size: number; isCompressed: boolean; stop: AbortController }) {
  const seconds = (performance.now() - since) / 1000;
  const share = isCompressed ? undefined : Math.min(1, progress.bytes / size);
  const secondsLeft = share && share > 0.02 ? (seconds / share) * (1 - share) : undefined;
  return (
    <div class="loading" aria-live="polite">
      <progress value={share} aria-label="Loaded" />
      <p>
        {formatQuantity(progress.rows, "row")}
        {progress.rows > 0 && `, ${formatCount(Math.round(progress.rows / seconds))} a second`}
        {secondsLeft !== undefined && `, ${formatMillis(secondsLeft * 1000)} left`}
      </p>
      <footer>
        <button type="button" onClick={() => stop.abort()}>Stop</button>
      </footer>
    </div>
  );
}
