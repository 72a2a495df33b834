// Asks the gateway how a file is read. The console itself detects nothing.

import { asProblem, type Column, Problem, request } from "./api.ts";
import { ANY_FILE, type Chunk, FileError, isSplittable, MAX_BODY_BYTES, readChunks, readHead, readWhole, tooLarge, wholeFile } from "./file-reader.ts";
import { type Dialect, type LoadOptions, optionValues, withDefaults, withOption, withQuery } from "./load-options.ts";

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

/** Detects how a file is read for a new table, or for the one that the option `table` names. */
export async function detect(file: File, options: LoadOptions, signal: AbortSignal): Promise<Detection> {
  const found = await inferFile(file, options, signal);
  if (!found.refusal || optionValues(options, "table").length === 0) return found;
  // The response has the table's columns. The user needs the file's, to rename those that the table lacks.
  const own = await inferFile(file, withOption(options, "table"), signal).catch(() => found);
  return { ...own, refusal: found.refusal };
}

/** Sends the whole file if one request can hold it, so that the types suit all rows. */
async function inferFile(file: File, options: LoadOptions, signal: AbortSignal): Promise<Detection> {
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
  return { ...found, files: found.files.map((dialect) => withExplicitLayout(dialect, isPartial)) };
}

/** The gateway omits options that have their default. Left open, they could be detected differently for each chunk. */
function withExplicitLayout({ options = [], ...dialect }: Dialect, isPartial: boolean): Dialect {
  if (dialect.format !== "csv") return { ...dialect, options };
  const header_rows = optionValues(options, "header").length > 0 ? "0" : "1";
  const defaults = { skip: "0", header_rows, trim: "false", ...(!isPartial && { encoding: "utf-8", quote: '"', skip_footer: "0" }) };
  return { ...dialect, options: withDefaults(options, Object.entries(defaults)) };
}

/** The requests that load a file as its preview shows it. `given` are the user's options. */
export async function* fileChunks(file: File, { files }: Detection, given: LoadOptions): AsyncGenerator<Chunk> {
  // The members of an archive may differ, so the gateway detects their dialects again.
  const detected = files.length === 1 ? files[0]!.options : [];
  // The table has its types by now.
  const options = withOption(withDefaults(detected, given), "types");
  yield* (await isSplittable(file, files)) ? readChunks(file, { ...files[0]!, options }) : wholeFile(file, options);
}

export function fileProblem(error: unknown): Problem {
  return error instanceof FileError ? new Problem({ status: 0, detail: error.message, hint: error.hint }) : asProblem(error);
}
