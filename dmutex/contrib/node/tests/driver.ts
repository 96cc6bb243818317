// Drives the client for the suite in cmd/tests/conformance, which describes the commands.
import { once as event } from "node:events";
import { writeFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { acquire, lead, type Lease, lock, once, peek } from "../src/index.ts";

const name = process.argv[2];
const interrupt = new AbortController();
const { signal } = interrupt;
process.on("SIGINT", () => interrupt.abort({ code: "canceled" }));

let period = "ever";
let ttl: number | undefined;
let maxHold: number | undefined;
let lease: Lease;
let others: Lease[];

const aborted = (s: AbortSignal) => s.aborted || event(s, "abort");
const block = (ms: number) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);

function waits(held: Lease) {
  console.log("started");
  return aborted(held.signal);
}

const commands: Record<string, (argument: string) => unknown> = {
  ttl: (seconds) => (ttl = Number(seconds) * 1000),
  lock: async (seconds) => (lease = await acquire(name, { timeout: Number(seconds) * 1000, ttl, signal })),
  check: () => lease.check(),
  leading: () => lease.stepDown.throwIfAborted(),
  await: () => Promise.all([aborted(lease.signal), aborted(lease.stepDown)]).then(() => lease.check()),
  "step-down": async () => (await aborted(lease.stepDown), lease.check()),
  set: (text) => lease.set(text),
  release: () => lease.release(),
  others: async (n) => (others = await Promise.all(Array.from({ length: Number(n) }, (_, i) => acquire(`${i + 1}`)))),
  "check-others": () => others.forEach((other) => other.check()),
  period: (text) => (period = text),
  "max-hold": (seconds) => (maxHold = Number(seconds) * 1000),
  chdir: () => process.chdir("/"),
  block: (seconds) => block(Number(seconds) * 1000),
  try: (other) => lock(other, { timeout: 0 }, () => {}),
  peek: () => peek(name),
  listen: (path) => lease.signal.addEventListener("abort", () => writeFileSync(path, "")),
  async order() {
    const seen: number[] = [];
    const modes = ["exclusive", "exclusive", "shared", "exclusive"] as const;
    await Promise.all(modes.map((mode, i) => lock(name, { mode }, () => seen.push(i))));
    if (seen.join("") !== "0123") throw new Error(`the order is ${seen}`);
  },
  async job(result) {
    const failure = new Error("broken");
    const works = { failed: () => Promise.reject(failure), waits, sleeps: () => (console.log("started"), sleep(3000)) };
    const run = once(name, period, { ttl, maxHold, signal, retryDelay: 0 }, works[result] ?? (() => {}));
    if (!(await run.catch((error) => error === failure || Promise.reject(error)))) throw { code: "skipped" };
  },
  lead() {
    let terms = 0;
    return lead(name, (held) => ++terms === 1 && waits(held));
  },
  async busy(command) {
    using _ = setInterval(() => block(400));
    await commands[command]("");
  },
};
const answers: Record<string, string> = { busy: "busy", not_held: "lost", canceled: "canceled", skipped: "skipped" };

for await (const line of createInterface(process.stdin)) {
  const [command, argument] = line.split(" ");
  const done = Promise.try(commands[command], argument);
  console.log(await done.then(() => "ok", (error) => answers[error.code] ?? `error: ${error.message}`));
}
