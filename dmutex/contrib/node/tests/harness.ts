// Real agents, and the package as a user has it: packed, and installed outside the checkout.
// cmd/tests/conformance has the faults of agents and networks.
import { execFile, execSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { after } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

export const source = join(import.meta.dirname, "..");
export const project = mkdtempSync(join(tmpdir(), "dmutex-"));
export const program = join(project, "dmutex");
export const run = (file, args, options = {}) => promisify(execFile)(file, args, { cwd: project, ...options });
export const examples = [...readFileSync(join(source, "README.md"), "utf8").matchAll(/```js\n(.*?)```/gs)].map((m) => m[1]);

const children = new Set();
after(async () => {
  await Promise.all([...children].map((child) => child.kill("SIGKILL") && once(child, "exit")));
  rmSync(project, { recursive: true });
});

for (const name of Object.keys(process.env).filter((key) => key.startsWith("DMUTEX_"))) delete process.env[name];
delete process.env.NODE_TEST_CONTEXT;
writeFileSync(join(project, "package.json"), '{"type": "module"}');
await Promise.all([
  run("go", ["build", "-o", program, "./cmd/dmutex"], { cwd: join(source, "../../..") }),
  run("npm", ["pack", source]).then(() => run("npm", ["install", "--offline", "./dmutex-0.0.0.tgz"])),
]);
export const dmutex = await import(join(project, "node_modules/dmutex/dist/index.js"));

/** Starts a process. Its method line returns the next line of output that matches. */
export function start(file, args, env = {}) {
  const child = spawn(file, args, { cwd: project, env: { ...process.env, ...env } });
  children.add(child.on("exit", () => children.delete(child)));
  let errors = "";
  child.stderr.on("data", (text) => (errors += text));
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  const ended = once(child, "close").then(([status]) => ({ status, errors }));
  async function line(pattern = /^/) {
    for (let next; !(next = await lines.next()).done; ) if (pattern.test(next.value)) return next.value;
    throw new Error(`no line matches ${pattern}: ${(await ended).errors}`);
  }
  return Object.assign(child, { line, ended });
}

let scripts = 0;
export function script(text, env = {}, extension = "mjs") {
  const path = join(project, `script${++scripts}.${extension}`);
  writeFileSync(path, text);
  return start(process.execPath, [path], { NO_COLOR: "1", ...env });
}

// The ports lie below those that the kernel assigns, and above those of the Go tests. Each test file has a hundred.
let nextPort = 22_000 + (process.pid % 100) * 100;
export async function freeAddress() {
  const port = nextPort++;
  const server = createServer().listen(port, "127.0.0.1");
  if (await once(server, "listening").then(() => false, () => true)) return freeAddress();
  await once(server.close(), "close");
  return `127.0.0.1:${port}`;
}

/** Starts and founds a cluster. Each agent has a socket, and the further API and flags of the first argument. */
export async function startCluster({ members = 1, port = "", flags = [] } = {}) {
  const dir = mkdtempSync(join(project, "c"));
  const names = Array.from({ length: members }, (_, i) => `n${i}`);
  const peers = await Promise.all(names.map(async (name) => `${name}=${await freeAddress()}`));
  const started = names.map((name) => {
    const api = join(dir, `${name}.sock`);
    const args = ["agent", "--name", name, "--peers", peers.join(), "--state", join(dir, name), ...flags];
    const launch = () => start(program, [...args, "--api", port ? `${api},${port}` : api]);
    const command = (...words) => run(program, words, { env: { ...process.env, DMUTEX_API: api } });
    const member = { api, process: launch(), command, restart };
    async function restart(signal = "SIGTERM") {
      member.process.kill(signal);
      await member.process.ended;
      member.process = launch();
    }
    return member;
  });
  await started[0].command("init");
  await Promise.all(started.map(({ api }) => new dmutex.Client({ api }).lock("ready", { timeout: 60_000 }, () => {})));
  return started;
}

// A new cluster waits for one lease TTL, so the clusters with the default TTL start together.
export const [[agent], agents] = await Promise.all([startCluster(), startCluster({ members: 3 })]);

export async function until(condition) {
  for (const end = performance.now() + 60_000; !(await condition()); await sleep(20)) {
    if (performance.now() > end) throw new Error(`timed out: ${condition}`);
  }
}

/** Suspends all threads of this process. */
export const pause = (ms) => execSync(`kill -STOP $PPID; sleep ${ms / 1000}; kill -CONT $PPID`);
export const block = (ms) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
