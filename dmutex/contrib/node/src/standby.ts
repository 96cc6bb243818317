// A thread renews the leases while their own thread does not, because its event loop is blocked. This file is the
// holder's side, and thread.ts is the other one.
import { clearInterval, setInterval } from "node:timers";
import { MessageChannel, type MessagePort, receiveMessageOnPort, Worker } from "node:worker_threads";
import type { Agent, Reply, Route } from "./agent.ts";
import { type Cells, cellsOf, HOLDER, load, OVERDUE, store, THREAD } from "./cells.ts";
import { clock, now } from "./clock.ts";
import { LockError } from "./errors.ts";
import { program } from "./program.ts";
import type { Renewed } from "./renewals.ts";

const TICK = 200; // How soon a holder notices that the machine has slept.
const IDLE = 30_000; // How long the thread outlives the last lease. Test runners load the package anew for each file.
const RESTART_PAUSE = 1000;

export interface Start {
  port: MessagePort;
  slept: Cells;
  /** When the holder's event loop has last run. */
  beat: Cells;
}

/** A lease, as the thread receives it. */
export interface Covered extends Pick<Renewed, "key" | "pass" | "ttl" | "validity"> {
  id: number;
  /** The number of its agent. Only the first lease of an agent has the route. */
  agent: number;
  route?: Route;
  isJob: boolean;
  /** Its times. Each has one writer. */
  cells: Cells;
}

/** What the thread has learned about a lease, apart from its deadline. */
export interface News {
  id: number;
  reply?: Reply;
  failure?: Pick<LockError, "code" | "message" | "reason">;
}

/** The thread's part in one lease. It begins before the holder's work, which may block at once. */
export class Cover {
  /** The results of the thread's renewals that matter to the holder, as of the latest exchange. */
  readonly news: (Reply | Error)[] = [];
  readonly wake: () => void;
  #lease: Renewed;
  #id: number;
  #isJob: boolean;
  #cells = cellsOf(3);
  #sentToken?: string;

  /** The function wake is called after the machine has slept, because timers are then late. */
  constructor(lease: Renewed, isJob: boolean, overdueAt: number, wake: () => void) {
    this.#lease = lease;
    this.#isJob = isJob;
    this.wake = wake;
    this.#id = standby.add(this);
    store(this.#cells, HOLDER, lease.deadline);
    this.endAt(overdueAt);
    this.send();
  }

  /** Gives the thread the holder's deadline and API token, and takes the thread's deadline if that is later. */
  exchange(): void {
    if (load(this.#cells, HOLDER) < 0) return;
    store(this.#cells, HOLDER, this.#lease.deadline);
    if (this.#sentToken !== this.#lease.pass.token) this.send();
    standby.receive();
    this.#lease.deadline = Math.max(this.#lease.deadline, load(this.#cells, THREAD));
  }

  endAt(overdueAt: number): void {
    store(this.#cells, OVERDUE, overdueAt);
  }

  send(): void {
    const { agent, key, pass, ttl, validity } = this.#lease;
    this.#sentToken = pass.token;
    standby.post(agent, { id: this.#id, key, pass, ttl, validity, isJob: this.#isJob, cells: this.#cells });
  }

  stop(): void {
    store(this.#cells, HOLDER, -1);
    standby.remove(this.#id);
  }
}

/** Starts and ends the thread, which keeps no process alive. */
class Standby {
  #covers = new Map<number, Cover>();
  #routes = new Map<Agent, number>(); // The agents that the thread knows.
  #port?: MessagePort;
  #ticker?: NodeJS.Timeout;
  #lastId = 0;
  #usedAt = 0;
  #failedAt = -Infinity;
  #slept = 0n;
  #beat = cellsOf(1);

  add(cover: Cover): number {
    store(this.#beat, 0, now());
    this.#ticker ??= setInterval(() => this.#tick(), TICK).unref();
    this.#start();
    this.#covers.set(++this.#lastId, cover);
    return this.#lastId;
  }

  remove(id: number): void {
    this.#covers.delete(id);
    this.#usedAt = now();
  }

  post(agent: Agent, lease: Omit<Covered, "agent" | "route">): void {
    const route = this.#routes.has(agent) ? undefined : agent.route();
    const message: Covered = { ...lease, agent: this.#routes.getOrInsert(agent, this.#routes.size), route };
    this.#port?.postMessage(message, []);
  }

  /** Passes the thread's news to their leases. It needs no event loop. */
  receive(): void {
    while (this.#port) {
      const news: News | undefined = receiveMessageOnPort(this.#port)?.message;
      if (!news) return;
      const { id, reply, failure } = news;
      const result = failure ? new LockError(failure.code, failure.message, { reason: failure.reason }) : reply;
      if (result) this.#covers.get(id)?.news.push(result);
    }
  }

  #tick(): void {
    const time = now();
    store(this.#beat, 0, time);
    if (this.#slept !== clock.slept[0]) this.#covers.forEach((cover) => cover.wake());
    this.#slept = clock.slept[0];
    if (this.#covers.size > 0) {
      this.#start();
    } else if (time > this.#usedAt + IDLE) {
      clearInterval(this.#ticker);
      this.#ticker = undefined;
      this.#stop();
    }
  }

  #start(): void {
    if (this.#port || now() < this.#failedAt + RESTART_PAUSE) return;
    const { port1, port2 } = new MessageChannel();
    this.#port = port1;
    this.#routes.clear();
    const fail = (cause: unknown): void => {
      if (this.#port === port1) this.#fail(cause);
    };
    try {
      const workerData: Start = { port: port2, slept: clock.slept, beat: this.#beat };
      // The process's preloaded modules and loaders must not run in the thread.
      const options = { name: "dmutex", eval: true, execArgv: [], env: {}, workerData, transferList: [port2] };
      const thread = new Worker(program, options);
      thread.on("error", fail);
      thread.on("exit", () => fail("it has ended"));
      thread.unref();
      this.#covers.forEach((cover) => cover.send());
    } catch (error) {
      fail(error);
    }
  }

  #fail(cause: unknown): void {
    if (this.#failedAt === -Infinity) {
      process.emitWarning(`no thread can renew leases while the event loop is blocked (${cause})`, "LockWarning");
    }
    this.#failedAt = now();
    this.#stop();
  }

  #stop(): void {
    this.#port?.close(); // That ends the thread.
    this.#port = undefined;
    this.#routes.clear();
  }
}

const standby = new Standby();
