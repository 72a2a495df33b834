// The part of the gateway's HTTP API (docs/guides/keys.md) that the page for keys uses.

import { getJson, Problem, request } from "./api.ts";

export interface KeyValue {
  key: string;
  /** The value as text, or in `base64` if it is not text. */
  value?: string;
  base64?: string;
  revision: number;
  /** The value is deleted this long after it was written, or together with the key that is its lease. */
  ttl_ms?: number;
  lease?: string;
}

export interface KeyList {
  keys: KeyValue[];
  more: boolean;
}

/** Lists the keys with a prefix, in order. Those of the next page come after the last key of the page before. */
export const fetchKeys = (prefix: string, limit: number, after = "") =>
  getJson<KeyList>(`v1/kv?prefix=${encodeURIComponent(prefix)}&after=${encodeURIComponent(after)}&limit=${limit}`);

/** Fetches a key, if it exists. This is a list, which also says when a value ends. The key itself comes first in it. */
export const fetchKey = async (key: string) => (await fetchKeys(key, 1)).keys.find((found) => found.key === key);

/**
 * Sets the value of a key, or deletes the key if there is no text. If somebody else has changed the key since it was
 * `seen`, this changes nothing. It returns the key as it is `now`.
 */
export async function changeKey(key: string, seen?: KeyValue, text?: string): Promise<{ isDone: boolean; now?: KeyValue }> {
  const headers: Record<string, string> = seen ? { "if-match": `"${seen.revision}"` } : { "if-none-match": "*" };
  // Without these, a value that ended by itself would stay for ever.
  const expiry = seen?.lease !== undefined ? `?lease=${encodeURIComponent(seen.lease)}` : seen?.ttl_ms ? `?ttl_ms=${seen.ttl_ms}` : "";
  const path = `v1/kv/${encodeURIComponent(key)}`;
  try {
    if (text === undefined) return await request(path, { method: "DELETE", headers }).then(() => ({ isDone: true }));
    const { revision } = (await (await request(path + expiry, { method: "PUT", headers, body: text })).json()) as { revision: number };
    return { isDone: true, now: { key, value: text, revision, ttl_ms: seen?.ttl_ms, lease: seen?.lease } };
  } catch (error) {
    if (!(error instanceof Problem) || error.code !== "condition_failed") throw error;
    const now = await fetchKey(key);
    // The change may be the user's own, if the answer to an earlier attempt was lost.
    return { isDone: text === undefined ? !now : now?.value === text, now };
  }
}
