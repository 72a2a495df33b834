// The list of tables, as last received from the gateway.

import { signal } from "@preact/signals";
import { asProblem, fetchTable, fetchTables, type Problem, type Table } from "./api.ts";
import { fetchStorage, listedId, type TableStorage } from "./system-tables.ts";

/** Undefined until the first response. */
export const catalog = signal<Table[] | undefined>(undefined);
export const catalogProblem = signal<Problem | undefined>(undefined);
export type TableSize = Pick<Table, "rows" | "bytes">;

/** By table id. */
export const tableSizes = signal<ReadonlyMap<number, TableSize>>(new Map());

/** By table id. Empty with a gateway of an earlier release. */
export const tableStorage = signal<ReadonlyMap<number, TableStorage>>(new Map());

/** Counting rows reads every partition, so only this many tables are counted automatically. */
export const MAX_AUTO_COUNTED = 30;

/** Lists the tables, then loads their sizes in the background. */
export async function refreshCatalog() {
  try {
    catalog.value = await fetchTables();
    catalogProblem.value = undefined;
  } catch (error) {
    const problem = asProblem(error);
    // The token is no longer valid. What was read with it must not be visible to the next user.
    if (catalog.value && problem.code === "unauthorized") return location.reload();
    catalogProblem.value = problem;
    return;
  }
  void loadTableSizes(catalog.value);
  void loadStorage(catalog.value);
}

async function loadStorage(listed: Table[]) {
  // A missing size is not worth an error.
  const found = listed.length > 0 ? await fetchStorage().catch(() => []) : [];
  if (catalog.value === listed) tableStorage.value = new Map(found.map((storage) => [listedId(storage), storage]));
}

/** The size of one copy of a table with its history and indexes, if that is known. */
export const totalBytes = (table: Table) => tableStorage.value.get(table.id)?.total_bytes ?? undefined;

async function loadTableSizes(listed: Table[]) {
  for (const { name } of listed.filter((table) => !table.is_view).slice(0, MAX_AUTO_COUNTED)) {
    // A newer list loads its own sizes.
    if (catalog.value === listed) await loadTableSize(name);
  }
}

export async function loadTableSize(name: string) {
  // The table may have been dropped, and a missing size is not worth an error.
  const found = await fetchTable(name).catch(() => undefined);
  if (found) tableSizes.value = new Map(tableSizes.value).set(found.id, found);
}

export const findTable = (name: string) => catalog.value?.find((table) => !table.is_view && table.name.toLowerCase() === name.toLowerCase());
