// The colour theme: light, dark, or that of the system.

import { effect, signal } from "@preact/signals";
import { persistentSignal } from "./persistent-signal.ts";
import { openVault } from "./storage.ts";

export type Theme = "system" | "light" | "dark";

export const theme = persistentSignal<Theme>(openVault, "theme", "system");
/** Increases whenever the colours change, for canvases, which style sheets do not affect. */
export const themeVersion = signal(0);

effect(() => {
  document.documentElement.dataset.theme = theme.value;
  themeVersion.value = themeVersion.peek() + 1;
});
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => (themeVersion.value += 1));

export function isDark(): boolean {
  return theme.value === "dark" || (theme.value === "system" && matchMedia("(prefers-color-scheme: dark)").matches);
}
