// Draws the ring "mring": each vnode's assigned node, its current owner, and whether it is unserved.

import { Palette } from "./colors.js";
import { counted, shown } from "./formats.js";
import { $, clipped, element, empty, icon, log, shape, write } from "./page.js";
import { Panel } from "./panels.js";
import { accepted, look, read } from "./requests.js";
import { arc, at, rangesText, segments, sizeLabel } from "./ring_shapes.js";

const HANDOFFS = 1000;
const PAIRS = 20;
const LABEL_SHARE = 0.045; // a smaller segment has no room for a label
// [background, text] pairs from the Okabe-Ito palette, which is safe for color-blind users. If there are more
// nodes than colors, the numeric labels tell them apart.
const COLORS = [["#0072b2", "#fff"], ["#e69f00", "#000"], ["#009e73", "#000"], ["#cc79a7", "#000"], ["#56b4e9", "#000"], ["#d55e00", "#000"], ["#f0e442", "#000"], ["#8a8f98", "#000"]];
const palette = new Palette();
const colorOf = (id) => COLORS[palette.slotOf(id) % COLORS.length] ?? ["var(--away)", "#000"];
const labelOf = (id) => palette.slotOf(id) === undefined ? "-" : String(palette.slotOf(id) + 1);

// Returns the ranges that each node holds now. A node's own ranges include the vnodes that it still waits for.
function holdings(ring, handoffs) {
  const held = new Map(ring.nodes.map((node) => [node.id, []]));
  const add = (id, first, last) => {
    if (!held.has(id)) held.set(id, []);
    if (first <= last) held.get(id).push([first, last]);
  };
  for (const node of ring.nodes) {
    const awaited = handoffs.filter((each) => each.target === node.id).map((each) => each.vnode);
    for (let [first, last] of node.ranges) {
      while (awaited.length && awaited[0] <= last) {
        add(node.id, first, awaited[0] - 1);
        first = Math.max(first, awaited.shift() + 1);
      }
      add(node.id, first, last);
    }
  }
  for (const { owner, vnode } of handoffs) add(owner, vnode, vnode);
  return [...held].map(([id, ranges]) => ({ id, ranges }));
}

function joined(ranges) {
  const found = [];
  for (const [first, last] of ranges.toSorted(([one], [other]) => one - other)) {
    if (found.at(-1)?.[1] === first - 1) found.at(-1)[1] = last;
    else found.push([first, last]);
  }
  return found;
}

function drawArcs(ring, holders, handoffs, gone) {
  const piece = ([first, last], inner, outer, owner, kind, title) => {
    const made = shape("path", {
      d: arc(first / ring.size, (last + 1) / ring.size, inner, outer), class: kind,
      fill: colorOf(owner)[0], "stroke-width": ring.size > 512 ? 0 : 0.7,
    }, title);
    made.dataset.node = owner ?? "";
    return made;
  };
  const range = (first, last) => last > first ? `vnodes ${Math.floor(first)} to ${Math.floor(last)}` : `vnode ${first}`;
  const arcs = [], labels = [], dead = [];
  for (const [first, last, place] of segments(ring.size, holders)) {
    const name = holders[place].id;
    arcs.push(piece([first, last], 74, 103, name, "vnode", `${name ?? "nobody"}: ${range(first, last)}`));
    if (gone.has(name)) dead.push([first, last]);
    if (palette.slotOf(name) === undefined || (last + 1 - first) / ring.size < LABEL_SHARE) continue;
    const [x, y] = at((first + last + 1) / 2 / ring.size, 88.5);
    const label = shape("text", { x, y: y + 4, class: "name", style: "" });
    label.style.fill = colorOf(name)[1];
    label.textContent = labelOf(name);
    labels.push(label);
  }
  for (const each of handoffs) {
    arcs.push(piece([each.vnode, each.vnode], 58, 72, each.target, `vnode ${each.state}`,
      `vnode ${each.vnode}: ${each.owner ?? "nobody"} owns it, ${each.target ?? "nobody"} gets it, ${each.state}`));
  }
  const rim = dead.map(([first, last]) => shape("path", { d: arc(first / ring.size, (last + 1) / ring.size, 106, 107), class: "vnode dead" }, `nobody serves ${range(first, last)}`));
  $("ring").replaceChildren(...arcs, ...rim, ...labels, ...sizeLabel(ring.size));
}

function highlight(name) {
  for (const each of $("ring").querySelectorAll("[data-node]")) {
    each.classList.toggle("dim", name !== null && each.dataset.node !== name);
  }
}

function drawLoads(ring, holders, sessions) {
  const leaving = [...sessions.values()].filter((session) => !ring.nodes.some((node) => node.id === session.node));
  const nodes = [...ring.nodes, ...leaving.map((session) => ({ id: session.node, load: 0, isLeaving: true }))];
  $("loads").tBodies[0].replaceChildren(...nodes.map((node) => {
    const session = sessions.get(node.id);
    const [back, text] = colorOf(node.id);
    const chip = element("span", "chip", labelOf(node.id));
    chip.style.background = back;
    chip.style.color = text;
    const name = element("td", null, chip, node.id, node.zone ? element("span", "muted", ` ${node.zone}`) : null);
    name.title = node.id;
    if (node.isLeaving) name.append(element("p", "muted", "leaving the ring"));
    if (session && !session.alive) name.append(element("p", "bad", icon("bad"), " its lease has expired"));
    const vnodes = element("td", null, clipped("muted", rangesText(joined(holders.find(({ id }) => id === node.id)?.ranges ?? []))));
    const row = element("tr", null, name, vnodes, ...[session?.vnodes ?? node.load, node.load].map((count) => element("td", "number", count.toLocaleString())));
    row.addEventListener("mouseenter", () => highlight(node.id));
    row.addEventListener("mouseleave", () => highlight(null));
    return row;
  }));
}

function drawUnserved(sessions) {
  const gone = [...sessions.values()].filter((session) => !session.alive && session.vnodes);
  const count = gone.reduce((sum, session) => sum + session.vnodes, 0);
  $("unserved").hidden = !count;
  panel.problems = count ? 1 : 0;
  if (!count) return;
  const names = gone.slice(0, 3).map((session) => session.node).join(", ") + (gone.length > 3 ? ` and ${gone.length - 3} more` : "");
  const them = gone.length > 1 ? "their leases have expired" : "its lease has expired";
  write("unserved-text", `Nobody serves ${count.toLocaleString()} vnode${count > 1 ? "s" : ""} of ${names}: ${them}. Start ${gone.length > 1 ? "them" : "it"} again to serve that data.`);
}

function drawHandoffs({ waiting, handoffs }) {
  const pairs = new Map();
  for (const each of handoffs) {
    const name = `${each.owner ?? "nobody"} → ${each.target ?? "nobody"}`;
    pairs.set(name, (pairs.get(name) ?? 0) + 1);
  }
  const lines = [...pairs].slice(0, PAIRS).map(([name, count]) =>
    element("li", null, element("span", null, `${name}: ${count} waiting`)));
  if (waiting > handoffs.length) lines.push(element("li", null, `and ${waiting - handoffs.length} vnodes more`));
  $("handoffs").replaceChildren(...lines);
}

// Status 412 means that the ring has no size yet, so it isn't in use.
async function readRing() {
  const answer = await look("/mring/node?format=ranges");
  return answer.code === 412 ? {} : { ring: accepted(answer), under: await read(`/mring/handoff?count=${HANDOFFS}`) };
}

function draw(data) {
  const { ring, under } = data ?? {};
  panel.root.hidden = !ring;
  const isThere = ring && ring.nodes.length + under.nodes.length > 0;
  const sessions = new Map(under?.nodes.map((node) => [node.node, node]));
  $("ring-body").hidden = !isThere;
  empty("ring-empty", isThere ? "" : "The ring has no nodes yet: uring ring add NAME");
  drawUnserved(sessions);
  if (!ring) return;
  drawHandoffs(under);
  const moving = under.waiting ? `, ${counted(under.waiting, "vnode")} still to move` : "";
  write("ring-note", `${ring.strategy}${ring.replicas > 1 ? `, ${ring.replicas} replicas` : ""}${moving}`);
  if (!isThere) return;
  const holders = holdings(ring, under.handoffs);
  palette.keep(ring.nodes.map((node) => node.id));
  drawArcs(ring, holders, under.handoffs, new Set(under.nodes.filter((node) => !node.alive).map((node) => node.node)));
  drawLoads(ring, holders, sessions);
}

const panel = new Panel("ring-card", 5000, readRing, draw);

function count(relocations) {
  const targets = Object.values(relocations).flatMap(({ destinations }) => Object.values(destinations));
  return targets.flat().reduce((sum, each) => sum + (Array.isArray(each) ? each[1] - each[0] + 1 : 1), 0);
}

const NEWS = {
  SetSize: (it) => `the ring has ${it.size} vnodes (${it.strategy})`,
  NodeAdded: (it) => `${it.node} added: ${count(it.relocations)} vnodes move`,
  NodeRemoved: (it) => `${it.node} removed: ${count(it.relocations)} vnodes move`,
  RingChanged: (it) => `${[...(it.added ?? []).map((name) => `+${shown(name)}`), ...(it.removed ?? []).map((name) => `-${shown(name)}`)].join(" ") || "weights"}: ${count(it.relocations)} vnodes move`,
  NodeJoined: (it) => `${it.node} takes part, at ${it.address}`,
  NodeGone: (it) => `the lease of ${it.node} has expired`,
  NodeAbandoned: (it) => `${it.node} was given up`,
  Handoff: (it) => `vnode ${it.vnode}: ${it.state}, ${it.source ?? "nobody"} → ${it.target ?? "nobody"}`,
};

export function ringChanged(event) {
  const [kind, about] = Object.entries(event)[0];
  $("ring-log").hidden = false;
  log("moves", NEWS[kind]?.(about) ?? `${kind} ${shown(about)}`);
  panel.hurry();
}
