// The steps of steps.go, with node-redlock 4 and 5 over ioredis, and with node-redis.
import { setTimeout as sleep } from "node:timers/promises";
import Redis from "ioredis6";
import { createClient } from "redis6";
import Redlock4 from "redlock4";
import Redlock5, { Lock } from "redlock5";

const hosts = process.argv.slice(2);
const servers = hosts.map((host) => new Redis(6379, host));
const once = { retryCount: 0 };

async function say(step, promise) {
  const result = await promise.catch((error) => error);
  console.log(`${step}: ${result}`);
  return result;
}

async function withRedlock4(holder, rival) {
  let lock = await say("redlock 4 lock", holder.lock("k", 2000));
  await say("redlock 4 lock while busy", rival.lock("k", 2000));
  await say("redlock 4 extend", lock.extend(2500));
  await say("redlock 4 release by another", rival.unlock({ resource: "k", value: "other" }));
  await say("redlock 4 release", lock.unlock());
  lock = await say("redlock 4 lock by the rival", rival.lock("k", 300));
  await sleep(600);
  lock.expiration = Infinity; // or it would not ask
  await say("redlock 4 extend after expiry", lock.extend(300));
  await say("redlock 4 release after expiry", lock.unlock());
}

async function withRedlock5(holder, rival) {
  let lock = await say("redlock 5 lock", holder.acquire(["k"], 2000));
  await say("redlock 5 lock while busy", rival.acquire(["k"], 2000));
  lock = await say("redlock 5 extend", lock.extend(2500));
  await say("redlock 5 release by another", new Lock(rival, ["k"], "other", [], Infinity).release());
  await say("redlock 5 release", lock.release());
  lock = await say("redlock 5 lock by the rival", rival.acquire(["k"], 300));
  await sleep(600);
  lock.expiration = Infinity;
  await say("redlock 5 extend after expiry", lock.extend(300));
  await say("redlock 5 release after expiry", lock.release());
}

async function withNodeRedis(holder, rival) {
  const lock = (client, value, PX) => client.set("k", value, { NX: true, PX });
  const release = (client, value) => client.eval(process.env.RELEASE, { keys: ["k"], arguments: [value] });
  await say("node-redis lock", lock(holder, "mine", 2000));
  await say("node-redis lock while busy", lock(rival, "other", 2000));
  await say("node-redis release by another", release(rival, "other"));
  await say("node-redis release", release(holder, "mine"));
  await say("node-redis lock by the rival", lock(rival, "other", 300));
  await sleep(600);
  await say("node-redis release after expiry", release(rival, "other"));
}

if (hosts.length === 3) {
  const redlock = new Redlock5(servers, once).on("error", (error) => console.log(`redlock 5: ${error}`));
  await say("redlock 5", redlock.acquire(["all three"], 2000));
} else {
  await withRedlock4(...servers.map((server) => new Redlock4([server], once)));
  await withRedlock5(...servers.map((server) => new Redlock5([server], once)));
  await withNodeRedis(...(await Promise.all(hosts.map((host) => createClient({ url: `redis://${host}` }).connect()))));
}
process.exit();
