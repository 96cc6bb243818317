// What a caller contributes to a job: its period and its result. The agent decides all else.
import { randomUUID } from "node:crypto";
import { now } from "./clock.ts";
import { hasCode, LockError } from "./errors.ts";
import type { HeldLease } from "./held.ts";
import type { Lease } from "./lease.ts";
import type { JobOptions } from "./options.ts";
import { machineZone, ownZone, wallClock, zoneIn } from "./zone.ts";

const STOPPED = "asked to stop";

/** Returns the period with its time zone, and the other zones that its scheduler may follow. */
function periodFields(period: string): object {
  const words = period.trim().split(/\s+/);
  if (words[0].toLowerCase() === "ever") return { period: words.join(" ") };
  const hasZone = words.length !== 1 && words.length !== 5; // A cron expression has five fields.
  const own = hasZone ? undefined : ownZone();
  if (own) words.push(own);
  const others = [zoneIn(process.env.CRON_TZ), machineZone()].filter((zone) => zone && !words.includes(zone));
  if (own && others.length === 0) others.push(own); // This tells the agent that the zone is only assumed.
  return { period: words.join(" "), scheduler_zones: others, zone_is_chosen: hasZone };
}

/** Returns a function that makes the field job for each acquire call of one run. */
export function jobField(period: string, { attempts, retryDelay }: JobOptions): () => object {
  const job = {
    ...periodFields(period),
    attempts,
    asked: wallClock(),
    id: randomUUID(),
    retry_delay_ms: retryDelay && Math.ceil(Math.min(retryDelay, 3_600_000)),
  };
  return () => ({ ...job, now: wallClock() });
}

/** Runs a job that the agent has begun, and records its result. */
export async function runJob(lease: HeldLease, job: (lease: Lease) => unknown): Promise<void> {
  let stop: unknown;
  lease.beginJob();
  try {
    await Promise.try(job, lease).finally(() => (stop = lease.endJob()));
  } catch (error) {
    await recordFailure(lease, stop && !hasCode(stop, "not_held") ? STOPPED : describe(error));
    throw error;
  }
  const subject = `the job ${JSON.stringify(lease.name)}`;
  if (stop instanceof LockError && stop.reason === "overdue") throw stop;
  if (stop && !hasCode(stop, "not_held")) {
    await recordFailure(lease, STOPPED);
    const message = `${subject} was asked to stop, and may have returned early, so its run counts as failed`;
    throw new LockError("not_recorded", message, { cause: stop });
  }
  await record(lease, { state: "succeeded" }).catch((cause: Error) => {
    const message = `${subject} has succeeded, but may run again, because its success may not have been recorded`;
    throw new LockError("not_recorded", `${message}: ${cause.message}`, { cause });
  });
}

/** All members see the description, so it omits the command line in the error of a child process. */
function describe(error: unknown): string {
  if (!Error.isError(error)) return typeof error;
  return "cmd" in error || "spawnargs" in error || "stdout" in error ? "a command has failed" : String(error);
}

/** Without its result, the attempt counts as failed too. */
async function recordFailure(lease: HeldLease, detail: string): Promise<void> {
  await record(lease, { state: "failed", detail: detail.slice(0, 80).toWellFormed() }).catch(() => {});
}

async function record(lease: HeldLease, result: object): Promise<void> {
  let end = now() + 600_000;
  await lease.store("finish", { body: { ...result, now: wallClock() } }, (error) => {
    if (lease.stepDown.aborted) end = Math.min(end, now() + 10_000);
    return now() < end && !hasCode(error, "bad_request");
  });
}
