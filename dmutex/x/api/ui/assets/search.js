// Finds a lock or a job by a part of its name, and writes the selection into the URL.

const FRAGMENT = "#lock=";

/**
 * addressOf returns the link that selects a lock or a job.
 * @param {string} name
 */
export const addressOf = (name) => FRAGMENT + encodeURIComponent(name);

/**
 * readAddress returns the name that the URL selects, or "". It marks the entry in the browser's history, and clears
 * an entry of an earlier visit, so that the Back button shows no name of another API token.
 * @param {number} visit
 */
export function readAddress(visit) {
  const isOwn = (history.state ?? visit) === visit;
  history.replaceState(visit, "", location.pathname + location.search + (isOwn ? location.hash : ""));
  const text = location.hash.startsWith(FRAGMENT) ? location.hash.slice(FRAGMENT.length) : "";
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/**
 * matches is the parameter "match" of the API.
 * @param {string} name
 * @param {string} part
 */
export const matches = (name, part) => name.toLowerCase().includes(part.toLowerCase());

/**
 * bestMatch returns the name that a user most probably means, or undefined if none matches.
 * @param {string[]} names
 * @param {string} part
 */
export function bestMatch(names, part) {
  const wanted = part.toLowerCase();
  /** @type {((name: string) => boolean)[]} */
  const preferences = [
    (name) => name === part,
    (name) => name.toLowerCase() === wanted,
    (name) => name.toLowerCase().endsWith("/" + wanted),
    (name) => name.toLowerCase().startsWith(wanted),
    (name) => matches(name, part),
  ];
  const sorted = names.toSorted();
  return preferences.map((prefers) => sorted.find(prefers)).find(Boolean);
}
