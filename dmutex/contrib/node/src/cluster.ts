// The agents of one cluster: which of them receives a call, and when a failed call is repeated.
import { parseAddresses, resolveAddresses } from "./address.ts";
import { Agent } from "./agent.ts";
import { describeCaller } from "./caller.ts";
import { now } from "./clock.ts";
import { CredentialFiles } from "./credentials.ts";
import { hasCode, isTemporary, LockError } from "./errors.ts";
import type { ClientOptions } from "./options.ts";
import { Order } from "./order.ts";
import { Renewals } from "./renewals.ts";
import { Gates, type Place, sleep, STEP, until } from "./waiting.ts";

/** How many calls of one kind may await their first response. Further ones wait in this process. */
export const MAX_CALLS = 128;
/** How long an agent may take to respond, beyond the time for which it was asked to wait. */
export const SLACK = 2000;
const SLOW_LINK_PAUSE = 10_000; // How long a caller that could not keep its lease leaves the lock to others.

export interface Patience {
  /** When the caller made its call, as a reading of now(). */
  began?: number;
  /** The reading of now() after which no further round through the agents begins. */
  end: number;
  /** Without an end, how long no agent may respond. By default, the call only gives up on a wrong address. */
  silence?: number;
  signal?: AbortSignal;
}

export interface Turn {
  agent: Agent;
  hasOthers: boolean;
  /** The call must dispose of it when its agent has responded. */
  place: Place;
}

const rank = (agent: Agent): number => (now() - agent.failedAt < 30_000 ? 2 : 0) + Number(!agent.address.isLocal);

function crowdError(): LockError {
  const cure = "wait longer, or make fewer calls at a time";
  return new LockError("overloaded", `too many earlier calls of this process await their agent: ${cure}`);
}

export class Cluster {
  readonly gates = new Gates();
  readonly order = new Order();
  readonly renewals = new Renewals();
  readonly caller = describeCaller();
  #settings: Required<ClientOptions>;
  #items: (string | URL)[];
  #files: CredentialFiles;
  #agents: Agent[] = [];
  #lookup?: Promise<void>;
  #lookedUpAt = -Infinity;
  #failingSince = 0;
  #respondedAt = -Infinity; // It includes the agents whose addresses are gone.
  #failure?: LockError; // Why the latest round has failed, if it has.
  #warning = "";

  constructor(settings: Required<ClientOptions>) {
    this.#settings = settings;
    this.#items = parseAddresses(settings);
    this.#files = new CredentialFiles(settings, (text) => this.warn(text));
  }

  warn(text: string | undefined): void {
    if (text && text !== this.#warning) process.emitWarning((this.#warning = text), "LockWarning");
  }

  /** Calls use with one agent after the other, until one is available. Each is tried at least once. */
  async each<T>(kind: string, patience: Patience, use: (turn: Turn) => Promise<T>): Promise<T> {
    const { began = now(), end, silence, signal } = patience;
    for (let pause = STEP; ; pause = Math.min(2 * pause, 400)) {
      // A waiter has 500 ms to return after a restart.
      using place = await this.gates.enter(kind, MAX_CALLS, Math.max(end, began + 3000), signal);
      if (!place) throw this.#failure ?? crowdError();
      const failure = await this.#round(place, signal, use);
      if (!(failure instanceof LockError)) return failure.result;
      const respondedAt = this.#noteResponses();
      const limit = silence ?? (respondedAt === -Infinity ? 2000 : Infinity);
      const left = (end < Infinity ? end : Math.max(began, respondedAt) + limit) - now();
      const isSlow = hasCode(failure, "too_slow");
      if (left <= (isSlow ? 1.5 * SLOW_LINK_PAUSE : 0)) throw failure;
      if (pause === 400 && now() - this.#failingSince > 2000) this.warn(`still retrying: ${failure.message}`);
      await sleep(isSlow ? SLOW_LINK_PAUSE : Math.min(pause, left), signal);
    }
  }

  /** Returns the result of the first agent that is available, or else the most telling error. */
  async #round<T>(place: Place, signal: AbortSignal | undefined, use: (turn: Turn) => Promise<T>) {
    const agents = await this.#ranked(signal);
    let failure: LockError | undefined;
    for (const agent of agents) {
      try {
        const result = await use({ agent, hasOthers: agents.length > 1, place });
        this.#failure = undefined;
        return { result };
      } catch (error) {
        if (signal?.aborted) throw error;
        if (!isTemporary(error)) {
          this.#failure = undefined;
          throw error;
        }
        agent.failedAt = now();
        if (!failure || failure.code === "no_agent") failure = error as LockError;
      }
    }
    if (!this.#failure) this.#failingSince = now();
    const unresolved = `cannot resolve ${this.#settings.api}: check DMUTEX_API and the name server`;
    return (this.#failure = failure ?? new LockError("no_agent", unresolved));
  }

  /** Returns the agents. Local ones come first, those that have just failed last, and the rest in random order. */
  async #ranked(signal?: AbortSignal): Promise<Agent[]> {
    if (now() - this.#lookedUpAt > (this.#failure ? STEP : 10_000)) {
      this.#lookup ??= this.#lookUp();
      // Without a name server, the previous addresses remain in use.
      await until(this.#lookup, now() + (this.#agents.length > 0 ? STEP : 5000), signal);
    }
    return this.#agents.toSorted((a, b) => rank(a) - rank(b));
  }

  async #lookUp(): Promise<void> {
    const found = await resolveAddresses(this.#items).finally(() => (this.#lookup = undefined));
    const isFound = (agent: Agent): boolean => found.some((at) => at.text === agent.address.text);
    const kept = this.#agents.filter((agent) => found.length === 0 || isFound(agent));
    for (const at of found.filter(({ text }) => !kept.some((agent) => agent.address.text === text))) {
      kept.splice(Math.random() * (kept.length + 1), 0, new Agent(at, this.#files));
    }
    this.#noteResponses();
    this.#agents = kept;
    this.#lookedUpAt = now();
  }

  /** Returns when any agent has last responded. */
  #noteResponses(): number {
    return (this.#respondedAt = Math.max(this.#respondedAt, ...this.#agents.map((agent) => agent.respondedAt)));
  }
}
