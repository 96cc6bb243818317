// Fetches the records of the jobs, and shows the latest run of each.

import { cells, make, setName, setText, sync } from "./dom.js";
import { ago, attemptText, count, dueText, duration, printable } from "./format.js";
import { Requests } from "./requests.js";
import { addressOf } from "./search.js";

const MAX_JOBS = 100; // the number of rows in the table
const MAX_RUNS = 8; // the number of earlier runs in the record of a job
const NO_JOBS = { no_storage: { jobs: [] }, permission_denied: { jobs: [] } }; // the errors that mean that there is none to see

/**
 * @typedef {{ host: string, state: string, began: string, took_ms: number, attempt: number, detail?: string }} Run
 * @typedef {{ name: string, state: string, due?: string, retry?: string, deferred?: string[], runs?: Run[], miss?: Run,
 *   pause?: { since: string, until?: string } }} Job
 * @typedef {{ jobs: Job[], omitted?: number, attention?: string, incomplete?: boolean }} JobList
 */

/**
 * isOpen reports whether a job or a run may still be running.
 * @param {{ state: string }} jobOrRun
 */
const isOpen = ({ state }) => state === "running" || state === "unconfirmed";

/** Jobs renders a section of the page, which stays hidden while it knows that there is no job. */
export class Jobs {
  /** The agent's phrase about the jobs that need attention, including those that the search hides. */
  attention = "";
  /** The search that the list answers. */
  match = "";
  /** The number of jobs that match that search. */
  total = 0;
  /** Whether the agent has yet to read a part of the list. */
  isIncomplete = false;
  /** Whether the latest request for the list has failed. */
  isUnreadable = false;
  /** Whether the agent has ever sent the whole list. */
  isKnown = false;
  /** @type {Map<string, { runs: Run[], complete: boolean }>} */
  #records = new Map();
  #requests = new Requests();
  #section;
  #feed;
  #clocks;

  /**
   * @param {HTMLElement} section
   * @param {import("./feed.js").Feed} feed
   * @param {import("./clocks.js").Clocks} clocks
   */
  constructor(section, feed, clocks) {
    this.#section = section;
    this.#feed = feed;
    this.#clocks = clocks;
  }

  /** Whether the list lacks something that a further request may bring. */
  get wantsMore() {
    return (this.isIncomplete || this.isUnreadable) && this.#requests.isIdle;
  }

  /**
   * list returns the first jobs that match a search. Those that need attention come first.
   * @param {string} match
   * @returns {Promise<JobList | null>}
   */
  list(match) {
    return this.#feed.get("v1/jobs?cached&" + new URLSearchParams({ limit: String(MAX_JOBS), match }), NO_JOBS);
  }

  /**
   * refresh fetches and shows the list.
   * @param {string} match
   */
  refresh(match) {
    return this.#requests.follow(this.list(match), (answer) => this.#show(answer, match));
  }

  /**
   * @param {JobList | null} answer
   * @param {string} match
   */
  #show(answer, match) {
    if (!answer) return this.markUnreadable();
    this.match = match;
    this.attention = answer.attention ?? (answer.incomplete ? this.attention : "");
    this.total = answer.jobs.length + (answer.omitted ?? 0);
    this.isIncomplete = answer.incomplete ?? false;
    this.isUnreadable = false;
    this.isKnown ||= !this.isIncomplete;
    this.#records = new Map(answer.jobs.flatMap(({ name, runs }) => (runs ? [[name, this.#recordWith(name, runs[0])]] : [])));
    sync(this.#section.querySelector("tbody"), answer.jobs, (/** @type {Job} */ job) => job.name, newRow, this.#showRow.bind(this));
    this.#section.hidden = this.total === 0 && !this.isIncomplete;
    this.#explain(noteOf(answer));
  }

  /** markUnreadable says that the list could not be read. */
  markUnreadable() {
    this.isUnreadable = true;
    this.#section.hidden = false;
    this.#explain("The jobs could not be read" + (this.total > 0 ? ", so this list may be out of date" : ""));
  }

  /**
   * read returns a job with all recorded runs, with the most recent one first. It is empty if there is no such
   * job, and undefined after a failure.
   * @param {string} name
   * @returns {Promise<Partial<Job> | undefined>}
   */
  async read(name) {
    const answer = await this.#feed.get("v1/jobs?name=" + encodeURIComponent(name), NO_JOBS);
    return answer ? (answer.jobs[0] ?? {}) : undefined;
  }

  /**
   * complete fetches the earlier runs of those jobs that have run again. A list has only the latest run of each.
   * @param {string[]} names
   */
  async complete(names) {
    for (const name of names.filter((other) => this.#records.get(other)?.complete === false)) {
      const runs = (await this.read(name))?.runs;
      if (runs?.length) this.#records.set(name, { runs, complete: true });
    }
  }

  /** finishedRuns returns the recorded runs that have ended, with times relative to now. */
  finishedRuns() {
    return [...this.#records].flatMap(([name, { runs }]) => runs.filter((run) => !isOpen(run)).map((run) =>
      ({ name, host: run.host, state: run.state, to: run.took_ms - this.#feed.ageOf(run.began) })));
  }

  /** @param {string} note */
  #explain(note) {
    setText(this.#section.querySelector(".note"), note);
    this.#section.querySelector(".scroll")?.toggleAttribute("hidden", this.total === 0);
  }

  /**
   * @param {string} name
   * @param {Run} latest
   */
  #recordWith(name, latest) {
    const old = this.#records.get(name);
    const earlier = old?.runs.filter((other) => other.began !== latest.began) ?? [];
    const complete = old !== undefined && old.complete && old.runs[0].began === latest.began;
    return { runs: [latest, ...earlier.slice(0, MAX_RUNS)], complete };
  }

  /**
   * @param {HTMLTableRowElement} row
   * @param {Job} job
   */
  #showRow(row, job) {
    const [, state, host, began, took, due] = row.cells;
    const run = job.miss ?? job.runs?.[0]; // An unreadable record and a new job have no runs.
    setText(state.children[0], job.state);
    state.children[0].className = isOpen(job) || ["succeeded", "paused"].includes(job.state) ? "" : "bad";
    setText(state.children[1], printable(attemptText(job)));
    setName(host, run ? printable(run.host) : "-");
    if (run) this.#clocks.set(began, this.#feed.ageOf(run.began), ago);
    else this.#clocks.setPlain(began, "-");
    if (run?.state === "running") this.#clocks.set(took, this.#feed.ageOf(run.began));
    else this.#clocks.setPlain(took, run?.attempt && run.state !== "unknown" ? duration(run.took_ms) : "-");
    if (job.due) this.#clocks.set(due, this.#feed.ageOf(job.due), dueText);
    else if (job.pause) this.#clocks.setPlain(due, "when resumed");
    else this.#clocks.setPlain(due, !run || isOpen(run) ? "-" : "never");
  }
}

/** @param {Job} job */
function newRow({ name }) {
  const row = cells("th", "", "", "name", "num", "num", "num");
  setName(row.cells[0].appendChild(Object.assign(make("a", "name"), { href: addressOf(name) })), printable(name));
  row.cells[1].append(make("span"), " ", make("span", "label"));
  return row;
}

/** @param {JobList} list */
function noteOf({ omitted, incomplete }) {
  if (incomplete) return "The agent is reading the jobs, so this list may be incomplete or out of date";
  return omitted ? `${count(omitted, "more job is", "more jobs are")} not shown; search for part of a name` : "";
}
