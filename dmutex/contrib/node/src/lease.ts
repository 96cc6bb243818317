/** The right to work under a lock. It renews itself until it is released or lost. */
export interface Lease extends AsyncDisposable {
  readonly name: string;
  /** The ID of the lease, as in logs and in "dmutex locks". */
  readonly id: string;
  /** The slot of a semaphore, from 1 to its limit. It is 0 without a limit. */
  readonly slot: number;
  /** The fencing token, which exceeds those of all earlier leases of the lock or slot. */
  readonly token: bigint;
  /** Aborts when the lock is lost, and before it is released. Under once and lead, it also aborts with stepDown. */
  readonly signal: AbortSignal;
  /** Aborts when the holder should finish its work: at the request of an operator or the agent, or with the lease. */
  readonly stepDown: AbortSignal;

  /** Throws if signal has aborted. It reads the clock, so it is right even while the event loop is blocked. */
  check(): void;
  /** Returns the durable value of an exclusive lock, which is empty if there is none. */
  get(): Promise<Buffer>;
  /** Stores the value of an exclusive lock, for ttl milliseconds or for good. Empty data deletes it. */
  set(data: string | Uint8Array, options?: { ttl?: number | undefined }): Promise<void>;
  /** Releases a lease from acquire, and rejects if it was lost before. Further calls have the same result. */
  release(): Promise<void>;
}
