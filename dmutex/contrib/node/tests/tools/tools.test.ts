// The packed package in the tools that people use, each with its default settings. ".ci/long node-tools" runs this file.
import assert from "node:assert/strict";
import { mkdirSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { agent, project, run } from "../harness.ts";

const env = { ...process.env, DMUTEX_API: agent.api, NO_COLOR: "1" };
const tool = (name) => join(import.meta.dirname, "node_modules/.bin", name);

// Each part needs something that a tool can break: the standby thread, the class of errors, or Temporal.
const USE = `async function use({ lead, lock, once }, id) {
  const { execSync } = process.getBuiltinModule("node:child_process");
  const { setTimeout: sleep } = process.getBuiltinModule("node:timers/promises");
  await lock("blocked " + id, { ttl: 2000 }, (lease) => (execSync("sleep 3"), lease.set(Buffer.from("a"))));
  const stop = new AbortController();
  await lead("leader " + id, { signal: stop.signal }, ({ signal }) => {
    setTimeout(() => stop.abort(), 10);
    return sleep(60_000, null, { signal });
  });
  if (!(await once("job " + id, "daily", () => {}))) throw new Error("the job was skipped");
}`;
const LOADS = { mjs: 'import * as dmutex from "dmutex";', cjs: 'const dmutex = require("dmutex");' };

function write(file, text) {
  writeFileSync(join(project, file), `${LOADS[file.split(".").at(-1)]}\n${USE}\n${text}`);
  return file;
}

const program = (file) => write(file, `use(dmutex, "${file}").then(() => console.log("done"));`);

async function expectDone(node, file) {
  assert.deepEqual(await run(node, [file], { env }), { stdout: "done\n", stderr: "" });
}

/** Runs a bundle where it cannot find the package. */
async function expectBundleDone(file) {
  const elsewhere = join(project, "bundles");
  mkdirSync(elsewhere, { recursive: true });
  renameSync(join(project, file), join(elsewhere, file));
  const modules = join(project, "node_modules");
  renameSync(modules, `${modules}.hidden`);
  await expectDone(process.execPath, join(elsewhere, file)).finally(() => renameSync(`${modules}.hidden`, modules));
}

test("Jest", async () => {
  const file = write("jest.test.cjs", 'test("uses", () => use(dmutex, "jest"), 60_000);');
  assert.match((await run(tool("jest"), [file], { env })).stderr, /Tests: +1 passed/);
});

test("Jest with ES modules", async () => {
  const file = write("modules.test.mjs", 'test("uses", () => use(dmutex, "jest modules"), 60_000);');
  const options = { env: { ...env, NODE_OPTIONS: "--experimental-vm-modules" } };
  assert.match((await run(tool("jest"), [file], options)).stderr, /Tests: +1 passed/);
});

test("Vitest", async () => {
  const file = write("vitest.test.mjs", 'test("uses", () => use(dmutex, "vitest"), 60_000);');
  assert.match((await run(tool("vitest"), ["run", "--globals", file], { env })).stdout, /Tests +1 passed/);
});

for (const [format, extension] of [["esm", "mjs"], ["cjs", "cjs"]]) {
  test(`esbuild to ${format}`, async () => {
    const flags = ["--bundle", "--platform=node", "--minify", "--keep-names", `--format=${format}`];
    const esbuild = join(import.meta.dirname, "../../node_modules/.bin/esbuild");
    await run(esbuild, [program(`esbuild.${extension}`), ...flags, `--outfile=esbuilt.${extension}`]);
    await expectBundleDone(`esbuilt.${extension}`);
  });
}

test("webpack", async () => {
  const flags = ["--mode=production", "--target=node", "--output-path=.", "--output-filename=packed.cjs"];
  await run(tool("webpack"), [`./${program("webpack.mjs")}`, ...flags, "--fail-on-warnings"]);
  await expectBundleDone("packed.cjs");
});

test("another build of Node.js", () => expectDone(process.env.TEST_OTHER_NODE, program("other.mjs")));
