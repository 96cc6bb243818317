// What is said, in the words of "dmutex locks", "members" and "status".

/** plain shows what others have named without characters that cannot be seen. */
export function plain(text) {
  return String(text).replace(/[^\p{L}\p{M}\p{N}\p{P}\p{S} ]/gu, (c) => {
    const code = c.codePointAt(0);
    return code > 0xffff ? "\\U" + code.toString(16).padStart(8, "0") : "\\u" + code.toString(16).padStart(4, "0");
  });
}

/** spell writes milliseconds for people: 1.5s, 12s, 1m5s, 2h0m0s. */
export function spell(ms) {
  if (ms < 0) return "-" + spell(-ms);
  if (ms < 950) return ms < 50 ? "0s" : Math.round(ms / 100) * 100 + "ms";
  if (ms < 9950) return Math.round(ms / 100) / 10 + "s";
  const seconds = Math.round(ms / 1000);
  const h = Math.floor(seconds / 3600);
  const m = Math.floor(seconds / 60) % 60;
  return (h ? h + "h" : "") + (h || m ? m + "m" : "") + (seconds % 60) + "s";
}

/** ago writes how long ago something was, without what changes all the time. */
export function ago(ms) {
  if (ms < 5000) return "now";
  return ms < 60_000 ? `${Math.floor(ms / 1000)}s ago` : `${Math.floor(ms / 60_000)}m ago`;
}

/** whyNot says in one sentence why nobody can lock it; empty when somebody can. */
export function whyNot(lock) {
  if (lock.available) return "";
  const missing = names(lock.missing);
  const enough = names(lock.needed);
  const some = enough.length && enough.length < missing.length;
  return `cannot be acquired: ${missing.join(", ")} ${missing.length === 1 ? "is" : "are"} missing` +
    (some ? `; it is enough if ${enough.join(" and ")} ${enough.length === 1 ? "comes" : "come"} back` : "");
}

/** doneJob is the job that a lock says to be done; empty for all other locks. */
export function doneJob(lock) {
  const suffix = ":done";
  return lock.holder?.label === "done" && lock.name.endsWith(suffix) ? lock.name.slice(0, -suffix.length) : "";
}

/** holderName puts a holder in brackets that is not known to hold. */
export function holderName(holder) {
  if (!holder) return "nobody";
  return holder.holds ? plain(holder.node) : `(${plain(holder.node)})`;
}

/** names makes a list of names, which may be absent, plain. */
export function names(list) {
  return (list ?? []).map(plain);
}

/** stateOf says in one word whether a member can grant. */
export function stateOf(member) {
  return ["up", "starting", "left"].includes(member.state) ? member.state : "down";
}

/** signOf is a state for those who see no colours. */
export function signOf(state) {
  return { up: "+", down: "×", starting: "~", left: "−" }[state] ?? "?";
}

/** startsText says how the members last started, in one sentence for all that say the same. */
export function startsText(members) {
  const sentence = (start) => {
    const who = members.filter((m) => m.start === start).map((m) => plain(m.name));
    const how = start === "clean" ? "a clean restart" : `from scratch (${plain(start)})`;
    return `Last start of ${who.join(", ")}: ${how}.`;
  };
  return [...new Set(members.map((m) => m.start).filter(Boolean))].map(sentence).join(" ");
}

/** stateText says what a member does, and what is wrong with it. */
export function stateText(m) {
  if (m.state === "mismatch") return "other settings";
  if (m.no_answer_at) return "cannot reach this agent at " + plain(m.no_answer_at);
  if (m.state === "unreachable") return "unreachable from here";
  if (m.state === "down" && m.down_since) return `down since ${m.down_since.slice(0, 19).replace("T", " ")} UTC`;
  return stateOf(m);
}

/** detailsText lists what a member has published about itself. */
export function detailsText(m) {
  const expiry = m.certificate_expiry && "certificate expires " + m.certificate_expiry.slice(0, 10);
  return [m.addr, m.version, expiry].filter(Boolean).map(plain).join(", ");
}

/** changeText says how far a change of the members has come, and what is left to do. */
export function changeText(lists) {
  return [lists?.summary, lists?.advice && "To do: " + lists.advice].filter(Boolean).map(plain).join("\n");
}

/** hostOf returns what shortens names by the domain that all of them share. */
export function hostOf(all) {
  const first = all[0] ?? "";
  const domain = first.includes(".") ? first.slice(first.indexOf(".")) : "";
  const shared = all.every((name) => name.endsWith(domain) && name !== domain) ? domain.length : 0;
  return (name) => plain(name.slice(0, name.length - shared));
}

/** placeOf says in words what the drawing shows of a member. */
export function placeOf(place, host) {
  if (!place) return "";
  return (place.parent ? "below " + host(place.parent) : "root") + (place.on_path ? ", asked" : "");
}

/** some names the first of those who are so many. */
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
