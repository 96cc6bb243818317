// Draws the lanes that lanes.js has arranged. It reuses its elements, so that tooltips stay open.

import { fill, make, setText, sync } from "./dom.js";
import { abbreviate, ago, count, duration, printable } from "./format.js";
import { condense, pinsOf } from "./lanes.js";
import { addressOf } from "./search.js";

const COLORS = 8; // the number of holders' colors in the style sheet
const CHARACTER = 7.3; // px per character of a label
const SHORT_NAME = 18; // the number of characters that fit the narrow column of names
const LONG_NAME = 72; // the number of characters above which the name of a lane is abbreviated
const MARK = 18; // px that a mark takes
const SHORT = 32; // px below which a bar has no room for a label
const PADDING = 6; // px between a label and the edge of its bar
const DESCRIBED = 8; // the number of bars and of marks that the description of a lane lists
const TICK = 100; // px between two labels of the axis, at least
const STEPS = [0.25, 0.5, 1, 2, 5, 10, 15, 30].map((minutes) => minutes * 60_000); // ms between those labels

/** Timeline renders the lanes into a section of the page. */
export class Timeline {
  #part;
  #colors = new Map(); // host → color, for the hosts that are shown
  #window = 0; // ms that a lane covers
  #width = 0; // px of a lane
  #short = printable;

  constructor(part) {
    this.#part = (selector) => part.querySelector(selector);
  }

  /**
   * show draws the result of arrange. It calls short to abbreviate the name of a host. If the plan
   * lacks the agent's record, whyNoRecord says why.
   */
  show(plan, short, whyNoRecord) {
    this.#window = plan.window;
    this.#width = this.#part("#axis").clientWidth;
    this.#short = short;
    const minutes = plan.window / 60_000;
    setText(this.#part("h2"), { 1: "Last minute", 60: "Last hour" }[minutes] ?? `Last ${minutes} minutes`);
    const lanes = [
      ...plan.locks.map((lane) => ({ ...lane, key: "lock " + lane.name })),
      ...plan.outages.map((lane) => ({ ...lane, key: "member " + lane.name, isMember: true })),
    ].map((lane) => condense(lane, (SHORT / this.#width) * plan.window));
    this.#assignColors(new Set(lanes.flatMap((lane) => lane.bars.map((bar) => bar.host)).filter(Boolean)));
    if (lanes.length === 0) lanes.push({ key: "none", name: "", rows: 1, bars: [], marks: [], gaps: [] });
    sync(this.#part("#lanes"), lanes, (lane) => lane.key, newLane, (e, lane) => this.#drawLane(e, lane, plan.unknown));
    this.#drawAxis();
    fill(this.#part("#hosts"), "li", [...this.#colors.keys()].sort(), (e, host) => {
      e.dataset.color = this.#colors.get(host);
      setText(e, short(host));
    });
    setText(this.#part("#timeline-note"), noteOf(plan, whyNoRecord));
  }

  // assignColors gives each new host the color that is used least. A host keeps its color while it is shown.
  #assignColors(hosts) {
    for (const host of this.#colors.keys()) if (!hosts.has(host)) this.#colors.delete(host);
    for (const host of [...hosts].sort().filter((h) => !this.#colors.has(h))) {
      const uses = Array(COLORS).fill(0);
      for (const color of this.#colors.values()) uses[color]++;
      this.#colors.set(host, uses.indexOf(Math.min(...uses)));
    }
  }

  // x returns the distance of a time from the left edge, in px.
  #x(time) {
    return Math.max(0, 1 + time / this.#window) * this.#width;
  }

  #place(e, from, to = from) {
    const percent = (time) => 100 * Math.max(0, 1 + time / this.#window);
    e.style.left = percent(from) + "%";
    if (to !== from) e.style.width = percent(to) - percent(from) + "%";
  }

  #drawAxis() {
    const most = Math.max(2, Math.min(6, this.#width / TICK));
    const step = STEPS.find((ms) => this.#window / ms <= most);
    const ticks = Array.from({ length: Math.floor(this.#window / step) + 1 }, (_, i) => -i * step);
    this.#part("#lanes").style.setProperty("--step", (100 * step) / this.#window + "%");
    fill(this.#part("#axis"), "span", ticks, (e, time) => {
      this.#place(e, time);
      e.className = time === 0 ? "last" : this.#x(time) < TICK / 3 ? "first" : "";
      setText(e, ago(-time));
    });
  }

  #drawLane(e, lane, unknown) {
    const [name, track] = e.children;
    const [gaps, bars, marks] = track.children;
    e.className = lane.isMember ? "lane member" : "lane";
    name.title = printable(lane.name);
    setText(name.firstChild, lane.isMember ? this.#short(lane.name) : abbreviate(printable(lane.name), LONG_NAME));
    name.classList.toggle("long", name.firstChild.textContent.length > SHORT_NAME);
    setText(name.lastChild, lane.isMember ? "member" : lane.omitted ? `${lane.omitted} not shown` : "");
    track.style.setProperty("--rows", lane.rows);
    track.setAttribute("aria-label", describeLane(lane));
    fill(gaps, "span", [...unknown, ...lane.gaps], (gap, period) => {
      gap.className = "unknown";
      gap.title = "Unknown: this agent was not running, was not a voter, had no quorum, or lost track of the holders";
      this.#place(gap, period.from, period.to);
    });
    const pins = pinsOf(lane.marks, (MARK / this.#width) * this.#window, this.#window);
    fill(bars, "span", lane.bars, (bar, period) => this.#drawBar(bar, period, { ...lane, pins }));
    fill(marks, "span", pins, (mark, pin) => {
      mark.className = "pin " + pin.kind;
      mark.title = pin.marks.slice(-DESCRIBED).map(describeMark).join("\n");
      this.#place(mark, pin.at);
    });
  }

  // drawBar puts the label inside the bar if it fits, and otherwise into a free space beside the bar.
  #drawBar(e, bar, lane) {
    const label = e.firstChild ?? e.appendChild(make("span"));
    const host = bar.count ? `${bar.count}×` : lane.isMember ? "down" : this.#short(bar.host);
    const { offset, room } = this.#widestStretch(bar, lane);
    const fits = (text, px) => [...text].length * CHARACTER <= px;
    const full = bar.count ? seriesText(bar, this.#short) : [host, kindOf(bar)].filter(Boolean).join(" ");
    const side = fits(host, room) ? "" : this.#freeSide(bar, lane, [...host].length * CHARACTER + MARK);
    e.className = ["bar", side, bar.count && "series", bar.ongoing && "ongoing", bar.from < -this.#window && "earlier"].filter(Boolean).join(" ");
    e.dataset.color = this.#colors.get(bar.host) ?? "";
    e.style.setProperty("--offset", offset + "px");
    e.title = describeBar(bar);
    e.style.setProperty("--row", bar.row);
    this.#place(e, bar.from, Math.max(bar.to, bar.from + 1));
    setText(label, side ? host : fits(full, room) ? full : abbreviate(host, Math.floor(room / CHARACTER)));
  }

  // widestStretch returns the widest part of a bar that no mark covers, in px from the bar's left edge.
  #widestStretch(bar, lane) {
    const [left, right] = [this.#x(bar.from), this.#x(bar.to)];
    const marks = lane.pins.map((pin) => this.#x(pin.at)).filter((x) => x > left - MARK / 2 && x < right + MARK / 2);
    const starts = [left, ...marks.map((x) => x + MARK / 2)];
    const ends = [...marks.map((x) => x - MARK / 2), right];
    const stretches = starts.map((start, i) => ({ offset: start - left + PADDING, room: ends[i] - start - 2 * PADDING }));
    return stretches.reduce((a, b) => (b.room > a.room ? b : a));
  }

  // freeSide returns the side of a bar that has room for a label. The space before a bar must also
  // have room for the label of the previous bar.
  #freeSide(bar, lane, px) {
    const marks = lane.pins.map((pin) => pin.at);
    const next = Math.min(bar.freeTo, marks.find((at) => at > bar.to) ?? 0);
    if (this.#x(next) - this.#x(bar.to) >= px + PADDING) return "after";
    const previous = Math.max(bar.freeFrom, marks.findLast((at) => at <= bar.from) ?? -Infinity);
    return this.#x(bar.from) - this.#x(previous) >= 2 * px ? "before" : "";
  }
}

function newLane({ name: lock, isMember }) {
  const lane = make("li");
  const name = make("div", "lane-name");
  const track = make("div", "track");
  track.setAttribute("role", "img");
  const link = isMember || !lock ? make("span", "name") : Object.assign(make("a", "name"), { href: addressOf(lock) });
  name.append(link, make("span", "label"));
  track.append(make("div"), make("div"), make("div"));
  lane.append(name, track);
  return lane;
}

const kindOf = (bar) => (bar.shared ? "shared" : bar.slot ? `slot ${bar.slot}` : "");

function seriesText(bar, short) {
  if (bar.kind === "outage") return `down ${bar.count} times`;
  return `${bar.count} leases on ${bar.hosts.length === 1 ? short(bar.hosts[0]) : count(bar.hosts.length, "host")}`;
}

function describeBar(bar) {
  if (bar.count) return `${seriesText(bar, printable)} within ${duration(bar.to - bar.from)}, until ${ago(-bar.to)}`;
  const details = [kindOf(bar), printable(bar.label ?? "")].filter(Boolean).join(", ");
  const what = bar.kind === "outage" ? "down" : `held by ${printable(bar.host)}` + (details ? ` (${details})` : "");
  const end = bar.ongoing ? "so far" : `${bar.reason === "unobserved" ? "last seen" : "until"} ${ago(-bar.to)}`;
  return `${what} for ${duration(bar.to - bar.from)}, ${end}`;
}

function describeMark(mark) {
  const host = printable(mark.host);
  const reason = printable(mark.reason ?? "").replaceAll("_", " ");
  const what = {
    succeeded: `job succeeded on ${host}`,
    failed: `job failed on ${host}`,
    lost: mark.reason ? `${host} lost its lease (${reason})` : `job without a result began on ${host}`,
    failover: `failover from ${host} (${reason}) to ${printable(mark.successor)}`,
  };
  return `${what[mark.kind]}, ${ago(-mark.at)}`;
}

// describeLane returns the latest content of a lane as text, for readers who cannot see it.
function describeLane(lane) {
  return [...lane.bars.slice(-DESCRIBED).map(describeBar), ...lane.marks.slice(-DESCRIBED).map(describeMark)].join("; ") || "empty";
}

function noteOf(plan, whyNoRecord) {
  const notes = [];
  if (whyNoRecord) notes.push(`Only current holders and the results of jobs are shown, because ${whyNoRecord}`);
  if (plan.locks.length === 0) notes.push(plan.filter ? "No lease or run of this time matches the search" : "Locks appear here once they have been held for 2 seconds");
  if (plan.omittedLocks) notes.push(`${count(plan.omittedLocks, "more lock is", "more locks are")} not shown; search for part of a name`);
  if (plan.omittedOutages) notes.push(`The outages of ${count(plan.omittedOutages, "more member")} are not shown`);
  return notes.join(". ");
}
