// Splitting files into requests, in the dialect that the gateway has detected.

import assert from "node:assert/strict";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { type Chunk, isSplittable, readChunks, readWhole, tooLarge } from "../src/file-reader.ts";
import type { Dialect } from "../src/load-options.ts";

const dialect = (format: Dialect["format"], options: Record<string, string> = {}, header_lines = 1): Dialect => ({ name: "", format, options: Object.entries(options), header_lines });
const fileOf = (content: BlobPart) => new File([content], "file");
const text = (bytes: Uint8Array) => Buffer.from(bytes).toString();

async function chunks(file: File, how: Dialect, size?: number): Promise<Chunk[]> {
  const all = [];
  for await (const chunk of readChunks(file, how, size)) all.push(chunk);
  return all;
}

const bodies = async (content: BlobPart, how: Dialect, size?: number) => (await chunks(fileOf(content), how, size)).map(({ body }) => text(body));

test("chunks of CSV have the lines up to the header, and whole rows, in every dialect", async () => {
  const cases: [Record<string, string>, string][] = [
    [{}, '5" pipe,"a ""b""\nc, d",'],
    [{ separator: ";", quote: "'" }, `"a;'b\nc'`],
    [{ separator: "tab", quote: "none" }, '1\t"Heroes'],
    [{ escape: "\\" }, '1,"a\\"\nb\\\\"'],
    [{ trim: "true" }, '1, "a\nb"'],
    [{ comment: "#" }, '# a,"b'],
  ];
  for (const [options, row] of cases) {
    for (const end of ["\n", "\r\n", "\r"]) {
      for (let size = 1; size < 80; size += 3) {
        const preamble = `\ufeff"Title${end}a,b${end}`;
        const sent = await bodies(preamble + (row + end).repeat(21), dialect("csv", options, 2), size);
        const counts = sent.map((body) => Math.round((body.length - preamble.length) / (row + end).length));
        assert.deepEqual(sent, counts.map((count) => preamble + (row + end).repeat(count)));
        assert.ok(counts.length > 1 && counts.reduce((sum, count) => sum + count) === 21, `${row} in chunks of ${size}`);
      }
    }
  }
});

test("chunks of JSON contain whole objects", async () => {
  const objects = Array.from({ length: 30 }, (_, index) => ({ index, text: `]}"\\ {[${"y".repeat(index)}`, list: [{ a: [1] }] }));
  const indented = objects.map((one) => JSON.stringify(one, null, 1));
  for (const size of [1, 64, 1e6]) {
    const array = await bodies(` [ ${indented.join(" ,\n")} ] `, dialect("json"), size);
    assert.deepEqual(array.flatMap((body) => JSON.parse(body)), objects);
    for (const rows of [indented, objects.map((one) => JSON.stringify(one))]) {
      const sent = await bodies(rows.join("\n"), dialect("ndjson"), size);
      assert.deepEqual(sent.flatMap((body) => JSON.parse(`[${body.replaceAll("}\n{", "},{")}]`)), objects);
    }
  }
  assert.deepEqual(await bodies('[{"a":1}', dialect("json")), ['[{"a":1}'], "a truncated file is not completed");
});

test("only the last chunk has the footer, and all of it", async () => {
  const content = `n\n${"1\n".repeat(100_000)}Total\nPrinted today\n`;
  const sent = await chunks(fileOf(content), dialect("csv", { skip_footer: "2" }), 100_004);
  assert.deepEqual(sent.map(({ options }) => options), [[["skip_footer", "0"]], [["skip_footer", "2"]]]);
  assert.ok(text(sent[1]!.body).endsWith("1\nTotal\nPrinted today\n"));
});

test("gzip and UTF-16 are decoded before they are split", async () => {
  // In UTF-16, the bytes of ∊ are a line feed and a quote.
  const file = fileOf(gzipSync(Buffer.from("\ufeffa\n∊\nü\n", "utf16le")));
  const sent = await chunks(file, dialect("csv", { encoding: "UTF-16LE" }), 6);
  assert.deepEqual(sent.map(({ body }) => text(body)), ["a\n∊\n", "a\nü\n"]);
  assert.deepEqual(sent[1]!.options, [["encoding", "utf-8"]]);
});

test("a file is split at the same positions however it is read", async () => {
  const bytes = Buffer.from(`a,b\n${Array.from({ length: 500 }, (_, index) => `${index},"${"x".repeat(index % 50)}"`).join("\n")}`);
  const ends = async (step: number) => {
    const start = (controller: ReadableStreamDefaultController) => {
      for (let from = 0; from < bytes.length; from += step) controller.enqueue(bytes.subarray(from, from + step));
      controller.close();
    };
    const file = Object.assign(fileOf(bytes), { stream: () => new ReadableStream({ start }) });
    return (await chunks(file, dialect("csv"), 1000)).map(({ end }) => end);
  };
  const wanted = await ends(64);
  assert.ok(wanted.length > 10 && wanted.at(-1) === bytes.length);
  for (const step of [1, 999, 4096, 1e6]) assert.deepEqual(await ends(step), wanted);
});

test("the rows in idempotency keys are those of earlier releases", async () => {
  for (const [format, content, row] of [["csv", "\ufeffa\r\n1\r\n2", "1\r"], ["ndjson", '{"a":1}\n{}', '{"a":1}'], ["json", '[ {"a":1}]', ' {"a":1']] as const) {
    assert.equal(text((await chunks(fileOf(content), dialect(format)))[0]!.firstRow), row);
  }
});

test("workbooks, archives, zstd and wrapped rows are not split", async () => {
  assert.ok(await isSplittable(fileOf("a\n1"), [dialect("csv")]));
  for (const how of [dialect("xlsx"), dialect("parquet"), { ...dialect("csv"), name: "a.csv" }, dialect("json", { json_path: "data" })]) {
    assert.ok(!(await isSplittable(fileOf("a\n1"), [how])));
  }
  assert.ok(!(await isSplittable(fileOf(Uint8Array.of(0x28, 0xb5, 0x2f, 0xfd)), [dialect("csv")])));
  assert.ok(tooLarge(new File([], "ada's.zip")).hint.endsWith(String.raw`ingest './ada'\''s.zip' --table ada --create`));
});

test("a file that cannot be read is reported as such, and not as an unreachable gateway", async () => {
  const stream = () => new ReadableStream({ pull: (controller) => controller.error(new TypeError("Junk")) });
  const file = Object.assign(fileOf("n\n1\n"), { stream });
  await assert.rejects(chunks(file, dialect("csv")), /cannot be read to its end: Junk/);
  await assert.rejects(readWhole(file), /cannot be read to its end/);
});
