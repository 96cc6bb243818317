// The API token, and the certificates that verify the agents.
import { readFileSync } from "node:fs";
import { isAbsolute, sep } from "node:path";
import type { SecureContext } from "node:tls";

/** The settings from which the credentials come. Each may be empty. */
export interface Sources {
  token: string;
  tokenFile: string;
  caFile: string;
}

export interface Credentials {
  token: string;
  /** The content of the CA file, which replaces the system's store. */
  ca?: string;
}

/** The API token that an agent has accepted for one request and its lease. It is unset before the first call. */
export interface Pass {
  token?: string;
}

/** Returns a path that names the same file after the program has changed its directory. */
export function anchored(path: string): string {
  return !path || isAbsolute(path) ? path : process.cwd() + sep + path;
}

/** Follows the files of the credentials. */
export class CredentialFiles {
  readonly sources: Sources;
  latest: Credentials;
  #warn: (text: string) => void;

  constructor(sources: Sources, warn: (text: string) => void, latest = readCredentials(sources)) {
    this.sources = sources;
    this.latest = latest;
    this.#warn = warn;
  }

  /** A file may be missing while it is replaced, so its previous content then remains in use. */
  reload(): Credentials {
    try {
      this.latest = readCredentials(this.sources);
    } catch (error) {
      this.#warn((error as Error).message);
    }
    return this.latest;
  }
}

/** Trusts what the dmutex command trusts: any certificate of the CA file, or else the system's store. */
export function trust(ca: string | undefined): SecureContext {
  const tls = process.getBuiltinModule("node:tls"); // Loading it takes longer than a first lock.
  const certificates = ca ?? [...new Set([...tls.getCACertificates("system"), ...tls.getCACertificates("default")])];
  return tls.createSecureContext({ ca: certificates, allowPartialTrustChain: true });
}

function readCredentials({ token, tokenFile, caFile }: Sources): Credentials {
  const lines = (tokenFile ? read(tokenFile, "DMUTEX_API_TOKEN_FILE") : token).split("\n").map((line) => line.trim());
  const first = lines.find((line) => line && !line.startsWith("#")) ?? "";
  if ((token || tokenFile) && !/^[!-~]{1,2048}$/.test(first)) {
    throw new TypeError('the API token is empty or invalid: create one with "dmutex keygen"');
  }
  const ca = caFile ? read(caFile, "DMUTEX_API_CA_FILE") : undefined;
  // With an empty text, Node.js would trust its own CAs.
  if (ca?.includes("CERTIFICATE-----") === false) {
    throw new TypeError(`${caFile} has no certificate: put the CA of the agents there, in PEM`);
  }
  return { token: first, ca };
}

function read(path: string, variable: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch (cause) {
    throw new TypeError(`cannot read ${path} (${cause}): check ${variable} or its option`, { cause });
  }
}
