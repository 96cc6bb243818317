// A monotonic clock that continues while the machine sleeps. All times are milliseconds.
import { uptime } from "node:os";
import { type Cells, cellsOf, load, store } from "./cells.ts";

const NOTICEABLE_STEP = 50;
const UPTIME_PRECISION = 1000; // On macOS, the uptime has whole seconds.

const awake = (): number => Number(process.hrtime.bigint()) / 1e6;

class Clock {
  /** How long the machine has slept. The standby thread reads this cell too. */
  slept = cellsOf(1);
  #bootedAt = awake() - uptime() * 1000;
  #wallOffset = Date.now() - awake();
  #isFollower = false;

  /** Adopts the clock of another thread. It can only lag behind then, which shortens deadlines. */
  follow(slept: Cells): void {
    this.slept = slept;
    this.#isFollower = true;
  }

  read(): number {
    const reading = awake();
    const step = Date.now() - reading - this.#wallOffset;
    if (Math.abs(step) > NOTICEABLE_STEP && !this.#isFollower) this.#noteStep(step, reading);
    return reading + load(this.slept, 0);
  }

  /** Only the uptime, which is too slow for each reading, tells a sleep from a step of the wall clock. */
  #noteStep(step: number, reading: number): void {
    this.#wallOffset += step;
    const known = load(this.slept, 0);
    const missed = this.#bootedAt + uptime() * 1000 - reading - known;
    const isSleep = step <= missed + UPTIME_PRECISION;
    const slept = Math.max(0, missed - UPTIME_PRECISION, isSleep ? Math.min(missed, step) : 0);
    store(this.slept, 0, known + Math.ceil(slept));
  }
}

export const clock = new Clock();
export const now = (): number => clock.read();
