// A held lock: its deadline, its value and its release.
import { type Agent, type Call, lockPath, type Reply } from "./agent.ts";
import { type Cluster, MAX_CALLS } from "./cluster.ts";
import { hasCode, isTemporary, LockError } from "./errors.ts";
import { check, checkOptions, rules } from "./options.ts";
import { now, sleep, STEP } from "./waiting.ts";

/** @internal The key of what only this package may use. */
export const internal = Symbol("internal");

/** The right to work under a lock. It renews itself until it is released or lost. */
export class Lease implements AsyncDisposable {
  readonly name: string;
  /** The ID of the lease, as in logs and in "dmutex locks". */
  readonly id: string;
  /** The slot of a semaphore, from 1 to its limit. It is 0 without a limit. */
  readonly slot: number;
  #internal = {
    isUnstarted: false, // The release removes the attempt of a job.
    term: undefined as AbortSignal | undefined, // It replaces the loss as the source of signal.
    store: this.#store.bind(this),
  };
  #agent: Agent;
  #grant: Reply;
  #deadline: number;
  #failure = "the event loop was blocked, the process was paused, or the agent has not answered";
  #lost = new AbortController();
  #stepDown = new AbortController();
  #expiry?: NodeJS.Timeout;
  #stopRenewing: () => void;
  #storing: Promise<unknown> = Promise.resolve();
  #sequence = 0;
  #releasing?: Promise<void>;
  #hasEnded = false; // The work is over, so the deadline no longer matters.

  /** @internal */
  constructor(cluster: Cluster, agent: Agent, name: string, grant: Reply, deadline: number) {
    [this.name, this.id, this.slot] = [name, grant.id, grant.slot ?? 0];
    [this.#agent, this.#grant, this.#deadline] = [agent, grant, deadline];
    if (grant.step_down) this.#askToStepDown();
    const join = setTimeout(() => { // A lease that is released sooner needs no renewal.
      const renewed = { key: { lock: name, secret: grant.secret }, deadline, update: (result: Reply, sent: number) => {
        this.#update(result, sent);
        renewed.deadline = this.#deadline;
      } };
      this.#stopRenewing = cluster.renewals.add(renewed, agent, grant.ttl_ms, grant.valid_ms);
      this.#awaitDeadline();
    }, Math.min(STEP / 2, grant.ttl_ms / 64));
    this.#stopRenewing = () => clearTimeout(join);
  }

  /** @internal */
  get [internal]() {
    return this.#internal;
  }

  /** @internal A function for redlock would take the lease for a signal, and never see its loss. */
  get aborted(): never {
    throw new TypeError("a lease is no signal: use lease.signal.aborted, or lease.check()");
  }

  /** The fencing token, which exceeds those of all earlier leases of the lock or slot. */
  get token(): bigint {
    if (!this.#grant.token) throw new TypeError("a shared lease has no fencing token: acquire the lock exclusively");
    return BigInt(this.#grant.token);
  }

  /** Aborts when the lock is lost, with a LockError. Under lead, it also aborts when the term ends. */
  get signal(): AbortSignal {
    this.#checkDeadline();
    return this.#internal.term ?? this.#lost.signal;
  }

  /** Aborts when the holder should finish its work: at the request of an operator or the agent, or after a loss. */
  get stepDown(): AbortSignal {
    this.#checkDeadline();
    return this.#stepDown.signal;
  }

  /** Throws unless the lock is held now. It reads the clock, so it is right even after the event loop was blocked. */
  check(): void {
    this.#throwIfLost();
    if (this.#releasing) throw new LockError("not_held", `${this.#subject} was released`, { reason: "released" });
  }

  /** Returns the durable value of an exclusive lock, which is empty if there is none. */
  async get(): Promise<Buffer> {
    if (!this.#grant.token || this.slot) throw new TypeError("only an exclusive lease has a value: use peek");
    return Buffer.from((await this.#store("value", { method: "GET" })).data, "base64");
  }

  /** Stores the value of an exclusive lock, for ttl milliseconds or for good. Empty data deletes it. */
  async set(data: string | Uint8Array, options: { ttl?: number | undefined } = {}): Promise<void> {
    check("the value", data, rules.data);
    checkOptions(options, rules.value);
    const body = { data: Buffer.from(data).toString("base64"), ttl_ms: options.ttl && Math.ceil(options.ttl) };
    await this.#store("value", { method: "PUT", body });
  }

  /** Releases a lease from acquire, and rejects if it was lost before. Further calls have the same result. */
  release(): Promise<void> {
    return (this.#releasing ??= this.#storing.then(() => this.#release()));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  toJSON(): { name: string; id: string; slot: number; token: string | undefined } {
    return { name: this.name, id: this.id, slot: this.slot, token: this.#grant.token };
  }

  /** Makes a numbered call after the earlier ones. By default, it is repeated for 20 s. */
  #store(verb: string, call: Partial<Call>, mayRepeat?: (error: unknown) => boolean): Promise<Reply> {
    this.check();
    const result = this.#storing.then(async () => {
      using _ = await this.#agent.gates.enter("store", MAX_CALLS, Infinity, this.#lost.signal);
      const end = now() + 20_000;
      mayRepeat ??= (error) => now() < end && hasCode(error, "no_agent", "closed", "overloaded", "out_of_order");
      for (let pause = STEP; ; pause = Math.min(2 * pause, 1000)) {
        const headers = { "lease-secret": this.#grant.secret, "lease-sequence": ++this.#sequence };
        try {
          return await this.#call(verb, { ...call, headers, timeout: 16_000, signal: this.#lost.signal });
        } catch (error) {
          if (hasCode(error, "not_held")) this.#lose(error as LockError);
          this.#throwIfLost();
          if (!mayRepeat(error)) throw error;
        }
        await sleep(pause, this.#lost.signal);
      }
    });
    this.#storing = result.catch(() => {});
    return result;
  }

  get #subject(): string {
    return `the lock ${JSON.stringify(this.name)}`;
  }

  #call(verb: string, call: Call): Promise<Reply> {
    return this.#agent.call(`${lockPath(this.name)}/${verb}`, call);
  }

  #update(result: Reply | Error, sent: number): void {
    this.#checkDeadline();
    if (this.#hasEnded || this.#lost.signal.aborted) return;
    if (!(result instanceof Error)) {
      this.#deadline = Math.max(this.#deadline, sent + (result.valid_ms ?? 0));
      if (result.losing) this.#failure = result.losing.diagnosis ?? 'too few members respond: check "dmutex members"';
      if (result.step_down) this.#askToStepDown();
    } else if (!hasCode(result, "not_held")) {
      this.#failure = result.message;
    } else if ((result as LockError).reason === "unknown") { // The members still honor the deadline.
      this.#failure = "the agent has crashed, or its address is a load balancer";
      this.#stopRenewing();
    } else {
      this.#lose(result as LockError);
    }
  }

  #askToStepDown(): void {
    if (this.#stepDown.signal.aborted) return;
    this.#stepDown.abort(new DOMException(`the holder of ${this.#subject} was asked to step down`, "AbortError"));
  }

  #awaitDeadline(): void {
    this.#checkDeadline();
    if (this.#hasEnded || this.#lost.signal.aborted) return;
    this.#expiry = setTimeout(() => this.#awaitDeadline(), Math.max(this.#deadline - now(), 1));
  }

  #checkDeadline(): void {
    if (this.#hasEnded || this.#lost.signal.aborted || now() < this.#deadline) return;
    const message = `${this.#subject} was lost, because its lease was not renewed in time: ${this.#failure}`;
    this.#lose(new LockError("not_held", message, { reason: "expired" }));
  }

  #throwIfLost(): void {
    this.#checkDeadline();
    this.#lost.signal.throwIfAborted();
  }

  #lose(error: LockError): void {
    this.#stopRenewing();
    clearTimeout(this.#expiry);
    this.#lost.abort(error);
    this.#stepDown.abort(error);
  }

  async #release(): Promise<void> {
    this.#checkDeadline();
    this.#hasEnded = true;
    clearTimeout(this.#expiry);
    const isLost = this.#lost.signal.aborted;
    const unstarted = this.#internal.isUnstarted || undefined;
    const body = { secret: this.#grant.secret, gave_up: isLost || undefined, unstarted };
    using place = await this.#agent.gates.enter("release", MAX_CALLS, isLost ? now() + 1000 : this.#deadline);
    for (let isDone = !place; !isDone; ) { // If no call succeeds, the lock expires.
      isDone = await this.#call("release", { body, timeout: isLost ? 1000 : 3000 }).then(() => true, async (error) => {
        // The work has ended before the deadline, so an expiry since then is harmless.
        if (hasCode(error, "not_held") && !["released", "unknown", "ttl"].includes(error.reason)) this.#lose(error);
        return isLost || !isTemporary(error) || now() >= this.#deadline || sleep(STEP).then(() => false);
      });
    }
    this.#stopRenewing();
    this.#lost.signal.throwIfAborted();
  }
}
