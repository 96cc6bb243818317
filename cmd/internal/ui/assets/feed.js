// Polls the agent for the state of the cluster. A page that is out of date must not look current, so
// the feed also tracks when the agent last responded.

const INTERVAL = 500; // ms between a response and the next request
const LATE = 1300; // ms without a response: the agent does not answer
const GIVE_UP = 6000; // ms without a response: the connection is dead
const ANSWER = 5000; // ms for the first answer
const PICTURE_OLD = 5000; // ms without a snapshot although the agent responds
const LONGEST_WAIT = 5000; // ms between tries
const HIDDEN_FOR = 10000; // ms after which a page that nobody sees leaves its place to others
const TOKEN = "dmutex-token"; // in the session storage

export class Feed {
  // kind is connecting, live, gone, locked (the token is wanted), wrong (so is the
  // lock's name) or paused. Times are of performance.now, which no clock can set.
  kind = "connecting";
  text = ""; // what the agent said of a refusal
  heard = 0; // when the last response came
  pictured = 0; // when the last snapshot came; 0: none yet
  retryAt = 0;
  #on;
  #query = "";
  #tries = 0;
  #timer = 0;
  #hiding = 0;
  #run = null; // the AbortController of the current poll
  #probing = false; // whether a health check is in flight
  #token = "";

  /** on has snapshot(s) and state(). */
  constructor(on) {
    this.#on = on;
    try {
      this.#token = sessionStorage.getItem(TOKEN) ?? "";
    } catch {
      // The browser keeps nothing: the token is asked for again after a reload.
    }
    document.addEventListener("visibilitychange", () => this.#visibility());
  }

  /** open polls with another query from now on. */
  open(query) {
    this.#query = String(new URLSearchParams(query));
    this.#tries = 0;
    this.#connect();
  }

  /** retry tries at once. */
  retry() {
    this.#tries = 0;
    this.#connect();
  }

  /** unlock tries with a token. */
  unlock(token) {
    this.#keep(token);
    this.retry();
  }

  get hasToken() {
    return this.#token !== "";
  }

  /** ask gets one answer of the API, or null. */
  async ask(path) {
    try {
      const response = await this.#fetch(path, AbortSignal.timeout(ANSWER));
      return response.ok ? await response.json() : null;
    } catch {
      return null;
    }
  }

  /** trouble says what is wrong now, or null. */
  trouble(now) {
    const silent = now - this.heard;
    const age = now - this.pictured;
    switch (this.kind) {
      case "live":
        if (silent > LATE) return { state: "stale", silent, why: "This agent does not answer" };
        if (this.pictured && age > PICTURE_OLD) return { state: "stale", silent: age, why: "This agent answers, but does not see its members" };
        return null;
      case "gone":
        return { state: "gone", silent: this.pictured ? age : 0, why: this.text || "This agent has ended, or cannot be reached" };
      case "paused":
        return { state: "stale", silent: age, why: "This tab was in the background" };
      default:
        return null;
    }
  }

  /**
   * watch gives up on an agent that has been silent for too long. A poll can be slow because the agent
   * is waiting for members, so watch uses a health check to tell whether the agent itself responds.
   */
  watch(now) {
    if (this.kind !== "live") return;
    if (now - this.heard > GIVE_UP) {
      this.#lose("This agent does not answer");
    } else if (now - this.heard > INTERVAL + 100 && !this.#probing) {
      this.#probing = true;
      this.ask("healthz").then((answer) => {
        this.#probing = false;
        if (answer) this.heard = performance.now();
      });
    }
  }

  #set(kind, text = "") {
    this.kind = kind;
    this.text = text;
    this.#on.state();
  }

  #keep(token) {
    this.#token = token;
    try {
      if (token) sessionStorage.setItem(TOKEN, token);
      else sessionStorage.removeItem(TOKEN);
    } catch {
      // As above.
    }
  }

  #stop() {
    clearTimeout(this.#timer);
    this.#run?.abort();
    this.#run = null;
  }

  #connect() {
    this.heard = performance.now(); // from now on an answer can be late
    this.#poll();
    if (this.kind !== "live" && this.kind !== "gone") this.#set("connecting");
  }

  #poll() {
    this.#stop();
    const run = new AbortController();
    this.#run = run;
    this.#read(run).catch(() => run === this.#run && this.#lose());
  }

  // lose waits before the next try, longer each time, and not in step with other pages.
  #lose(text = "") {
    this.#stop();
    const wait = Math.min(LONGEST_WAIT, 250 * 2 ** this.#tries++) * (0.75 + Math.random() / 2);
    this.retryAt = performance.now() + wait;
    this.#timer = setTimeout(() => this.#connect(), wait);
    this.#set("gone", text);
  }

  #fetch(path, signal) {
    const headers = this.#token ? { Authorization: "Bearer " + this.#token } : {};
    return fetch(path, { headers, signal, cache: "no-store", credentials: "omit", redirect: "error" });
  }

  async #read(run) {
    const late = setTimeout(() => run === this.#run && this.#lose("This agent does not answer"), ANSWER);
    const response = await this.#fetch("v1/cluster?cached&" + this.#query, run.signal).finally(() => clearTimeout(late));
    if (run !== this.#run) return;
    if (!response.ok) {
      const said = await response.json().catch(() => ({}));
      if (run === this.#run) this.#refused(response.status, String(said.message ?? response.status));
      return;
    }
    const cluster = await response.json();
    if (run !== this.#run) return;
    this.#tries = 0;
    this.heard = performance.now();
    this.#timer = setTimeout(() => this.#poll(), INTERVAL);
    this.#set("live");
    try {
      this.#on.snapshot(cluster);
      this.pictured = performance.now();
    } catch (fault) {
      reportError(fault); // This is a bug in the page, not a problem of the connection.
    }
  }

  #refused(status, message) {
    if (status === 401) {
      const had = this.hasToken;
      this.#keep("");
      this.#set("locked", had ? "The agent refuses this token." : "");
    } else if (status === 400) {
      this.#set("wrong", message);
    } else {
      this.#lose("This agent says: " + message);
    }
  }

  // A page that nobody sees stops polling, because each poll makes the members do work.
  #visibility() {
    clearTimeout(this.#hiding);
    if (!document.hidden) {
      if (this.kind === "paused") this.retry();
      return;
    }
    this.#hiding = setTimeout(() => {
      if (this.kind === "locked" || this.kind === "wrong") return;
      this.#stop();
      this.#set("paused");
    }, HIDDEN_FOR);
  }
}
