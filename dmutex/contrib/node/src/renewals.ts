// One call renews all leases that have the same agent, TTL and API token. It is a long poll, so a loss arrives at once.
import { type Agent, errorOf, refusesToken, type Reply } from "./agent.ts";
import { now } from "./clock.ts";
import type { Pass } from "./credentials.ts";
import { STEP } from "./waiting.ts";

const MAX_LEASES = 500; // The limit of one call.
const OVERDUE = 1000; // How late a response may be before another connection is tried as well.

export interface Renewed {
  readonly agent: Agent;
  readonly key: { lock: string; secret: string };
  readonly pass: Pass;
  readonly ttl: number;
  /** The valid_ms of the grant. */
  readonly validity: number;
  deadline: number;
  /** Receives the result of a call that was sent at a reading of now(). */
  update(result: Reply | Error, sent: number): void;
}

export class Renewals {
  #batches = new Set<Batch>();
  #batchOf = new Map<Renewed, Batch>();

  /** Renews a lease until it is removed. A second call has no effect. */
  add(lease: Renewed): void {
    if (this.#batchOf.has(lease)) return;
    const batch = this.#batches.values().find((known) => known.fits(lease)) ?? new Batch(this, lease);
    this.#batches.add(batch);
    this.#batchOf.set(lease, batch);
    batch.leases.add(lease);
    batch.pollSoon();
  }

  remove(lease: Renewed): void {
    const batch = this.#batchOf.get(lease);
    if (!batch) return;
    this.#batchOf.delete(lease);
    batch.leases.delete(lease);
    if (batch.leases.size > 0) return;
    this.#batches.delete(batch);
    batch.stop();
  }
}

class Batch {
  readonly leases = new Set<Renewed>();
  #owner: Renewals;
  #agent: Agent;
  #ttl: number;
  #token: string | undefined;
  #validity: number; // The longest valid_ms so far.
  #stopped = new AbortController();
  #timer?: NodeJS.Timeout;
  #set?: { name: string; leases: Renewed[] }; // The agent's name for the leases of the previous call.
  #dueAt = Infinity;
  #sentAt = -Infinity;
  #extendedAt = 0; // When the members will probably have extended the leases.

  constructor(owner: Renewals, { agent, ttl, pass, validity }: Renewed) {
    this.#owner = owner;
    this.#agent = agent;
    this.#ttl = ttl;
    this.#token = pass.token;
    this.#validity = validity;
  }

  fits({ agent, ttl, pass }: Renewed): boolean {
    return agent === this.#agent && ttl === this.#ttl && pass.token === this.#token && this.leases.size < MAX_LEASES;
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
    const leases = [...this.leases];
    const sent = now();
    const pace = Math.min(this.#validity, 3000);
    const isUrgent = leases.some((lease) => lease.deadline - sent < this.#validity / 2);
    const usual = Math.max(pace / 16, Math.min(this.#extendedAt - sent, this.#validity / 10));
    const wait = Math.ceil(isUrgent ? Math.max(pace / 64, this.#interval) : usual);
    this.#sentAt = sent;
    this.#dueAt = Infinity;
    this.#pollAt(sent + wait + Math.min(OVERDUE, this.#validity / 3));
    const results: (Reply | Error)[] = await this.#send(leases, wait).catch((error: Error) => leases.map(() => error));
    leases.forEach((lease, i) => lease.update(results[i], sent));
    if (sent !== this.#sentAt) return; // A later call has begun.
    const renewed = results.filter((result): result is Reply => !Error.isError(result));
    this.#validity = Math.max(this.#validity, ...renewed.map((reply) => reply.valid_ms ?? 0));
    this.#extendedAt = sent + Math.min(...renewed.map((reply) => reply.extension_ms ?? 0));
    const retryAt = now() + Math.max(this.#interval, Math.min(STEP, pace / 8));
    this.#pollAt(renewed.length > 0 ? sent + this.#interval : retryAt);
  }

  async #send(leases: Renewed[], wait: number): Promise<(Reply | Error)[]> {
    const pass = { token: this.#token };
    const results = await this.#call(leases, wait, pass);
    const latest = results.some(refusesToken) ? this.#agent.files.reload().token : undefined;
    leases.forEach((lease, i) => this.#regroup(lease, refusesToken(results[i]) ? latest : pass.token));
    return results;
  }

  /** Makes one call, and a second one if the set of the leases has ended. */
  async #call(leases: Renewed[], wait: number, pass: Pass): Promise<(Reply | Error)[]> {
    const known = this.#set;
    this.#set = undefined;
    const isSame = known?.leases.length === leases.length && known.leases.every((lease, i) => lease === leases[i]);
    const set = isSame ? known.name : undefined;
    const body = { leases: (set ? leases.slice(0, 1) : leases).map((lease) => lease.key), wait_ms: wait, set };
    const timeout = wait + Math.min(Math.max(this.#validity / 2, OVERDUE), 10_000);
    const call = { body, timeout, pass, signal: this.#stopped.signal, isRenewal: true };
    const reply = await this.#agent.call("/v1/renew", call);
    if (reply.set) this.#set = { name: reply.set, leases };
    if (set && reply.common) return leases.map(() => reply.common);
    if (set && reply.leases.length === 0) return this.#call(leases, 0, pass);
    return leases.map((_, i) => reply.leases[i].lease ?? errorOf(reply.leases[i].error));
  }

  /** Moves a lease whose API token its agent has refused to the batch of another token. */
  #regroup(lease: Renewed, token: string | undefined): void {
    if (token === this.#token || !this.leases.has(lease)) return;
    this.#owner.remove(lease);
    lease.pass.token = token;
    this.#owner.add(lease);
  }
}
