// Draws the quorum tree as SVG.

import { abbreviate, hostOf, names, printable, signOf, stateOf, stateText } from "./format.js";

const NS = "http://www.w3.org/2000/svg";
const ROW = 76; // px from one depth to the next
const TOP = 24;
const BELOW = 60; // px for the labels of the lowest row
const SIDE = 8; // px of margin on each side
const CHARACTER = 7.4; // px per character of a label

function element(name, attributes, text) {
  const e = document.createElementNS(NS, name);
  for (const [key, value] of Object.entries(attributes)) e.setAttribute(key, value);
  if (text !== undefined) e.textContent = text;
  return e;
}

// layout places the leaves side by side, and centers each other member above its children. The
// members must be in preorder.
function layout(members, width) {
  const nodes = new Map();
  for (const m of members) {
    const parent = nodes.get(m.parent);
    const node = { m, depth: parent ? parent.depth + 1 : 0, parent, children: [], x: 0, y: 0 };
    node.y = TOP + node.depth * ROW;
    parent?.children.push(node);
    nodes.set(m.name, node);
  }
  const all = [...nodes.values()];
  const leaves = all.filter((n) => n.children.length === 0).length;
  const slot = Math.min(104, Math.max(34, (width - 2 * SIDE) / Math.max(1, leaves)));
  let next = SIDE + slot / 2;
  for (const n of postorder(all)) {
    if (n.children.length === 0) {
      n.x = next;
      next += slot;
    } else {
      n.x = (n.children[0].x + n.children.at(-1).x) / 2;
    }
  }
  return { nodes: all, slot, width: 2 * SIDE + slot * leaves, height: TOP + BELOW + ROW * Math.max(0, ...all.map((n) => n.depth)) };
}

// postorder returns the nodes in postorder.
function postorder(all) {
  const order = [];
  const walk = (n) => {
    n.children.forEach(walk);
    order.push(n);
  };
  all.filter((n) => !n.parent).forEach(walk);
  return order;
}

// labelWidths returns the largest width of a label at each depth.
function labelWidths(nodes, slot) {
  const last = new Map();
  const room = new Map();
  for (const n of [...nodes].sort((a, b) => a.x - b.x)) {
    const gap = last.has(n.depth) ? n.x - last.get(n.depth) : 3 * slot;
    room.set(n.depth, Math.min(room.get(n.depth) ?? 3 * slot, gap));
    last.set(n.depth, n.x);
  }
  return room;
}

// short fits a name into a number of pixels.
function short(name, room) {
  return abbreviate(name, Math.max(3, Math.floor((room - 4) / CHARACTER)));
}

function shape(state, x, y, r) {
  switch (state) {
    case "up":
      return element("circle", { class: "shape up", cx: x, cy: y, r });
    case "starting":
      return element("path", { class: "shape starting", d: `M${x} ${y - r - 2} ${x + r + 2} ${y} ${x} ${y + r + 2} ${x - r - 2} ${y}Z` });
    default:
      return element("rect", { class: "shape down", x: x - r + 1, y: y - r + 1, width: 2 * r - 2, height: 2 * r - 2 });
  }
}

function drawNode(n, r, label, member, role) {
  const { x, y, m } = n;
  const state = m.state || "down";
  const g = element("g", { "data-member": m.name, "data-state": state, "data-quorum": String(m.in_quorum) });
  g.append(element("title", {}, describe(m, member, role)));
  if (m.in_quorum) g.append(element("circle", { class: "halo", cx: x, cy: y, r: r + 5 }));
  g.append(shape(state, x, y, r), element("text", { x, y: y + 5 }, signOf(state)));
  const mark = markOf(member);
  if (mark) {
    g.append(element("circle", { class: "mark", cx: x + r, cy: y - r + 2, r: 7 }));
    g.append(element("text", { class: "mark-text", x: x + r, y: y - r + 6 }, mark));
  }
  g.append(element("text", { class: member?.self ? "label me" : "label", x, y: y + r + 20 }, label));
  if (role) g.append(element("text", { class: "role", x, y: y + r + 33 }, role));
  return g;
}

// markOf returns a mark for a member about which the table has more to say.
function markOf(member) {
  return member && stateText(member) !== stateOf(member) ? "!" : "";
}

function describe(m, member, role) {
  const facts = [printable(m.name) + ": " + (member ? stateText(member) : m.state)];
  if (member?.self) facts.push("the agent of this page");
  if (m.in_quorum) facts.push("in the quorum");
  if (role) facts.push(role);
  return facts.join(", ");
}

// edges classifies the edges of the quorum, keyed by their lower node. An edge is "path" if it joins
// two members of the quorum, and "via" if it bypasses a member that has failed or is far away.
function edges(nodes) {
  const marks = new Map();
  for (const n of nodes) {
    if (!n.m.in_quorum) continue;
    if (n.parent?.m.in_quorum) marks.set(n, "path");
    else for (let e = n; e.parent && (e === n || !e.m.in_quorum); e = e.parent) marks.set(e, "via");
  }
  return marks;
}

// rolesOf labels the members that hold the lock, that wait for it, or that its quorum bypasses.
function rolesOf(lock) {
  const roles = new Map(lock?.bypassed.map((name) => [name, "bypassed"]));
  for (const w of [...(lock?.waiters ?? [])].reverse()) roles.set(w.node, "waits " + w.position);
  for (const h of lock?.holders ?? []) {
    if (roles.get(h.node) !== "holds") roles.set(h.node, h.holds ? "holds" : "first");
  }
  return roles;
}

/** Drawing renders the tree into an element. It redraws only when something has changed. */
export class Drawing {
  #box;
  #drawn = "";

  constructor(box) {
    this.#box = box;
  }

  show(s) {
    const width = Math.floor(this.#box.clientWidth);
    const facts = s.members.map((m) => [m.self, stateText(m)]);
    const roles = rolesOf(s.lock);
    const key = JSON.stringify([width, s.tree, facts, [...roles]]);
    if (key === this.#drawn) return;
    this.#drawn = key;
    const plan = layout(s.tree ?? [], width);
    const svg = element("svg", { width: plan.width, height: plan.height, viewBox: `0 0 ${plan.width} ${plan.height}`, role: "img" });
    const asked = s.lock ? `; quorum for ${printable(s.lock.name)}: ${names(s.lock.quorum).join(", ")}` : "";
    svg.setAttribute("aria-label", `Tree of members${asked}. The table of members has the same information.`);
    const r = plan.slot < 50 ? 12 : 15;
    const marks = edges(plan.nodes);
    for (const n of plan.nodes) {
      if (!n.parent) continue;
      svg.append(element("line", { class: "edge " + (marks.get(n) ?? ""), x1: n.parent.x, y1: n.parent.y, x2: n.x, y2: n.y }));
    }
    const room = labelWidths(plan.nodes, plan.slot);
    const members = new Map(s.members.map((m) => [m.name, m]));
    const host = hostOf(plan.nodes.map((n) => n.m.name));
    for (const n of plan.nodes) {
      svg.append(drawNode(n, r, short(host(n.m.name), room.get(n.depth)), members.get(n.m.name), roles.get(n.m.name)));
    }
    this.#box.replaceChildren(svg);
  }
}
