// The entry points of the package.
/// <reference types="node" preserve="true" />
import { Acquisition, pollTime } from "./acquisition.ts";
import { checkName, lockPath, type Reply } from "./agent.ts";
import { now } from "./clock.ts";
import { Cluster, SLACK } from "./cluster.ts";
import { anchored } from "./credentials.ts";
import { hasCode, isTemporary, LockError } from "./errors.ts";
import type { HeldLease } from "./held.ts";
import { jobField, runJob } from "./job.ts";
import type { Lease } from "./lease.ts";
import { check, checkOptions, rules } from "./options.ts";
import type { ClientOptions, JobOptions, LockOptions, Rule } from "./options.ts";
import { sleep } from "./waiting.ts";

export { LockError };
export type { ClientOptions, JobOptions, Lease, LockOptions };
export type LeadOptions = Pick<LockOptions, "signal" | "ttl" | "label">;
export type Work<T> = (lease: Lease) => T | PromiseLike<T>;
/** The last arguments of a call. As in the Web Locks API, the options may be omitted. */
export type Rest<Options, T> = [work: Work<T>] | [options: Options | undefined, work: Work<T>];

/** A caller that holds a lock. The slot is 0 unless the lock is a semaphore. */
export interface Holder {
  host: string;
  label: string;
  shared: boolean;
  slot: number;
}

// Clients with the same settings share their connections and renewals, however many a program creates.
const clusters = new Map<string, Cluster>();

/** The agents of one cluster. A client needs no closing, and its methods may be passed on as functions. */
export class Client {
  #options: ClientOptions;
  #known?: Cluster;

  constructor(options: ClientOptions = {}) {
    checkOptions(options, rules.client);
    this.#options = { ...options };
  }

  /** Reads the environment at the first call, so that a program may set it after its imports. */
  get #cluster(): Cluster {
    if (this.#known) return this.#known;
    const { api, token, tokenFile, caFile } = this.#options;
    const settings = {
      api: api || variable(""),
      token: token || (tokenFile ? "" : variable("_TOKEN")),
      tokenFile: anchored(tokenFile || (token ? "" : variable("_TOKEN_FILE"))),
      caFile: anchored(caFile || variable("_CA_FILE")),
    };
    return (this.#known = clusters.getOrInsertComputed(JSON.stringify(settings), () => new Cluster(settings)));
  }

  /** Waits for the lock, calls work, releases the lock, and returns the result of work. */
  readonly lock = async <T>(name: string, ...rest: Rest<LockOptions, T>): Promise<T> => {
    const [options, work] = parse(name, rest, rules.lock);
    return hold(await this.#acquire(name, options), work);
  };

  /** Waits for the lock. The caller must release the lease, for example with "await using". */
  readonly acquire = async (name: string, options: LockOptions = {}): Promise<Lease> => {
    check("the name", name, rules.name);
    checkOptions(options, rules.lock);
    return this.#acquire(name, options);
  };

  /** Runs a job under its lock, unless it has succeeded in this period on any host. Returns whether it has run. */
  readonly once = async (name: string, period: string, ...rest: Rest<JobOptions, unknown>): Promise<boolean> => {
    check("the period", period, rules.period);
    const [options, job] = parse(name, rest, rules.job);
    const acquisition = new Acquisition(this.#cluster, name, options, jobField(period, options));
    const lease = await acquisition.run().catch((error) => {
      if (!hasCode(error, "skipped")) throw error;
    });
    if (!lease) return false;
    await hold(lease, () => runJob(lease, job));
    return true;
  };

  /** Calls work for each term as the leader. Returns when the signal aborts, or when work ends within its term. */
  readonly lead = async (name: string, ...rest: Rest<LeadOptions, unknown>): Promise<void> => {
    const [options, work] = parse(name, rest, rules.lead);
    const { signal } = options;
    while (!options.signal?.aborted) {
      const lease = await this.#acquire(name, options).catch((error) => {
        if (isTemporary(error)) this.#cluster.warn(`still retrying: ${error.message}`);
        else if (!signal?.aborted && !hasCode(error, "not_held")) throw error;
      });
      if (lease && (await serveTerm(lease, work, signal))) return;
      await sleep(250, signal).catch(() => {}); // The other candidates go first.
    }
  };

  /** Yields the holders of a lock now and after each change, until the signal aborts. The result is only a hint. */
  readonly watch = (name: string, options: Pick<LockOptions, "signal"> = {}): AsyncGenerator<Holder[], void> => {
    check("the name", name, rules.name);
    checkOptions(options, rules.watch);
    return this.#watch(name, options.signal);
  };

  /** Returns the value of a lock without acquiring it. It may show a write that later fails. */
  readonly peek = async (name: string): Promise<Buffer> => {
    check("the name", name, rules.name);
    const reply = await this.#cluster.each("peek", { end: now() + 1000 }, ({ agent }) =>
      agent.call(`${lockPath(name)}/value`, { method: "GET", timeout: 3000, needs: "data" }),
    );
    checkName(name, reply);
    return Buffer.from(reply.data, "base64");
  };

  #acquire(name: string, options: LockOptions): Promise<HeldLease> {
    if (options.mode === "shared" && options.limit) throw new TypeError("a reader has no limit: omit one of the two");
    return new Acquisition(this.#cluster, name, options).run();
  }

  async *#watch(name: string, signal?: AbortSignal): AsyncGenerator<Holder[], void> {
    for (let index = ""; ;) {
      const reply = await this.#cluster
        .each("watch", { end: Infinity, signal }, (turn) => {
          if (index) turn.place[Symbol.dispose]();
          const wait = Math.ceil(pollTime(turn) - (now() % pollTime(turn))); // All watches share their wakeups.
          const path = `${lockPath(name)}/holders?index=${encodeURIComponent(index)}&wait_ms=${wait}`;
          return turn.agent.call(path, { method: "GET", timeout: pollTime(turn) + SLACK, signal, needs: "index" });
        })
        .catch((error) => (signal?.aborted ? undefined : Promise.reject(error)));
      if (!reply) return;
      if (reply.index === index) continue;
      checkName(name, reply);
      index = reply.index;
      yield reply.holders.map(holderOf);
    }
  }
}

export const { lock, acquire, once, lead, watch, peek } = new Client();

function holderOf({ host, label = "", shared = false, slot = 0 }: Reply): Holder {
  return { host, label, shared, slot };
}

function variable(suffix: string): string {
  return process.env[`DMUTEX_API${suffix}`]?.trim() ?? "";
}

function parse<O extends object, T>(name: string, rest: Rest<O, T>, known: Record<string, Rule>): [O, Work<T>] {
  const [options = {} as O, work] = rest.length === 1 ? [undefined, rest[0]] : rest;
  check("the name", name, rules.name);
  check("the last argument", work, rules.work);
  checkOptions(options, known);
  return [options, work];
}

/** Reports whether work has ended within its term. Its error is discarded after a loss or a request to step down. */
async function serveTerm(lease: HeldLease, work: Work<unknown>, signal?: AbortSignal): Promise<boolean> {
  const term = lease.beginTerm(signal);
  let hasResigned = false;
  try {
    await hold(lease, () => Promise.try(work, lease).finally(() => (hasResigned = !lease.signal.aborted)));
  } catch (error) {
    const isAbort = error === term.reason || (Error.isError(error) && error.cause === term.reason);
    if (hasResigned || (signal?.aborted && !isAbort && !hasCode(error, "not_held"))) throw error;
  }
  return hasResigned;
}

/** Runs work and releases the lease. A loss replaces any error of the work, which becomes its cause. */
async function hold<T>(lease: HeldLease, work: Work<T>): Promise<T> {
  let result: T;
  try {
    lease.checkHeld();
    result = await work(lease);
  } catch (cause) {
    await lease.release().catch((loss: LockError) => {
      const message = hasCode(cause, "not_recorded") ? (cause as LockError).message : loss.message;
      throw cause === loss ? loss : new LockError(loss.code, message, { reason: loss.reason, cause });
    });
    throw cause;
  }
  await lease.release();
  return result;
}
