// The page: what is chosen, what came, and where it is shown. All that others have named goes
// in as text.

import { Drawing } from "./draw.js";
import { Feed } from "./feed.js";
import { ago, changeText, count, detailsText, doneJob, holderName, hostOf, placeOf, plain, some, spell, startsText, stateOf, stateText, whyNot } from "./words.js";

const MOST_LOCKS = 100; // rows
const FEW_LOCKS = 9; // below, nobody has to search
const FEW_EVENTS = 12; // until more are asked for
const MOST_EVENTS = 1000;
const TYPING = 300; // ms after the last key
const SPEAK_EACH = 3000; // ms
const EVENTS_EACH = 5000; // ms
const UNKNOWN = "unknown: no quorum";

const $ = (id) => document.getElementById(id);
const drawing = new Drawing($("tree"));
const feed = new Feed({ snapshot, state: showHealth });

let shown = null; // the snapshot on the page
let chosen = ""; // the lock that the address names
let refused = ""; // why the agent does not show it
let mostEvents = FEW_EVENTS;
let said = ""; // to screen readers, of the chosen lock
let saidAt = -SPEAK_EACH;
const clocks = new Map(); // element → { ms, at, write }: a time that goes on

// ---- small helpers

function setText(e, text) {
  if (e.textContent !== text) e.textContent = text;
}

function make(tag, className, text) {
  const e = document.createElement(tag);
  if (className) e.className = className;
  if (text !== undefined) e.textContent = text;
  return e;
}

// setClock shows a time that grows from what the agent said. Only the time since then is measured
// here, and by no clock that somebody could set.
function setClock(e, ms, write = spell) {
  clocks.set(e, { ms, at: performance.now(), write });
  setText(e, write(ms));
}

function setPlain(e, text) {
  clocks.delete(e);
  setText(e, text);
}

// sync makes the rows of a table those of the items. A row stays the same element, so that
// focus and selection stay, and only what differs is touched.
function sync(body, items, key, fresh, update) {
  const rows = new Map([...body.rows].map((row) => [row.dataset.key, row]));
  const wanted = new Set(items.map(key));
  for (const [k, row] of rows) if (!wanted.has(k)) row.remove();
  let at = body.rows[0] ?? null;
  for (const item of items) {
    let row = rows.get(key(item));
    if (!row) {
      row = fresh(item);
      row.dataset.key = key(item);
    }
    if (row === at) at = row.nextElementSibling;
    else body.insertBefore(row, at);
    update(row, item);
  }
}

// fillList has one entry for each item; fill writes it.
function fillList(list, items, fill) {
  while (list.children.length > items.length) list.lastElementChild.remove();
  items.forEach((item, i) => fill(list.children[i] ?? list.appendChild(make("li")), item));
}

function cells(tag, ...classes) {
  const row = make("tr");
  classes.forEach((c, i) => {
    const cell = make(i === 0 ? tag : "td", c);
    if (tag === "th" && i === 0) cell.scope = "row";
    row.append(cell);
  });
  return row;
}

// ---- what is chosen

function readAddress() {
  const text = location.hash;
  if (!text.startsWith("#lock=")) return "";
  try {
    return decodeURIComponent(text.slice("#lock=".length));
  } catch {
    return text.slice("#lock=".length);
  }
}

const addressOf = (name) => "#lock=" + encodeURIComponent(name);

function query() {
  const q = { limit: MOST_LOCKS };
  if (chosen && !refused) q.lock = chosen;
  const part = $("filter").value;
  if (part) q.match = part;
  return q;
}

function choose() {
  const name = readAddress();
  if (name === chosen && shown) return;
  chosen = name;
  refused = "";
  if (shown) {
    shown = { ...shown, lock: undefined };
    showLocks(shown);
    showLock(shown);
  }
  feed.open(query());
}

// ---- what came

function snapshot(s) {
  for (const lock of [s.lock, ...s.locks]) {
    for (const list of ["waiters", "missing", "needed", "path"]) if (lock) lock[list] ??= [];
  }
  s.omitted ??= 0;
  for (const place of s.tree) {
    const member = s.members.find((m) => m.name === place.name);
    place.state = member && stateOf(member);
    place.on_path = s.lock?.path.includes(place.name) ?? false;
  }
  s.done = s.locks.filter(doneJob);
  s.locks = s.locks.filter((lock) => !doneJob(lock));
  const news = shown?.summary !== s.summary || JSON.stringify(shown.locks.map(holderOf)) !== JSON.stringify(s.locks.map(holderOf));
  shown = s;
  $("board").hidden = false;
  setText($("node"), plain(s.node));
  setText($("events-title"), `Last hour on ${plain(s.node)}`);
  setText($("tree-title"), s.lock ? `Tree of ${plain(s.lock.name)}` : "Tree of members");
  drawing.show(s);
  showLocks(s);
  showLock(s);
  showMembers(s);
  showHealth();
  if (news) askEvents(); // else the list would be behind the rest until its next turn
}

const holderOf = (lock) => lock.holder?.lease_id;

function showLocks(s) {
  const fresh = (lock) => {
    const row = cells("td", "", "", "num", "");
    const link = make("a", "name", plain(lock.name));
    link.href = addressOf(lock.name);
    row.cells[0].append(link, " ", make("span", "bad"));
    row.cells[1].append(make("span", "name"), " ", make("span", "label"));
    return row;
  };
  const update = (row, lock) => {
    const [link, bad] = row.cells[0].children;
    if (lock.name === chosen) link.setAttribute("aria-current", "true");
    else link.removeAttribute("aria-current");
    setText(bad, lock.available ? "" : "cannot be acquired");
    const h = lock.holder;
    const [node, label] = row.cells[1].children;
    setText(node, h || lock.available ? holderName(h) : UNKNOWN);
    setText(label, h?.label ? plain(h.label) : "");
    if (h) setClock(row.cells[2], h.since_ms);
    else setPlain(row.cells[2], "");
    setText(row.cells[3], some(lock.waiters.map((w) => w.node), lock.waiting));
  };
  sync($("locks").tBodies[0], s.locks, (l) => l.name, fresh, update);
  $("locks").hidden = s.locks.length === 0;
  $("search").hidden = s.locks.length + s.done.length + s.omitted < FEW_LOCKS && !$("filter").value;
  setText($("locks-note"), locksNote(s));
  const fill = (item, lock) => {
    if (!item.firstChild) item.append(make("a", "name"), " ", make("span"), " ", make("span", "ago"));
    const [job, by, when] = item.children;
    job.href = addressOf(lock.name);
    setText(job, plain(doneJob(lock)));
    setText(by, `done by ${plain(lock.holder.node)}`);
    setClock(when, lock.holder.since_ms, ago);
  };
  fillList($("done"), s.done, fill);
}

function locksNote(s) {
  const notes = [];
  const part = $("filter").value;
  if (s.no_quorum) {
    notes.push(`The holders of ${s.locks.length ? "other " : ""}locks are ${UNKNOWN}`);
  } else if (s.locks.length === 0) {
    notes.push(part ? `No lock in use has “${plain(part)}” in its name` : "Nobody holds a lock");
  }
  const more = s.omitted;
  if (more > 0) notes.push(`${s.truncated ? "At least " : ""}${count(more, "more lock is", "more locks are")} not shown; give a part of the name`);
  else if (s.truncated) notes.push("There are more locks than are shown; give a name");
  if (s.locks.some((l) => l.holder && !l.holder.holds)) {
    notes.push("A holder in brackets may not have the lock: the members only say that it is first in line");
  }
  return notes.join(". ");
}

function showLock(s) {
  const name = plain(chosen);
  $("lock-part").hidden = !chosen;
  setText($("lock-title"), name);
  const lock = s.lock;
  $("lock").hidden = !lock;
  const why = refused || (lock ? whyNot(lock) && `${name} ${whyNot(lock)}` : "");
  $("lock-why").hidden = !why;
  setText($("lock-why"), plain(why));
  setText($("lock-note"), lock || refused ? "" : "Asking the members …");
  if (!lock) return;
  showHolder(lock);
  showWaiters(lock);
}

// terms makes a list of what is known; the same elements serve as long as the terms are the same.
function terms(list, items) {
  const key = items.map(([term]) => term).join("\n");
  if (list.dataset.key !== key) {
    list.dataset.key = key;
    list.replaceChildren(...items.flatMap(([term]) => [make("dt", "", term), make("dd")]));
  }
  items.forEach(([, value, isTime], i) => {
    const e = list.children[2 * i + 1];
    e.classList.toggle("first", i === 0);
    if (isTime) setClock(e, value);
    else setPlain(e, value);
  });
}

function showHolder(lock) {
  const h = lock.holder;
  if (!h) {
    terms($("holder"), [["Held by", lock.available ? "nobody" : UNKNOWN]]);
    return;
  }
  terms($("holder"), [
    ["Held by", holderName(h) + (h.holds ? "" : " is first in line, and may not have the lock")],
    ["For", h.since_ms, true],
    ["Label", h.label ? plain(h.label) : "-"],
    ["Pid", h.pid ? String(h.pid) : "-"],
    ["Token", h.token ? String(h.token) : "-"],
    ["Lease", plain(h.lease_id) || "-"],
  ]);
}

function showWaiters(lock) {
  const update = (row, w) => {
    const [node, label, since] = row.cells;
    setText(node, plain(w.node));
    setText(label, w.label ? plain(w.label) : "-");
    setClock(since, w.since_ms);
  };
  sync($("waiters").tBodies[0], lock.waiters, (w) => String(w.position), () => cells("td", "name", "", "num"), update);
  $("waiters").hidden = lock.waiters.length === 0;
  const more = lock.waiting - lock.waiters.length;
  setText($("waiters-note"), lock.waiting === 0 && lock.available ? "Nobody waits for it" : more > 0 ? `and ${more} more` : "");
}

function showMembers(s) {
  const places = new Map((s.tree ?? []).map((p) => [p.name, p]));
  const host = hostOf([...places.keys()]);
  const update = (row, m) => {
    const [name, state, place, trip, details] = row.cells;
    setText(name.firstChild, plain(m.name));
    setText(name.lastChild, m.self ? "this agent" : "");
    const text = stateText(m);
    state.className = { up: "good", down: "bad" }[m.down_since ? "down" : text] ?? "meh";
    setText(state, text);
    setText(place, placeOf(places.get(m.name), host));
    setText(trip, m.rtt_ms > 0 ? m.rtt_ms.toFixed(1) + " ms" : "");
    setText(details, detailsText(m));
  };
  const fresh = () => {
    const row = cells("th", "", "", "", "num", "label");
    row.cells[0].append(make("span", "name"), " ", make("span", "label"));
    return row;
  };
  sync($("members").tBodies[0], s.members, (m) => m.name, fresh, update);
  setText($("starts"), startsText(s.members));
}

// speak tells screen readers who has the chosen lock, but not of each hand-over of a busy one.
function speak(now) {
  const lock = shown?.lock;
  const text = lock ? `${plain(lock.name)}: ${lock.holder || lock.available ? "held by " + holderName(lock.holder) : "the holder is " + UNKNOWN}` : "";
  if (text === said || now - saidAt < SPEAK_EACH) return;
  said = text;
  saidAt = now;
  setText($("spoken"), text);
}

// ---- what the agent saw

let asked = 0; // how often

async function askEvents() {
  if (feed.kind !== "live") return;
  const mine = ++asked;
  const answer = await feed.ask("v1/events?limit=" + mostEvents);
  if (!answer || mine !== asked) return; // a later question has the newer answer
  fillList($("events"), answer.entries, (item, e) => {
    if (!item.firstChild) item.append(make("span", "ago"), " ", make("span"));
    item.className = e.warning ? "warning" : "";
    setClock(item.firstChild, e.age_ms, ago);
    setText(item.lastChild, plain(e.text));
  });
  setText($("events-note"), answer.entries.length === 0 ? "Nothing happened" : "");
  $("more").hidden = !answer.omitted;
  setText($("more"), `Show all ${answer.entries.length + (answer.omitted ?? 0)}`);
}

// ---- whether it is news

// showHealth writes the first line: how the cluster is, or why nobody knows.
function showHealth() {
  const now = performance.now();
  if (feed.kind === "wrong" && chosen && !refused) {
    refused = feed.text; // the rest of the page goes on without this lock
    if (shown) showLock(shown);
    queueMicrotask(() => feed.open(query()));
    return;
  }
  const trouble = feed.trouble(now);
  const live = feed.kind === "live" && shown;
  document.body.dataset.feed = trouble?.state ?? feed.kind;
  $("health").dataset.health = trouble || !live ? "" : shown.health;
  const text = trouble?.why ?? { locked: "This agent wants its token", wrong: feed.text }[feed.kind] ?? (live ? shown.summary : "Asking the agent …");
  setText($("health-text"), plain(text));
  const change = live && !trouble ? changeText(shown.lists) : "";
  setText($("change"), change);
  $("change").hidden = !change;
  $("health-more").hidden = !trouble;
  $("retry").hidden = trouble?.state !== "gone";
  if (trouble) setText($("health-more"), sinceWhen(trouble, now));
  document.title = (trouble ? "(no news) " : "") + "dmutex" + (shown ? " " + plain(shown.node) : "");
  showDoor();
}

// sinceWhen says how old the rest of the page is, and when there may be news.
function sinceWhen(trouble, now) {
  const parts = [];
  if (shown) parts.push(`What you see is ${seconds(trouble.silent)} old`);
  const wait = feed.retryAt - now;
  if (trouble.state === "gone") parts.push(wait > 500 ? `Next try in ${seconds(wait)}` : "Trying again");
  return parts.join(". ");
}

const seconds = (ms) => Math.round(ms / 1000) + " s";

function showDoor() {
  const locked = feed.kind === "locked";
  if ($("door").hidden === !locked) return;
  $("door").hidden = !locked;
  if (!locked) return;
  if (feed.text) setText($("door-text"), feed.text + " It is in the file of --api-token-file.");
  $("token").value = "";
  $("token").focus();
}

// ---- time goes on

function tick() {
  const now = performance.now();
  feed.watch(now);
  showHealth();
  speak(now);
}

// Times stand still while nothing is heard: nobody knows whether they go on.
function tickClocks() {
  const now = performance.now();
  if (feed.trouble(now)) return;
  for (const [e, c] of clocks) {
    if (e.isConnected) setText(e, c.write(c.ms + now - c.at));
    else clocks.delete(e);
  }
}

// ---- hands

let typing = 0;
$("filter").addEventListener("input", () => {
  clearTimeout(typing);
  typing = setTimeout(() => feed.open(query()), TYPING);
});
$("search").addEventListener("submit", (event) => {
  event.preventDefault();
  if ($("filter").value) location.hash = addressOf($("filter").value);
});
$("door").addEventListener("submit", (event) => {
  event.preventDefault();
  feed.unlock($("token").value.trim());
  $("token").value = "";
});
$("retry").addEventListener("click", () => feed.retry());
$("more").addEventListener("click", () => {
  mostEvents = MOST_EVENTS;
  askEvents();
});

// The arrows go from lock to lock, Home and End to the ends; Enter chooses, as for any link.
$("locks").addEventListener("keydown", (event) => {
  const links = [...$("locks").querySelectorAll("a")];
  const at = links.indexOf(document.activeElement);
  const to = { ArrowDown: at + 1, ArrowUp: at - 1, Home: 0, End: links.length - 1 }[event.key];
  if (at < 0 || to === undefined || !links[to]) return;
  event.preventDefault();
  links[to].focus();
});
$("skip").addEventListener("click", (event) => {
  event.preventDefault(); // the address names the chosen lock
  $("locks-title").focus();
});
window.addEventListener("hashchange", choose);
new ResizeObserver(() => shown && drawing.show(shown)).observe($("tree"));

setInterval(tick, 250);
setInterval(tickClocks, 1000);
setInterval(askEvents, EVENTS_EACH);
choose();
