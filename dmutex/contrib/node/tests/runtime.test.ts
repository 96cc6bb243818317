// What is particular to Node.js: its event loop, its threads and its promises.
import assert from "node:assert/strict";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { once as event } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { agent, block, dmutex, pause, project, script, start } from "./harness.ts";

const env = { DMUTEX_API: agent.api };
const { acquire, lead, lock, once, peek, watch } = new dmutex.Client({ api: agent.api });
const force = (name) => agent.command("unlock", name, "--force", "--yes");
const lost = { name: "LockError", code: "not_held" };

test("a pause of the process ends the lease at its deadline", async () => {
  for (const notice of [(l) => assert.throws(() => l.check(), lost), (l) => assert.ok(l.signal.aborted), () => {}]) {
    let hasNoticed = false;
    await assert.rejects(lock("blocked", { ttl: 1000 }, (lease) => {
      pause(1200);
      notice(lease);
      hasNoticed = true;
    }), lost);
    assert.ok(hasNoticed);
  }
});

test("a blocked event loop is not blamed on the agent", async () => {
  const waiting = lock("try", { timeout: 0 }, () => "held");
  await sleep(0);
  block(3500);
  assert.equal(await waiting, "held");
});

test("a wait that a blocked event loop outlasts ends with the true reason", async () => {
  await using _ = await acquire("outlasted");
  const waiting = lock("outlasted", { timeout: 1500 }, assert.fail);
  await sleep(300);
  block(5000);
  await assert.rejects(waiting, { code: "busy" });
});

test("a step of the wall clock ends no lease", async (t) => {
  await lock("clock", (lease) => {
    t.mock.method(Date, "now", () => 4e12);
    assert.doesNotThrow(() => lease.check());
  });
});

test("a loss is hidden behind no result and no error", async () => {
  const failure = new Error("broken");
  for (const call of [(work) => lock("hidden", work), (work) => once(crypto.randomUUID(), "ever", work)]) {
    await assert.rejects(call(() => Promise.reject(failure)), (error) => error === failure);
    await assert.rejects(call((lease) => force(lease.name)), { ...lost, reason: "forced" });
    await assert.rejects(call((lease) => force(lease.name).then(() => Promise.reject(failure))), { ...lost, cause: failure });
    await assert.rejects(call((lease) => Promise.all([force(lease.name), sleep(9e6, null, { signal: lease.signal })])), lost);
  }
});

test("the loss of an outer lease cancels the wait for an inner one", async () => {
  await using _ = await acquire("inner");
  const nested = ({ signal }) => Promise.all([force("outer"), lock("inner", { signal, timeout: 20_000 }, assert.fail)]);
  const began = performance.now();
  await assert.rejects(lock("outer", nested), lost);
  assert.ok(performance.now() - began < 20_000);
});

async function afterLoss(work) {
  await using lease = await acquire("using", { ttl: 500 });
  pause(700);
  await work(lease);
}

test("await using reports a loss, even one that its block has caught", async () => {
  await assert.rejects(afterLoss(() => {}), lost);
  await assert.rejects(afterLoss((lease) => lease.set("a").catch(() => {})), lost);
  await assert.rejects(afterLoss((lease) => lease.check()), ({ error }) => error.code === "not_held");
});

test("a leader that is stopped after a loss returns", async () => {
  const stop = new AbortController();
  await lead("stopped", { signal: stop.signal }, async (lease) => {
    await force("stopped");
    stop.abort();
    assert.throws(() => lease.aborted, /lease.signal.aborted/);
    assert.match(JSON.stringify(lease), /"token":"\d+"/);
  });
});

test("a signal cancels each kind of wait, and leaves the lock free", async () => {
  const [holder, stop] = [await acquire("canceled"), new AbortController()];
  const { signal } = stop;
  const waits = [1, 2, 3, 4].map(() => lock("canceled", { signal }, assert.fail));
  waits.push(once("canceled", "ever", { signal }, assert.fail));
  const quiet = [lead("canceled", { signal }, assert.fail), Array.fromAsync(watch("canceled", { signal }))];
  await assert.rejects(lock("canceled", { timeout: 200 }, assert.fail), { code: "busy" });
  stop.abort("enough");
  await Promise.all([...waits.map((wait) => assert.rejects(wait, (reason) => reason === "enough")), ...quiet]);
  await holder.release();
  assert.throws(() => holder.check(), { ...lost, reason: "released" });
  assert.ok(await once("canceled", "ever", { timeout: 5000, attempts: 1 }, () => {}));
});

test("a leader returns its own error, and the release waits for its last write", async () => {
  await assert.rejects(lead("resigning", (lease) => {
    void lease.set("last");
    throw new RangeError("broken");
  }), RangeError);
  assert.equal(String(await peek("resigning")), "last");
});

test("a failed job uses its attempts", async () => {
  const options = { attempts: 2, retryDelay: 0 };
  for (const _ of [1, 2]) await assert.rejects(once("failing", "ever", options, () => JSON.parse("")), SyntaxError);
  await assert.rejects(once("failing", "ever", options, assert.fail), { code: "no_attempts_left" });
  assert.match((await agent.command("jobs", "failing").catch((error) => error)).stdout, /SyntaxError/);
});

test("a job that waits for its retry delays no other call", async () => {
  await assert.rejects(once("deferred", "ever", { retryDelay: 60_000 }, () => JSON.parse("")), SyntaxError);
  const retry = new AbortController();
  const waiting = assert.rejects(once("deferred", "ever", { retryDelay: 60_000, signal: retry.signal }, assert.fail));
  await lock("deferred", { mode: "shared", signal: AbortSignal.timeout(20_000) }, () => retry.abort());
  await waiting;
});

test("the record of a stopped job names the request, and not the error that it has caused", async () => {
  const run = once("halted", "ever", ({ signal }) =>
    Promise.all([agent.command("unlock", "--wait", "0", "halted"), sleep(60_000, null, { signal })]));
  await assert.rejects(run, { name: "AbortError" });
  assert.match((await agent.command("jobs", "halted").catch((error) => error)).stdout, /asked to stop/);
});

test("a flood waits in the process, and shares its renewals", async () => {
  const sockets = new Set();
  let [most, renewals] = [0, 0];
  const onSocket = ({ socket }) => (most = Math.max(most, sockets.add(socket.on("close", () => sockets.delete(socket))).size));
  const onRequest = ({ request }) => (renewals += Number(request.path === "/v1/renew"));
  subscribe("net.client.socket", onSocket);
  subscribe("http.client.request.start", onRequest);
  const order = [];
  const waiters = Array.from({ length: 1000 }, (_, i) => lock("crowded", () => order.push(i)));
  const leases = await Promise.all(Array.from({ length: 2000 }, (_, i) => acquire(`flood/${i}`)));
  await Promise.all(waiters);
  await sleep(1000);
  const [before, began] = [renewals, performance.now()];
  await sleep(2000);
  const perSecond = ((renewals - before) * 1000) / (performance.now() - began);
  await Promise.all(leases.map((lease) => lease.release()));
  unsubscribe("net.client.socket", onSocket);
  unsubscribe("http.client.request.start", onRequest);
  assert.ok(most > 0 && most < 3 * 128, `${most} connections`); // For acquisitions, releases and renewals.
  assert.ok(perSecond > 0 && perSecond < 30, `${perSecond} renewals per second`);
  assert.ok(order.indexOf(100) < order.indexOf(900));
});

test("only a held lock keeps the process alive", async () => {
  const child = script(`import { lock } from "dmutex";
    await lock("alive", (lease) => (console.log("held"), new Promise((r) => lease.stepDown.addEventListener("abort", r))));
    const released = performance.now();
    process.on("exit", () => console.log(performance.now() - released < 3000));`, env);
  await child.line(/held/);
  await agent.command("unlock", "alive");
  assert.equal(await child.line(), "true");
});

test("worker threads and the workers of cluster exclude each other", async () => {
  const child = script(`import cluster from "node:cluster";
    import { isMainThread, Worker } from "node:worker_threads";
    import { lock } from "dmutex";
    if (isMainThread) new Worker(import.meta.filename);
    if (isMainThread && cluster.isPrimary) cluster.fork();
    for (let i = 0; i < 25; i++) await lock("count", async (lease) => lease.set(String(Number(await lease.get()) + 1)));
    if (isMainThread) cluster.worker?.disconnect();`, env);
  await event(child, "exit");
  assert.deepEqual([await child.ended, String(await peek("count"))], [{ status: 0, errors: "" }, "100"]);
});

test("a default label has none of the program's arguments", async () => {
  const text = 'const { lock, watch } = require("dmutex"); process.argv.shift(); lock("named", () => watch("named").next()).then(({ value }) => console.log(value[0].label))';
  writeFileSync(join(project, "named.cjs"), text);
  for (const [flags, label] of [[["named.cjs"], "named.cjs"], [["-e", text], "node"], [[`--eval=${text}`], "node"]]) {
    assert.equal(await start(process.execPath, [...flags, "/hunter2"], env).line(), label);
  }
});
