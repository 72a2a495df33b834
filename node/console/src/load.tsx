// The dialog that loads a file into a table: it shows the columns, lets the user change them, and reports the progress.

import { signal } from "@preact/signals";
import { useEffect, useRef, useState } from "preact/hooks";
import { asProblem, type Column, fetchTable, isCancelled, KEY_REUSED, Problem, quoteIdentifier, runStatement, type Table } from "./api.ts";
import { catalog, refreshCatalog } from "./catalog.ts";
import { Icon } from "./icon.tsx";
import { csvRows, FileError, type FileSource, isUnsplittable, openFile } from "./file-reader.ts";
import { ProblemBox } from "./problem.tsx";
import { createTable, inferColumns, type Progress, uploadFile } from "./upload.ts";
import { formatBytes, formatCount, formatExactJson, formatMillis, formatQuantity, parseExactJson } from "./values.ts";

/** Files that were dropped or chosen. The dialog shows the first one, and continues with the next when it is closed. */
export const pendingFiles = signal<readonly File[]>([]);

export function queueFiles(files: Iterable<File>) {
  // A running load keeps its dialog, or nobody would see its result. In any other state, the new files replace it.
  const isLoading = document.querySelector("dialog .loading") !== null;
  pendingFiles.value = isLoading ? [...pendingFiles.value, ...files] : [...files, ...pendingFiles.value.slice(1)];
}

const COLUMN_TYPES = `VARCHAR BIGINT INTEGER DOUBLE DECIMAL(18,2) BOOLEAN DATE TIMESTAMP TIME UUID HUGEINT SMALLINT UBIGINT FLOAT`.split(" ");
/** Number of rows from which samples and the partition key are taken. */
const SAMPLED_ROWS = 500;

/** The table as the user has edited it. */
interface TableDraft {
  table: string;
  columns: Column[];
  /** The partition key, if there is one. */
  key: string | undefined;
}

interface FilePreview {
  source: FileSource;
  /** As inferred by the gateway. */
  inferred: Column[];
  /** The first values of each column. */
  samples: string[][];
}

type DialogState =
  | { step: "reading" }
  /** `keySuffix` distinguishes the idempotency keys of this load from those of earlier loads of the same file. */
  | { step: "columns"; preview: FilePreview; draft: TableDraft; keySuffix?: string; problem?: Problem }
  | { step: "loading"; progress: Progress; since: number; stop: AbortController }
  | { step: "loaded"; progress: Progress; millis: number; table: Table; preview: FilePreview; draft: TableDraft };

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
  const [state, setState] = useState<DialogState>({ step: "reading" });
  const [problem, setProblem] = useState<Problem>();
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
    previewFile(file).then((preview) => setState({ step: "columns", preview, draft: firstDraft(file, preview) }), (error) => setProblem(toProblem(error)));
  }, []);

  const start = async (preview: FilePreview, draft: TableDraft, keySuffix = "") => {
    const stop = new AbortController();
    const since = performance.now();
    const initialProgress = { bytes: 0, rows: 0, duplicates: 0 };
    setState({ step: "loading", progress: initialProgress, since, stop });
    const existing = findTable(draft.table);
    let table = existing;
    let writtenRows = 0;
    const onProgress = (progress: Progress) => {
      writtenRows = progress.rows;
      setState({ step: "loading", progress, since, stop });
    };
    try {
      table ??= await createTable(draft.table, draft.columns, draft.key);
      const names = draft.columns.map((column) => column.name);
      const progress = await uploadFile(preview.source, names, table, keySuffix, stop.signal, onProgress);
      setState({ step: "loaded", progress, millis: performance.now() - since, table, preview, draft });
    } catch (error) {
      const problem = toLoadProblem(error);
      // The next attempt writes all rows as new ones, as the error message says.
      if (problem.code === KEY_REUSED) keySuffix = `-${Date.now()}`;
      // If a column's type was wrong, drop the table that this load created and partly filled, unless others have
      // written to it too.
      const createdTable = !existing && problem.code === "bad_value" ? table : undefined;
      if (createdTable && (await fetchTable(createdTable.name).catch(() => undefined))?.rows === writtenRows) {
        await runStatement(`DROP TABLE ${quoteIdentifier(createdTable.name)}`).catch(() => undefined);
        // A value did not fit, so the column has to be text.
        const columns = draft.columns.map((column) => (column.name === problem.column ? { ...column, type: "VARCHAR" } : column));
        draft = { ...draft, columns };
      }
      setState({ step: "columns", preview, draft, keySuffix, problem });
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
      {problem ? <ProblemBox problem={problem} /> : state.step === "reading" && <p class="dim">Reading the first rows…</p>}
      {state.step === "columns" && (
        <ColumnsForm preview={state.preview} initial={state.draft} problem={state.problem} onLoad={(draft) => void start(state.preview, draft, state.keySuffix)} />
      )}
      {state.step === "loading" && <LoadProgress {...state} size={file.size} isCompressed={/\.gz$/i.test(file.name)} />}
      {state.step === "loaded" && (
        <div class="loaded">
          <p>
            <strong>{formatQuantity(state.progress.rows - state.progress.duplicates, "row")}</strong> written to <code>{state.table.name}</code> in {formatMillis(state.millis)}.
            {state.progress.duplicates > 0 && ` ${formatCount(state.progress.duplicates)} were loaded from this file before, and are not written again.`}
          </p>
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

const RESUME_HINT = "Load the file again to resume: rows that are already loaded are not duplicated.";
const findTable = (name: string) => catalog.value?.find((table) => table.name.toLowerCase() === name.toLowerCase());
const toProblem = (error: unknown) =>
  error instanceof FileError ? new Problem({ status: 0, detail: error.message, hint: error.hint }) : asProblem(error);

/** Why a load did not finish, and how to resume it. */
function toLoadProblem(error: unknown): Problem {
  if (isCancelled(error)) return new Problem({ status: 0, detail: "The load was stopped.", hint: RESUME_HINT });
  const problem = toProblem(error);
  return problem.code === "unauthorized" ? new Problem({ ...problem, detail: problem.message, hint: RESUME_HINT }) : problem;
}

async function previewFile(file: File): Promise<FilePreview> {
  const source = await openFile(file);
  const { columns, head } = await inferColumns(source);
  const text = new TextDecoder().decode(head.body.subarray(0, 1 << 18));
  return { source, inferred: columns, samples: sampleValues(source, columns, text) };
}

/** The first values of each column, as text. */
function sampleValues(source: FileSource, columns: Column[], text: string): string[][] {
  if (source.format === "csv") {
    // The first line may declare the separator.
    const rows = csvRows(text, source.delimiter, SAMPLED_ROWS + 2).slice(source.delimiter === "," ? 1 : 2);
    return columns.map((_, index) => rows.map((row) => row[index]).filter((value) => value != null));
  }
  if (isUnsplittable(source.format)) return columns.map(() => []);
  // The last line may be incomplete.
  const lines = source.format === "ndjson" ? text.split("\n").slice(0, SAMPLED_ROWS) : [text];
  const rows = lines.flatMap((line) => {
    try {
      return parseExactJson(line) as Record<string, unknown>[];
    } catch {
      return [];
    }
  });
  // `parseExactJson` marks numbers with a NUL. They keep all of their digits, which distinguish ids.
  const toText = (value: unknown) => (typeof value === "string" && !value.startsWith("\0") ? value : formatExactJson(value));
  return columns.map(({ name }) => rows.map((row) => row?.[name]).filter((value) => value != null).map(toText));
}

/** Types for which a partition key is suggested. BOOLEAN is possible too, but would fill only two partitions. */
const PARTITION_KEY_TYPES = /^(VARCHAR|DATE|TIMESTAMP|UUID|HUGEINT|U?(TINYINT|SMALLINT|INTEGER|BIGINT))$/;

/** Suggests the column with the most distinct values, which spread the rows evenly, if its type is suitable. */
export function suggestPartitionKey(columns: Column[], samples: string[][]): string | undefined {
  const candidates = columns.flatMap(({ name, type }, index) => (PARTITION_KEY_TYPES.test(type) ? [{ name, different: new Set(samples[index]).size }] : []));
  return candidates.sort((one, other) => other.different - one.different)[0]?.name;
}

function firstDraft(file: File, { inferred, samples }: FilePreview): TableDraft {
  const name = file.name.replace(/\..*$/, "").toLowerCase().replace(/[^a-z0-9_]+/g, "_").replace(/^(\d)/, "t_$1");
  return { table: name || "rows", columns: inferred, key: suggestPartitionKey(inferred, samples) };
}

interface ColumnsProps {
  preview: FilePreview;
  initial: TableDraft;
  problem?: Problem;
  onLoad(draft: TableDraft): void;
}

function ColumnsForm({ preview, initial, problem, onLoad }: ColumnsProps) {
  const [table, setTable] = useState(initial.table);
  const [columns, setColumns] = useState(initial.columns);
  const [key, setKey] = useState(initial.key);
  const existing = findTable(table.trim());
  const name = useRef<HTMLInputElement>(null);
  // The dialog opened before this field existed, so it has to get the focus here.
  useEffect(() => name.current!.select(), []);
  const change = (index: number, part: Partial<Column>) => {
    if (part.name !== undefined && columns[index]!.name === key) setKey(part.name);
    setColumns(columns.map((column, other) => (other === index ? { ...column, ...part } : column)));
  };
  return (
    <form method="dialog" onSubmit={(event) => { event.preventDefault(); onLoad({ table: table.trim(), columns, key }); }}>
      {problem && <ProblemBox problem={problem} />}
      {problem?.code === "bad_value" && !existing && (
        <p class="note"><code>{problem.column}</code> is text now, and nothing of the first try is left: load it again.</p>
      )}
      <label class="field">
        Table
        <input ref={name} value={table} required maxLength={255} spellcheck={false} onInput={(event) => setTable(event.currentTarget.value)} />
        <small>{existing ? `exists: the rows are added to it` : "is new"}</small>
      </label>
      <div class="scroll">
        <table class="columns">
          <thead>
            <tr>
              <th>Column</th>
              <th>Type</th>
              <th title="Decides which partition holds a row. Best is a column with many different values.">Partition key</th>
              <th>First values</th>
            </tr>
          </thead>
          <tbody>
            {columns.map((column, index) => (
              <tr>
                <td>
                  <input
                    aria-label={`Name of column ${index + 1}`}
                    value={column.name}
                    required
                    // Only CSV stores the column names separately from the rows.
                    readOnly={preview.source.format !== "csv"}
                    spellcheck={false}
                    onInput={(event) => change(index, { name: event.currentTarget.value })}
                  />
                </td>
                <td>
                  <select
                    aria-label={`Type of ${column.name}`}
                    value={column.type}
                    disabled={existing !== undefined}
                    onChange={(event) => change(index, { type: event.currentTarget.value })}
                  >
                    {[...new Set([preview.inferred[index]!.type, ...COLUMN_TYPES])].map((type) => <option>{type}</option>)}
                  </select>
                </td>
                <td class="middle">
                  <input
                    type="radio"
                    name="key"
                    aria-label={`${column.name} is the partition key`}
                    checked={column.name === key}
                    disabled={existing !== undefined}
                    onChange={() => setKey(column.name)}
                  />
                </td>
                <td class="samples">{preview.samples[index]!.slice(0, 4).join(" · ") || "–"}</td>
              </tr>
            ))}
            <tr>
              <td colSpan={2} class="dim">No column: rows that are sent together stay together</td>
              <td class="middle">
                <input
                  type="radio"
                  name="key"
                  aria-label="No partition key"
                  checked={key === undefined}
                  disabled={existing !== undefined}
                  onChange={() => setKey(undefined)}
                />
              </td>
              <td />
            </tr>
          </tbody>
        </table>
      </div>
      <footer>
        <p class="dim">Types are inferred from the first rows. The partition key spreads the rows over the cluster, and cannot be changed later.</p>
        <button class="primary">{existing ? "Add the rows" : "Create table and load"}</button>
      </footer>
    </form>
  );
}

function LoadProgress({ progress, since, size, isCompressed, stop }: { progress: Progress; since: number; size: number; isCompressed: boolean; stop: AbortController }) {
  const seconds = (performance.now() - since) / 1000;
  const share = isCompressed ? undefined : progress.bytes / size;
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
