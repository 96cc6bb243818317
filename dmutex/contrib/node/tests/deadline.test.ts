// A deadline counts from the request. One that counted from the response would allow two holders.
import assert from "node:assert/strict";
import { once as event } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { dmutex } from "./harness.ts";

const VALID = 3000;
const lease = { secret: "s", id: "i", valid_ms: VALID, ttl_ms: VALID, extension_ms: 0 };

// Each case has the delays of the responses. Further calls get no response.
const cases = {
  "a grant": [150],
  "a renewal before the work": [500, 500],
  "a renewal during the work": [0, 500],
};

async function expectLossAtDeadline(delays) {
  const answered = Promise.withResolvers();
  let calls = 0;
  const server = createServer(async (request, response) => {
    const arrived = performance.now();
    const call = calls++;
    if (call >= delays.length) return;
    await sleep(delays[call]);
    response.end(JSON.stringify(request.url === "/v1/renew" ? { leases: [{ lease }] } : lease));
    if (call === delays.length - 1) answered.resolve(arrived + VALID);
  });
  await event(server.listen(0, "127.0.0.1"), "listening");
  using _ = { [Symbol.dispose]: () => server.close().closeAllConnections() };
  const held = await new dmutex.Client({ api: `127.0.0.1:${server.address().port}` }).acquire("late");
  const deadline = await answered.promise;
  await sleep(deadline - performance.now() + 10);
  assert.throws(() => held.check(), { code: "not_held", reason: "expired" });
}

test("a late response does not postpone the deadline", { concurrency: true }, async (t) => {
  await Promise.all(Object.entries(cases).map(([name, delays]) => t.test(name, () => expectLossAtDeadline(delays))));
});
