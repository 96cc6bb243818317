// The addresses of the agents.
import { lookup } from "node:dns/promises";
import { isIP } from "node:net";
import { networkInterfaces } from "node:os";
import type { ClientOptions } from "./options.ts";
import { defaultAddress } from "./socket.ts";

/** One agent: either the path of a socket, or an IP address and the URL that has led to it. */
export interface Address {
  text: string;
  isLocal: boolean;
  url?: URL;
  ip?: string;
}

const hostOf = (url: URL): string => url.hostname.replace(/^\[(.*)\]$/, "$1");
const isLoopback = (ip: string): boolean => isIP(ip) > 0 && /^(127\.|0\.0\.0\.0$|::1?$)/.test(ip);

function isOwn(ip: string): boolean {
  try {
    return Object.values(networkInterfaces())
      .flat()
      .some((own) => own?.address === ip);
  } catch {
    // A sandbox may forbid the question.
    return false;
  }
}

/** Validates the setting api. The empty string stands for the agent on this machine. */
export function parseAddresses({ api, token, tokenFile, caFile }: Required<ClientOptions>): (string | URL)[] {
  const items = (api ? api.split(",") : [])
    .map((text) => text.trim())
    .map((item) => {
      if (item.startsWith("/") && Buffer.byteLength(item) <= 100) return item;
      if (item.includes("@"))
        throw new TypeError("the agent's address must have no password: use an API token instead");
      const hasScheme = /^https?:\/\//.test(item);
      const url = URL.parse(hasScheme ? item : `${caFile ? "https" : "http"}://${item.replace(/^:/, "127.0.0.1:")}`);
      if (!url || url.search || url.hash || !(hasScheme || /^[^/]*:\d+$/.test(item))) {
        throw new TypeError(
          `the agent's address ${JSON.stringify(item)} is invalid: use host:port, ` +
            "https://host[:port][/path], or the absolute path of a socket with at most 100 bytes",
        );
      }
      if ((token || tokenFile) && !hasScheme && !caFile && !isLoopback(hostOf(url))) {
        throw new TypeError(
          `the API token would be sent unencrypted to ${item}: write https://${item}, ` +
            `or http://${item} if you trust that network and all users of that machine`,
        );
      }
      return url;
    });
  if (new Set(items.filter((item) => item instanceof URL).map((url) => url.protocol)).size > 1) {
    throw new TypeError("only some of the agents' addresses use TLS: write https:// before each one");
  }
  return items;
}

/** Looks up the agents. A socket replaces this machine's ports, which any of its users could take. */
export async function resolveAddresses(items: (string | URL)[]): Promise<Address[]> {
  if (items.length === 0) items = parseAddresses({ api: defaultAddress(), token: "", tokenFile: "", caFile: "" });
  const found = await Promise.all(
    items.map(async (url): Promise<Address[]> => {
      if (typeof url === "string") return [{ text: url, isLocal: true }];
      const answers = await lookup(hostOf(url), { all: true }).catch(() => []);
      return answers.map(({ address: ip }) => {
        const text = url.href.replace(/\/$/, "") + (ip === hostOf(url) ? "" : ` (${ip})`);
        return { text, url, ip, isLocal: isLoopback(ip) || isOwn(ip) };
      });
    }),
  );
  const hasSocket = items.some((item) => typeof item === "string");
  return found
    .flat()
    .filter((at) => !(hasSocket && at.url && at.isLocal))
    .slice(0, 64);
}
