// Runs the programs of README.md as they are.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { agent, examples, project, run, script, source, until } from "./harness.ts";

const [LOCK, HANDLER, JOB, LEADER, FOLLOWER, OTHERS, FAKE, ...untested] = examples;
const env = { DMUTEX_API: agent.api, PORT: "0" };

async function output(text, extension = "mjs") {
  const child = script(text, env, extension);
  let all = "";
  child.stdout.on("data", (part) => (all += part));
  assert.deepEqual(await child.ended, { status: 0, errors: "" });
  return all;
}

test("the programs with locks end by themselves", async () => {
  assert.deepEqual(untested, []);
  assert.match(await output(LOCK), /^working with the fencing token \d+n\n$/);
  assert.match(await output(OTHERS), /^refreshing\nreading\nslot \d\ninvoice 1\nnobody .*\n$/);
  assert.equal(await output('require("dmutex").lock("a", () => 7).then(console.log)', "cjs"), "7\n");
});

test("the test with a fake lease needs no agent", async () => {
  const child = script(FAKE, { DMUTEX_API: "/none.sock" });
  await child.line(/pass 1$/);
  assert.equal((await child.ended).status, 0);
});

test("the handler", async () => {
  const port = (await script(HANDLER, env).line()).split(" ").at(-1);
  assert.match(await (await fetch(`http://127.0.0.1:${port}/17`)).text(), /^charged order 17 with the token \d+\n$/);
});

test("the job", async () => {
  const machines = await Promise.all([1, 2, 3].map(() => output(JOB.replace('"daily"', '"ever"')))); // Midnight may pass.
  assert.deepEqual(machines.map((text) => text.slice(0, 7)).toSorted(), ["sending", "the rep", "the rep"]);
  assert.equal(await output(JOB.replace('"report"', '"daily report"')), "sending the report\n");
});

test("the leader and its follower", async () => {
  const follower = script(FOLLOWER, env);
  assert.equal(await follower.line(), "the leader is nobody");
  const first = script(LEADER, env);
  await Promise.all([first.line(/leading/), follower.line(/:8080$/)]);
  const second = script(LEADER.replace("8080", "8081"), env);
  for (const [flags, label] of [[[], /:8081$/], [["--force", "--yes"], /:8080$/]]) {
    await until(async () => /(?=.*:8080)(?=.*:8081)/s.test((await agent.command("locks", "scheduler", "--json")).stdout));
    await agent.command("unlock", "scheduler", ...flags);
    await follower.line(label);
  }
  for (const candidate of [second, first]) {
    candidate.kill("SIGTERM");
    assert.deepEqual(await candidate.ended, { status: 0, errors: "" });
  }
  await agent.command("lock", "scheduler", "--wait", "5s", "--", "true");
});

test("the type declarations", async () => {
  writeFileSync(join(project, "typed.ts"), `import { type Lease, lock, LockError, once } from "dmutex";
    export const token: bigint = await lock("a", { timeout: 5 }, async (lease: Lease) => lease.token);
    export const ran: boolean = await once("a", "daily", (lease) => lease.signal.aborted);
    const { signal } = new AbortController();
    const done = async () => {};
    export const fake: Lease = { name: "a", id: "1", slot: 0, token: 1n, signal, stepDown: signal, check() {},
      get: async () => Buffer.alloc(0), set: done, release: done, [Symbol.asyncDispose]: done };
    export const code: string = new LockError("busy", "").code;
    // @ts-expect-error
    await lock("a", { timeuot: 5 }, () => {});
    export const forward = (signal?: AbortSignal) => lock("a", { signal }, () => {});
    // @ts-expect-error
    export const value: number = await lock("a", (lease) => lease.get());`);
  const types = ["--typeRoots", join(source, "node_modules/@types"), "--exactOptionalPropertyTypes"];
  const flags = ["--noEmit", "--strict", "--module", "nodenext", "--target", "esnext", ...types, "typed.ts"];
  assert.equal((await run(join(source, "node_modules/.bin/tsc"), flags).catch((error) => error)).stdout, "");
});
