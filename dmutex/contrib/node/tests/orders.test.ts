import assert from "node:assert/strict";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { agents, project, script, until } from "./harness.ts";

// Each request appends its ID to the file of its order, in a way that loses updates without a lock.
const SERVER = `import { readFile, rename, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { lock } from "dmutex";
const server = createServer(async (request, response) => {
  const [, order, id] = request.url.split("/");
  await lock("order/" + order, { timeout: 60_000 }, async ({ signal }) => {
    const ids = await readFile("orders/" + order, "utf8");
    await sleep(20, null, { signal });
    await writeFile("orders/" + order + "." + id, ids + id + " ");
    await rename("orders/" + order + "." + id, "orders/" + order);
  });
  response.end();
}).listen(0, "127.0.0.1", () => console.log(String(server.address().port)));`;

test("three servers lose no update while an agent restarts and a server is killed", async (t) => {
  const servers = agents.map(({ api }) => script(SERVER, { DMUTEX_API: api }));
  const ports = await Promise.all(servers.map((server) => server.line()));
  const orders = Array.from({ length: 20 }, (_, i) => join(project, "orders", `${i}`));
  mkdirSync(join(project, "orders"));
  for (const file of orders) writeFileSync(file, "");

  const confirmed = [];
  let [requests, isOver] = [0, false];
  const callers = Promise.all(Array.from({ length: 200 }, async (_, caller) => {
    for (const server = caller % 3; ; ) {
      const id = `${++requests}`;
      const isDone = await fetch(`http://127.0.0.1:${ports[server]}/${caller % 20}/${id}`).then(() => true, (error) => {
        assert.ok(servers[server].killed, error);
      });
      if (isDone) confirmed.push(id);
      if (!isDone || isOver) return;
    }
  }));
  for (const fault of [() => agents[0].restart(), () => servers[1].kill("SIGKILL"), () => (isOver = true)]) {
    const before = confirmed.length;
    await Promise.race([callers, until(() => confirmed.length > before + 400)]);
    await fault();
  }
  await callers;

  const stored = new Set(orders.flatMap((file) => readFileSync(file, "utf8").split(" ")));
  assert.deepEqual(confirmed.filter((id) => !stored.has(id)), []);
  t.diagnostic(`${confirmed.length} of ${requests} requests were confirmed`);
});
