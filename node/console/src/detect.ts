// Asks the gateway how a file is read. The console itself detects nothing.

import { asProblem, type Column, Problem, request } from "./api.ts";
import { ANY_FILE, type Chunk, FileError, isSplittable, MAX_BODY_BYTES, readChunks, readHead, readWhole, tooLarge, wholeFile } from "./file-reader.ts";
import { type Dialect, type LoadOptions, withOption, withQuery } from "./load-options.ts";

/** The response of `POST /v1/infer`. */
export interface Detection {
  columns: Column[];
  /** The first rows, as they would be stored. */
  rows: (string | null)[][];
  row_count?: number;
  /** Why the first rows do not fit the columns. */
  refusal?: string;
  notes: string[];
  files: Dialect[];
  /** Whether the gateway has seen only the file's beginning. */
  isPartial: boolean;
}

/** Sends the whole file if one request can hold it, so that the types suit all rows. */
export async function detect(file: File, options: LoadOptions, signal: AbortSignal): Promise<Detection> {
  if (file.size <= MAX_BODY_BYTES) {
    try {
      return await infer(await readWhole(file), options, false, signal);
    } catch (error) {
      if (asProblem(error).status !== 413) throw error;
    }
  }
  const detection = await infer(await readHead(file), options, true, signal).catch((error: unknown) => {
    const { code } = asProblem(error);
    // The beginning of an archive, a workbook or a Parquet file cannot be read alone.
    throw code === "bad_body" || code === "too_large" ? tooLarge(file) : error;
  });
  if (!(await isSplittable(file, detection.files))) throw tooLarge(file);
  return detection;
}

async function infer(body: BodyInit, options: LoadOptions, isPartial: boolean, signal: AbortSignal): Promise<Detection> {
  const path = withQuery("v1/infer", isPartial ? withOption(options, "partial", "true") : options);
  const response = await request(path, { method: "POST", headers: { "content-type": ANY_FILE }, body, signal });
  const found: Detection = { rows: [], notes: [], files: [], ...(await response.json()), isPartial };
  return { ...found, files: found.files.map((dialect) => ({ ...dialect, options: dialect.options ?? [] })) };
}

/** The requests that load a file as its preview shows it. `given` are the user's options. */
export async function* fileChunks(file: File, { files }: Detection, given: LoadOptions): AsyncGenerator<Chunk> {
  // The members of an archive may differ, so the gateway detects their dialects again.
  const detected = files.length === 1 ? files[0]!.options : [];
  const more = given.filter(([name]) => !detected.some(([other]) => other === name));
  // The table has its types by now.
  const options = withOption([...detected, ...more], "types");
  yield* (await isSplittable(file, files)) ? readChunks(file, { ...files[0]!, options }) : wholeFile(file, options);
}

export function fileProblem(error: unknown): Problem {
  return error instanceof FileError ? new Problem({ status: 0, detail: error.message, hint: error.hint }) : asProblem(error);
}
