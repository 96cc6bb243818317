// Clocks and time zones. The scripts simulate other machines by replacing what the package reads.
import assert from "node:assert/strict";
import { test } from "node:test";
import { agent, script } from "./harness.ts";

const env = { DMUTEX_API: agent.api };
const HEAD = `import os from "node:os";
  import { setTimeout as sleep } from "node:timers/promises";
  const { now } = Date;
  const { uptime } = os;
  let step = 0;
  Date.now = () => now() + step;
  delete globalThis.Temporal;`;

async function succeeds(text, variables = {}) {
  const { status, errors } = await script(`${HEAD}\n${text}`, { ...env, ...variables }).ended;
  assert.equal(status, 0, errors);
  return errors;
}

test("a job has the time zone of its process, also without Temporal", async () => {
  for (const [TZ, zone] of [["Asia/Kolkata"], [":America/St_Johns", "America/St_Johns"], ["posix/Asia/Tokyo", "Asia/Tokyo"], ["", "UTC"]]) {
    await succeeds(`await (await import("dmutex")).once("zoned ${TZ}", "daily", () => {});`, { TZ });
    assert.match((await agent.command("jobs", `zoned ${TZ}`, "--json")).stdout, new RegExp(`daily ${zone ?? TZ}`));
  }
});

test("a time zone that does not exist is refused, unless the period needs none", async () => {
  for (const TZ of ["Europe/Berlni", "JST-9", "/none", "asia/tokyo", "/etc/passwd"]) {
    await succeeds(`const { once } = await import("dmutex");
      const { rejects } = await import("node:assert");
      await rejects(once("misspelled", "daily", () => {}), { code: "bad_request", message: /cannot load the time zone TZ=/ });
      for (const period of ["daily UTC", "ever"]) await once("misspelled " + period, period, () => {});`, { TZ });
  }
});

test("a job warns of a scheduler in another time zone, unless it names a zone", async () => {
  for (const zone of ["", " UTC"]) {
    const errors = await succeeds(`const { once } = await import("dmutex");
      const first = Math.round(now() / 120_000) * 120_000;
      const tokyo = new Date(first + 9 * 3_600_000);
      const period = \`\${tokyo.getUTCMinutes()},\${tokyo.getUTCMinutes() + 1} \${tokyo.getUTCHours()} * * *${zone}\`;
      const Real = Date;
      for (const tick of [first, first + 60_000]) {
        globalThis.Date = class extends Real { constructor(time = tick) { super(time); } };
        await once("ticks${zone}", period, () => {});
      }`, { TZ: "UTC" });
    assert.equal(errors.includes("* * * Asia/Tokyo'"), zone === "", errors);
  }
});

test("a holder learns of a sleep before its next timer is due", async () => {
  await succeeds(`os.uptime = () => uptime() + step / 1000;
    const { lock } = await import("dmutex");
    const { once } = await import("node:events");
    const { createServer } = await import("node:http");
    const grant = { secret: "s", id: "i", valid_ms: 100_000, ttl_ms: 100_000 };
    const server = createServer((request, response) => request.url === "/v1/renew" || response.end(JSON.stringify(grant)));
    await once(server.listen(0, "127.0.0.1"), "listening");
    process.env.DMUTEX_API = "127.0.0.1:" + server.address().port;
    await lock("sleeper", async ({ signal }) => {
      await sleep(100);
      step += 200_000;
      await once(signal, "abort", { signal: AbortSignal.timeout(5000) }); // The renewal times out after 10 s.
      process.exit();
    });`);
});

test("a step of the wall clock ends no lease if the uptime has whole seconds", async () => {
  await succeeds(`let booted;
    os.uptime = () => Math.floor((performance.now() - (booted ??= performance.now() - 100_950)) / 1000);
    const { lock } = await import("dmutex");
    await lock("coarse", { ttl: 1000 }, async (lease) => {
      await sleep(2020 - ((performance.now() - booted) % 1000));
      for (step of [5000, 5060]) lease.check();
    });`);
});
