// The keyboard shortcuts, and the dialog that lists them.

import { signal } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";
import { Icon } from "./icon.tsx";

export const shortcutsOpen = signal(false);

export const MODIFIER_KEY = /Mac|iP(hone|ad)/.test(navigator.platform) ? "⌘" : "Ctrl";

const SHORTCUTS: [string, string][] = [
  [`${MODIFIER_KEY} Enter`, "Run the statement at the cursor, or what is selected"],
  ["Esc", "Cancel the running statement"],
  [`${MODIFIER_KEY} Space`, "Complete: tables, columns, metrics, labels, functions"],
  ["Alt N", "New tab"],
  ["Alt W", "Close the tab"],
  ["Alt ← Alt →", "Previous tab, next tab"],
  ["Alt H", "History"],
  ["Alt E, Alt R", "To the editor, to the result"],
  ["Alt 1, 2, 3", "Result as table, chart, summary"],
  ["Arrows, Page, Home, End", "Move in a result; with " + MODIFIER_KEY + " to its edges"],
  ["S", "Sort a result by the cell's column"],
  [`${MODIFIER_KEY} C`, "Copy a result's cell"],
];

export function ShortcutsDialog() {
  return (
    <ModalDialog open={shortcutsOpen.value} title="Keyboard" onClose={() => (shortcutsOpen.value = false)}>
      <dl class="keys">
        {SHORTCUTS.map(([key, what]) => (
          <div key={key}><dt><kbd>{key}</kbd></dt><dd>{what}</dd></div>
        ))}
      </dl>
      {MODIFIER_KEY === "⌘" && <p class="dim">In the editor and in fields, Alt writes letters. Tab leaves them.</p>}
    </ModalDialog>
  );
}

interface ModalDialogProps {
  open: boolean;
  title: string;
  onClose(): void;
  children: preact.ComponentChildren;
}

/** A dialog that closes with Esc or a click outside it. */
export function ModalDialog({ open, title, onClose, children }: ModalDialogProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  useEffect(() => {
    if (open && !dialog.current!.open) dialog.current!.showModal();
    if (!open && dialog.current!.open) dialog.current!.close();
  }, [open]);
  return (
    <dialog ref={dialog} aria-label={title} onClose={onClose} onClick={(event) => event.target === dialog.current && onClose()}>
      <header>
        <h2>{title}</h2>
        <button type="button" class="quiet" aria-label="Close" onClick={onClose}><Icon name="close" /></button>
      </header>
      {open && children}
    </dialog>
  );
}
