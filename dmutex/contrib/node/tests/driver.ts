// Drives the client for the suite in cmd/tests/conformance, which describes the commands.
import { once as event } from "node:events";
import { createInterface } from "node:readline";
import { acquire, type Lease, once } from "../src/index.ts";

const name = process.argv[2];
const interrupt = new AbortController();
const { signal } = interrupt;
process.on("SIGINT", () => interrupt.abort({ code: "canceled" }));

let ttl: number | undefined;
let lease: Lease;
let others: Lease[];

const aborted = (s: AbortSignal) => s.aborted || event(s, "abort");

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
  async job(result) {
    const failure = new Error("broken");
    const run = once(name, "ever", { ttl, signal }, () => result === "failed" && Promise.reject(failure));
    if (!(await run.catch((error) => error === failure || Promise.reject(error)))) throw { code: "skipped" };
  },
  async busy(command) {
    using _ = setInterval(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 400));
    await commands[command]("");
  },
};
const answers: Record<string, string> = { busy: "busy", not_held: "lost", canceled: "canceled", skipped: "skipped" };

for await (const line of createInterface(process.stdin)) {
  const [command, argument] = line.split(" ");
  const done = Promise.try(commands[command], argument);
  console.log(await done.then(() => "ok", (error) => answers[error.code] ?? `error: ${error.message}`));
}
