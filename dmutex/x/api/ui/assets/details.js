// Shows who holds the selected lock, and who waits for it.

import { cells, make, setName, setText, sync } from "./dom.js";
import { callerText, holderName, isOnAgent, kindText, names, printable, UNKNOWN } from "./format.js";

/**
 * @typedef {{ host: string, label?: string, pid?: number, since_ms: number }} Caller
 * @typedef {Caller & { node: string, lease_id: string, holds: boolean, token?: number }} Holder
 * @typedef {{ holders: Holder[], waiters: (Caller & { position: number })[], waiting: number, available: boolean,
 *   missing: string[] }} Lock
 * @typedef {Partial<import("./jobs.js").Job> | null | undefined} KnownJob
 * @typedef {[term: string, value: string | number]} Term A number is a duration in ms, which keeps counting.
 */

/** Details fills the description of one lock. */
export class Details {
  /** @type {HTMLElement} */
  #holder;
  /** @type {HTMLTableElement} */
  #holders;
  /** @type {HTMLTableElement} */
  #waiters;
  /** @type {HTMLElement} */
  #note;
  #clocks;

  /**
   * @param {HTMLElement} section
   * @param {import("./clocks.js").Clocks} clocks
   */
  constructor(section, clocks) {
    [this.#holder] = section.getElementsByTagName("dl");
    [this.#holders, this.#waiters] = section.getElementsByTagName("table");
    [this.#note] = section.getElementsByTagName("p");
    this.#clocks = clocks;
  }

  /**
   * show describes an exclusive holder in full, and lists readers, slots and waiters in tables.
   * @param {Lock} lock
   * @param {KnownJob} job the record under the same name
   */
  show(lock, job) {
    const listed = lock.holders.length > 1 || lock.holders.some(kindText);
    this.#showCallers(this.#holders, listed ? lock.holders : [], (h) => h.lease_id, holderName);
    this.#holder.hidden = listed;
    this.#showTerms(termsOf(lock));
    this.#showCallers(this.#waiters, lock.waiters, (w) => String(w.position), (w) => printable(w.host));
    setText(this.#note, waitersNote(lock, job));
  }

  /**
   * showTerms reuses the elements of the list as long as the terms stay the same.
   * @param {Term[]} items
   */
  #showTerms(items) {
    const list = this.#holder;
    const key = items.map(([term]) => term).join("\n");
    if (list.dataset.key !== key) {
      list.dataset.key = key;
      list.replaceChildren(...items.flatMap(([term]) => [make("dt", "", term), make("dd")]));
    }
    items.forEach(([, value], i) => {
      const e = list.children[2 * i + 1];
      e.classList.toggle("first", i === 0);
      if (typeof value === "number") this.#clocks.set(e, value);
      else this.#clocks.setPlain(e, value);
    });
  }

  /**
   * showCallers fills a table of holders or waiters, and hides it if it is empty.
   * @template {Caller} T
   * @param {HTMLTableElement} table
   * @param {T[]} callers
   * @param {(caller: T) => string} key
   * @param {(caller: T) => string} name
   */
  #showCallers(table, callers, key, name) {
    /** @type {(row: HTMLTableRowElement, caller: T) => void} */
    const update = (row, caller) => {
      const [node, label, since] = row.cells;
      setName(node, name(caller));
      setName(label, callerText(caller) || "-");
      this.#clocks.set(since, caller.since_ms);
    };
    sync(table.tBodies[0], callers, key, () => cells("td", "name", "", "num"), update);
    table.hidden = callers.length === 0;
  }
}

/**
 * @param {Lock} lock
 * @returns {Term[]}
 */
function termsOf({ holders: [h], available }) {
  if (!h) return [["Held by", available ? "nobody" : UNKNOWN]];
  /** @type {Term[]} */
  const terms = [
    ["Held by", holderName(h) + (h.holds ? "" : " is first in line, and may not hold the lock yet")],
    ["For", h.since_ms],
    ["Label", h.label ? printable(h.label) : "-"],
    ["Pid", h.pid ? String(h.pid) : "-"],
  ];
  if (!isOnAgent(h)) terms.push(["Agent", printable(h.node)]);
  if (h.token) terms.push(["Fencing token", String(h.token)]);
  return terms;
}

/**
 * waitersNote includes the callers that wait for the next attempt of a job. They are not in the queue of its lock.
 * @param {Lock} lock
 * @param {KnownJob} job
 */
function waitersNote(lock, job) {
  const more = lock.waiting - lock.waiters.length;
  const notes = more > 0 ? [`and ${more} more`] : [];
  if (lock.missing.length > 0) notes.push(`Any waiters on ${names(lock.missing).join(", ")} are unknown`);
  if (job?.deferred) notes.push("Waiting for the next attempt: " + names(job.deferred).join(", "));
  else if (lock.waiting === 0 && lock.available && lock.missing.length === 0 && job) notes.push(job.retry ? "No caller is known to wait for the next attempt" : "Nobody waits for it");
  return notes.join(". ");
}
