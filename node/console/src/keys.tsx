// Lists keys and their values by prefix, and opens them.

import { useEffect, useState } from "preact/hooks";
import { asProblem, Problem } from "./api.ts";
import { KeyDetails, mayClose } from "./key-details.tsx";
import { fetchKey, fetchKeys, type KeyList, type KeyValue } from "./keys-api.ts";
import { Pager } from "./pager.tsx";
import { ProblemBox } from "./problem.tsx";
import { canWrite, checkRole } from "./role.ts";
import { ModalDialog } from "./shortcuts.tsx";

const MAX_LISTED = 200;
/** How much of a value the list shows. A value may have 1 MiB. */
const MAX_SHOWN = 300;
/** No request is sent while the user is typing. */
const DEBOUNCE_MILLIS = 200;

export function KeysPage() {
  const [prefix, setPrefix] = useState("");
  const [before, setBefore] = useState<string[]>([]);
  const [changes, setChanges] = useState(0);
  const [found, setFound] = useState<KeyList>();
  const [problem, setProblem] = useState<Problem>();
  /** What the dialog shows. Without an entry, it creates a key. */
  const [opened, setOpened] = useState<{ entry?: KeyValue }>();
  useEffect(() => void checkRole("key prefix"), []);
  useEffect(() => {
    let wanted = true;
    const timer = setTimeout(async () => {
      try {
        const answer = await fetchKeys(prefix, MAX_LISTED, before.at(-1));
        if (!wanted) return;
        setFound(answer);
        setProblem(undefined);
      } catch (error) {
        if (wanted) setProblem(asProblem(error));
      }
    }, DEBOUNCE_MILLIS);
    return () => {
      wanted = false;
      clearTimeout(timer);
    };
  }, [prefix, before, changes]);
  const openKey = async (key: string) => {
    setProblem(undefined);
    try {
      const entry = await fetchKey(key);
      if (!entry) throw new Problem({ status: 404, detail: `Somebody has deleted the key ${key}.` });
      setOpened({ entry });
    } catch (error) {
      setProblem(asProblem(error));
    }
  };
  return (
    <main class="cluster queues" onKeyDown={(event) => event.key === "Escape" && !mayClose() && event.preventDefault()}>
      <h1 class="sr">Keys</h1>
      <div class="find">
        <label class="prefix">
          Keys that begin with <input value={prefix} onInput={(event) => { setPrefix(event.currentTarget.value); setBefore([]); }} spellcheck={false} autocomplete="off" />
        </label>
        {canWrite.value && <button type="button" onClick={() => setOpened({})}>New key</button>}
      </div>
      {problem && <ProblemBox problem={problem} />}
      {found?.keys.length === 0 && (
        <p class="dim">There is none. <code>raftduck kv set {prefix || "users/ada"} '&#123;"age": 36&#125;'</code> creates one.</p>
      )}
      {found && found.keys.length > 0 && <KeyTable keys={found.keys} onOpen={(key) => void openKey(key)} />}
      {found && <Pager before={before} last={found.more ? found.keys.at(-1)?.key : undefined} onTurn={setBefore} />}
      <ModalDialog open={opened !== undefined} title={opened?.entry ? `Key ${opened.entry.key}` : "New key"} onClose={() => mayClose() && setOpened(undefined)}>
        <KeyDetails entry={opened?.entry} prefix={prefix} onDone={() => { setOpened(undefined); setChanges(changes + 1); }} />
      </ModalDialog>
    </main>
  );
}

function KeyTable({ keys, onOpen }: { keys: KeyValue[]; onOpen(key: string): void }) {
  return (
    <div class="frame">
      <table class="columns">
        <thead>
          <tr><th scope="col">Key</th><th scope="col">Value</th><th scope="col" class="count">revision</th></tr>
        </thead>
        <tbody>
          {keys.map(({ key, value, base64, revision }) => (
            <tr key={key}>
              <th scope="row"><button type="button" class="quiet" onClick={() => onOpen(key)}><code>{key}</code></button></th>
              <td class="samples">{value?.slice(0, MAX_SHOWN) ?? <span class="null">{`${atob(base64!).length} bytes`}</span>}</td>
              <td class="count">{revision}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}
