// The panel of named rings, with one card per ring: who holds each vnode, what has to move, and problems.

import { Palette } from "./colors.js";
import { isShown } from "./findings.js";
import { byName, capital, counted, duration, whole } from "./formats.js";
import { clipped, element, having, icon, shape, update } from "./page.js";
import { Panel } from "./panels.js";
import { read } from "./requests.js";
import { arc, rangesText, segments, sizeLabel } from "./ring_shapes.js";
import { notice, routing } from "./routing.js";

const FINDINGS_MAX = 3;
const ADVICE_MAX = 3;
const MOVES_MAX = 20;
const OUTLINED_MAX = 128; // with more segments, their outlines would hide their colors
let palettes = new Map();

const keyed = (key, made) => having(made, { "data-key": key });
const isTroubled = (worker) => !worker.alive || worker.missing > 0;

// Draws the ranges of some workers or moves between two radii. describe(group) returns a color and a tooltip.
function band(ring, groups, [inner, outer], kind, describe) {
  const found = segments(ring.size, groups);
  const outlines = groups.map(() => "");
  for (const [first, last, place] of found) outlines[place] += arc(first / ring.size, (last + 1) / ring.size, inner, outer);
  return groups.flatMap((group, place) => {
    if (!outlines[place]) return [];
    const [fill, title] = describe(group);
    const attributes = { d: outlines[place], class: `vnode ${kind}`, fill, "stroke-width": found.length > OUTLINED_MAX ? 0 : 0.7 };
    return [shape("path", attributes, `${title}: vnodes ${rangesText(group.ranges)}`)];
  });
}

const route = ({ source, target }) => `${source ?? "nobody"} → ${target ?? "nobody"}`;

function picture(ring, palette) {
  const made = shape("svg", { class: "ring", viewBox: "-110 -110 220 220", role: "img", "aria-label": `Vnodes of ${ring.name} by worker` });
  made.append(
    shape("path", { d: arc(0, 1, 74, 103), fill: "var(--line)" }, "no owner"),
    ...band(ring, ring.workers, [74, 103], "held", ({ name }) => [palette.colorOf(name), name]),
    ...band(ring, ring.moves, [58, 71], "moving", (move) => [palette.colorOf(move.target), route(move)]),
    ...band(ring, ring.workers.filter((worker) => !worker.alive), [106, 107], "dead", ({ name }) => [null, `${name} is down`]),
    ...sizeLabel(ring.size),
  );
  return element("figure", null, made, ring.pending > 0 && element("figcaption", "muted", "Inner arcs show the next owner"));
}

// Counts the vnodes that are "loading" from the backup or "waiting" for it, on one worker or on all.
function countOrdered(ring, state, worker) {
  const orders = (ring.orders ?? []).filter((each) => each.state === state && (!worker || each.worker === worker.name));
  return orders.reduce((sum, each) => sum + each.vnodes, 0);
}

function condition(worker, ring, stuck) {
  if (!worker.alive) return element("span", "bad", "down");
  if (worker.missing) return element("span", "bad", `${whole(worker.missing)} missing`);
  const waiting = countOrdered(ring, "waiting", worker);
  if (waiting) return element("span", "bad", `${whole(waiting)} waiting`);
  if (stuck.has(worker.name)) return element("span", "bad", "stuck");
  const loading = countOrdered(ring, "loading", worker);
  if (loading) return element("span", "muted", `${whole(loading)} loading`);
  if (worker.kept?.length || worker.replaced?.length) return element("span", "muted", "keeps copies");
  return !worker.weight && !ring.suspended && element("span", "muted", "leaving");
}

function backupAge({ alive, backup }) {
  const text = typeof backup?.age === "number" ? `${duration(backup.age)} ago` : "unknown";
  return element("td", backup?.failing || (alive && !backup) ? "number bad" : "number", text);
}

function workerTable(ring, palette) {
  const hasBackup = ring.workers.some((worker) => worker.backup);
  const stuck = new Set(ring.stuck.map((each) => each.worker));
  const urgency = (worker) => isTroubled(worker) || stuck.has(worker.name);
  const workers = ring.workers.toSorted((one, other) => urgency(other) - urgency(one) || byName(one.name, other.name));
  const rows = workers.map((worker) => {
    const swatch = having(element("i", "swatch"), { style: `background:${palette.colorOf(worker.name)}` });
    return keyed(worker.name, element("tr", null,
      element("td", null, element("div", "ring-worker", swatch, clipped(null, worker.name), condition(worker, ring, stuck))),
      element("td", null, clipped("muted", rangesText(worker.ranges))),
      element("td", "number", ring.suspended && !worker.vnodes ? "unknown" : whole(worker.vnodes)),
      element("td", "number", whole(worker.target)),
      hasBackup && backupAge(worker)));
  });
  const head = element("tr", null, element("th", null, "Worker"), element("th", null, "Vnodes"), element("th", "number", "Holds"), element("th", "number", "Target"),
    hasBackup && element("th", "number backup", "Backup"));
  return element("div", "scroll", element("table", null, element("thead", null, head), element("tbody", null, ...rows)));
}

function moveList({ moves }) {
  const lines = moves.slice(0, MOVES_MAX).map((move) =>
    element("li", null, element("span", null, `${route(move)}: ${counted(move.vnodes, "vnode")}`), clipped("muted", `(${rangesText(move.ranges)})`)));
  const others = moves.slice(MOVES_MAX).reduce((sum, move) => sum + move.vnodes, 0);
  return element("ul", "log ring-moves", ...lines, others > 0 && element("li", null, `and ${counted(others, "more vnode")}`));
}

function notices(ring) {
  const findings = ring.findings;
  const shown = findings.slice(0, FINDINGS_MAX).map(({ subject, text, next }) => {
    const advice = next.slice(0, ADVICE_MAX).map((each) => element("code", null, each));
    return element("p", "notice", icon("warn"), element("span", null, `${capital(subject)}: ${text}`, ...advice));
  });
  const others = findings.length - FINDINGS_MAX;
  return [...shown, others > 0 && element("p", "notice", `and ${counted(others, "more problem")}: see uring doctor`), ...(ring.notices ?? []).map(notice)];
}

function progress(ring) {
  if (ring.suspended) return `${counted(ring.suspended, "vnode")} suspended${ring.disputed ? `, ${whole(ring.disputed)} disputed` : ""}`;
  const states = ["loading", "waiting"].filter((state) => countOrdered(ring, state));
  if (states.length) return states.map((state) => `${counted(countOrdered(ring, state), "vnode")} ${state}`).join(", ");
  if (ring.pending) return `${whole(ring.pending)} of ${counted(ring.size, "vnode")} still to move`;
  if (ring.leftovers) return `${counted(ring.leftovers, "vnode")} still to drop`;
  return ring.settled ? "settled" : "";
}

function body(ring) {
  if (ring.error) return [];
  if (!ring.workers.length) return [element("p", "empty", "The ring has no workers.")];
  const palette = palettes.get(ring.name);
  palette.keep(ring.workers.map((worker) => worker.name));
  return [element("div", "ring-body", picture(ring, palette), workerTable(ring, palette)), ring.moves.length > 0 && moveList(ring),
    ...routing(ring, ring.workers.filter((worker) => worker.alive))];
}

function card(ring) {
  const header = element("header", null, element("h3", null, `Ring ${ring.name}`), element("span", "muted", progress(ring)), element("span", "age"));
  return keyed(ring.name, element("section", ring.findings.length ? "card troubled" : "card", header, ...notices(ring), ...body(ring)));
}

// A running worker's own report is also among the cluster's findings, which are counted separately.
const countProblems = (ring) => ring.findings.filter((finding) => !isShown(finding)).length;

function draw(data) {
  const rings = data ?? [];
  palettes = new Map(rings.map(({ name }) => [name, palettes.get(name) ?? new Palette()]));
  panel.root.hidden = !rings.length;
  update(panel.root, ...rings.map(card));
  panel.problems = rings.reduce((sum, ring) => sum + countProblems(ring), 0);
}

const panel = new Panel("named-rings", 1000, () => read("/rings"), draw);
