// The Unix socket of the agent on this machine. Only its path identifies that agent.
import { lstatSync, readlinkSync, statSync } from "node:fs";
import { basename, dirname, join, resolve } from "node:path";
import { LockError } from "./errors.ts";

const SYSTEM_DIR = process.platform === "darwin" ? "/var/run/dmutex" : "/run/dmutex";
const ALL_MAY_WRITE = 0o2;
const STICKY = 0o1000;
const MAX_LINKS = 32;

/** Returns the address of the machine's agent if its directory exists, or else that of this user's agent. */
export function defaultAddress(): string {
  if (!process.geteuid) return "127.0.0.1:7980";
  const hasSystemAgent = lstatSync(SYSTEM_DIR, { throwIfNoEntry: false });
  return hasSystemAgent ? `${SYSTEM_DIR}/api.sock` : `/tmp/dmutex-${process.geteuid()}/api.sock`;
}

/** Returns the path without symbolic links, unless another user could have put a file there. */
export function checkPath(path: string, links = 0): string {
  if (path === "/" || path === SYSTEM_DIR || dirname(path) === SYSTEM_DIR) return path;
  const parent = checkPath(dirname(path), links);
  const real = join(parent, basename(path));
  const { mode } = statSync(parent);
  const file = lstatSync(real);
  const isForeign = file.uid !== 0 && file.uid !== process.geteuid?.();
  if (mode & ALL_MAY_WRITE && (isForeign || !(mode & STICKY))) {
    const cause = mode & STICKY ? `has created ${real}: remove it` : `can write to ${parent}: change its mode`;
    throw new LockError("no_agent", `another user could pose as the agent, and ${cause}, or choose another path`);
  }
  return file.isSymbolicLink() && links < MAX_LINKS ? checkPath(resolve(parent, readlinkSync(real)), links + 1) : real;
}

/** Returns the error for a user or a sandbox that may not open the socket. */
export function refusal(path: string, cause: NodeJS.ErrnoException): LockError | undefined {
  if (cause.code === "ERR_ACCESS_DENIED") {
    const cure = "add --allow-net and --allow-worker, and allow reading each directory above it";
    return new LockError("permission_denied", `--permission hides the agent's socket ${path}: ${cure}`, { cause });
  }
  if (!["EACCES", "EPERM", "EAFNOSUPPORT"].includes(cause.code ?? "")) return undefined;
  const cure =
    cause.code === "EAFNOSUPPORT"
      ? "allow the address family AF_UNIX in its sandbox (RestrictAddressFamilies for systemd)"
      : "run the agent with the group dmutex-users, and add this user to that group " +
        "(SupplementaryGroups for systemd, --group-add for Docker)";
  return new LockError("permission_denied", `this process may not open the agent's socket ${path}: ${cure}`, { cause });
}
