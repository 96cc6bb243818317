// The standby thread. It renews each lease whose holder has fallen behind. standby.ts is the holder's side.
import { workerData } from "node:worker_threads";
import { Agent, type Reply } from "./agent.ts";
import { HOLDER, load, OVERDUE, store, THREAD } from "./cells.ts";
import { clock, now } from "./clock.ts";
import { hasCode, type LockError } from "./errors.ts";
import { recordOverdue } from "./overdue.ts";
import { Renewals, type Renewed } from "./renewals.ts";
import type { Covered, News, Start } from "./standby.ts";

const BEHIND = 0.7; // A holder is behind when it has less than this share of its validity left.
const BLOCKED = 500; // So is one whose event loop has not run for this long, because it would miss a loss.
const LONGEST_TICK = 250;
const NAP = 20; // A wake-up for each new lease would make a short lock a third more expensive.

const { port, slept, beat } = workerData as Start;
const agents = new Map<number, Agent>();
const leases = new Map<number, Substitute>();
const renewals = new Renewals();
let timer: NodeJS.Timeout | undefined;
let nap: NodeJS.Immediate | undefined;

/** Renews one lease in place of its holder. */
class Substitute implements Renewed {
  readonly agent: Agent;
  readonly key: Renewed["key"];
  readonly pass: Renewed["pass"];
  readonly ttl: number;
  validity: number;
  #covered: Covered;
  #hasEnded = false;
  #reported = "";

  constructor(covered: Covered, agent: Agent) {
    this.agent = agent;
    this.key = covered.key;
    this.pass = covered.pass;
    this.ttl = covered.ttl;
    this.validity = covered.validity;
    this.#covered = covered;
  }

  get deadline(): number {
    return Math.max(load(this.#covered.cells, HOLDER), load(this.#covered.cells, THREAD));
  }

  isOverAt(time: number): boolean {
    return this.#hasEnded || load(this.#covered.cells, HOLDER) < 0 || time >= this.deadline;
  }

  isBehindAt(time: number): boolean {
    return load(this.#covered.cells, HOLDER) - time < BEHIND * this.validity;
  }

  /** Acts a moment later than the holder would, so that it never fails a job that has ended in time. */
  endIfOverdue(time: number): void {
    if (time < load(this.#covered.cells, OVERDUE) + LONGEST_TICK || this.isOverAt(time)) return;
    this.#hasEnded = true;
    if (this.#covered.isJob) void recordOverdue(this);
  }

  update(result: Reply | Error, sent: number): void {
    const { id, cells } = this.#covered;
    if (this.isOverAt(now())) return;
    if (Error.isError(result)) {
      const { code, message, reason } = result as LockError;
      this.#hasEnded = hasCode(result, "not_held");
      this.#report(`${code}`, { id, failure: { code, message, reason } });
      return;
    }
    const valid = result.valid_ms ?? 0;
    this.validity = Math.max(this.validity, valid);
    if (sent + valid > this.deadline) store(cells, THREAD, sent + valid);
    const { step_down, losing } = result;
    if (step_down || losing) this.#report(step_down ? "step_down" : "losing", { id, reply: { step_down, losing } });
  }

  /** The holder may not read for a long time, so only a change is reported. */
  #report(kind: string, news: News): void {
    if (kind !== this.#reported) port.postMessage(news, []);
    this.#reported = kind;
  }
}

function tick(): void {
  const time = now();
  const isBlocked = time - load(beat, 0) > BLOCKED;
  let pause = LONGEST_TICK;
  for (const [id, lease] of leases) {
    lease.endIfOverdue(time);
    const isOver = lease.isOverAt(time);
    if (isOver) leases.delete(id);
    if (!isOver && (isBlocked || lease.isBehindAt(time))) renewals.add(lease);
    else renewals.remove(lease);
    pause = Math.min(pause, lease.validity / 16);
  }
  clearTimeout(timer);
  timer = leases.size > 0 ? setTimeout(tick, pause) : undefined;
}

function rest(): void {
  nap = undefined;
  tick();
  Atomics.wait(slept, 0, slept[0], NAP);
}

clock.follow(slept);
port.on("message", (covered: Covered) => {
  if (covered.route) agents.set(covered.agent, Agent.at(covered.route));
  const known = leases.get(covered.id);
  if (known) known.pass.token = covered.pass.token;
  else leases.set(covered.id, new Substitute(covered, agents.get(covered.agent)!));
  nap ??= setImmediate(rest);
});
port.on("close", () => process.exit());
