// The standby thread, which renews the leases of a blocked event loop.
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { agent, dmutex, project, script, start, startCluster, until } from "./harness.ts";

const env = { DMUTEX_API: agent.api };
const { lock, once } = new dmutex.Client({ api: agent.api });
const HEAD = `import { execSync } from "node:child_process";
  import { writeSync } from "node:fs";
  import { lead, lock, once } from "dmutex";
  const say = (text) => writeSync(1, text + "\\n");`;

async function expectFreeAfter(name, options, fault) {
  const child = script(`${HEAD} await lock("${name}", ${options}, () => { say("held"); for (;;) execSync("sleep 0.2"); });`, env);
  await child.line(/held/);
  await assert.rejects(lock(name, { timeout: 4000 }, assert.fail), { code: "busy" });
  fault(child);
  assert.equal(await lock(name, { timeout: 10_000 }, () => "free"), "free"); // The members' TTL is longer.
  child.kill("SIGKILL");
}

describe("a blocked event loop", { concurrency: true }, () => {
  test("keeps its lease from the first grant on, and still learns of a loss", async () => {
    const child = script(`${HEAD} await lock("kept", { ttl: 3000 }, (lease) => {
      execSync("sleep 5");
      lease.check();
      execSync("./dmutex unlock kept --force --yes 2>&1; sleep 1");
      try { lease.check(); } catch (error) { say(error.reason); }
    }).catch(() => {});`, env);
    assert.equal(await child.line(), "forced");
  });

  test("is asked to stop in a job, and to step down as a leader", async () => {
    for (const call of ['once("asked", "ever",', 'lead("asked",']) {
      const child = script(`${HEAD} await ${call} { ttl: 3000 }, (lease) => {
        say("held");
        try { for (;;) execSync("sleep 0.1"), lease.check(); } catch (error) { say(error.name); }
      }).catch(() => {});`, env);
      await child.line(/held/);
      await agent.command("unlock", "asked");
      assert.equal(await child.line(), "AbortError");
      child.kill("SIGKILL");
    }
  });

  test("loses its lock when it is killed", () => expectFreeAfter("killed", "{ ttl: 3000 }", (child) => child.kill("SIGKILL")));
  test("loses its lock when it is stopped", () => expectFreeAfter("frozen", "{ ttl: 3000 }", (child) => child.kill("SIGSTOP")));
  test("loses its lock after maxHold", () => expectFreeAfter("overdue", "{ ttl: 3000, maxHold: 6000 }", () => {}));

  test("learns of a request to stop at once, also with a long TTL", async () => {
    const child = script(`${HEAD} await lead("prompt", { ttl: 600_000 }, (lease) => {
      say("held");
      try { for (;;) execSync("sleep 0.1"), lease.check(); } catch (error) { say(error.name); }
    });`, env);
    await child.line(/held/);
    await agent.command("unlock", "prompt", "--wait", "10s");
    assert.equal(await child.line(), "AbortError");
    child.kill("SIGKILL");
  });

  test("gets no retry after maxHold", async () => {
    const child = script(`${HEAD} await once("hung", "ever", { ttl: 3000, maxHold: 1000 }, () => {
      say("held");
      for (;;) execSync("sleep 0.2");
    });`, env);
    await child.line(/held/);
    await assert.rejects(once("hung", "ever", { retryDelay: 0 }, assert.fail), { code: "no_attempts_left" });
    child.kill("SIGKILL");
  });

  test("gets its signal at the deadline if its agent has crashed during the first block", async () => {
    const [member] = await startCluster({ flags: ["--ttl", "8s"] });
    const child = script(`${HEAD} await lock("crashed", (lease) => {
      say("held");
      execSync("sleep 3");
      return new Promise((resolve) => lease.signal.addEventListener("abort", resolve));
    }).catch((error) => say(error.reason));`, { DMUTEX_API: member.api });
    await child.line(/held/);
    await member.restart("SIGKILL");
    assert.equal(await child.line(), "expired");
  });

  test("runs its job once on three hosts, while its agent restarts", async () => {
    const seconds = Number(process.env.TEST_BLOCK_SECONDS ?? 8);
    const agents = await startCluster({ members: 3, flags: process.env.TEST_BLOCK_SECONDS ? [] : ["--ttl", "5s"] });
    const runs = join(project, "runs");
    writeFileSync(runs, "");
    const hosts = agents.map(({ api }, i) => script(`${HEAD}
      await once("dump", "ever", () => execSync("echo ${i} >>runs; sleep ${seconds}; echo end >>runs"));`, { DMUTEX_API: api }));
    await until(() => readFileSync(runs, "utf8"));
    const holder = parseInt(readFileSync(runs, "utf8"));
    await agents[holder].restart();
    const ends = await Promise.all(hosts.map((host) => host.ended));
    assert.deepEqual(ends.map(({ status }) => status), [0, 0, 0], JSON.stringify(ends));
    assert.equal(readFileSync(runs, "utf8"), `${holder}\nend\n`);
  });

  test("gets one warning if the thread is forbidden", async () => {
    writeFileSync(join(project, "forbidden.mjs"), `${HEAD} for (const _ of [1, 2]) await lock("forbidden", () => {});`);
    const flags = ["--permission", "--allow-net", "--allow-fs-read=*", "forbidden.mjs"];
    const { status, errors } = await start(process.execPath, flags, env).ended;
    assert.deepEqual([status, errors.match(/LockWarning: no thread can renew/g)?.length], [0, 1], errors);
  });
});
