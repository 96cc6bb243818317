// Shows the history of the selected lock: its leases, and its runs if it is a job.

import { cells, setName, setText, sync } from "./dom.js";
import { ago, duration, kindText, printable, reasonText } from "./format.js";

const MAX_LEASES = 20;

/**
 * @typedef {{ host: string, label: string, age: number, took?: number, result: string }} Row
 * @typedef {{ host: string, label?: string, shared?: boolean, slot?: number, from: number, to: number,
 *   ongoing?: boolean, hasEnded?: boolean, reason?: string, detail?: string }} Lease
 */

/**
 * showLeases fills a table with the leases that lanes.js has found, with the most recent one first.
 * @param {HTMLTableElement} table
 * @param {Lease[]} leases
 * @param {boolean} hasRecord whether the page can read the agent's record of earlier leases
 */
export function showLeases(table, leases, hasRecord) {
  const omitted = leases.length > MAX_LEASES ? `, the latest ${MAX_LEASES} of ${leases.length}` : "";
  setText(table.caption, (hasRecord ? "Leases of 2 seconds or more that this agent has seen in the last hour" : "Current leases only") + omitted);
  showRows(table, leases.slice(-MAX_LEASES).toReversed().map((lease) => ({
    host: lease.host,
    label: [lease.slot ? `slot ${lease.slot}` : kindText(lease), lease.label].filter(Boolean).join(", "),
    age: -lease.from,
    took: lease.reason === "unobserved" ? undefined : lease.to - lease.from,
    result: lease.ongoing ? "held" : [endOf(lease), lease.detail].filter(Boolean).join(": "),
  })));
}

/**
 * showRuns fills a table with the runs of a job.
 * @param {HTMLTableElement} table
 * @param {import("./jobs.js").Run[]} runs
 * @param {(time: string) => number} ageOf
 */
export function showRuns(table, runs, ageOf) {
  showRows(table, runs.map((run) => ({
    host: run.host,
    label: run.attempt > 1 ? `attempt ${run.attempt}` : "",
    age: ageOf(run.began),
    took: run.state === "unknown" ? undefined : run.took_ms,
    result: run.state + reasonText(run),
  })));
}

/** @param {Lease} lease */
function endOf({ reason = "unknown", hasEnded }) {
  return { unobserved: hasEnded ? "ended" : "unknown", unknown: "ended" }[reason] ?? reason.replaceAll("_", " ");
}

/**
 * @param {HTMLTableElement} table
 * @param {Row[]} rows
 */
function showRows(table, rows) {
  /** @type {(e: HTMLTableRowElement, i: number) => void} */
  const update = (e, i) => {
    const { host, label, age, took, result } = rows[i];
    const texts = [label ? `${host} (${label})` : host, result, ago(age), took === undefined ? "-" : duration(took)];
    texts.forEach((text, column) => (column < 2 ? setName : setText)(e.cells[column], printable(text)));
  };
  sync(table.tBodies[0], [...rows.keys()], String, () => cells("td", "", "", "num", "num"), update);
  table.hidden = rows.length === 0;
}
