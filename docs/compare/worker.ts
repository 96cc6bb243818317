// The worker of the columns Node.js and redlock. callers_linux.go describes its protocol.
import { randomUUID } from "node:crypto";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "../../dmutex/contrib/node/src/index.ts";

const WARM_UP = 1500; // The milliseconds in which the compiler optimizes the calls, as in a running server.
const PATIENCE = 10_000; // How long a waiter or a watch may need to notice a change.

const [title, ...addresses] = process.argv.slice(2, -3);
const [feature, sizeText, seconds] = process.argv.slice(-3);
const callers = Array.from({ length: Number(sizeText) }, (_, i) => i);
const clients = addresses.map((api) => new Client({ api }));
const input = createInterface(process.stdin)[Symbol.asyncIterator]();
const shared = randomUUID();

type Lock = (caller: number, name: string, work: () => void) => Promise<unknown>;

function redlock(): Lock {
  const require = createRequire(import.meta.url);
  const [Redis, Redlock] = [require("ioredis"), require("redlock")];
  const retries = title.includes("tuned") ? { retryDelay: 2, retryJitter: 1 } : {};
  const locks = callers.map(() => new Redlock(addresses.map((at) => new Redis(at)), { ...retries, retryCount: -1 }));
  return async (caller, name, work) => {
    const held = await locks[caller].lock(name, 15_000);
    work();
    await held.unlock();
  };
}

const lock: Lock = title === "Node.js" ? (caller, name, work) => clients[caller % 2].lock(name, work) : redlock();
let [holder, passes] = [-1, 0];

const operations: Record<string, (caller: number) => Promise<unknown>> = {
  free: (caller) => lock(title === "Node.js" ? 0 : caller, randomUUID(), () => {}),
  handoff: (caller) => lock(caller, shared, () => {}),
  pass: (caller) => lock(caller, shared, () => ([holder, passes] = [caller, passes + Number(holder !== caller)])),
  job: () => clients[0].once(randomUUID(), "daily UTC", () => {}),
  update: (caller) => clients[0].lock(`${shared}/${caller}`, async (lease) => {
    await lease.set(`${String(await lease.get()).slice(0, 199).padEnd(199)}1`);
  }),
};

/** Returns the number of operations that have begun in a time, or that of the passes within it. */
async function repeat(ms: number): Promise<number> {
  const end = performance.now() + ms;
  let count = 0;
  passes = 0;
  const inTime = sleep(ms).then(() => passes);
  await Promise.all(callers.map(async (caller) => {
    for (; performance.now() < end; count++) await operations[feature](caller);
  }));
  return feature === "pass" ? inTime : count;
}

async function busy(): Promise<void> {
  await repeat(WARM_UP);
  console.log("ready");
  await input.next();
  console.log(`${await repeat(Number(seconds) * 1000)} 0`);
  await input.next();
}

/** Resolves when a waiter has had the lock, or a watch has seen a holder. */
async function block(number: number): Promise<void> {
  if (feature === "wait") return clients[0].lock(`${shared}/0`, () => {});
  for await (const holders of clients[0].watch(`${shared}/${number}`)) if (holders.length > 0) return;
}

/** The release of a lost lease rejects. */
async function idle(): Promise<void> {
  const leases = [];
  const held = { hold: callers, wait: [0] }[feature] ?? [];
  for (const number of held) leases.push(await clients[0].acquire(`${shared}/${number}`));
  const blocked = [];
  let hasEnded = false;
  for (const number of feature === "hold" ? [] : callers) {
    blocked.push(block(number).then(() => (hasEnded = true)));
    await sleep(3);
  }
  console.log("ready");
  await input.next();
  if (hasEnded) throw new Error("a waiter or a watch has ended too early");
  await Promise.all(leases.map((lease) => lease.release()));
  for (const [number, done] of blocked.entries()) {
    const noticed = (): Promise<boolean> => Promise.race([done, sleep(PATIENCE, false, { ref: false })]);
    const hasNoticed = await (feature === "watch" ? clients[0].lock(`${shared}/${number}`, noticed) : noticed());
    if (!hasNoticed) throw new Error("a waiter or a watch has not noticed a change");
  }
}

await (Object.hasOwn(operations, feature) ? busy() : idle());
process.exit(); // The connections to Redis never end.
