// Renders the snapshots of the feed, and handles user input.

import { Clocks } from "./clocks.js";
import { Details } from "./details.js";
import { cells, make, setName, setText, sync } from "./dom.js";
import { Drawing } from "./draw.js";
import { Feed } from "./feed.js";
import { Focus } from "./focus.js";
import { ago, callerText, configurationText, count, detailsText, healthText, holderName, hostOf, jobText, placeOf, printable, quorumText, some, duration, startsText, stateOf, stateText, UNKNOWN, whyNot } from "./format.js";
import { Jobs } from "./jobs.js";
import { arrange } from "./lanes.js";
import { showLeases, showRuns } from "./record.js";
import { Requests } from "./requests.js";
import { addressOf, bestMatch, readAddress } from "./search.js";
import { Timeline } from "./timeline.js";

const MAX_LOCKS = 100; // the number of rows in the table of locks
const MAX_FETCHED = 2000; // the number of locks whose holders the timeline knows
const FEW_HOLDERS = 5; // the number of readers or slots of one lock in the table of locks
const FEW_LOCKS = 9; // With fewer locks and jobs, the search field is hidden.
const FEW_EVENTS = 6; // the number of events that are shown at first
const MAX_EVENTS = 1000;
const DEBOUNCE = 300; // ms between the last keystroke and the search
const ANNOUNCE_INTERVAL = 3000; // ms
const EVENTS_INTERVAL = 5000; // ms
const HISTORY_LATE = 12000; // ms after which the timeline no longer relies on the history
const JOBS_INTERVAL = 10000; // ms

const $ = (id) => document.getElementById(id);
const drawing = new Drawing($("tree"));
const timeline = new Timeline($("timeline"));
const feed = new Feed({ snapshot, state: showHealth, forget: () => (selected = "") });
const clocks = new Clocks();
const jobs = new Jobs($("jobs-part"), feed, clocks);
const details = new Details($("lock"), clocks);
const focus = new Focus($("lock-part"), $("lock-title"), $("locks-title"));

let shown = null; // the snapshot on the page
let shownAt = 0; // when that snapshot came
let plan = null; // what the timeline shows
let selected = ""; // the lock that the URL selects
let refused = ""; // the error with which the agent rejected the selected name
let selectedJob = null; // its record as a job; null before the response, and undefined after a failure
let mustReveal = false; // whether the details have yet to scroll into view
let eventLimit = FEW_EVENTS;
let announced = ""; // the last announcement for screen readers
let announcedAt = -ANNOUNCE_INTERVAL;

// ---- Selection

const searched = () => $("filter").value.trim();

function query() {
  const q = { limit: MAX_FETCHED };
  if (selected && !refused) q.lock = selected;
  if (searched()) q.match = searched();
  return q;
}

// openMatch selects the best match among the locks in use, the jobs and the timeline. Without a match, the text
// is the name of a free lock.
async function openMatch() {
  const match = searched();
  const [cluster, list] = await Promise.all([feed.get("v1/cluster?cached&" + new URLSearchParams({ limit: MAX_FETCHED, match })), jobs.list(match)]);
  const known = [...(cluster?.locks ?? shown.locks), ...(list?.jobs ?? []), ...(past?.spans?.filter((span) => span.kind === "lease") ?? [])];
  if (match !== searched()) return;
  open(addressOf(bestMatch(known.map(({ name }) => name), match) ?? match));
}

// open selects the lock of an address. If it is selected already, the browser reports no change.
function open(address) {
  if (address === addressOf(selected)) {
    mustReveal = true;
    focus.enter();
  }
  location.hash = address;
}

// close ends the selection. An empty fragment would scroll to the top.
function close() {
  history.pushState(null, "", location.pathname + location.search);
  choose();
}

function choose() {
  const name = readAddress(feed.visit);
  if (name === selected && shown) return;
  if (!name) focus.leave();
  selected = name;
  refused = "";
  selectedJob = null;
  mustReveal = name !== "";
  if (shown) {
    shown = { ...shown, lock: undefined };
    showLocks(shown);
    showTimeline();
    showLock(shown);
    fetchSelectedJob();
    if (name) focus.enter();
  }
  feed.open(query());
}

// ---- Snapshots

function snapshot(s) {
  for (const lock of [s.lock, ...s.locks]) {
    for (const list of ["holders", "waiters", "missing", "needed", "quorum", "bypassed"]) if (lock) lock[list] ??= [];
  }
  s.omitted ??= 0;
  s.lock ??= s.locks.find((lock) => lock.name === selected); // The feed omits the selection while the agent is busy.
  for (const place of s.tree) {
    const member = s.members.find((m) => m.name === place.name);
    place.state = member && stateOf(member);
    place.in_quorum = s.lock?.quorum.includes(place.name) ?? false;
    place.bypassed = s.lock?.bypassed.includes(place.name) ?? false;
  }
  const changed = shown?.summary !== s.summary || leasesOf(locksOf(shown)) !== leasesOf(locksOf(s));
  const hasNewHolder = shown?.lock && s.lock && leasesOf([shown.lock]) !== leasesOf([s.lock]);
  const isBack = !shown || performance.now() - shownAt > EVENTS_INTERVAL; // The page was hidden or disconnected.
  const isFirst = !shown;
  shown = s;
  shownAt = performance.now();
  $("board").hidden = false;
  setText($("node"), printable(s.node));
  setText($("events-title"), `Events on ${printable(s.node)}`);
  setText($("tree-title"), s.lock ? `Tree of ${printable(s.lock.name)}` : "Tree of members");
  setText($("tree-note"), quorumText(s.lock));
  setText($("lease"), s.lock?.holders.length === 1 ? "Lease ID: " + printable(s.lock.holders[0].lease_id) : "");
  drawing.show(s);
  showLocks(s);
  showMembers(s);
  showHealth();
  showTimeline();
  showLock(s);
  if (isFirst && selected) focus.enter();
  if (changed || isBack) fetchEvents(); // Otherwise the history would lag until its next poll.
  if (isBack || document.hidden) fetchJobs();
  else if (hasNewHolder && selectedJob?.name) fetchSelectedJob();
}

// locksOf returns all locks of a snapshot. The list lacks the selected one if the search excludes it.
const locksOf = (s) => (s.lock ? [...s.locks, s.lock] : s.locks);
const leasesOf = (locks) => locks.flatMap((lock) => lock.holders.map((h) => h.lease_id)).join();

// rowsOf returns the rows of a lock in the table of locks. Its first readers or slots have one each.
function rowsOf(lock) {
  const length = Math.min(Math.max(lock.holders.length, 1), FEW_HOLDERS);
  return Array.from({ length }, (_, i) => ({ lock, i, key: i ? `${lock.name}\n${i}` : lock.name }));
}

function showLocks(s) {
  const fresh = ({ lock, i }) => {
    const row = cells("td", "", "", "num", "");
    row.cells[1].append(make("span", "name"), " ", make("span", "label"));
    if (i > 0) return row;
    const link = make("a", "name");
    setName(link, printable(lock.name));
    link.href = addressOf(lock.name);
    row.cells[0].append(link, " ", make("span", "bad"));
    return row;
  };
  const update = (row, { lock, i }) => {
    const h = lock.holders[i];
    const more = i === FEW_HOLDERS - 1 ? lock.holders.length - FEW_HOLDERS : 0;
    const [node, label] = row.cells[1].children;
    setName(node, h || lock.available ? holderName(h) : UNKNOWN);
    setText(label, (h ? callerText(h) : "") + (more > 0 ? `; and ${count(more, "more holder", "more holders")}` : ""));
    if (h) clocks.set(row.cells[2], h.since_ms);
    else clocks.setPlain(row.cells[2], "");
    if (i > 0) return;
    const [link, bad] = row.cells[0].children;
    if (lock.name === selected) link.setAttribute("aria-current", "true");
    else link.removeAttribute("aria-current");
    setText(bad, lock.available ? "" : "cannot be acquired");
    setName(row.cells[3], some(lock.waiters.map((w) => w.host), lock.waiting));
  };
  const listed = new Set(s.locks.toSorted((x, y) => (y.waiting > 0) - (x.waiting > 0)).slice(0, MAX_LOCKS));
  sync($("locks").tBodies[0], s.locks.filter((lock) => listed.has(lock)).flatMap(rowsOf), (r) => r.key, fresh, update);
  $("locks").hidden = s.locks.length === 0;
  const isCrowded = s.locks.length + jobs.total >= FEW_LOCKS || plan?.omittedLocks > 0;
  if (isCrowded) $("search").hidden = false; // It stays, because it may have the focus.
  setText($("locks-note"), locksNote(s));
}

function locksNote(s) {
  const notes = [];
  const part = s.match;
  if (s.no_quorum) {
    notes.push(`The holders of ${s.locks.length ? "other " : ""}locks are ${UNKNOWN}`);
  } else if (s.locks.length === 0) {
    notes.push(part ? `No lock in use has “${printable(part)}” in its name` : "Nobody holds a lock");
    if (part && part === jobs.match && jobs.total > 0) notes.push(`${count(jobs.total, "job matches", "jobs match")}; press Enter to open the best match`);
  }
  const more = s.omitted + Math.max(0, s.locks.length - MAX_LOCKS);
  if (more > 0) notes.push(`${s.truncated ? "At least " : ""}${count(more, "more lock is", "more locks are")} not shown; search for part of a name`);
  else if (s.truncated) notes.push("There are more locks than are shown; search for a name");
  if (s.locks.some((l) => l.holders.some((h) => !h.holds))) {
    notes.push("A holder in parentheses is first in line, but may not hold the lock yet");
  }
  return notes.join(". ");
}

function showLock(s) {
  const name = printable(selected);
  $("lock-part").hidden = !selected;
  setText($("lock-title"), name);
  const lock = s.lock;
  $("lock").hidden = !lock;
  const why = refused || (lock ? whyNot(lock) && `${name} ${whyNot(lock)}` : "");
  $("lock-why").hidden = !why;
  setText($("lock-why"), printable(why));
  setText($("lock-note"), lockNote(lock));
  if (lock) details.show(lock, selectedJob);
  if (!mustReveal) return;
  $("lock-part").scrollIntoView({ block: "nearest" });
  mustReveal = !lock && !refused && !feed.isBusy; // The section is about to grow.
}

// lockNote says what the page cannot show about the selected lock.
function lockNote(lock) {
  if (refused) return "";
  if (!lock) return feed.isBusy ? "This lock is not in the list, and other pages keep the agent too busy to query it" : "Querying the members …";
  if (selectedJob === undefined) return "The jobs could not be read, so any runs under this name are unknown";
  if (selectedJob?.name) return jobText(selectedJob);
  const isIdle = lock.available && !lock.holders.length && !lock.waiting;
  if (!isIdle || !selectedJob || !$("leases").hidden) return "";
  return "This page has no record of an earlier lease: " + (whyNoRecord() ||
    "the members record leases of 2 seconds or more for an hour, and only some if many begin or end together");
}

function showMembers(s) {
  const places = new Map((s.tree ?? []).map((p) => [p.name, p]));
  const host = hostOf([...places.keys()]);
  const update = (row, m) => {
    const [name, state, place, trip, remarks] = row.cells;
    setText(name.firstChild, printable(m.name));
    setText(name.lastChild, m.self ? "this agent" : "");
    const text = stateText(m);
    state.className = { up: "good", down: "bad" }[text] ?? "meh";
    setText(state, text === "down" ? downText(m) : text);
    setText(place, placeOf(places.get(m.name), host));
    setText(trip, m.rtt_ms > 0 ? m.rtt_ms.toFixed(1) + " ms" : "");
    setText(remarks, detailsText(m, (time) => feed.ageOf(time)));
  };
  const fresh = () => {
    const row = cells("th", "", "", "", "num", "label");
    row.cells[0].append(make("span", "name"), " ", make("span", "label"));
    return row;
  };
  sync($("members").tBodies[0], s.members, (m) => m.name, fresh, update);
  setText($("configuration"), configurationText(s));
  setText($("starts"), startsText(s.members));
}

// downText prefers the outage in the timeline, so that the page shows one duration for it.
function downText(m) {
  const outage = past?.spans?.find((span) => span.kind === "outage" && span.ongoing && span.name === m.name);
  if (outage) return "down for " + duration(outage.began_ms + performance.now() - past.at);
  return m.down_since ? "down for " + duration(feed.ageOf(m.down_since)) : "down";
}

// speak announces the holder of the selected lock to screen readers. It skips rapid handoffs.
function speak(now) {
  const lock = shown?.lock;
  const number = lock?.holders.length;
  const holders = number > 1 ? `${number} callers` : holderName(lock?.holders[0]);
  const text = lock ? `${printable(lock.name)}: ${number || lock.available ? "held by " + holders : "the holder is " + UNKNOWN}` : "";
  if (text === announced || now - announcedAt < ANNOUNCE_INTERVAL) return;
  announced = text;
  announcedAt = now;
  setText($("spoken"), text);
}

// ---- History

const eventRequests = new Requests();
let failed = false; // whether a request has failed
let past = null; // the latest response, and in "at" the time of its arrival

function fetchEvents() {
  if (feed.kind === "live" && !document.hidden) eventRequests.follow(feed.get("v1/events?limit=" + eventLimit), showEvents);
}

function showEvents(answer) {
  failed ||= !answer;
  if (!answer) return setText($("events-note"), feed.prefix ? "An API token with a prefix cannot read the events" : "The latest events could not be read");
  past = { ...answer, at: performance.now() };
  sync($("events"), answer.entries, (e) => e.time + e.summary, newEvent, showEvent);
  setText($("events-note"), answer.entries.length === 0 ? "Nothing happened in the last hour" : "");
  $("more").hidden = !answer.omitted;
  setText($("more"), `Show all ${answer.entries.length + (answer.omitted ?? 0)}`);
  showTimeline();
}

// newEvent returns a line that unfolds to the full text of an event.
function newEvent() {
  const item = make("li");
  const fold = item.appendChild(make("details"));
  fold.append(make("summary"), make("p"));
  fold.firstChild.append(make("span", "what"), " ", make("span", "label"), " ", make("span", "ago"));
  return item;
}

function showEvent(item, e) {
  const [what, times, age] = item.querySelector("summary").children;
  item.className = e.warning ? "warning" : "";
  setText(what, printable(e.summary));
  setText(times, e.count > 1 ? "×" + e.count : "");
  clocks.set(age, e.age_ms, ago);
  setText(item.querySelector("p"), printable(e.text));
}

function showTimeline() {
  if (!shown || document.hidden) return;
  const now = performance.now();
  const current = feed.kind === "live" && !feed.problem(now);
  plan = arrange({
    history: past && { ...past, age: now - past.at, current: current && now - past.at < HISTORY_LATE },
    cluster: { locks: locksOf(shown), age: now - shownAt, current },
    runs: jobs.finishedRuns(),
    selected,
    filter: searched(),
  });
  timeline.show(plan, hostOf(shown.members.map((m) => m.name)), whyNoRecord());
  showLeases($("leases"), plan.locks.find((lane) => lane.name === selected)?.leases ?? [], !whyNoRecord());
  showRuns($("runs"), selectedJob?.runs ?? [], (time) => feed.ageOf(time));
}

function whyNoRecord() {
  if (shown.membership?.role === "client") return "a client keeps no record of other holders; open the page of a member";
  if (feed.prefix) return "this API token has a prefix";
  return past || !failed ? "" : "the agent has not sent its events";
}

// ---- Jobs

// fetchJobs refreshes all that the page shows of jobs. A hidden page calls it with each of its rare snapshots,
// because its title depends on them.
async function fetchJobs() {
  if (feed.kind !== "live" || !shown) return;
  fetchSelectedJob();
  if (shown.no_quorum) return jobs.markUnreadable();
  await jobs.refresh(searched());
  showHealth();
  showTimeline();
  await jobs.complete(plan?.locks.map((lane) => lane.name) ?? []);
}

const jobRequests = new Requests();

function fetchSelectedJob() {
  const name = selected;
  if (!name || refused) return;
  jobRequests.follow(shown.no_quorum ? undefined : jobs.read(name), (job) => {
    if (name !== selected) return;
    selectedJob = job;
    showTimeline();
    showLock(shown);
  });
}

// ---- Connection state

// withJobs adds the jobs that need attention to the health and the summary of the cluster. The cluster
// does not count as healthy before its jobs are known. Without a quorum, the summary has the cause already.
function withJobs(cluster) {
  const attention = [jobs.attention, jobs.isUnreadable && !cluster.no_quorum && "the jobs could not be read"].filter(Boolean);
  const instead = (health) => (cluster.health === "passing" ? health : cluster.health);
  if (attention.length === 0) return jobs.isKnown ? cluster : { ...cluster, health: instead("") };
  const advice = [...(cluster.advice ?? []), 'To do: see "dmutex jobs"'];
  return { ...cluster, health: instead("warning"), summary: [cluster.summary, ...attention].join("; "), advice };
}

// showHealth writes the headline, which is the health of the cluster or the reason why it is unknown.
function showHealth() {
  const now = performance.now();
  if (feed.kind === "invalid" && selected && !refused) {
    refused = feed.text; // The rest of the page keeps working without this lock.
    if (shown) showLock(shown);
    queueMicrotask(() => feed.open(query()));
    return;
  }
  const problem = feed.problem(now);
  const live = feed.kind === "live" && shown && withJobs(shown);
  document.body.dataset.feed = problem?.state ?? feed.kind;
  $("health").dataset.health = problem || !live ? "" : live.health;
  const text = problem?.why ?? { locked: "This agent requires an API token", invalid: feed.text }[feed.kind] ?? (live ? live.summary : "Connecting to the agent …");
  setText($("health-text"), printable(text));
  const advice = problem ? adviceWithoutAgent(problem) : live?.advice;
  const notices = (advice ?? []).map(printable).join("\n");
  setText($("notices"), notices);
  $("notices").hidden = !notices;
  $("health-more").hidden = !problem;
  if (problem?.state !== "disconnected" && document.activeElement === $("retry")) $("health-text").focus();
  $("retry").hidden = problem?.state !== "disconnected";
  if (problem) setText($("health-more"), staleness(problem, now));
  const health = problem ? "? No answer" : live?.health && healthText(live);
  document.title = [health, shown && printable(shown.node), "dmutex"].filter(Boolean).join(" · ");
  showLogin();
}

function adviceWithoutAgent({ state }) {
  if (state !== "disconnected" || !shown) return [];
  const others = shown.members.filter((m) => !m.self && m.state === "up").map((m) => m.name);
  const elsewhere = others.length ? [`Other members may still serve locks: open the page of ${others.slice(0, 3).join(" or ")}`] : [];
  return [`To do: check your connection to ${shown.node}, and run "dmutex status" there`, ...elsewhere];
}

// staleness says how old the data is, and when the next attempt to connect is due.
function staleness(problem, now) {
  const parts = [];
  if (shown) parts.push(`This data is ${duration(problem.age)} old`);
  const wait = feed.retryAt - now;
  if (problem.state === "disconnected") parts.push(wait > 1000 ? `Retrying in ${duration(wait)}` : "Retrying");
  return parts.join(". ");
}

function showLogin() {
  const locked = feed.kind === "locked";
  $("sign-out").hidden = !feed.hasToken;
  setText($("scope"), feed.prefix && feed.kind === "live" ? `Only names that begin with “${printable(feed.prefix)}”` : "");
  if ($("login").hidden === !locked) return;
  $("login").hidden = !locked;
  if (!locked) return;
  if (feed.text) setText($("login-text"), feed.text + " Enter a whole line of --api-token-file, without quotes.");
  $("token").value = "";
  $("token").focus();
}

// ---- Timers

function tick() {
  const now = performance.now();
  feed.watch(now);
  showHealth();
  speak(now);
}

// Durations stop counting while the data is stale, because the leases may have ended.
function tickClocks() {
  showTimeline();
  if (!feed.problem(performance.now())) clocks.tick();
}

// ---- User input

let typing = 0;
$("filter").addEventListener("input", () => {
  clearTimeout(typing);
  typing = setTimeout(() => {
    feed.open(query());
    fetchJobs();
  }, DEBOUNCE);
});
$("search").addEventListener("submit", (event) => {
  event.preventDefault();
  if (searched()) openMatch();
});
$("login").addEventListener("submit", (event) => {
  event.preventDefault();
  feed.unlock($("token").value.trim());
  $("token").value = "";
});
$("sign-out").addEventListener("click", () => feed.signOut());
$("retry").addEventListener("click", () => feed.retry());
$("more").addEventListener("click", () => {
  eventLimit = MAX_EVENTS;
  $("events").querySelector("li:last-child summary")?.focus(); // The button is about to disappear.
  fetchEvents();
});

// The arrow keys, Home and End move the focus between locks. Enter follows the link as usual.
$("locks").addEventListener("keydown", (event) => {
  const links = [...$("locks").querySelectorAll("a")];
  const at = links.indexOf(document.activeElement);
  const to = { ArrowDown: at + 1, ArrowUp: at - 1, Home: 0, End: links.length - 1 }[event.key];
  if (at < 0 || to === undefined || !links[to]) return;
  event.preventDefault();
  links[to].focus();
});
$("skip").addEventListener("click", (event) => {
  event.preventDefault(); // The fragment of the URL already holds the selected lock.
  $("locks-title").focus();
});
$("board").addEventListener("click", (event) => {
  if (event.target.closest("a")?.hash === addressOf(selected)) open(addressOf(selected));
});
document.addEventListener("keydown", (event) => {
  if (event.key === "Escape" && selected && !event.target.closest("input")) close();
});
$("unchoose").addEventListener("click", (event) => {
  event.preventDefault();
  close();
});
window.addEventListener("hashchange", choose);
new ResizeObserver(() => shown && drawing.show(shown)).observe($("tree"));
new ResizeObserver(showTimeline).observe($("axis"));

setInterval(tick, 250);
setInterval(tickClocks, 1000);
setInterval(fetchEvents, EVENTS_INTERVAL);
setInterval(() => document.hidden || fetchJobs(), JOBS_INTERVAL);
setInterval(() => jobs.wantsMore && !document.hidden && fetchJobs(), JOBS_INTERVAL / 8); // Each request reads another part.
choose();
