// Keeps the calls for a lock in their order. They use different connections, so one could overtake another.
// The agent keeps the order of the exclusive calls that it has queued, but not that between different kinds.

/** Consecutive calls of one kind. They are sent when all earlier calls have been granted, or have failed. */
interface Group {
  kind: Kind;
  size: number;
  turn: PromiseWithResolvers<void>;
  /** Resolves when the agent has queued all exclusive calls of the group. */
  queued?: Promise<void>;
}

type Kind = "exclusive" | "shared" | "slot";

/** A call's place in the order. It is disposed of when the call has been granted, or has failed. */
export interface Ticket extends Disposable {
  /** Resolves when the call may be sent. It is undefined if no call is ahead. */
  turn?: Promise<void>;
  /** Notes that the agent has queued the call. */
  noteQueued(): void;
}

export class Order {
  #lines = new Map<string, Group[]>();

  /** Appends a call. */
  join(name: string, kind: Kind): Ticket {
    const line = this.#lines.getOrInsertComputed(name, () => []);
    if (line.at(-1)?.kind !== kind) line.push({ kind, size: 0, turn: Promise.withResolvers() });
    const group = line[line.length - 1];
    group.size++;
    const turn = group.queued ?? (line.length > 1 ? group.turn.promise : undefined);
    const queued = Promise.withResolvers<void>();
    if (kind === "exclusive") group.queued = turn?.then(() => queued.promise) ?? queued.promise;
    let hasLeft = false;
    const leave = (): void => {
      if (hasLeft) return;
      hasLeft = true;
      queued.resolve();
      group.size--;
      while (line[0]?.size === 0) line.shift();
      if (line.length > 0) line[0].turn.resolve();
      else this.#lines.delete(name);
    };
    return { turn, noteQueued: queued.resolve, [Symbol.dispose]: leave };
  }
}
