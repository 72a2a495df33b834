// Lets a load resume that the console of an earlier release began. It sent the same rows below a rewritten header.

import type { Chunk } from "./file-reader.ts";
import { optionValues } from "./load-options.ts";
import { linesEnd } from "./record-ends.ts";

/**
 * A chunk of CSV with every name quoted, and the separator declared. Only for a key that is already used: the gateway
 * then accepts nothing but the original body, so a header that is reconstructed wrongly writes no row.
 */
export async function legacyChunk(chunk: Chunk): Promise<Chunk> {
  const separator = (optionValues(chunk.options, "separator")[0] ?? ",").replace("tab", "\t");
  const end = linesEnd(chunk.body, 1);
  const renames = optionValues(chunk.options, "rename");
  const names = new TextDecoder().decode(chunk.body.subarray(0, end)).split(separator).map((cell, index) => {
    const name = cell.trim().replace(/^"(.*)"$/, "$1") || `column${index}`;
    return `"${renames.find((pair) => pair.startsWith(`${name}=`))?.slice(name.length + 1) ?? name}"`;
  });
  const header = `${separator === "," ? "" : `sep=${separator}\n`}${names.join(separator)}\n`;
  const body = new Uint8Array(await new Blob([header, chunk.body.subarray(end)]).arrayBuffer());
  return { ...chunk, body, options: chunk.options.filter(([name]) => name !== "rename") };
}
