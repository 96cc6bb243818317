// The result of a job that has exceeded maxHold. Either thread may record it, because the job may be blocking its own.
import { lockPath } from "./agent.ts";
import { now } from "./clock.ts";
import { hasCode } from "./errors.ts";
import type { Renewed } from "./renewals.ts";
import { sleep, STEP } from "./waiting.ts";
import { wallClock } from "./zone.ts";

const LAST_CALLS = 2 ** 40; // Their numbers follow those of all other calls, and the clock orders them.

/** Tries until the deadline, for which the agent still keeps the lock. The run has failed in any case. */
export async function recordOverdue({ agent, key, pass, deadline }: Renewed): Promise<void> {
  do {
    const body = { state: "failed", detail: "stopped after maxHold", final: true, now: wallClock() };
    const headers = { "lease-secret": key.secret, "lease-sequence": LAST_CALLS + Math.floor(now()) };
    try {
      await agent.call(`${lockPath(key.lock)}/finish`, { body, headers, pass, timeout: 3000 });
      return;
    } catch (error) {
      if (hasCode(error, "not_held", "bad_request")) return;
    }
    await sleep(STEP);
  } while (now() < deadline);
}
