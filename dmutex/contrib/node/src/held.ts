// A lease that an agent has granted: its deadline, its value and its release.
import { type Agent, type Call, lockPath, type Reply } from "./agent.ts";
import { now } from "./clock.ts";
import { type Cluster, MAX_CALLS } from "./cluster.ts";
import type { Pass } from "./credentials.ts";
import { hasCode, isTemporary, LockError } from "./errors.ts";
import type { Lease } from "./lease.ts";
import { check, checkOptions, rules } from "./options.ts";
import { recordOverdue } from "./overdue.ts";
import type { Renewals, Renewed } from "./renewals.ts";
import { Cover } from "./standby.ts";
import { sleep, STEP } from "./waiting.ts";

const MAX_TIMER = 2 ** 31 - 1;

/** What an acquisition hands over. */
export interface Granted {
  agent: Agent;
  pass: Pass;
  name: string;
  grant: Reply;
  deadline: number;
  maxHold: number;
  isJob: boolean;
}

export class HeldLease implements Lease {
  readonly name: string;
  readonly id: string;
  readonly slot: number;
  #agent: Agent;
  #grant: Reply;
  #renewed: Renewed;
  #maxHold: number;
  #overdueAt: number;
  #failure = "the process was paused, or the agent has not answered";
  #lost = new AbortController();
  #ended = new AbortController(); // A loss or the release.
  #stepDown = new AbortController();
  #term?: AbortSignal; // It replaces #ended as the source of signal.
  #cover: Cover;
  #renewals: Renewals;
  #timer: NodeJS.Timeout;
  #isForgotten = false; // The agent has crashed, but the members still honor the deadline.
  #storing: Promise<unknown> = Promise.resolve();
  #sequence = 0;
  #releasing?: Promise<void>;
  #isOver = false; // The work and its writes are over, so the deadline no longer matters.
  #isJob: boolean;
  #isUnstarted: boolean; // The release gives the job's attempt back.
  #mayKnowOfStop = false;

  constructor(cluster: Cluster, { agent, pass, name, grant, deadline, maxHold, isJob }: Granted) {
    this.name = name;
    this.id = grant.id;
    this.slot = grant.slot ?? 0;
    this.#agent = agent;
    this.#grant = grant;
    this.#renewals = cluster.renewals;
    this.#isJob = isJob;
    this.#isUnstarted = isJob;
    this.#maxHold = maxHold;
    this.#overdueAt = now() + maxHold;
    this.#renewed = {
      agent,
      pass,
      key: { lock: name, secret: grant.secret },
      ttl: grant.ttl_ms,
      validity: grant.valid_ms,
      deadline,
      update: (result, sent) => this.#update(result, sent),
    };
    if (grant.step_down) this.#askToStepDown();
    this.#cover = new Cover(this.#renewed, isJob, this.#overdueAt, () => this.#refresh());
    const renew = (): void => {
      if (!this.#isForgotten) this.#renewals.add(this.#renewed);
      this.#awaitEnd();
    };
    this.#timer = setTimeout(renew, Math.min(STEP / 2, grant.ttl_ms / 64)); // A shorter lease needs no renewal.
  }

  /** A function for redlock would take the lease for a signal, and never see its loss. */
  get aborted(): never {
    throw new TypeError("a lease is no signal: use lease.signal.aborted, or lease.check()");
  }

  get token(): bigint {
    if (!this.#grant.token) throw new TypeError("a shared lease has no fencing token: acquire the lock exclusively");
    return BigInt(this.#grant.token);
  }

  get signal(): AbortSignal {
    this.#refresh();
    this.#mayKnowOfStop = true;
    return this.#term ?? this.#ended.signal;
  }

  get stepDown(): AbortSignal {
    this.#refresh();
    this.#mayKnowOfStop = true;
    return this.#stepDown.signal;
  }

  check(): void {
    this.checkHeld();
    if (this.#term?.aborted) this.signal.throwIfAborted();
  }

  async get(): Promise<Buffer> {
    if (!this.#grant.token || this.slot) throw new TypeError("only an exclusive lease has a value: use peek");
    return Buffer.from((await this.store("value", { method: "GET" })).data, "base64");
  }

  async set(data: string | Uint8Array, options: { ttl?: number | undefined } = {}): Promise<void> {
    check("the value", data, rules.data);
    checkOptions(options, rules.value);
    const body = { data: Buffer.from(data).toString("base64"), ttl_ms: options.ttl && Math.ceil(options.ttl) };
    await this.store("value", { method: "PUT", body });
  }

  release(): Promise<void> {
    if (this.#releasing) return this.#releasing;
    this.#refresh();
    this.#releasing = this.#storing.then(() => this.#release());
    this.#end(new LockError("not_held", `${this.#subject} was released`, { reason: "released" }));
    return this.#releasing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  toJSON(): { name: string; id: string; slot: number; token: string | undefined } {
    return { name: this.name, id: this.id, slot: this.slot, token: this.#grant.token };
  }

  /** Throws unless the lock is held now, whether or not its holder was asked to step down. */
  checkHeld(): void {
    this.#throwIfLost();
    this.#ended.signal.throwIfAborted();
  }

  /** Makes signal abort at a request to step down, and with a further signal. Returns it. */
  beginTerm(stop?: AbortSignal): AbortSignal {
    this.#term = stop ? AbortSignal.any([this.#stepDown.signal, stop]) : this.#stepDown.signal;
    return this.#term;
  }

  beginJob(): void {
    this.#isUnstarted = false;
    this.beginTerm();
  }

  /** Ends the time of maxHold, because the job's own result follows. Returns why it may have stopped early, if it may. */
  endJob(): unknown {
    this.#refresh();
    this.#overdueAt = Infinity;
    this.#cover.endAt(Infinity);
    return this.#lost.signal.reason ?? (this.#mayKnowOfStop ? this.#stepDown.signal.reason : undefined);
  }

  /** Makes a numbered call after the earlier ones. By default, it is repeated for 20 s. */
  store(verb: string, call: Partial<Call>, mayRepeat?: (error: unknown) => boolean): Promise<Reply> {
    this.checkHeld();
    const { signal } = this.#lost;
    const result = this.#storing.then(async () => {
      using _ = await this.#agent.gates.enter("store", MAX_CALLS, Infinity, signal);
      const end = now() + 20_000;
      mayRepeat ??= (error) => now() < end && hasCode(error, "no_agent", "closed", "overloaded", "out_of_order");
      for (let pause = STEP; ; pause = Math.min(2 * pause, 1000)) {
        try {
          const headers = { "lease-secret": this.#grant.secret, "lease-sequence": ++this.#sequence };
          return await this.#call(verb, { ...call, headers, timeout: 16_000, signal });
        } catch (error) {
          if (hasCode(error, "not_held")) this.#lose(error as LockError);
          this.#throwIfLost();
          if (!mayRepeat(error)) throw error;
        }
        await sleep(pause, signal);
      }
    });
    this.#storing = result.catch(() => {});
    return result;
  }

  get #subject(): string {
    return `the lock ${JSON.stringify(this.name)}`;
  }

  get #isRenewed(): boolean {
    return !this.#isOver && !this.#lost.signal.aborted;
  }

  #call(verb: string, call: Call): Promise<Reply> {
    return this.#agent.call(`${lockPath(this.name)}/${verb}`, { ...call, pass: this.#renewed.pass });
  }

  #update(result: Reply | Error, sent: number): void {
    this.#refresh();
    if (!this.#isRenewed) return;
    this.#apply(result, sent);
    this.#cover.exchange();
  }

  #apply(result: Reply | Error, sent: number): void {
    if (!Error.isError(result)) {
      this.#renewed.deadline = Math.max(this.#renewed.deadline, sent + (result.valid_ms ?? 0));
      if (result.losing) this.#failure = result.losing.diagnosis ?? 'too few members respond: check "dmutex members"';
      if (result.step_down) this.#askToStepDown();
    } else if (!hasCode(result, "not_held")) {
      this.#failure = result.message;
    } else if ((result as LockError).reason === "unknown") {
      this.#failure = "the agent has crashed, or its address is a load balancer";
      this.#isForgotten = true;
      this.#renewals.remove(this.#renewed);
    } else {
      this.#lose(result as LockError);
    }
  }

  #askToStepDown(): void {
    if (this.#stepDown.signal.aborted) return;
    this.#stepDown.abort(new DOMException(`the holder of ${this.#subject} was asked to step down`, "AbortError"));
  }

  #awaitEnd(): void {
    this.#refresh();
    if (!this.#isRenewed) return;
    const left = Math.min(this.#renewed.deadline, this.#overdueAt) - now();
    this.#timer = setTimeout(() => this.#awaitEnd(), Math.min(Math.max(left, 1), MAX_TIMER));
  }

  /** Applies what the standby thread has learned, and what the clock shows. */
  #refresh(): void {
    if (!this.#isRenewed) return;
    this.#cover.exchange();
    const news = this.#cover.news.splice(0);
    if (now() >= this.#overdueAt) this.#endOverdue();
    for (const result of news) this.#apply(result, -Infinity);
    if (now() < this.#renewed.deadline) return;
    const message = `${this.#subject} was lost, because its lease was not renewed in time: ${this.#failure}`;
    this.#lose(new LockError("not_held", message, { reason: "expired" }));
  }

  /** The agent keeps the lock for one more TTL, in which the work can stop. */
  #endOverdue(): void {
    if (this.#isJob && !this.#isUnstarted) this.#storing = this.#storing.then(() => recordOverdue(this.#renewed));
    const message = `${this.#subject} was lost, because it was held for longer than maxHold (${this.#maxHold} ms)`;
    this.#lose(new LockError("not_held", message, { reason: "overdue" }));
  }

  #throwIfLost(): void {
    this.#refresh();
    this.#lost.signal.throwIfAborted();
  }

  #lose(error: LockError): void {
    this.#cover.stop();
    this.#renewals.remove(this.#renewed);
    clearTimeout(this.#timer);
    this.#lost.abort(error);
    this.#end(error);
  }

  #end(reason: LockError): void {
    this.#ended.abort(reason);
    this.#stepDown.abort(reason);
  }

  async #release(): Promise<void> {
    this.#refresh();
    this.#isOver = true;
    this.#cover.stop();
    clearTimeout(this.#timer);
    const isLost = this.#lost.signal.aborted;
    const end = isLost ? now() + 1000 : this.#renewed.deadline;
    using place = await this.#agent.gates.enter("release", MAX_CALLS, end);
    if (place) await this.#sendRelease(isLost); // If no call succeeds, the lock expires.
    this.#renewals.remove(this.#renewed);
    this.#lost.signal.throwIfAborted();
  }

  async #sendRelease(isLost: boolean): Promise<void> {
    const body = {
      secret: this.#grant.secret,
      gave_up: isLost || undefined,
      unstarted: this.#isUnstarted || undefined,
    };
    for (;;) {
      try {
        await this.#call("release", { body, timeout: isLost ? 1000 : 3000 });
        return;
      } catch (error) {
        // The work has ended before the deadline, so an expiry since then is harmless.
        const isHarmless = ["released", "unknown", "ttl"].includes((error as LockError).reason ?? "");
        if (hasCode(error, "not_held") && !isHarmless) this.#lose(error as LockError);
        if (isLost || !isTemporary(error) || now() >= this.#renewed.deadline) return;
      }
      await sleep(STEP);
    }
  }
}
