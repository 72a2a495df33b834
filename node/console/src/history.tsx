// Lists the statements that were run before.

import type { Signal } from "@preact/signals";
import { useEffect, useState } from "preact/hooks";
import type { Language } from "./language.tsx";
import { ModalDialog } from "./shortcuts.tsx";
import { history, type HistoryEntry, recoverClosedTexts } from "./tabs.ts";
import { formatMillis, formatQuantity } from "./values.ts";

function describeRun({ end, rows, millis }: HistoryEntry): string {
  if (end === "closed") return "closed before all of it was run";
  return `${end ?? (rows === undefined ? "done" : formatQuantity(rows, "row"))} in ${formatMillis(millis)}`;
}

export function HistoryDialog({ open, onChoose }: { open: Signal<boolean>; onChoose(text: string, language?: Language): void }) {
  const [search, setSearch] = useState("");
  // Also when the page opens, before the tabs change.
  useEffect(() => recoverClosedTexts(), [open.value]);
  const wanted = search.toLowerCase();
  const runs = history.value.filter((run) => run.sql.toLowerCase().includes(wanted));
  const when = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });
  return (
    <ModalDialog open={open.value} title="History" onClose={() => (open.value = false)}>
      {history.value.length === 0 ? <p class="dim">What you run, or close before you run it, is listed here, in this browser and for this token only.</p> : (
        <>
          <div class="row">
            <input type="search" autofocus placeholder="Find" aria-label="Find in the history" value={search} onInput={(event) => setSearch(event.currentTarget.value)} />
            <button type="button" onClick={() => (history.value = [])}>Forget all</button>
          </div>
          <ul class="history">
            {runs.map((run) => (
              <li key={`${run.language} ${run.sql}`}>
                <button type="button" onClick={() => { open.value = false; onChoose(run.sql, run.language); }}>
                  <pre>{run.sql.slice(0, 400)}</pre>
                  <small>
                    {when.format(run.at)}, {run.language === "promql" && "PromQL, "}{describeRun(run)}
                  </small>
                </button>
              </li>
            ))}
          </ul>
        </>
      )}
    </ModalDialog>
  );
}
