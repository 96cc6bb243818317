import { request } from "node:http";
import { json } from "node:stream/consumers";

const [host, port] = (process.env.DMUTEX_API ?? "/run/dmutex/api.sock").split(":");
const agent = port ? { host, port } : { socketPath: host };

async function call(name: string, verb: string, body: object, timeout = 3000): Promise<any> {
  const path = `/v1/locks/${encodeURIComponent(name).replaceAll(".", "%2E")}/${verb}`; // Rule 6
  const options = { ...agent, path, method: "POST", agent: false, signal: AbortSignal.timeout(timeout) };
  const sent = performance.now();
  const reply: any = await new Promise((resolve, reject) =>
    request(options, (response) => resolve(json(response))).on("error", reject).end(JSON.stringify(body)));
  if (reply.code) throw Object.assign(new Error(reply.message), { code: reply.code });
  if ((reply.lock ?? name) !== name) throw new Error("a proxy has decoded the name"); // Rule 6
  return { ...reply, deadline: sent + reply.valid_ms }; // Rule 1
}

export async function lock(name: string, waitMs: number, work: (signal: AbortSignal, check: () => void) => unknown) {
  const { secret } = await call(name, "acquire", { wait_ms: waitMs }, waitMs + 5000);
  let { deadline } = await call(name, "renew", { secret }); // Rule 2
  const lost = new AbortController();
  const fail = (error: any) => error.code === "not_held" && lost.abort(error); // Rule 3
  const expire = () => performance.now() > deadline - 20 && fail(Object.assign(new Error("lost"), { code: "not_held" }));
  const check = () => (expire(), lost.signal.throwIfAborted()); // Rule 4
  const renew = () => call(name, "renew", { secret }).then((r) => (deadline = Math.max(deadline, r.deadline)), fail);
  const timers = [setInterval(renew, 250), setInterval(expire, 20)]; // Rule 3
  return Promise.try(() => (check(), work(lost.signal, check))).finally(async () => {
    expire();
    timers.forEach(clearInterval);
    await call(name, "release", { secret }).catch(fail); // Rule 5
    lost.signal.throwIfAborted();
  });
}
