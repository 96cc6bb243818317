// The wall clock and the time zones of this process. Some builds of Node.js lack Temporal, so this file uses Date.
import { readFileSync, readlinkSync, statSync } from "node:fs";
import { isAbsolute } from "node:path";
import { LockError } from "./errors.ts";

/** Returns the wall clock with its UTC offset, which applies to a period without a time zone. */
export function wallClock(): string {
  const time = new Date();
  const east = -time.getTimezoneOffset() * 60_000;
  const offset = (east < 0 ? "-" : "+") + new Date(Math.abs(east)).toISOString().slice(11, 16);
  return new Date(time.getTime() + east).toISOString().replace("Z", offset);
}

/** Returns the name of the time zone in a variable or a path, if there is such a zone. */
export function zoneIn(text: string | undefined): string | undefined {
  const zone = text?.replace(/^:?(.*zoneinfo\/)?(posix\/|right\/)?/, "");
  if (!zone || !/^[a-z]/i.test(zone)) return undefined;
  try {
    const { timeZone } = Intl.DateTimeFormat("en", { timeZone: zone }).resolvedOptions();
    const hasWrongCase = timeZone !== zone && timeZone.toLowerCase() === zone.toLowerCase(); // Only Intl accepts it.
    return hasWrongCase ? undefined : zone;
  } catch {
    return undefined;
  }
}

export function machineZone(): string | undefined {
  try {
    return zoneIn(readlinkSync("/etc/localtime"));
  } catch {
    return undefined; // The file is missing, or no link.
  }
}

function isZoneFile(path: string): boolean {
  try {
    return isAbsolute(path) && statSync(path).isFile() && readFileSync(path, "latin1").startsWith("TZif");
  } catch {
    return false;
  }
}

/** Returns the time zone of this process, if it has a name. Node.js would silently take a misspelled one for UTC. */
export function ownZone(): string | undefined {
  const variable = process.env.TZ?.replace(/^:/, "");
  if (variable === "") return "UTC";
  const zone = variable === undefined ? machineZone() : zoneIn(variable);
  if (variable && !zone && !isZoneFile(variable)) {
    const cure = "use a name such as UTC or Europe/Berlin";
    throw new LockError(
      "bad_request",
      `cannot load the time zone TZ=${JSON.stringify(variable.slice(0, 80))}: ${cure}`,
    );
  }
  return zone ?? zoneIn(Intl.DateTimeFormat().resolvedOptions().timeZone);
}
