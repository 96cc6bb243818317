// The options of the calls, and their validation. Node.js programs often have no type checker.
import { inspect, types } from "node:util";

export interface WaitOptions {
  /** Cancels the wait. The call then rejects with the signal's reason. */
  signal?: AbortSignal | undefined;
  /** How many milliseconds to wait for the lock. 0 does not wait, and the default is no limit. */
  timeout?: number | undefined;
  /** How many milliseconds others wait if this process dies. The default is the members' lease TTL. */
  ttl?: number | undefined;
  /** Describes the holder to people and to followers. The default is the file name of the program. */
  label?: string | undefined;
  /** After how many milliseconds the lease ends, even if the work has not. The default is no limit. */
  maxHold?: number | undefined;
}

export interface LockOptions extends WaitOptions {
  /** Any number of shared callers may hold the lock at a time, or one exclusive caller. */
  mode?: "exclusive" | "shared" | undefined;
  /** Makes the lock a semaphore with this many slots. */
  limit?: number | undefined;
}

export interface JobOptions extends WaitOptions {
  /** How many runs one period may have. The default is 3. */
  attempts?: number | undefined;
  /** The milliseconds before the attempt after a failure. The default is 30,000, and each failure doubles it. */
  retryDelay?: number | undefined;
}

export interface ClientOptions {
  /** Agents, separated by commas: the path of a socket, host:port, or a URL. The default is DMUTEX_API. */
  api?: string | undefined;
  /** The API token. The default is DMUTEX_API_TOKEN. */
  token?: string | undefined;
  /** A file with the API token. The default is DMUTEX_API_TOKEN_FILE. */
  tokenFile?: string | undefined;
  /** A file with the CA of the agents, which turns on TLS. The default is DMUTEX_API_CA_FILE. */
  caFile?: string | undefined;
}

/** A check of a value, and the advice if it fails. */
export type Rule = [(value: unknown) => boolean, string];

const range = (min: number, max: number) => (v: unknown) => typeof v === "number" && v >= min && v <= max;
const count = (max: number) => (v: unknown) => Number.isInteger(v) && range(1, max)(v);
const line = (min: number, max: number): Rule => [
  (v) => typeof v === "string" && v.isWellFormed() && !/\p{Cc}/u.test(v) && range(min, max)(Buffer.byteLength(v)),
  `a string of ${min} to ${max} bytes without control characters`,
];
const text: Rule = [(v) => typeof v === "string", "a string"];
const time: Rule = [range(0, Infinity), "0 or more milliseconds"];
const signal: Rule = [(v) => v instanceof AbortSignal, "an AbortSignal"];
const maxHold: Rule = [range(1, Infinity), "1 or more milliseconds"];
const lead = { signal, ttl: [range(200, 3_600_000), "200 to 3,600,000 milliseconds"] as Rule, label: line(0, 128) };

export const rules = {
  name: line(1, 255),
  period: [
    (v) => line(1, 255)[0](v) && /\S/.test(v as string),
    'a string such as "daily", "15m" or "0 3 * * 1-5"',
  ] as Rule,
  work: [
    (v) => typeof v === "function" && !/Generator/.test(v.constructor.name),
    "a plain or async function, and put the options before it",
  ] as Rule,
  data: [
    (v) => (typeof v === "string" || types.isUint8Array(v)) && Buffer.byteLength(v) <= 1024,
    "a string or a Uint8Array of at most 1,024 bytes",
  ] as Rule,
  client: { api: text, token: text, tokenFile: text, caFile: text },
  lock: {
    ...lead,
    timeout: time,
    maxHold,
    mode: [(v) => v === "exclusive" || v === "shared", '"exclusive" or "shared"'] as Rule,
    limit: [count(256), "1 to 256 slots"] as Rule,
  },
  job: { ...lead, timeout: time, maxHold, attempts: [count(2 ** 31), "1 or more"] as Rule, retryDelay: time },
  lead,
  watch: { signal },
  value: { ttl: [range(1, 315_360_000_000), "1 or more milliseconds, up to ten years"] as Rule },
};

export function check(what: string, value: unknown, [isValid, advice]: Rule): void {
  if (isValid(value)) return;
  const shown = what.endsWith("token") ? "no string" : inspect(value, { maxStringLength: 40, depth: 0 });
  throw new TypeError(`${what} is ${shown}: use ${advice}`);
}

export function checkOptions(options: object, known: Record<string, Rule>): void {
  const names = Object.keys(known).join(", ");
  check("the argument for the options", options, [(v) => typeof v === "object" && !!v, `an object with ${names}`]);
  if (options instanceof AbortSignal) throw new TypeError("the options are a signal: pass { signal }");
  for (const [key, value] of Object.entries(options)) {
    if (!Object.hasOwn(known, key)) throw new TypeError(`the option ${key} is unknown: use ${names}`);
    if (value !== undefined) check(`the option ${key}`, value, known[key]);
  }
}
