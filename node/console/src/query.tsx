// The query page: tables, tabs, editor and result.

import { useSignal } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";
import { sqlName, type Table } from "./api.ts";
import { catalog } from "./catalog.ts";
import { Editor, type EditorHandle } from "./editor.tsx";
import { HistoryDialog } from "./history.tsx";
import { Icon } from "./icon.tsx";
import { LanguageChoice } from "./language.tsx";
import { persistentSignal } from "./persistent-signal.ts";
import { MODIFIER_KEY } from "./shortcuts.tsx";
import { LoadDialog } from "./load.tsx";
import { parseQueryLink, QUERY } from "./promql-link.ts";
import { PromStart } from "./promql-start.tsx";
import { RangePicker } from "./range-picker.tsx";
import { Results } from "./results.tsx";
import { Sidebar } from "./sidebar.tsx";
import { StartScreen } from "./start.tsx";
import { openVault } from "./storage.ts";
import { suggestQuery } from "./suggested-query.ts";
import { cancel, closeTab, currentOutcome, currentTab, followLink, openTab, outcomes, queryRange, runInNewTab, runSelection, selectTab, setLanguage, setRange, setSettings, setText, setView, tabs, title, type View } from "./tabs.ts";
import { rangeParameters } from "./time-range.ts";

/** The editor's share of the height, in percent. */
const editorShare = persistentSignal(openVault, "editor-share", 38);

const openEmptyTab = () => openTab("", currentTab.value.language);

export function QueryPage({ hash }: { hash: string }) {
  const editor = useRef<EditorHandle | undefined>(undefined);
  const historyOpen = useSignal(false);
  const sidebarOpen = useSignal(false);
  const tab = currentTab.value;
  const result = currentOutcome.value;
  const { language = "sql" } = tab;
  const isPromQL = language === "promql";
  const settings = isPromQL ? [] : Object.values(tab.settings ?? {});

  const showRows = (table: Table) => runInNewTab(`-- ${table.name}\nSELECT *\nFROM ${sqlName(table)}\nLIMIT 1000`, "table");
  const showChart = async (table: Table) => {
    // If the table cannot be queried, showing its rows will report the error.
    const query = await suggestQuery(table).catch(() => undefined);
    if (query) runInNewTab(query, "chart");
    else showRows(table);
  };

  useEffect(() => {
    const link = parseQueryLink(hash);
    if (!link) return;
    followLink(link);
    // From here on, the tab has the query. A reload must not undo what the user does with it.
    location.replace(QUERY);
  }, [hash]);

  useEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      // Browsers do not use these shortcuts. On a Mac, Alt changes the character, so the physical key is compared.
      const act = event.altKey && !event.ctrlKey && !event.metaKey ? altShortcuts[event.code] : event.key === "Escape" ? escape : undefined;
      if (!act || document.querySelector("dialog[open], .page[hidden]")) return;
      // On a Mac, Alt types special characters and moves by words in every text field.
      if (MODIFIER_KEY === "⌘" && event.altKey && (event.target as Element).closest(".editor, input")) return;
      if (act() !== false) event.preventDefault();
    };
    const switchTab = (by: number) => {
      const index = tabs.value.findIndex((tab) => tab.id === currentTab.value.id) + by;
      selectTab(tabs.value[(index + tabs.value.length) % tabs.value.length]!.id);
    };
    const show = (view: View) => () => setView(currentTab.value.id, view);
    const escape = () => currentOutcome.value?.state === "running" && cancel(currentTab.value.id) === undefined;
    const altShortcuts: Record<string, () => unknown> = {
      KeyN: () => (openEmptyTab(), editor.current?.focus()),
      KeyW: () => closeTab(currentTab.value.id),
      ArrowLeft: () => switchTab(-1),
      ArrowRight: () => switchTab(1),
      KeyH: () => (historyOpen.value = true),
      KeyE: () => editor.current?.focus(),
      KeyR: () => document.querySelector<HTMLElement>(".grid")?.focus(),
      Digit1: show("table"),
      Digit2: show("chart"),
      Digit3: show("summary"),
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, []);

  return (
    <div class={`query ${sidebarOpen.value ? "with-sidebar" : ""}`}>
      <Sidebar
        onInsert={(text) => editor.current?.insert(text)}
        onRows={(table) => { sidebarOpen.value = false; showRows(table); }}
        onChart={(table) => { sidebarOpen.value = false; void showChart(table); }}
      />
      <main style={{ "--share": `${editorShare.value}%` }}>
        <h1 class="sr">Queries</h1>
        <div class="tabs">
          <button type="button" class="quiet narrow" aria-expanded={sidebarOpen.value} onClick={() => (sidebarOpen.value = !sidebarOpen.value)}><Icon name="table" /> Tables</button>
          <Tabs />
          <span class="spring" />
          {(isPromQL || rangeParameters(tab.text).length > 0) && <RangePicker range={queryRange.value} onChange={setRange} />}
          <LanguageChoice language={language} onChange={(chosen) => { setLanguage(tab.id, chosen); editor.current?.focus(); }} />
          <button type="button" class="quiet" title="History (Alt H)" onClick={() => (historyOpen.value = true)}><Icon name="history" /> <span class="wide">History</span></button>
          {result?.state === "running" ? (
            <button type="button" onClick={() => cancel(tab.id)}>Cancel <kbd>Esc</kbd></button>
          ) : (
            <button type="button" class="primary" onClick={() => editor.current?.run()}>Run <kbd>{MODIFIER_KEY} Enter</kbd></button>
          )}
        </div>
        <Editor
          handle={editor}
          tab={tab.id}
          text={tab.text}
          language={language}
          tables={catalog.value ?? []}
          range={queryRange.value}
          errorSpan={result?.state === "failed" ? result.errorSpan : undefined}
          hint={isPromQL ? "sum by (job) (rate(http_requests_total[5m]))" : catalog.value?.length ? `SELECT … FROM ${sqlName(catalog.value[0]!)}` : "SELECT 42"}
          onChange={(text) => setText(tab.id, text)}
          onRun={(selection) => void runSelection(currentTab.value.id, selection)}
        />
        <Divider />
        {settings.length > 0 && (
          <p class="note settings">
            <span>Set in this tab: <code>{settings.join("; ")}</code></span>
            <button type="button" class="quiet" onClick={() => setSettings(tab.id, {})}>Reset</button>
          </p>
        )}
        {result ? <Results key={tab.id} tab={tab} outcome={result} /> : isPromQL ? <PromStart /> : <StartScreen onRows={showRows} onChart={(table) => void showChart(table)} />}
      </main>
      <HistoryDialog open={historyOpen} onChoose={(text, itsLanguage) => { openTab(text, itsLanguage); editor.current?.focus(); }} />
      <LoadDialog onRows={showRows} onChart={(table) => void showChart(table)} />
    </div>
  );
}

function Tabs() {
  return (
    <ul aria-label="Queries">
      {tabs.value.map((tab) => {
        const chosen = tab.id === currentTab.value.id;
        return (
          <li key={tab.id} class={chosen ? "chosen" : ""}>
            <button type="button" aria-pressed={chosen} onClick={() => selectTab(tab.id)}>
              {outcomes.value.get(tab.id)?.state === "running" && <span class="spinner" aria-label="running" />}
              {title(tab)}
            </button>
            {tabs.value.length > 1 && (
              <button type="button" class="quiet" aria-label={`Close ${title(tab)}`} onClick={() => closeTab(tab.id)}><Icon name="close" /></button>
            )}
          </li>
        );
      })}
      <li><button type="button" class="quiet" aria-label="New tab" title="New tab (Alt N)" onClick={openEmptyTab}><Icon name="plus" /></button></li>
    </ul>
  );
}

/** The bar between editor and result. It can be dragged, or moved with the arrow keys. */
function Divider() {
  const set = (percent: number) => (editorShare.value = Math.min(85, Math.max(12, percent)));
  const drag = (event: PointerEvent) => {
    const bar = event.currentTarget as HTMLElement;
    const frame = bar.parentElement!.getBoundingClientRect();
    bar.setPointerCapture(event.pointerId);
    bar.onpointermove = (move) => set(((move.clientY - frame.top) / frame.height) * 100);
    bar.onpointerup = () => (bar.onpointermove = null);
  };
  return (
    <div
      class="divider"
      role="separator"
      aria-label="Height of the editor"
      aria-orientation="horizontal"
      aria-valuenow={Math.round(editorShare.value)}
      aria-valuemin={12}
      aria-valuemax={85}
      tabIndex={0}
      onPointerDown={drag}
      onKeyDown={(event) => {
        const by = { ArrowUp: -4, ArrowDown: 4 }[event.key];
        if (by) set(editorShare.value + by);
      }}
    />
  );
}
