// Polls the agent for the state of the cluster. A page that is out of date must not look current, so
// the feed also tracks when the agent last responded.

const INTERVAL = 500; // ms between a response and the next request
const TIME_PER_LOCK = 2; // ms by which each lock of a long response delays the next request
const BUSY = 5000; // ms for which the query omits the selected lock after the agent had no room for it
const LATE = 1300; // ms without a response after which the data is marked as stale
const GIVE_UP = 6000; // ms without a response after which the agent counts as disconnected
const ANSWER = 5000; // ms that one request may take
const SNAPSHOT_LATE = 5000; // ms without a snapshot after which the data is stale even if the agent responds
const LONGEST_WAIT = 5000; // ms between attempts to reconnect, at most
const HIDDEN_INTERVAL = 15000; // ms between the polls of a hidden page, whose title shows the health
const CLOCK_JUMP = 3000; // ms by which the agent's wall clock must go back before the page follows
const TOKEN = "dmutex-token"; // the key in the session storage
const VISIT = "dmutex-visit"; // the key of Feed.visit

export class Feed {
  // kind is connecting, live, disconnected, locked (an API token is required) or invalid (the
  // agent rejected the query). All times come from the monotonic clock performance.now.
  kind = "connecting";
  text = ""; // the reason for the current kind, if any
  heard = 0; // when the last response came
  snapshotAt = 0; // when the last snapshot came, or 0 before the first one
  retryAt = 0;
  visit = 0; // the number of tokens that this tab has forgotten
  #on;
  #query = {};
  #busyUntil = 0;
  #pause = INTERVAL; // between the latest response and the next request
  #tries = 0;
  #timer = 0;
  #offset = -Infinity; // the agent's wall clock minus the monotonic clock
  #run = null; // the AbortController of the current poll
  #hasShownData = false;
  #probing = false; // whether a health check is in flight
  #token = "";
  #isStored = false; // whether the token comes from an earlier page
  #tabs = new BroadcastChannel("dmutex sign-out at " + location.pathname);

  /**
   * The feed calls on.snapshot(cluster) with each response, on.state() when its kind is set, and on.forget() if the
   * selection belongs to a rejected token. The cluster's field "match" has the search that it answers.
   */
  constructor(on) {
    this.#on = on;
    try {
      this.#token = sessionStorage.getItem(TOKEN) ?? "";
      this.visit = Number(sessionStorage.getItem(VISIT));
    } catch {
      // Without session storage, the user has to enter the token again after a reload.
    }
    this.#isStored = this.hasToken;
    this.#tabs.addEventListener("message", () => this.hasToken && this.#forget());
    document.addEventListener("visibilitychange", () => this.#visibility());
    // A browser can keep a page that the user has left, with its token, while a later page signs out.
    window.addEventListener("pagehide", () => this.#leave());
    window.addEventListener("pageshow", (event) => event.persisted && location.reload());
  }

  /** open replaces the query, and polls at once. */
  open(query) {
    this.#query = query;
    this.#busyUntil = 0;
    this.#tries = 0;
    this.#connect();
  }

  /** retry polls at once. */
  retry() {
    this.#tries = 0;
    this.#connect();
  }

  /** unlock stores a token, and polls at once. */
  unlock(token) {
    this.#keep(token);
    this.retry();
  }

  /** signOut forgets the token, and all that it has shown. So do the other tabs, which may have copies. */
  signOut() {
    this.#tabs.postMessage(null);
    this.#forget();
  }

  /** prefix is the beginning of the names to which the token is limited, or "". */
  get prefix() {
    const [, prefix, secret] = this.#token.split(":");
    return secret && prefix !== "*" ? new URLSearchParams("p=" + prefix.replace(/[+&]/g, encodeURIComponent)).get("p") : "";
  }

  /** isBusy reports that snapshots lack the selected lock, because the agent queries too many for other pages. */
  get isBusy() {
    return performance.now() < this.#busyUntil;
  }

  /** ageOf returns the ms that have passed since a time, by the agent's wall clock. */
  ageOf(time) {
    return performance.now() + this.#offset - Date.parse(time);
  }

  get hasToken() {
    return this.#token !== "";
  }

  /** get returns the decoded response to one request. If that fails, it returns the answer for the error's code, or null. */
  async get(path, answers = {}) {
    try {
      const response = await this.#fetch(path, AbortSignal.timeout(ANSWER));
      const body = await response.json();
      return response.ok ? body : (answers[body.code] ?? null);
    } catch {
      return null;
    }
  }

  /** problem describes why the data is not current, or returns null if it is. */
  problem(now) {
    const age = now - this.snapshotAt;
    switch (this.kind) {
      case "live":
        if (document.hidden) return null; // Polls are rare, and one that fails changes the kind.
        if (now - this.heard > LATE) return { state: "stale", age, why: "This agent does not answer" };
        if (this.snapshotAt && age > SNAPSHOT_LATE + this.#pause) return { state: "stale", age, why: "This agent answers, but does not see its members" };
        return null;
      case "disconnected":
        return { state: "disconnected", age, why: this.text || "This agent has stopped, or cannot be reached" };
      default:
        return null;
    }
  }

  /**
   * watch gives up on an agent that has been silent for too long. A poll can be slow because the agent
   * is waiting for members, so watch uses a health check to tell whether the agent itself responds.
   */
  watch(now) {
    if (this.kind !== "live" || document.hidden) return;
    if (now - this.heard > GIVE_UP) {
      this.#lose("This agent does not answer");
    } else if (now - this.heard > INTERVAL + 100 && !this.#probing) {
      this.#probing = true;
      this.get("healthz").then((answer) => {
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
    this.#isStored = false;
    try {
      if (token) sessionStorage.setItem(TOKEN, token);
      else sessionStorage.removeItem(TOKEN);
    } catch {
      // The token then lasts until the page is reloaded.
    }
  }

  #forget() {
    this.#keep("");
    this.#restart();
  }

  // restart loads the page anew, so that nothing of one token can remain for the next: no element, no variable,
  // and no response that is still on its way.
  #restart() {
    this.#leave();
    this.#endVisit();
    location.reload();
  }

  // endVisit makes the names in the browser's history invalid.
  #endVisit() {
    history.replaceState(null, "", location.pathname + location.search);
    this.visit++;
    try {
      sessionStorage.setItem(VISIT, this.visit);
    } catch {
      // Without session storage, no token has outlasted its page.
    }
  }

  // leave ends the polls, and hides what they have shown.
  #leave() {
    this.#stop();
    this.kind = "connecting";
    document.body.hidden = true;
  }

  #stop() {
    clearTimeout(this.#timer);
    this.#run?.abort();
    this.#run = null;
  }

  #connect() {
    this.#poll();
    if (this.kind !== "live" && this.kind !== "disconnected") this.#set("connecting");
  }

  #poll() {
    this.#stop();
    const run = new AbortController();
    this.#run = run;
    this.#read(run).catch(() => run === this.#run && this.#lose());
  }

  // lose schedules the next attempt with exponential backoff and jitter.
  #lose(text = "") {
    this.#stop();
    const wait = Math.min(LONGEST_WAIT, 250 * 2 ** this.#tries++) * (0.75 + Math.random() / 2);
    this.retryAt = performance.now() + wait;
    this.#timer = setTimeout(() => this.#connect(), wait);
    this.#set("disconnected", text);
  }

  #fetch(path, signal) {
    const token = this.#token.replace(/[^!-~]/g, "?"); // No API token has other characters, and fetch would throw.
    const headers = token ? { Authorization: "Bearer " + token } : {};
    return fetch(path, { headers, signal, cache: "no-store", credentials: "same-origin", redirect: "error" });
  }

  async #read(run) {
    const late = setTimeout(() => run === this.#run && this.#lose("This agent does not answer"), ANSWER);
    const query = new URLSearchParams(this.#query);
    if (this.isBusy) query.delete("lock");
    const response = await this.#fetch("v1/cluster?cached&" + query, run.signal).finally(() => clearTimeout(late));
    if (run !== this.#run) return;
    if (!response.ok) {
      const body = await response.json().catch(() => ({}));
      if (run !== this.#run) return;
      if (body.code === "overloaded" && query.has("lock")) this.#omitLock();
      else this.#refused(response.status, String(body.message ?? response.status));
      return;
    }
    const cluster = await response.json();
    if (run !== this.#run) return;
    this.#tries = 0;
    this.heard = performance.now();
    this.#setClock(response.headers.get("date"));
    this.#pause = Math.max(INTERVAL, cluster.locks.length * TIME_PER_LOCK);
    this.#timer = setTimeout(() => this.#poll(), document.hidden ? HIDDEN_INTERVAL : this.#pause);
    this.#hasShownData = true;
    this.#set("live");
    try {
      this.#on.snapshot({ ...cluster, match: query.get("match") ?? "" });
      this.snapshotAt = performance.now();
    } catch (error) {
      reportError(error); // This is a bug in the page, not a problem of the connection.
    }
  }

  // The header has whole seconds, so the highest offset is the most accurate one.
  #setClock(header) {
    const offset = Date.parse(header) - this.heard;
    if (offset > this.#offset || offset < this.#offset - CLOCK_JUMP) this.#offset = offset;
  }

  #omitLock() {
    this.#busyUntil = performance.now() + BUSY;
    this.#poll();
  }

  #refused(status, message) {
    if (status === 401 && this.#hasShownData) {
      this.#restart(); // The new page sends the token once more, and reports its rejection.
    } else if (status === 401) {
      const [had, isStored] = [this.hasToken, this.#isStored];
      this.#keep("");
      this.#set("locked", had ? "The agent rejects this API token." : "");
      if (isStored) {
        this.#endVisit();
        this.#query = {};
        this.#on.forget();
      }
    } else if (status === 400 || status === 403) {
      this.#set("invalid", message);
    } else {
      this.#lose("This agent reports: " + message);
    }
  }

  // A hidden page polls rarely, because each poll makes the members do work. Its data must not count
  // as current when it becomes visible.
  #visibility() {
    if (document.hidden || this.kind !== "live") return;
    if (performance.now() - this.heard > LATE) this.kind = "connecting";
    this.retry();
  }
}
