// Runs what is in test/: the tests (with options for `node --test`, such as --test-name-pattern=phone), or with
// `serve [PORT]` the page over scripted data, for work on it.
import { spawnSync } from "node:child_process";
import { readdir } from "node:fs/promises";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";

const here = fileURLToPath(new URL(".", import.meta.url));
// Below node_modules, where the packages are found and Git does not look.
const outdir = join(here, "node_modules/.cache/test");
const sources = await readdir(join(here, "test"));
await build({
  absWorkingDir: here,
  entryPoints: sources.map((name) => `test/${name}`),
  outdir,
  bundle: true,
  platform: "node",
  target: "node20",
  format: "esm",
  outExtension: { ".js": ".mjs" },
  packages: "external",
  external: ["./build.mjs"],
  jsx: "automatic",
  jsxImportSource: "preact",
});

const words = process.argv.slice(2);
const tests = sources.filter((name) => name.endsWith(".test.ts")).map((name) => join(outdir, name.replace(/ts$/, "mjs")));
const program = words[0] === "serve" ? [join(outdir, "serve.mjs"), ...words.slice(1)] : ["--test", "--test-timeout=600000", ...words, ...tests];
const { status } = spawnSync(process.execPath, program, { stdio: "inherit", cwd: here });
process.exit(status ?? 1);
