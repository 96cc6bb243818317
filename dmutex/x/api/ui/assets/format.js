// Formats the status model in the same words as "dmutex locks", "members" and "status".

/** UNKNOWN stands for the holder of a lock that cannot be inspected. */
export const UNKNOWN = "unknown: no quorum";

/** printable replaces the invisible characters in untrusted text by escape sequences. */
export function printable(text) {
  return String(text).replace(/[^\p{L}\p{M}\p{N}\p{P}\p{S}\p{Zs}]/gu, (c) => {
    const code = c.codePointAt(0);
    return code > 0xffff ? "\\U" + code.toString(16).padStart(8, "0") : "\\u" + code.toString(16).padStart(4, "0");
  });
}

/** duration formats milliseconds as 12s, 3m 5s, 25m, 2h 5m or 3d 4h. Every time on the page uses it. */
export function duration(ms) {
  const seconds = Math.floor(ms / 1000);
  const [minutes, hours, days] = [60, 3600, 86_400].map((unit) => Math.floor(seconds / unit));
  const pair = (large, small) => (small.startsWith("0") ? large : `${large} ${small}`);
  if (seconds < 1) return "<1s";
  if (minutes < 1) return seconds + "s";
  if (minutes < 10) return pair(minutes + "m", (seconds % 60) + "s");
  if (hours < 1) return minutes + "m";
  if (days < 1) return pair(hours + "h", (minutes % 60) + "m");
  return pair(days + "d", (hours % 24) + "h");
}

/** timeLeft formats the rest of a wait. It rounds up, so that the wait is over at the stated time. */
function timeLeft(ms) {
  return duration(Math.ceil(ms / 1000) * 1000);
}

/** ago formats the age of an event. */
export function ago(ms) {
  return ms < 1000 ? "now" : duration(ms) + " ago";
}

/** dueText says when a job is due. It takes the time since then, which is negative for the future. */
export function dueText(ms) {
  return ms < 0 ? "in " + timeLeft(-ms) : "now";
}

/** healthText rates the cluster in a few words, for the title of the tab. */
export function healthText(cluster) {
  const down = cluster.members.filter((m) => ["down", "unreachable"].includes(m.state)).length;
  if (cluster.health === "passing") return "✓ Healthy";
  if (cluster.health === "critical") return cluster.no_quorum ? "✕ No quorum" : "✕ Unavailable";
  return down ? `⚠ ${count(down, "member")} down` : "⚠ Warning";
}

/** whyNot explains why a lock cannot be acquired. It returns "" if the lock is available. */
export function whyNot(lock) {
  if (lock.available) return "";
  if (lock.diagnosis) return "cannot be acquired: " + printable(lock.diagnosis);
  const missing = names(lock.missing);
  const starting = names(lock.starting);
  if (starting.length && starting.length === missing.length) {
    const left = lock.startup_wait_ms ? ` (${timeLeft(lock.startup_wait_ms)} left)` : "";
    return `cannot be acquired yet: waiting for the startup of ${starting.join(", ")}${left}`;
  }
  const enough = names(lock.needed);
  const some = enough.length && enough.length < missing.length;
  return `cannot be acquired: ${missing.join(", ")} ${missing.length === 1 ? "is" : "are"} missing` +
    (some ? `; it is enough if ${enough.join(" and ")} ${enough.length === 1 ? "comes" : "come"} back` : "");
}

/** kindText describes a reader or the caller of a semaphore. It is empty for the caller of a mutex. */
export function kindText(caller) {
  if (caller.shared) return "shared";
  if (caller.slot) return `slot ${caller.slot} of ${caller.limit}`;
  return caller.limit ? `limit ${caller.limit}` : "";
}

/** isOnAgent reports whether the host of a caller has the name of its agent, apart from the suffix of a client. */
export const isOnAgent = (caller) => caller.node.replace(/~[0-9a-f]{12}$/, "") === caller.host;

/** callerText returns the kind and the label of a caller, and its agent if that has another name than its host. */
export function callerText(caller) {
  const agent = isOnAgent(caller) ? "" : "agent " + printable(caller.node);
  return [kindText(caller), printable(caller.label ?? ""), agent].filter(Boolean).join(", ");
}

/** holderName puts the name in parentheses unless the holder is known to hold the lock. */
export function holderName(holder) {
  if (!holder) return "nobody";
  return holder.holds ? printable(holder.host) : `(${printable(holder.host)})`;
}

/** names escapes a list of names. The list may be missing. */
export function names(list) {
  return (list ?? []).map(printable);
}

/** stateOf says in one word whether a member can grant. */
export function stateOf(member) {
  return ["up", "starting", "left"].includes(member.state) ? member.state : "down";
}

/** signOf returns a symbol for a state, so that color is not the only cue. */
export function signOf(state) {
  return { up: "+", down: "×", starting: "~", left: "−" }[state] ?? "?";
}

/** startsText describes the last start of the members. Members that started alike share a sentence. */
export function startsText(members) {
  const sentence = (start) => {
    const who = members.filter((m) => m.start === start).map((m) => printable(m.name));
    const how = start === "clean" ? "a clean restart" : `not a clean restart (${printable(start)})`;
    return `Last start of ${who.join(", ")}: ${how}.`;
  };
  return [...new Set(members.map((m) => m.start).filter(Boolean))].map(sentence).join(" ");
}

/** stateText describes the state of a member, including any problem. */
export function stateText(m) {
  if (m.state === "mismatch") return "other settings";
  const word = ["joining", "failing", "refused"].includes(m.state) ? m.state : stateOf(m);
  if (m.disk_error) return word + ", cannot write to its disk";
  if (m.no_answer_at) return "cannot reach this agent at " + printable(m.no_answer_at);
  if (m.state === "unreachable") return "unreachable from here";
  if (["starting", "joining"].includes(m.state) && m.startup_wait_ms) {
    // Before "dmutex init", the end of the wait does not make a member ready.
    return `${word}, startup wait ends in ${timeLeft(m.startup_wait_ms)}`;
  }
  return word;
}

/** detailsText lists what a member has published about itself. It needs the age of a time. */
export function detailsText(m, ageOf) {
  const age = ageOf(m.certificate_expiry);
  const expiry = m.certificate_expiry && (age < 0 ? "certificate expires in " + duration(-age) : "certificate expired " + ago(age));
  const secrets = m.secrets && "secret " + m.secrets.join(" and ");
  return [m.addr, m.version, secrets, expiry].filter(Boolean).map(printable).join(", ");
}

/** configurationText gives the version of the configuration, its voters and the learners. */
export function configurationText({ standalone, membership: m }) {
  if (standalone || !m) return "";
  const list = (all) => (all ?? []).map(printable).join(", ");
  const kind = m.fixed ? "a fixed list, without state directories" : "configuration " + m.configuration;
  const voters = m.fixed || m.configuration ? `Voters (${kind}): ${list(m.voters)}.` : "No voters are known yet.";
  return voters + (m.learners?.length ? ` Learners: ${list(m.learners)}.` : "");
}

/** hostOf returns a function that removes the domain that all names share. */
export function hostOf(all) {
  const first = all[0] ?? "";
  const domain = first.includes(".") ? first.slice(first.indexOf(".")) : "";
  const isIn = (name) => name.endsWith(domain) && name !== domain;
  const shared = all.every(isIn) ? domain.length : 0;
  return (name) => printable(isIn(name) ? name.slice(0, name.length - shared) : name);
}

/** abbreviate shortens a name in the middle, because names often differ only at their ends. */
export function abbreviate(name, most) {
  const letters = [...name];
  if (letters.length <= most) return name;
  if (most < 3) return "";
  const head = Math.max(1, Math.floor((most - 1) / 3));
  return letters.slice(0, head).join("") + "…" + letters.slice(head + 1 - most).join("");
}

/** placeOf describes a member's position in the tree, for readers who cannot see the drawing. */
export function placeOf(place, host) {
  if (!place) return "";
  return (place.parent ? "below " + host(place.parent) : "root") + (place.in_quorum ? ", quorum" : place.bypassed ? ", bypassed" : "");
}

/** quorumText describes the cost of a lock's quorum, and the members that the quorum bypasses. */
export function quorumText(lock) {
  if (!lock?.round_trip_ms) return "";
  const cost = `A free lock takes ${lock.round_trip_ms.toFixed(1)} ms from this agent.`;
  if (lock.bypassed.length === 0) return cost;
  const subject = lock.bypassed.length === 1 ? "that member is" : "those members are";
  return `${cost} The quorum bypasses ${names(lock.bypassed).join(", ")}, because ${subject} far away.`;
}

/** some lists the first two names, and counts the rest of a total of all. */
export function some(list, all) {
  const first = names(list).slice(0, 2);
  const more = all - first.length;
  if (first.length === 0) return all > 0 ? String(all) : "";
  return first.join(", ") + (more > 0 ? ` and ${more} more` : "");
}

/** count writes a number with its noun. */
export function count(n, one, many) {
  return n === 1 ? `1 ${one}` : `${n} ${many ?? one + "s"}`;
}

// attemptText describes the pause, the miss or the latest run of a job, unless that is a first attempt that has not failed.
export function attemptText(job) {
  const minute = (time) => time.slice(0, 16).replace("T", " ") + " UTC";
  if (job.pause) return `paused since ${minute(job.pause.since)}, until ${job.pause.until ? minute(job.pause.until) : "it is resumed"}`;
  if (job.miss) return "not started" + reasonText(job.miss);
  const run = job.runs?.[0];
  if (!run) return "unreadable record";
  if (job.state === "overdue" && run.state === "running") return "still running";
  const ordinary = run.attempt === 1 && ["running", "unconfirmed", "succeeded"].includes(run.state);
  if (ordinary) return job.warning ? 'may skip runs; see "dmutex jobs"' : "";
  const waiting = job.deferred ? `; waiting for the next attempt: ${job.deferred.join(", ")}` : "";
  return `attempt ${run.attempt} of ${job.attempts}` + reasonText(run) + waiting;
}

/** reasonText continues the result of a run. Without an API token, the agent omits the reason for a failure. */
export function reasonText(run) {
  if (run.detail) return `: ${run.detail}`;
  return run.state === "failed" ? '; see "dmutex jobs" for the reason' : "";
}

/** jobText says what the runs of a job do not show: its pause, its miss, or that it is overdue. */
export function jobText(job) {
  if (job.pause) return "The job is " + attemptText(job);
  const facts = [job.state === "overdue" && "is overdue", job.miss && "was " + attemptText(job)].filter(Boolean);
  return facts.length ? printable("The job " + facts.join(", and ")) : "";
}
