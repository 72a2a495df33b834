// Splits a file into requests with whole rows, so that text of any size can be sent with bounded memory.

import { type Dialect, type LoadOptions, optionValues, withOption } from "./load-options.ts";
import { lastRecordEnd, linesEnd } from "./record-ends.ts";

/** With this media type, the gateway detects the format from the content. */
export const ANY_FILE = "application/octet-stream";
const TEXT_MEDIA_TYPES: Partial<Record<Dialect["format"], string>> = { csv: "text/csv", ndjson: "application/x-ndjson", json: "application/json" };

const CHUNK_BYTES = 4 << 20;
/** A single row, or a file that cannot be split, may be as large as the gateway's limit. */
export const MAX_BODY_BYTES = 60 << 20;
/** The last chunk may be this much longer, so that it has all lines of a footer. */
const FOOTER_BYTES = 64 << 10;
/** Encodings in which a part of a character can look like a quote or a separator. They are converted to UTF-8. */
const MULTI_BYTE = /^(utf-16|shift_jis|gb|big5|iso-2022)/i;

type Bytes = Uint8Array<ArrayBuffer>;

/** Why a file cannot be loaded, and what the user can do. */
export class FileError extends Error {
  readonly hint: string;
  constructor(detail: string, hint: string) {
    super(detail);
    this.hint = hint;
  }
}

/** For files that cannot be split. */
export function tooLarge(file: File): FileError {
  const table = file.name.replace(/\W.*$/, "") || "mine";
  const hint = `The command line loads it: raftduck ingest './${file.name.replaceAll("'", "'\\''")}' --table ${table} --create`;
  return new FileError("The file is too large for one request, and the browser cannot split it.", hint);
}

/** One request. */
export interface Chunk {
  body: Bytes;
  mediaType: string;
  options: LoadOptions;
  /** The first row, which identifies the chunk. If the file cannot be split, all of its bytes. */
  firstRow: Bytes;
  /** Position in the uncompressed file at which this chunk ends. */
  end: number;
}

async function beginsWith(file: File, ...magic: number[]): Promise<boolean> {
  const head = await readBytes(file.slice(0, magic.length).stream(), magic.length);
  return magic.every((byte, index) => head[index] === byte);
}

/** The file's content. Of the gateway's compressions, browsers have only gzip. */
async function open(file: File): Promise<ReadableStream<Bytes>> {
  return (await beginsWith(file, 0x1f, 0x8b)) ? file.stream().pipeThrough(new DecompressionStream("gzip")) : file.stream();
}

export const readHead = async (file: File): Promise<Bytes> => readBytes(await open(file), CHUNK_BYTES);
export const readWhole = (file: File): Promise<Bytes> => readBytes(file.stream(), Infinity);

/** Whether the file is one text with rows at its top level, which the browser can decode. */
export async function isSplittable(file: File, dialects: Dialect[]): Promise<boolean> {
  const [dialect] = dialects;
  if (!dialect || dialect.name || !TEXT_MEDIA_TYPES[dialect.format]) return false;
  const isWrapped = dialect.format !== "csv" && dialect.options.some(([name, value]) => (name === "json_path" && value !== ".") || (name === "skip" && value !== "0"));
  const isZstd = await beginsWith(file, 0x28, 0xb5, 0x2f, 0xfd);
  if (isWrapped || isZstd) return false;
  // Browsers fail at the second member of a gzip file. If one request can hold such a file, the gateway reads it.
  return file.size > MAX_BODY_BYTES || (await open(file)).pipeTo(new WritableStream()).then(() => true, () => false);
}

export async function* wholeFile(file: File, options: LoadOptions): AsyncGenerator<Chunk> {
  const body = await readWhole(file);
  yield { body, mediaType: ANY_FILE, options, firstRow: body, end: body.length };
}

/**
 * Yields the rows of a text in order. A file is always split at the same positions, so that the gateway recognises the
 * chunks of a retried load.
 */
export async function* readChunks(file: File, dialect: Dialect, size = CHUNK_BYTES): AsyncGenerator<Chunk> {
  let [stream, options] = [await open(file), dialect.options];
  const [encoding = ""] = optionValues(options, "encoding");
  if (MULTI_BYTE.test(encoding)) {
    stream = stream.pipeThrough(new TextDecoderStream(encoding, { fatal: true })).pipeThrough(new TextEncoderStream());
    options = withOption(options, "encoding", "utf-8");
  }
  const { format } = dialect;
  const input = new BufferedReader(stream);
  const slack = Number(optionValues(options, "skip_footer")[0]) > 0 ? FOOTER_BYTES : 0;
  try {
    const head = await input.peek(CHUNK_BYTES);
    const preamble = head.slice(0, firstRowStart(head, dialect));
    for (let [start, end, limit, isLast] = [preamble.length, 0, size, false]; !isLast; ) {
      const bytes = await input.peek(limit + slack + 1);
      isLast = bytes.length <= limit + slack;
      const stop = isLast ? bytes.length : start + lastRecordEnd(bytes.subarray(start, limit), dialect);
      if (stop === start && !isLast) {
        if (limit === MAX_BODY_BYTES) throw new FileError(`A row has more than ${MAX_BODY_BYTES >> 20} MiB.`, "Check the file's quotes and brackets.");
        limit = Math.min(limit * 2, MAX_BODY_BYTES);
        continue;
      }
      const rows = bytes.subarray(start, stop);
      input.consume(stop);
      [start, end, limit] = [0, end + stop, size];
      const body = requestBody(format, preamble, rows, isLast);
      const own = format === "csv" && !isLast ? withOption(options, "skip_footer", "0") : options;
      if (body) yield { body, mediaType: TEXT_MEDIA_TYPES[format]!, options: own, firstRow: firstRow(format, rows), end };
    }
  } finally {
    await input.close();
  }
}

const [OPEN_BRACKET, CLOSE_BRACKET, COMMA, SPACE] = [0x5b, 0x5d, 0x2c, 0x20];

/** Where the first row starts: after a byte order mark, the lines up to a CSV header or JSON's opening bracket. */
function firstRowStart(bytes: Bytes, { format, header_lines = 0 }: Dialect): number {
  const mark = bytes[0] === 0xef && bytes[1] === 0xbb && bytes[2] === 0xbf ? 3 : 0;
  if (format === "csv") return Math.max(mark, linesEnd(bytes, header_lines));
  const first = bytes.findIndex((byte, index) => index >= mark && byte > SPACE);
  return format === "json" && bytes[first] === OPEN_BRACKET ? first + 1 : mark;
}

/** The first row up to its line break or, in JSON, its first closing brace: enough to identify it. */
function firstRow(format: Dialect["format"], rows: Bytes): Bytes {
  const to = rows.indexOf(format === "json" ? 0x7d : 0x0a);
  return to < 0 ? rows : rows.subarray(0, to);
}

/** The request body for these rows, or undefined if there are none. */
function requestBody(format: Dialect["format"], preamble: Bytes, rows: Bytes, isLast: boolean): Bytes | undefined {
  const end = rows.findLastIndex((byte) => byte > SPACE) + 1;
  if (end === 0) return undefined;
  if (format === "csv") return concat([preamble, rows]);
  if (preamble.at(-1) !== OPEN_BRACKET) return rows;
  const items = rows.subarray(rows.findIndex((byte) => byte > SPACE && byte !== COMMA), end);
  if (items.length === 1 && items[0] === CLOSE_BRACKET) return undefined;
  // The last chunk has the file's own bracket, so that the gateway notices a truncated file.
  return concat([[OPEN_BRACKET], items, isLast ? [] : [CLOSE_BRACKET]]);
}

class BufferedReader {
  readonly #reader: ReadableStreamDefaultReader<Bytes>;
  #buffer: Bytes = new Uint8Array();

  constructor(stream: ReadableStream<Bytes>) {
    this.#reader = stream.getReader();
  }

  /** The next `count` bytes, or all that are left. */
  async peek(count: number): Promise<Bytes> {
    const parts = [this.#buffer];
    for (let length = this.#buffer.length; length < count; ) {
      const { value } = await this.#reader.read().catch(throwUnreadable);
      if (!value) break;
      parts.push(value);
      length += value.length;
    }
    if (parts.length > 1) this.#buffer = concat(parts);
    return this.#buffer.subarray(0, count);
  }

  consume(count: number): void {
    this.#buffer = this.#buffer.subarray(count);
  }

  async close(): Promise<void> {
    // After a read error, this fails with the same error, which has been reported already.
    await this.#reader.cancel().catch(() => undefined);
  }
}

/** For a damaged file, browsers throw the same error type as for an unreachable gateway. */
function throwUnreadable(error: unknown): never {
  const hint = "If it has changed meanwhile, choose it again. If it is compressed, decompress it first: browsers read only one member of gzip.";
  throw new FileError(`The file cannot be read to its end: ${error instanceof Error ? error.message : String(error)}`, hint);
}

function readBytes(stream: ReadableStream<Bytes>, count: number): Promise<Bytes> {
  const input = new BufferedReader(stream);
  return input.peek(count).finally(() => input.close());
}

function concat(parts: ArrayLike<number>[]): Bytes {
  const all = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let at = 0;
  for (const part of parts) {
    all.set(part, at);
    at += part.length;
  }
  return all;
}
