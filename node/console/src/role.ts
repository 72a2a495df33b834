// What the user may do. Pages leave out what would fail.

import { signal } from "@preact/signals";
import { fetchRecords, getJson, Problem, request } from "./api.ts";

export interface User {
  name: string;
  credential: string;
  roles: string[];
  creates_roles: boolean;
  loads: boolean;
  /** Null for a token of the file. */
  storage_key: string | null;
}

type Kind = "key prefix" | "queue" | "source";

/** Undefined if the gateway has not said it. */
export const user = signal<User | undefined>(undefined);
const grants = signal<{ grantee: string; kind: Kind; privilege: string }[]>([]);
/** For the kind of objects that the page shows. */
export const canWrite = signal(false);

export async function loadUser() {
  user.value = await getJson<User>("v1/user").catch(() => undefined);
  if (!user.value?.storage_key || hasRole("admin")) return;
  const sql = "SELECT DISTINCT grantee, kind, privilege FROM raftduck.grants WHERE kind IN ('key prefix', 'queue', 'source')";
  grants.value = await fetchRecords<(typeof grants.value)[number]>(sql).catch(() => []);
}

export const hasRole = (role: string) => user.value?.roles.includes(role) ?? false;

const isGranted = (kind: Kind, privilege: string) =>
  grants.value.some((grant) => grant.kind === kind && grant.privilege === privilege && (grant.grantee === "public" || hasRole(grant.grantee)));

/** Whether a page has anything to show. A token of the file gets all that do not need an admin. */
export const mayRead = (role: string, kind?: Kind) => !user.value?.storage_key || hasRole(role) || (kind !== undefined && isGranted(kind, "SELECT"));

export const mayLoad = () => user.value?.loads ?? true;

/** For a token of the file, asks the gateway with a request that needs the role `write`, but stores nothing. */
export async function checkRole(kind: Kind) {
  if (user.value?.storage_key) return void (canWrite.value = hasRole(kind === "source" ? "admin" : "write") || isGranted(kind, "UPDATE"));
  const init = { method: "POST", headers: { "content-type": "application/json" }, body: '[{"a": 1}]' };
  const refusal: unknown = await request("v1/infer", init).then(() => undefined, (error: unknown) => error);
  // Other errors, such as that of a busy gateway, say nothing about the role.
  canWrite.value = !(refusal instanceof Problem && refusal.code === "forbidden");
}
