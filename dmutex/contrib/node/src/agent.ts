// Single HTTP calls to one agent. docs/reference/HTTP-REFERENCE.md describes the fields.
import * as http from "node:http";
import type { RequestOptions } from "node:https";
import { isIP } from "node:net";
import type { SecureContext } from "node:tls";
import type { Address } from "./address.ts";
import { now } from "./clock.ts";
import { CredentialFiles, type Credentials, type Pass, type Sources, trust } from "./credentials.ts";
import { hasCode, LockError } from "./errors.ts";
import { checkPath, refusal } from "./socket.ts";
import { Gates, setLimit } from "./waiting.ts";

/** The body of a response. */
export type Reply = Record<string, any>;

export interface Call {
  method?: "GET" | "POST" | "PUT";
  body?: object;
  headers?: Record<string, string | number>;
  /** The limit for the whole response. */
  timeout: number;
  /** A field that every result of an agent has. */
  needs?: string;
  signal?: AbortSignal;
  /** Renewals have connections of their own, which no flood of other calls can take. */
  isRenewal?: boolean;
  /** The API token of the call. It is replaced only if the agent refuses it, and accepts another one. */
  pass?: Pass;
}

/** An agent in a form that another thread can receive. */
export interface Route {
  address: Omit<Address, "url">;
  url?: string;
  sources: Sources;
  accepted: Credentials;
}

const MAX_RESPONSE_BYTES = 1 << 20;

export const lockPath = (name: string): string => `/v1/locks/${encodeURIComponent(name).replaceAll(".", "%2E")}`;

export function checkName(name: string, reply: Reply): void {
  if ((reply.lock ?? name) === name) return;
  throw new LockError(
    "bad_request",
    `a proxy has changed the lock name ${JSON.stringify(name)} to ` +
      `${JSON.stringify(reply.lock)}: make it pass the path without decoding it`,
  );
}

export function errorOf({ code, message = code, reason, warning }: Reply): LockError {
  if (code === "skipped" && warning) process.emitWarning(warning, "LockWarning");
  const cure = code === "unauthorized" ? "; set DMUTEX_API_TOKEN_FILE or DMUTEX_API_TOKEN" : "";
  return new LockError(code, message + cure, { reason });
}

export const refusesToken = (error: unknown): boolean => hasCode(error, "unauthorized", "permission_denied");

export class Agent {
  readonly address: Address;
  /** The gates of the calls under leases, so that a silent agent delays no other. */
  readonly gates = new Gates();
  failedAt = -Infinity;
  respondedAt = -Infinity;
  readonly files: CredentialFiles;
  #accepted: Credentials; // During a rotation, this agent may lag behind the files and the other agents.
  #trusted?: { ca: string | undefined; context: SecureContext };
  #pools: http.Agent[];
  #node = { name: "", since: -Infinity, changes: 0 }; // The node that has last responded at the address.

  constructor(address: Address, files: CredentialFiles) {
    this.address = address;
    this.files = files;
    this.#accepted = files.latest;
    const Base = address.url?.protocol === "https:" ? process.getBuiltinModule("node:https").Agent : http.Agent;
    class Pool extends Base {
      override createConnection(...args: Parameters<http.Agent["createConnection"]>) {
        if (!address.url) checkPath(address.text);
        return super.createConnection(...args);
      }
    }
    // Unlike the global pool, these ignore http_proxy. An idle connection does not keep the process alive.
    this.#pools = [0, 1].map(() => new Pool({ keepAlive: true, timeout: 4000, maxFreeSockets: 128 }));
  }

  static at({ address, url, sources, accepted }: Route): Agent {
    return new Agent(
      { ...address, url: url ? new URL(url) : undefined },
      new CredentialFiles(sources, () => {}, accepted),
    );
  }

  route(): Route {
    const { url, ...address } = this.address;
    return { address, url: url?.href, sources: this.files.sources, accepted: this.#accepted };
  }

  /** Returns a response with status 200 or 202, and throws any other. Each call may be repeated. */
  async call(path: string, call: Call): Promise<Reply> {
    const first = { ca: this.#accepted.ca, token: call.pass?.token ?? this.#accepted.token };
    for (let tried: Credentials = first; ;) {
      try {
        const reply = await this.#send(path, call, tried);
        if (tried !== first) this.#accepted = tried;
        if (call.pass) call.pass.token = tried.token;
        return reply;
      } catch (error) {
        const part = refusesToken(error) ? "token" : hasCode(error, "tls") ? "ca" : undefined;
        if (!part || this.files.reload()[part] === tried[part]) throw error;
        tried = { ...tried, [part]: this.files.latest[part] };
      }
    }
  }

  otherServer(status: number | undefined): LockError {
    return this.#explain(new Error(`another server has responded with status ${status}`));
  }

  async #send(path: string, call: Call, credentials: Credentials): Promise<Reply> {
    call.signal?.throwIfAborted();
    const { promise, resolve, reject } = Promise.withResolvers<[http.IncomingMessage, string]>();
    let request: http.ClientRequest | undefined;
    const abort = (): void => reject(new Error("no response in time"));
    const cancelLimit = setLimit(abort, call.timeout);
    call.signal?.addEventListener("abort", abort);
    try {
      request = http.request(this.#options(path, call, credentials), (response) => {
        let text = "";
        response
          .setEncoding("utf8")
          .on("error", reject)
          .on("end", () => resolve([response, text]));
        response.on("data", (part: string) => (text += part).length > MAX_RESPONSE_BYTES && abort());
      });
      request.on("error", reject).end(call.body && JSON.stringify(call.body));
      return this.#parse(call, ...(await promise));
    } catch (error) {
      if (error instanceof LockError) throw error;
      request?.destroy();
      call.signal?.throwIfAborted();
      const wasClosed = request?.reusedSocket && ["ECONNRESET", "EPIPE"].includes((error as Reply).code);
      if (!wasClosed) throw this.#explain(error as Error);
    } finally {
      cancelLimit();
      call.signal?.removeEventListener("abort", abort);
    }
    return this.#send(path, call, credentials);
  }

  #options(path: string, call: Call, { token, ca }: Credentials): RequestOptions & { secureContext?: SecureContext } {
    const { url, ip, text } = this.address;
    const authorization = token && { authorization: `Bearer ${token}` };
    const headers = { host: url?.host ?? "localhost", ...call.headers, ...authorization };
    const common = { agent: this.#pools[Number(!!call.isRenewal)], method: call.method ?? "POST", headers, path };
    if (!url) return { ...common, socketPath: text };
    const { protocol, port, hostname, pathname } = url;
    const plain = { ...common, protocol, port, host: ip, path: pathname.replace(/\/$/, "") + path };
    if (protocol === "http:") return plain;
    if (!this.#trusted || this.#trusted.ca !== ca) this.#trusted = { ca, context: trust(ca) };
    // A flooded agent serves a handshake with these protocols before those of other programs.
    const ALPNProtocols = ["http/1.1", "dmutex-client"];
    const tls = { secureContext: this.#trusted.context, rejectUnauthorized: true, ALPNProtocols };
    return { ...plain, ...tls, servername: isIP(hostname) || hostname.startsWith("[") ? "" : hostname };
  }

  #parse({ needs }: Call, { statusCode, headers }: http.IncomingMessage, text: string): Reply {
    if (text.includes("HTTPS server") && !text.startsWith("{")) {
      throw new LockError("tls", `the agent at ${this.address.text} requires TLS: write https:// before its address`);
    }
    const reply = text.trimStart().startsWith("{") ? JSON.parse(text) : undefined;
    const required = statusCode === 200 ? needs : "code";
    if (!reply || (required && typeof reply[required] !== "string")) throw this.otherServer(statusCode);
    this.respondedAt = now();
    const { name, since, changes } = this.#node;
    if (typeof headers["agent-name"] === "string" && headers["agent-name"] !== name) {
      this.#node = { name: headers["agent-name"], since: now(), changes: now() - since < 60_000 ? changes + 1 : 0 };
    }
    if (this.#node.changes >= 3 && now() - this.#node.since < 60_000 && reply.secret) {
      throw new LockError(
        "bad_request",
        `${this.address.text} is a load balancer, but a lease must stay with ` +
          "one agent: list the address of each agent instead, separated by commas",
      );
    }
    if (statusCode !== 200 && statusCode !== 202) throw errorOf(reply);
    return reply;
  }

  #explain(cause: NodeJS.ErrnoException): LockError {
    const { text, url } = this.address;
    if (/CERT|SSL|TLS|SIGNATURE|ISSUER|EPROTO/.test(cause.code ?? "")) {
      return new LockError(
        "tls",
        `TLS with the agent at ${text} has failed (${cause.message.trim()}): set ` +
          "DMUTEX_API_CA_FILE to its CA, or write http:// before its address if it has no certificate",
        { cause },
      );
    }
    const denied = url ? undefined : refusal(text, cause);
    return (
      denied ??
      new LockError(
        "no_agent",
        `no agent answers at ${text} (${cause.code ?? cause.message}): ` +
          'start one, for example with "dmutex agent --dev", or set DMUTEX_API to its address',
        { cause },
      )
    );
  }
}
