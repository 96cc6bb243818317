// The wait for a lock, from the first acquire call to a lease with which work may begin.
import { randomUUID } from "node:crypto";
import { type Agent, checkName, lockPath, type Reply } from "./agent.ts";
import { now } from "./clock.ts";
import { type Cluster, MAX_CALLS, SLACK, type Turn } from "./cluster.ts";
import type { Pass } from "./credentials.ts";
import { hasCode, isTemporary, LockError } from "./errors.ts";
import { HeldLease } from "./held.ts";
import type { LockOptions } from "./options.ts";
import type { Ticket } from "./order.ts";
import { sleep, STEP, until } from "./waiting.ts";

const DAY = 86_400_000;
const JOB_AGENT_WAIT = 300_000; // How long a job without a timeout waits for an agent, which may be booting.

/** Short polls reveal a failed agent. The death of a local one closes its connections instead. */
export const pollTime = ({ agent, hasOthers }: Turn): number => (agent.address.isLocal && !hasOthers ? 15_000 : 1000);

export class Acquisition {
  #cluster: Cluster;
  #name: string;
  #options: LockOptions;
  #job?: () => object;
  #end: number;
  #secret = randomUUID();
  #requestedAt?: Agent; // The agent that may have the request.
  #pass: Pass = {}; // The API token that this agent has accepted.
  #ticket?: Ticket;
  #lateRenewals = 0;
  #unreceived = 0; // The leases that have ended before the caller received them.

  /** The function job returns the field job of each call. */
  constructor(cluster: Cluster, name: string, options: LockOptions, job?: () => object) {
    this.#cluster = cluster;
    this.#name = name;
    this.#options = options;
    this.#job = job;
    this.#end = now() + Math.min(options.timeout ?? Infinity, job ? 7 * DAY : Infinity); // A job's record may expire.
  }

  async run(): Promise<HeldLease> {
    const { signal, timeout = Infinity, mode = "exclusive", limit = 1 } = this.#options;
    const began = now();
    signal?.throwIfAborted();
    using ticket = this.#cluster.order.join(this.#name, limit > 1 ? "slot" : mode);
    this.#ticket = ticket;
    if (ticket.turn) await until(ticket.turn, Math.max(this.#end, began + STEP), signal);
    // The agent needs only the next few waiters of a lock. A call whose time ends here still asks for the reason.
    const next = mode === "shared" || this.#job ? MAX_CALLS : limit + 1;
    using _ = await this.#cluster.gates.enter(`${next} for ${this.#name}`, next, this.#end, signal);
    const end = timeout === Infinity ? Infinity : timeout > 0 ? this.#end : began + 1000; // A try outlasts a restart.
    const patience = { began, end, signal, silence: this.#job && JOB_AGENT_WAIT };
    try {
      return await this.#cluster.each("acquire", patience, async (turn) => {
        try {
          return await this.#waitAt(turn);
        } catch (error) {
          if (isTemporary(error) && (turn.hasOthers || hasCode(error, "too_slow"))) await this.#withdraw();
          throw error;
        }
      });
    } catch (error) {
      if (!hasCode(error, "busy", "skipped")) await this.#withdraw();
      throw error;
    }
  }

  async #waitAt(turn: Turn): Promise<HeldLease> {
    if (this.#requestedAt !== turn.agent) await this.#withdraw();
    this.#requestedAt = turn.agent;
    let overdue = Infinity;
    for (let isFirst = true, mayRepeat = true; now() < overdue; isFirst = false) {
      // The time for the verdict counts from the first call without a wait. The agent may be recording an attempt.
      if (now() >= this.#end) overdue = Math.min(overdue, now() + (this.#job ? 20_000 : 3000));
      const sent = now();
      try {
        const reply = await this.#poll(turn, isFirst);
        // A call that only awaits the members keeps its place, because further calls would slow them down.
        if (reply.secret || reply.holder || reply.deferred || reply.no_quorum) turn.place[Symbol.dispose]();
        if (reply.secret || reply.holder) this.#ticket?.noteQueued();
        if (reply.deferred) this.#ticket?.[Symbol.dispose](); // A job waits for its retry outside the queue.
        if (reply.secret) return await this.#adopt(turn.agent, reply, sent);
        if (reply.code !== "waiting") throw turn.agent.otherServer(200);
        if (reply.no_quorum && turn.hasOthers) throw new LockError("no_quorum", reply.message);
        this.#cluster.warn(reply.warning);
        if (!isFirst && !reply.beginning && now() < sent + STEP) await sleep(STEP, this.#options.signal);
      } catch (error) {
        this.#options.signal?.throwIfAborted(); // Its reason may be the loss of another lease.
        const hasEnded = hasCode(error, "not_held") && (error as LockError).reason !== "forced";
        const isBroken = hasCode(error, "no_agent") && now() < sent + SLACK && mayRepeat;
        if (hasEnded && this.#job) {
          // The agent may think that the job has started.
          await this.#withdraw();
          this.#requestedAt = turn.agent;
        }
        if (hasEnded) {
          this.#secret = randomUUID();
          if (++this.#unreceived === 1) overdue = Infinity;
        } else if (isBroken) {
          mayRepeat = false; // The lost response may have granted the lock.
        } else {
          throw error;
        }
      }
    }
    throw new LockError(
      "no_quorum",
      `the agent at ${turn.agent.address.text} has granted no valid lease in time: check "dmutex status"`,
    );
  }

  #poll(turn: Turn, isFirst: boolean): Promise<Reply> {
    const { signal, mode, limit, ttl, label } = this.#options;
    const wait = Math.ceil(Math.min(Math.max(this.#end - now(), 0), DAY));
    const poll = isFirst ? 1000 : Math.max(Math.min(pollTime(turn), wait), 1000);
    const body = {
      ...this.#cluster.caller,
      label: label || this.#cluster.caller.label,
      secret: this.#secret,
      wait_ms: wait,
      poll_ms: poll,
      ttl_ms: ttl && Math.round(ttl),
      limit,
      job: this.#job?.(),
      [mode === "shared" ? "shared" : "token"]: true,
      // The next call for this lock awaits the response, and a waiter must not keep its place in a crowd.
      until_queued: (isFirst && (!this.#job || turn.place.ahead >= 16)) || undefined,
    };
    const call = { body, timeout: poll + SLACK, signal, pass: this.#pass };
    return turn.agent.call(`${lockPath(this.#name)}/acquire`, call);
  }

  /** Returns the lease of a grant. It is renewed first if it has aged, or if its long TTL does not apply yet. */
  async #adopt(agent: Agent, grant: Reply, sent: number): Promise<HeldLease> {
    checkName(this.#name, grant);
    this.#cluster.warn(grant.warning);
    let deadline = sent + grant.valid_ms;
    let isUsable = grant.valid_ms > (grant.ttl_ms * 2) / 3 && now() - sent < Math.min(grant.valid_ms, 3000) / 8;
    while (!isUsable) {
      const began = now();
      try {
        const call = { body: { secret: grant.secret }, timeout: 3000, signal: this.#options.signal, pass: this.#pass };
        const reply = await agent.call(`${lockPath(this.#name)}/renew`, call);
        grant = { ...grant, ...reply };
        deadline = Math.max(deadline, began + reply.valid_ms);
        isUsable = now() - began < reply.valid_ms * 0.45; // The next response is in time too.
      } catch (error) {
        this.#options.signal?.throwIfAborted();
        // A caller that cannot wait out an outage would leave the lock blocked until the lease expires.
        isUsable = isTemporary(error) && this.#end - now() < grant.ttl_ms && deadline - now() > grant.ttl_ms / 3;
        if (!isUsable && now() - began < 1000) throw error;
      }
      if (!isUsable && ++this.#lateRenewals % 2 === 0) {
        // The first one may be an accident.
        throw new LockError(
          "too_slow",
          `the agent at ${agent.address.text} or its members respond too slowly ` +
            `to keep a lease (a renewal took ${Math.round(now() - began)} ms): use a nearer agent or a longer ttl`,
        );
      }
    }
    const maxHold = this.#options.maxHold ?? Infinity;
    const granted = { agent, pass: this.#pass, name: this.#name, grant, deadline, maxHold, isJob: !!this.#job };
    return new HeldLease(this.#cluster, granted);
  }

  /** Leaves the queue. The call may arrive at any later time, so its secret is never used again. */
  async #withdraw(): Promise<void> {
    if (!this.#requestedAt) return;
    const body = { secret: this.#secret, unstarted: this.#job && true };
    const call = this.#requestedAt.call(`${lockPath(this.#name)}/release`, { body, timeout: 3000, pass: this.#pass });
    this.#requestedAt = undefined;
    this.#secret = randomUUID();
    this.#pass = {};
    await until(
      call.catch(() => {}),
      now() + 250,
    ); // After a failure, the agent drops the request by itself.
  }
}
