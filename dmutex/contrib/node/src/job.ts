// What a caller contributes to a job: its clock, its time zone and its result. The agent decides all else.
import { randomUUID } from "node:crypto";
import { readlinkSync } from "node:fs";
import { hasCode, LockError } from "./errors.ts";
import { internal, type Lease } from "./lease.ts";
import type { JobOptions } from "./options.ts";
import { now } from "./waiting.ts";

/** Returns the wall clock with its UTC offset, which applies to a period without a time zone. */
const wallClock = (): string => Temporal.Now.zonedDateTimeISO().toString({ timeZoneName: "never" });

function zoneOf(path: () => string | undefined): string | undefined {
  try {
    const zone = path()?.replace(/^:|.*zoneinfo\//, "");
    return zone && /^[a-z]/i.test(zone) && Temporal.Now.zonedDateTimeISO(zone) ? zone : undefined;
  } catch { // The machine names no valid time zone there.
    return undefined;
  }
}

/** Returns a function that makes the field job for each acquire call of one run. */
export function jobField(period: string, { attempts, retryDelay }: JobOptions): () => object {
  const words = period.trim().split(/\s+/);
  const hasZone = words.length !== 1 && words.length !== 5; // A cron expression has five fields.
  const isEver = words[0]?.toLowerCase() === "ever";
  const machine = zoneOf(() => readlinkSync("/etc/localtime"));
  const named = process.env.TZ === undefined ? machine : zoneOf(() => process.env.TZ);
  const own = named ?? zoneOf(Temporal.Now.timeZoneId);
  if (!hasZone && own && !isEver) words.push(own);
  const others = [zoneOf(() => process.env.CRON_TZ), machine].filter((zone) => zone && !words.includes(zone));
  if (!hasZone && own && others.length === 0) others.push(own); // This tells the agent that the zone is only assumed.
  const job = {
    period: words.join(" "), attempts, asked: wallClock(), id: randomUUID(),
    retry_delay_ms: retryDelay && Math.ceil(Math.min(retryDelay, 3_600_000)),
    ...(!isEver && { scheduler_zones: others, zone_is_chosen: hasZone }),
  };
  return () => ({ ...job, now: wallClock() });
}

/** Runs a job that the agent has begun, and records its result. */
export async function runJob(lease: Lease, job: (lease: Lease) => unknown): Promise<void> {
  lease[internal].isUnstarted = false;
  try {
    await job(lease);
  } catch (error) {
    // All members see the detail, so it omits the command line in the error of a child process.
    const detail = error instanceof Error ? ("cmd" in error ? "a command has failed" : String(error)) : typeof error;
    await record(lease, { state: "failed", detail: detail.slice(0, 80).toWellFormed() }).catch(() => {});
    throw error; // Without its result, the attempt counts as failed too.
  }
  await record(lease, { state: "succeeded" }).catch((cause: Error) => {
    throw new LockError("not_recorded", `the job ${JSON.stringify(lease.name)} has succeeded, but may run again, ` +
      `because its success may not have been recorded: ${cause.message}`, { cause });
  });
}

async function record(lease: Lease, result: object): Promise<void> {
  let end = now() + 600_000;
  await lease[internal].store("finish", { body: { ...result, now: wallClock() } }, (error) => {
    if (lease.stepDown.aborted) end = Math.min(end, now() + 10_000);
    return now() < end && !hasCode(error, "bad_request");
  });
}
