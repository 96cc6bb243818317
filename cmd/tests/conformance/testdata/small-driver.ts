// Drives the small client of docs/programs/CLIENTS.md. The package comment describes the commands.
import { once } from "node:events";
import { createInterface } from "node:readline";
import { lock } from "../../../../docs/programs/client.ts";

function acquire(name, seconds) {
  const end = Promise.withResolvers();
  return new Promise((resolve, reject) => {
    const done = lock(name, seconds * 1000, ({ signal, check }) => {
      resolve({ signal, check, release: () => (end.resolve(), done) });
      return end.promise;
    });
    done.catch(reject);
  });
}

let lease, others;
const commands = {
  lock: async (seconds) => (lease = await acquire(process.argv[2], Number(seconds))),
  check: () => lease.check(),
  leading: () => lease.check(),
  await: async () => (lease.signal.aborted || (await once(lease.signal, "abort")), lease.check()),
  release: () => lease.release(),
  others: async (n) => (others = await Promise.all(Array.from({ length: n }, (_, i) => acquire(`${i + 1}`, 0)))),
  "check-others": () => others.forEach((other) => other.check()),
  async busy(command) {
    using _ = setInterval(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 400));
    await commands[command]();
  },
};
const answers = { busy: "busy", not_held: "lost" };

for await (const line of createInterface(process.stdin)) {
  const [command, argument] = line.split(" ");
  console.log(await Promise.try(commands[command], argument).then(() => "ok", (e) => answers[e.code] ?? `error: ${e.message}`));
}
