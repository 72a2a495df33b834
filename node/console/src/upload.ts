// Uploads the rows of a file into a table. Retries write no row twice.

import { asProblem, type Column, isCancelled, KEY_REUSED, Problem, quoteIdentifier, request, runStatement, type Table, type WriteResult } from "./api.ts";
import type { Chunk } from "./file-reader.ts";
import { newId } from "./id.ts";
import { legacyChunk } from "./legacy-chunk.ts";
import { withQuery } from "./load-options.ts";

export interface Progress {
  /** Position in the uncompressed file. */
  bytes: number;
  rows: number;
  /** Rows that an earlier load of the same file had already written. */
  duplicates: number;
  /** Those of them that were deleted or changed since. */
  missing: number;
  notes: string[];
}

export async function createTable(name: string, columns: Column[], key?: string): Promise<Table> {
  const list = columns.map((column) => `${quoteIdentifier(column.name)} ${column.type}`).join(", ");
  const by = key === undefined ? "" : ` PARTITIONED BY (${quoteIdentifier(key)})`;
  const answer = await runStatement(`CREATE TABLE ${quoteIdentifier(name)} (${list})${by}`);
  if ("done" in answer && answer.table) return answer.table;
  throw new Problem({ status: 0, detail: "The gateway did not create the table." });
}

/** Maximum total wait between attempts. A deadline would also count slow attempts, and time when the machine slept. */
const MAX_WAIT_MILLIS = 60_000;

/**
 * Sends all rows. The gateway recognises those of an earlier load, unless the table was emptied since or `keySuffix`
 * is new. Row numbers in errors refer to the whole file.
 */
export async function uploadFile(
  chunks: AsyncIterable<Chunk>,
  table: Table,
  keySuffix: string,
  signal: AbortSignal,
  onProgress: (progress: Progress) => void,
) {
  const progress: Progress = { bytes: 0, rows: 0, duplicates: 0, missing: 0, notes: [] };
  const loadId = newId();
  for await (const chunk of chunks) {
    try {
      // Chunks with the same table, position and first row have the same key. So the gateway recognises a repeated
      // chunk, and refuses it if the file has changed since. No row is written twice.
      const key = `console-${table.id}${keySuffix}-${progress.bytes}-${fingerprint(chunk.firstRow)}${partSuffix(chunk)}`;
      const send = (sent: Chunk) => retry(() => sendChunk(sent, table, key, loadId, signal), signal);
      const written = await send(chunk).catch(async (error: unknown) => {
        if (asProblem(error).code !== KEY_REUSED || chunk.mediaType !== "text/csv") throw error;
        return send(await legacyChunk(chunk)).catch((other: unknown) => {
          throw [400, 422].includes(asProblem(other).status) ? error : other;
        });
      });
      progress.rows += written.rows;
      progress.duplicates += written.earlier?.rows ?? (written.duplicate ? written.rows : 0);
      progress.missing += written.earlier?.missing ?? 0;
      progress.notes = [...new Set([...progress.notes, ...(written.notes ?? [])])];
    } catch (error) {
      if (error instanceof Problem && error.code === KEY_REUSED) {
        const detail = "Some of the rows from here on were loaded before, and the file or the way it is read has changed since.";
        const hint = "Load what is new from a file of its own. To have all rows written, those that are in already too, load this one again.";
        throw new Problem({ ...error, detail, hint, row: progress.rows + 1 });
      }
      if (error instanceof Problem && error.row) {
        const row = error.row + progress.rows;
        throw new Problem({ ...error, detail: error.message.replace(/\brow \d+/, `row ${row}`), row });
      }
      throw error;
    }
    progress.bytes = chunk.end;
    onProgress({ ...progress });
  }
  return progress;
}

/** Distinguishes loads of different parts of one file, such as two sheets, whose bodies are the same. */
function partSuffix({ options }: Chunk): string {
  const parts = options.filter(([name, value]) => ["sheet", "member", "json_path"].includes(name) && value !== ".");
  return parts.length > 0 ? `-${fingerprint(new TextEncoder().encode(parts.sort().join("\n")))}` : "";
}

async function sendChunk({ body, mediaType, options }: Chunk, table: Table, key: string, loadId: string, signal: AbortSignal): Promise<WriteResult> {
  const headers = { "content-type": mediaType, "idempotency-key": key, "x-raftduck-load-id": loadId };
  const path = withQuery(`v1/tables/${encodeURIComponent(table.name)}/rows`, options);
  return (await request(path, { method: "POST", headers, body, signal })).json();
}

/** Retries after transient errors. Because of the idempotency key, this writes nothing twice. */
async function retry<T>(attempt: () => Promise<T>, signal: AbortSignal): Promise<T> {
  for (let [wait, waited] = [250, 0]; ; wait = Math.min(wait * 2, 5000)) {
    try {
      return await attempt();
    } catch (error) {
      if (isCancelled(error)) throw error;
      const problem = asProblem(error);
      waited += wait;
      if (!problem.isTransient || waited > MAX_WAIT_MILLIS) throw problem;
    }
    await new Promise((done) => setTimeout(done, wait));
    signal.throwIfAborted();
  }
}

/** A 64-bit hash of a row. Collisions are harmless: the gateway itself compares the bodies sent with equal keys. */
export function fingerprint(bytes: Uint8Array): string {
  let [one, two] = [0xdeadbeef, 0x41c6ce57];
  for (const byte of bytes) {
    one = Math.imul(one ^ byte, 2654435761);
    two = Math.imul(two ^ byte, 1597334677);
  }
  one = Math.imul(one ^ (one >>> 16), 2246822507) ^ Math.imul(two ^ (two >>> 13), 3266489909);
  two = Math.imul(two ^ (two >>> 16), 2246822507) ^ Math.imul(one ^ (one >>> 13), 3266489909);
  const hex = (lane: number) => (lane >>> 0).toString(16).padStart(8, "0");
  return hex(one) + hex(two);
}
