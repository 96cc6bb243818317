/** A failure of a lock, of an agent, or of the way to it. */
export class LockError extends Error {
  override name = "LockError";
  /** The agent's code, such as `busy` or `not_held`, or else `no_agent`, `tls`, `too_slow` or `not_recorded`. */
  code: string;
  /** Why the lease has ended, if the code is `not_held`. */
  reason?: string;

  constructor(
    code: string,
    message: string,
    { reason, ...options }: { reason?: string | undefined; cause?: unknown } = {},
  ) {
    super(message, options);
    this.code = code;
    if (reason) this.reason = reason;
  }
}

/** @internal */
export function hasCode(error: unknown, ...codes: string[]): boolean {
  return error instanceof LockError && codes.includes(error.code);
}

/** @internal Reports whether a later call, or one at another agent, may succeed. */
export function isTemporary(error: unknown): boolean {
  const ofAgent = ["closed", "config_mismatch", "internal", "no_quorum", "overloaded"];
  return hasCode(error, "no_agent", "tls", "too_slow", ...ofAgent) && (error as LockError).reason !== "period_ended";
}
