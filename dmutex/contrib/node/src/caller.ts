// How "dmutex locks" identifies this process.
import { statSync } from "node:fs";
import { hostname } from "node:os";
import { basename, isAbsolute } from "node:path";

const MAX_LABEL_BYTES = 128;

// A program may remove elements from process.argv, so this is read when the package loads.
const SCRIPT = process.argv[1] ?? "";

/** Returns the file name of the program. Labels are public, and any of its arguments may be a secret. */
function programName(): string {
  const hasNoScript = process.execArgv.some((flag) => /^(-e|-p|-pe|--eval|--print)(=|$)/.test(flag));
  const script = hasNoScript || !isAbsolute(SCRIPT) ? undefined : SCRIPT; // Node.js resolves the path of a script.
  const name = basename(script ?? process.argv0).replaceAll(/[\p{C}\p{Zl}\p{Zp}]/gu, "");
  const { read } = new TextEncoder().encodeInto(name, new Uint8Array(MAX_LABEL_BYTES));
  return name.slice(0, read).toWellFormed();
}

function pidNamespace(): number | undefined {
  try {
    return statSync("/proc/self/ns/pid").ino;
  } catch {
    return undefined; // Only Linux has it, and a sandbox may hide it.
  }
}

/** Returns the fields of an acquire call. Without a start time, the agent only shows the process. */
export function describeCaller(): { host: string; label: string; process: object } {
  return { host: hostname(), label: programName(), process: { pid: process.pid, namespace: pidNamespace() } };
}
