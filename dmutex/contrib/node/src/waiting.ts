// The ways in which a call waits in this process.
import { setTimeout as delay } from "node:timers/promises";
import { now } from "./clock.ts";

/** The shortest pause between two attempts, in milliseconds like all times. */
export const STEP = 50;

export function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  return delay(Math.max(ms, 0), undefined, { signal }).catch(() => signal?.throwIfAborted());
}

/** Like setTimeout, but a timer that a blocked event loop has delayed waits one more second. Returns its cancel. */
export function setLimit(callback: () => void, ms: number): () => void {
  const due = now() + ms;
  let timer = setTimeout(() => (now() > due + 4 * STEP ? (timer = setTimeout(callback, 1000)) : callback()), ms);
  return () => clearTimeout(timer);
}

/** Waits for a promise until a reading of now(), and returns undefined if that comes first. */
export async function until<T>(promise: Promise<T>, end: number, signal?: AbortSignal): Promise<T | undefined> {
  signal?.throwIfAborted();
  const { promise: limit, resolve, reject } = Promise.withResolvers<undefined>();
  const abort = (): void => reject(signal?.reason);
  const cancel = end - now() < 2 ** 31 ? setLimit(() => resolve(undefined), Math.max(end - now(), 0)) : undefined;
  signal?.addEventListener("abort", abort);
  try {
    return await Promise.race([promise, limit]);
  } finally {
    cancel?.();
    signal?.removeEventListener("abort", abort);
  }
}

/** A place behind a gate. Disposing of it passes it on, and is harmless the second time. */
export interface Place extends Disposable {
  /** The number of calls that were ahead when this one arrived. */
  ahead: number;
}

/** Limits the concurrent calls of each kind. Further ones wait in the order of their arrival. */
export class Gates {
  #gates = new Map<string, { inside: number; waiting: Set<() => void> }>();

  /** Returns undefined if no place is free before the end, which is a reading of now(). */
  async enter(kind: string, size: number, end = Infinity, signal?: AbortSignal): Promise<Place | undefined> {
    const gate = this.#gates.getOrInsertComputed(kind, () => ({ inside: 0, waiting: new Set() }));
    const { promise, resolve } = Promise.withResolvers<Place>();
    let isInside = false;
    const leave = (): void => {
      gate.waiting.delete(admit);
      if (!isInside) return;
      isInside = false;
      gate.inside--;
      gate.waiting.values().next().value?.();
      if (gate.inside === 0) this.#gates.delete(kind);
    };
    const place = { ahead: gate.inside + gate.waiting.size, [Symbol.dispose]: leave };
    const admit = (): void => {
      gate.waiting.delete(admit);
      isInside = true;
      gate.inside++;
      resolve(place);
    };
    if (gate.inside < size) {
      admit();
      return place;
    }
    gate.waiting.add(admit);
    let entered: Place | undefined;
    try {
      return (entered = await until(promise, end, signal));
    } finally {
      if (!entered) leave();
    }
  }
}
