// Bad input, sockets, API tokens and TLS.
import assert from "node:assert/strict";
import { once as event } from "node:events";
import { chmodSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { test } from "node:test";
import { dmutex, freeAddress, program, project, run, script, startCluster, until } from "./harness.ts";

const { Client } = dmutex;
const file = (name) => join(project, name);
const attempt = (settings) => new Client(settings).lock("a", { timeout: 0 }, () => "held");

test("a wrong argument names its cure", async () => {
  const { lead, lock, once, watch } = new Client({ api: file("none.sock") });
  for (const [call, message] of [
    [() => lock("", assert.fail), /1 to 255 bytes/],
    [() => lock(["a"], assert.fail), /use a string/],
    [() => lock("\ud800", assert.fail), /use a string/],
    [() => lock("a"), /plain or async function/],
    [() => lock("a", assert.fail, { timeout: 1 }), /last argument/],
    [() => lock("a", async function* () {}), /plain or async function/],
    [() => lock("a", 5000, assert.fail), /an object with .*timeout/],
    [() => lock("a", AbortSignal.timeout(1), assert.fail), /pass { signal }/],
    [() => lock("a", { retryCount: 1 }, assert.fail), /retryCount is unknown: use .*timeout/],
    [() => lock("a", { timeout: "5s" }, assert.fail), /milliseconds/],
    [() => lock("a", { timeout: NaN }, assert.fail), /milliseconds/],
    [() => lock("a", { ttl: 15 }, assert.fail), /200 to/],
    [() => lock("a", { mode: "shared", limit: 2 }, assert.fail), /omit one/],
    [() => lock("a", { maxHold: "2h" }, assert.fail), /milliseconds/],
    [() => once("a", assert.fail), /"daily"/],
    [() => lead("a", { timeout: 1 }, assert.fail), /timeout is unknown/],
    [() => watch("a", { signal: new AbortController() }), /an AbortSignal/],
    [() => attempt({ api: "h1" }), /use host:port/],
    [() => attempt({ api: "https://me:hunter2@h1:1" }), /^(?!.*hunter2).*API token/],
    [() => attempt({ api: "https://h1:1,h2:1" }), /before each one/],
    [() => attempt({ api: "localhost:1", token: "t" }), /unencrypted/],
    [() => attempt({ api: "127.example.net:1", token: "t" }), /unencrypted/],
    [() => attempt({ api: ":1", token: "a b" }), /dmutex keygen/],
    [() => attempt({ api: ":1", token: Buffer.from("secret") }), /token is no string/],
    [() => attempt({ api: ":1", caFile: "/dev/null" }), /no certificate/],
    [() => attempt({ api: " " }), /use host:port/],
    [() => attempt({ api: ":1", tokenFile: file("none") }), /cannot read/],
  ]) await assert.rejects(Promise.try(call), { name: "TypeError", message }, String(call));
});

test("a missing agent names its cure, also without a timeout", async () => {
  const began = performance.now();
  await Promise.all([file("none.sock"), await freeAddress()].flatMap((api) => {
    const { lock, peek, watch } = new Client({ api });
    const calls = [lock("a", assert.fail), peek("a"), watch("a").next()];
    calls.push(...Array.from({ length: 100 }, () => lock("a", assert.fail)));
    return calls.map((call) => assert.rejects(call, { code: "no_agent", message: /dmutex agent --dev.*DMUTEX_API/ }));
  }));
  assert.ok(performance.now() - began < 50_000, "the callers of one lock do not fail one after the other");
});

test("no call takes the response of another server for that of an agent", async () => {
  const { lock: small } = await import("../../../../docs/programs/client.ts?" + (process.env.DMUTEX_API = await freeAddress()));
  for (const [status, body] of [[200, "{}"], [502, '{"message":"Bad Gateway"}']]) {
    const api = process.env.DMUTEX_API;
    await using server = createServer((_, response) => response.writeHead(status, { connection: "close" }).end(body));
    await event(server.listen(api.split(":")[1], "127.0.0.1"), "listening");
    const { peek, watch } = new Client({ api });
    await assert.rejects(peek("a"), { message: /another server/ });
    await assert.rejects(watch("a").next(), { message: /another server/ });
    let hasWorked = false;
    await assert.rejects(small("a", 0, () => (hasWorked = true)));
    assert.ok(!hasWorked);
  }
});

test("a server that is no suitable agent is named", async () => {
  let calls = 0;
  const grant = '{"secret":"s","valid_ms":9000,"ttl_ms":9000';
  for (const [respond, message] of [
    [(response) => response.writeHead(502).end("Bad Gateway"), /another server has responded with status 502/],
    [(response) => response.end("{}"), /another server has responded with status 200/],
    [(response) => response.setHeader("Agent-Name", `n${calls++ % 2}`).end(`${grant},"extension_ms":1}`), /load balancer/],
  ]) {
    await using server = createServer((_, response) => respond(response)).listen(0, "127.0.0.1");
    await event(server, "listening");
    const api = `127.0.0.1:${server.address().port}`;
    await assert.rejects(attempt({ api }).then(() => attempt({ api })).then(() => attempt({ api })), { message });
  }
});

test("a socket is used only if no other user could have put it there, and a refusal names its cure", async () => {
  const [agent] = await startCluster({ flags: ["--ttl", "3s"] });
  mkdirSync(file("open"));
  symlinkSync(agent.api, file("open/api.sock"));
  chmodSync(file("open"), 0o777);
  await assert.rejects(attempt({ api: file("open/api.sock") }), { message: /pose as the agent.*change its mode/ });
  chmodSync(file("open"), 0o1777);
  assert.equal(await attempt({ api: file("open/api.sock") }), "held");

  chmodSync(agent.api, 0);
  const outsider = script(`import { lock } from "dmutex";
    if (process.getuid() === 0) process.setuid(65534);
    await lock("a", () => {}).catch((error) => console.log(error.code, error.message));`, { DMUTEX_API: agent.api });
  assert.match(await outsider.line(), /^permission_denied .*dmutex-users/);
});

test("TLS, and an API token that is replaced", async () => {
  await run("openssl", ("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=agent " +
    "-addext subjectAltName=DNS:localhost -keyout api.key -out api.crt").split(" "));
  await run(program, ["keygen", "--out", "token"]);
  const port = await freeAddress();
  const flags = ["--ttl", "3s", "--api-token-file", "token", "--api-cert-file", "api.crt", "--api-key-file", "api.key"];
  const [agent] = await startCluster({ port, flags });
  const settings = { api: port.replace("127.0.0.1", "localhost"), tokenFile: file("saved"), caFile: file("api.crt") };
  const token = () => readFileSync(file("token"), "utf8").trim().split("\n").at(-1);
  const save = () => writeFileSync(file("saved"), `\ufeff# billing\r\n${token()}\r\n`);
  save();
  assert.equal(await attempt(settings), "held");
  for (const [wrong, message] of [
    [{ api: port }, /TLS.*altnames/],
    [{ api: `https://${settings.api}`, caFile: "" }, /DMUTEX_API_CA_FILE/],
    [{ api: `http://${port}` }, /requires TLS/],
    [{ tokenFile: "", token: "wrong" }, /API token/],
  ]) await assert.rejects(attempt({ ...settings, ...wrong }), { message });

  const old = { ...settings, tokenFile: "", token: token() };
  rmSync(file("token"));
  await run(program, ["keygen", "--out", "token"]);
  save();
  agent.process.kill("SIGHUP");
  await until(() => attempt(old).then(() => false, ({ code }) => code === "unauthorized"));
  assert.equal(await attempt(settings), "held");
});
