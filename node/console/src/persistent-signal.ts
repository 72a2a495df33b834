// State that the browser stores between visits: open tabs, history, settings. Never the token.

import { effect, signal, type Signal } from "@preact/signals";
import type { Vault } from "./storage.ts";

/**
 * A signal whose value is stored, if the browser allows it. All pages with the vault share the value. With `perPage`,
 * each page has its own, and a new page starts with the newest one.
 */
export function persistentSignal<T>(vault: Vault, name: string, initial: T, perPage = false): Signal<T> {
  const stores = perPage ? [sessionStorage, localStorage] : [localStorage];
  let stored = stores.map((store) => vault.read<T>(store, name)).find((value) => value !== undefined) ?? initial;
  const state = signal(stored);
  if (perPage && stored !== initial) vault.write([sessionStorage], name, stored);
  effect(() => {
    // The same value is encrypted differently each time, so two pages would answer each other's writes for ever.
    if (state.value !== stored) vault.write(stores, name, (stored = state.value));
  });
  if (!perPage) {
    addEventListener("storage", (event) => {
      // The current value may be newer than the event.
      if (event.storageArea === localStorage && event.key === vault.key(name)) state.value = stored = vault.read<T>(localStorage, name) ?? initial;
    });
  }
  return state;
}
