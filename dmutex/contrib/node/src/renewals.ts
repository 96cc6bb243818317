// One call renews all leases that have the same agent and TTL. It is a long poll, so a loss arrives at once.
import { type Agent, errorOf, type Reply } from "./agent.ts";
import { now, STEP } from "./waiting.ts";

const MAX_LEASES = 500; // The limit of one call.
const OVERDUE = 1000; // How late a response may be before another connection is tried as well.

export interface Renewed {
  readonly key: { lock: string; secret: string };
  readonly deadline: number;
  /** Receives the result of a call that was sent at a reading of now(). */
  update(result: Reply | Error, sent: number): void;
}

export class Renewals {
  #batches = new Set<Batch>();

  /** Renews a lease until the returned function is called. */
  add(lease: Renewed, agent: Agent, ttl: number, validity: number): () => void {
    const fits = (b: Batch): boolean => b.agent === agent && b.ttl === ttl && b.leases.size < MAX_LEASES;
    const batch = this.#batches.values().find(fits) ?? new Batch(agent, ttl, validity);
    this.#batches.add(batch);
    batch.leases.add(lease);
    batch.pollSoon();
    return () => {
      if (batch.leases.delete(lease) && batch.leases.size === 0 && this.#batches.delete(batch)) batch.stop();
    };
  }
}

class Batch {
  readonly agent: Agent;
  readonly ttl: number;
  readonly leases = new Set<Renewed>();
  #validity: number; // The longest valid_ms so far.
  #stopped = new AbortController();
  #timer?: NodeJS.Timeout;
  #dueAt = Infinity;
  #sentAt = -Infinity;
  #extendedAt = 0; // When the members will probably have extended the leases.

  constructor(agent: Agent, ttl: number, validity: number) {
    [this.agent, this.ttl, this.#validity] = [agent, ttl, validity];
  }

  /** The shortest time between two calls. It grows with their size, so that they cannot starve the agent. */
  get #interval(): number {
    return Math.min(Math.max(STEP / 2, this.leases.size * 0.4), this.#validity / 16);
  }

  pollSoon(): void {
    this.#pollAt(this.#sentAt + this.#interval);
  }

  stop(): void {
    clearTimeout(this.#timer);
    setTimeout(() => this.#stopped.abort(), STEP).unref(); // The last release ends the poll, whose connection remains.
  }

  #pollAt(time: number): void {
    if (time >= this.#dueAt || this.leases.size === 0) return;
    this.#dueAt = time;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => void this.#poll(), Math.max(time - now(), 0));
  }

  async #poll(): Promise<void> {
    const [leases, sent, pace] = [[...this.leases], now(), Math.min(this.#validity, 3000)];
    const isUrgent = leases.some((lease) => lease.deadline - sent < this.#validity / 2);
    const usual = Math.max(pace / 16, Math.min(this.#extendedAt - sent, this.#validity / 10));
    const wait = Math.ceil(isUrgent ? Math.max(pace / 64, this.#interval) : usual);
    [this.#sentAt, this.#dueAt] = [sent, Infinity];
    this.#pollAt(sent + wait + Math.min(OVERDUE, this.#validity / 3));
    const body = { leases: leases.map((lease) => lease.key), wait_ms: wait };
    const timeout = wait + Math.min(Math.max(this.#validity / 2, OVERDUE), 10_000);
    let results: (Reply | Error)[];
    try {
      const { signal } = this.#stopped;
      const reply = await this.agent.call("/v1/renew", { body, timeout, signal, isRenewal: true });
      results = leases.map((_, i) => reply.leases[i].lease ?? errorOf(reply.leases[i].error));
    } catch (error) {
      results = leases.map(() => error as Error);
    }
    leases.forEach((lease, i) => lease.update(results[i], sent));
    if (sent !== this.#sentAt) return; // A later call has begun.
    const renewed = results.filter((result): result is Reply => !(result instanceof Error));
    this.#validity = Math.max(this.#validity, ...renewed.map((reply) => reply.valid_ms ?? 0));
    this.#extendedAt = sent + Math.min(...renewed.map((reply) => reply.extension_ms ?? 0));
    const retryAt = now() + Math.max(this.#interval, Math.min(STEP, pace / 8));
    this.#pollAt(renewed.length > 0 ? sent + this.#interval : retryAt);
  }
}
