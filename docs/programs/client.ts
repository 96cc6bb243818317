import { request } from "node:http";
import { json } from "node:stream/consumers";

const [host, port] = (process.env.DMUTEX_API ?? "/run/dmutex/api.sock").split(":"); // A socket, or host:port.
const agent = port ? { host, port } : { socketPath: host };

async function call(name: string, verb: string, body: object, timeout = 3000): Promise<any> {
  const path = `/v1/locks/${encodeURIComponent(name).replaceAll(".", "%2E")}/${verb}`; // Rule 6
  const options = { ...agent, path, method: "POST", agent: false, signal: AbortSignal.timeout(timeout) };
  const sent = performance.now();
  const response: any = await new Promise((resolve, reject) =>
    request(options, resolve).on("error", reject).end(JSON.stringify(body)));
  const reply: any = await json(response);
  if (response.statusCode !== 200) throw Object.assign(new Error("no agent has answered"), reply);
  if (reply.lock && reply.lock !== name) throw new Error("a proxy has decoded the name"); // Rule 6
  return { ...reply, deadline: sent + reply.valid_ms }; // Rule 1
}

export async function lock(name: string, waitMs: number, work: (lease: any) => unknown): Promise<unknown> {
  const { secret, token } = await call(name, "acquire", { wait_ms: waitMs, token: true }, waitMs + 5000);
  let { deadline } = await call(name, "renew", { secret }); // Rule 2
  const lost = new AbortController();
  const fail = (error: any) => { if (error.code === "not_held" && error.reason !== "released") lost.abort(error); };
  const expire = () => { if (!(performance.now() < deadline - 20)) fail({ code: "not_held" }); };
  const check = () => { expire(); lost.signal.throwIfAborted(); }; // Rule 4
  const extend = (reply: any) => { deadline = Math.max(deadline, reply.deadline); };
  const renewals = setInterval(() => call(name, "renew", { secret }).then(extend, fail), 250);
  const expiry = setInterval(expire, 20); // Rule 3
  try {
    check();
    return await work({ token, signal: lost.signal, check });
  } finally { // Rule 5
    [renewals, expiry].forEach(clearInterval);
    expire();
    await call(name, "release", { secret }).catch(fail);
    lost.signal.throwIfAborted();
  }
}
