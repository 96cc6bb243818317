// Arranges what the agent knows about the last hour in the lanes of the timeline. It does not touch
// the page. All times are milliseconds relative to now, so they are negative or zero.

import { matches } from "./search.js";

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const LONG_LEASE = 2000; // ms after which the members record a lease
const FAILOVER = 30_000; // ms within which a new holder counts as the successor of a lost lease
const SAME_RUN = 2000; // ms by which the record of a run and its lease may disagree
const MAX_LANES = 10;
const MAX_OUTAGE_LANES = 5;
const MIN_SERIES = 4; // the number of short bars that become one
const MAX_ROWS = 3; // the number of simultaneous holders that a lane shows

/**
 * arrange returns the lanes of the timeline. Its sources are:
 *
 *   history  the response of GET /v1/events, with its "age" and whether it is "current", or null
 *   cluster  the response of GET /v1/cluster, with the same two fields
 *   runs     the recorded runs of jobs, as { name, host, state, to }, with the most recent run of a job first
 */
export function arrange({ history, cluster, runs, selected, filter }) {
  const window = history ? windowOf(history.uptime_ms + history.age) : HOUR;
  const visible = (period) => period.to > -window;
  const spans = (history?.spans ?? []).map((span) => periodOf(span, history)).filter(visible);
  const ofKind = (kind) => spans.filter((span) => span.kind === kind);
  const unseen = history?.current ? [] : [{ from: -(history?.age ?? HOUR), to: 0 }];
  const unknown = union([...ofKind("unknown"), ...unseen]);
  const leases = withHolders(ofKind("lease").map((lease) => observed(lease, unknown)), cluster).filter(visible);
  const locks = [...byName([...leases, ...runs.filter(visible)])]
    .filter(([name]) => name === selected || matches(name, filter))
    .map(([name, all]) => laneOf(name, all, unknown));
  const outages = [...byName(ofKind("outage"))].map(([name, all]) => ({ name, ...pack(all.sort(byStart)), marks: [], gaps: [], last: all.at(-1).to }));
  const rank = (lane) => 2 * (lane.name === selected) + lane.marks.some((mark) => mark.kind !== "succeeded");
  return {
    window,
    filter,
    unknown: unknown.filter(visible),
    locks: best(locks, MAX_LANES, (a, b) => rank(b) - rank(a) || b.last - a.last),
    outages: best(outages, MAX_OUTAGE_LANES, (a, b) => b.last - a.last),
    omittedLocks: Math.max(0, locks.length - MAX_LANES),
    omittedOutages: Math.max(0, outages.length - MAX_OUTAGE_LANES),
  };
}

// windowOf returns the time that the lanes cover. It is less than an hour only soon after a start.
function windowOf(uptime) {
  const unit = uptime > 10 * MINUTE ? 5 * MINUTE : MINUTE;
  return Math.min(HOUR, (Math.floor(uptime / unit) + 1) * unit);
}

function periodOf(span, history) {
  const ongoing = Boolean(span.ongoing && history.current);
  return { ...span, ongoing, from: -span.began_ms - history.age, to: ongoing ? 0 : -span.ended_ms - history.age };
}

// union merges the periods that overlap.
function union(periods) {
  const merged = [];
  for (const { from, to } of periods.sort(byStart)) {
    const last = merged.at(-1);
    if (last && from <= last.to) last.to = Math.max(last.to, to);
    else merged.push({ from, to });
  }
  return merged;
}

const byStart = (a, b) => a.from - b.from;
const alphabetically = (a, b) => (a.name < b.name ? -1 : 1);
const isExclusive = (lease) => !lease.shared && !lease.slot;
const isLost = (lease) => lease.reason && !["released", "unknown", "unobserved"].includes(lease.reason);

function byName(items) {
  const groups = new Map();
  for (const item of items) {
    if (!groups.has(item.name)) groups.set(item.name, []);
    groups.get(item.name).push(item);
  }
  return groups;
}

// best returns the first lanes in an order, sorted by name so that they keep their places.
function best(lanes, limit, order) {
  return lanes.sort(alphabetically).sort(order).slice(0, limit).sort(alphabetically);
}

// observed cuts a lease off where the agent stopped observing it. That includes a lease that has ended
// since, because the agent may have learned of the end long after it happened.
function observed(lease, unknown) {
  const hasEnded = Boolean(lease.reason) && lease.reason !== "unobserved";
  const gap = unknown.find((period) => period.from <= lease.to && lease.to <= period.to);
  if (!gap || (hasEnded && lease.from >= gap.from)) return lease;
  return { ...lease, hasEnded, ongoing: false, reason: "unobserved", job: "", to: Math.max(lease.from, gap.from) };
}

// withHolders adds the current holders. Their leases have been valid since they began, even if the
// agent was not there to see it.
function withHolders(leases, cluster) {
  const key = (name, lease) => `${lease.request_id} ${name}`;
  const held = new Map();
  for (const lock of cluster.locks) {
    for (const h of lock.holders.filter((holder) => holder.holds && holder.since_ms >= LONG_LEASE)) {
      const end = cluster.current ? { to: 0, ongoing: true } : { to: -cluster.age, reason: "unobserved" };
      held.set(key(lock.name, h), { ...h, ...end, kind: "lease", name: lock.name, from: -h.since_ms - cluster.age });
    }
  }
  const kept = leases.filter((lease) => {
    const holder = held.get(key(lease.name, lease));
    const isEarlier = holder && lease.to < holder.from + LONG_LEASE / 2 && lease.from < holder.from - LONG_LEASE / 2;
    if (!holder || isEarlier) return true; // A request may serve several leases.
    if (lease.reason === "unobserved") return false;
    held.delete(key(lease.name, lease));
    return true;
  });
  return [...kept, ...held.values()];
}

function laneOf(name, all, unknown) {
  const leases = all.filter((item) => item.kind === "lease").sort(byStart);
  const runs = all.filter((item) => item.kind !== "lease");
  const marks = [];
  const gaps = [];
  leases.forEach((lease, i) => {
    const next = leases.find((other, j) => j > i && excludes(lease, other));
    if (next && next.from < lease.to) { // The agent learns of an expiry after the next holder does.
      lease.to = next.from;
      lease.ongoing = false;
    }
    if (lease.reason === "unobserved" && !lease.hasEnded && isExclusive(lease)) gaps.push({ from: lease.to, to: next?.from ?? 0 });
    if (lease.job) marks.push({ kind: lease.job, at: lease.to, host: lease.host });
    else if (isLost(lease)) marks.push(lossOf(lease, next, unknown));
  });
  marks.push(...marksOfRuns(runs, leases));
  const last = Math.max(...all.map((item) => item.to));
  return { name, leases, ...pack(leases), marks: marks.sort((a, b) => a.at - b.at), gaps, last };
}

// marksOfRuns returns the marks of the runs that have no lease in the lane. They keep the order of the
// job's record, even if the clocks of their hosts disagree.
function marksOfRuns(runs, leases) {
  const unmatched = new Set(leases);
  const marks = [];
  let at = -HOUR;
  for (const run of [...runs].reverse()) {
    const own = [...unmatched].find((lease) => isLeaseOf(run, lease));
    unmatched.delete(own);
    at = Math.max(at, Math.min(own?.to ?? run.to, 0));
    if (!own) marks.push({ kind: run.state === "unknown" ? "lost" : run.state, at, host: run.host });
  }
  return marks;
}

// isLeaseOf reports whether a job has run under a lease. The time of a run without a result is its start.
function isLeaseOf(run, lease) {
  if (lease.host !== run.host) return false;
  if (run.state === "unknown") return Math.abs(lease.from - run.to) < SAME_RUN;
  return lease.job === run.state && Math.abs(lease.to - run.to) < SAME_RUN;
}

// excludes reports whether two leases of one lock cannot be held at the same time.
function excludes(a, b) {
  return isExclusive(a) || isExclusive(b) || Boolean(a.slot && a.slot === b.slot);
}

// lossOf returns the mark of a lost lease. It is a failover if the agent saw the next holder follow.
function lossOf(lease, next, unknown) {
  const mark = { kind: "lost", at: lease.to, host: lease.host, reason: lease.reason };
  const follows = next && next.from - lease.to < FAILOVER;
  if (!follows || unknown.some((period) => period.from < next.from && period.to > lease.to)) return mark;
  return { ...mark, kind: "failover", successor: next.host };
}

// pack puts simultaneous periods into separate rows, and counts those for which there is no room.
// Each bar has its row to itself from freeFrom to freeTo.
function pack(periods) {
  const latest = []; // the latest bar of each row
  const bars = [];
  for (const period of periods) {
    const free = latest.findIndex((bar) => bar.to <= period.from);
    const row = free < 0 ? latest.length : free;
    if (row === MAX_ROWS) continue;
    const previous = latest[row];
    if (previous) previous.freeTo = period.from;
    latest[row] = { ...period, row, freeFrom: previous?.to ?? -HOUR, freeTo: 0 };
    bars.push(latest[row]);
  }
  return { bars, rows: Math.max(latest.length, 1), omitted: periods.length - bars.length };
}

/**
 * condense replaces each series of bars that are too short to tell apart by one bar that counts them.
 * A series keeps all marks of problems, the first success after each, and its last success.
 */
export function condense(lane, shortest) {
  const groups = [];
  const open = []; // the latest group of each row, while more bars may join it
  for (const bar of lane.bars) {
    const isShort = bar.to - bar.from < shortest && !bar.ongoing;
    const joins = isShort && open[bar.row] && bar.from - open[bar.row].at(-1).to < shortest;
    if (joins) open[bar.row].push(bar);
    else groups.push([bar]);
    if (!joins) open[bar.row] = isShort ? groups.at(-1) : null;
  }
  const bars = groups.flatMap((group) => (group.length < MIN_SERIES ? group : [seriesOf(group)]));
  const series = bars.filter((bar) => bar.count);
  const isHidden = (mark, i) => {
    const [previous = mark, next] = [lane.marks[i - 1], lane.marks[i + 1]];
    const isRoutine = [previous, mark, next].every((other) => other?.kind === "succeeded");
    return isRoutine && series.some((bar) => bar.from <= mark.at && next.at <= bar.to);
  };
  return { ...lane, bars, marks: lane.marks.filter((mark, i) => !isHidden(mark, i)) };
}

/**
 * pinsOf returns the pins that show the marks of a lane, at least a distance apart. Marks that would
 * cover each other share one pin for each kind. Those pins stand side by side, with the latest one last.
 */
export function pinsOf(marks, distance, window) {
  const pins = [];
  let adjacent = new Map(); // kind → pin, for the pins that the next mark may cover
  for (const mark of [...marks].reverse()) {
    const free = pins.length ? pins[0].at - distance : 0;
    if (mark.at <= free) adjacent = new Map();
    if (!adjacent.has(mark.kind)) {
      pins.unshift({ kind: mark.kind, at: Math.min(mark.at, free), marks: [] });
      adjacent.set(mark.kind, pins[0]);
    }
    adjacent.get(mark.kind).marks.unshift(mark);
  }
  // Move the pins that were pushed beyond the left edge back into the lane.
  return pins.map((pin, i) => ({ ...pin, at: Math.min(0, Math.max(pin.at, i * distance - window)) }));
}

function seriesOf(bars) {
  const { kind, row, from, freeFrom } = bars[0];
  const { to, freeTo } = bars.at(-1);
  return { kind, row, from, freeFrom, to, freeTo, count: bars.length, hosts: [...new Set(bars.map((bar) => bar.host))] };
}
