// Assignments: the number of items in each set, and a search for the owner of an item.

import { counted, shortened, whole } from "./formats.js";
import { $, clipped, element, empty, having, icon, update } from "./page.js";
import { Panel } from "./panels.js";
import { accepted, look, readSets } from "./requests.js";

const EVERY_MS = 5000;
const SHOWN_MAX = 50;
const ERROR_CHARACTERS = 200;
const search = $("item-search");

async function findIn(set, item) {
  const answer = await look(`/assignments/${encodeURIComponent(set.name)}/owner?item=${encodeURIComponent(item)}`);
  return { ...set, found: answer.code === 404 ? null : accepted(answer) };
}

async function readAll() {
  const item = search.value, all = await readSets("assignments"), shown = all.slice(0, SHOWN_MAX);
  const sets = item ? await Promise.all(shown.map((set) => findIn(set, item))) : shown;
  return { item, sets, hasMore: all.length > SHOWN_MAX };
}

function describe({ name, partition, state, owner, error }) {
  const worker = owner && ` · owner ${shortened(owner.name)} (${shortened(owner.host ?? "")}:${owner.pid})`;
  const place = partition === null ? "" : ` · partition ${partition}`;
  return [
    element("p", state === "served" ? null : "warn", `${shortened(name)}: ${state}${worker ?? ""}${place}`),
    error && element("p", "warn", shortened(error, ERROR_CHARACTERS)),
  ];
}

const hasProblem = (set) => set.failing > 0 || !set.workers;

function row(set) {
  const made = element("li", null,
    hasProblem(set) ? icon("warn", "warn") : icon("ok"),
    element("div", "title", clipped("strong", set.name), element("span", "muted number", counted(set.items, "item"))),
    clipped(set.workers ? "muted" : "warn", counted(set.workers, "worker")),
    set.failing > 0 && element("p", "warn", `${whole(set.failing)} failing: uring assignments list ${set.name} --failing`),
    ...set.found ? describe(set.found) : []);
  return having(made, { "data-key": set.name });
}

function note({ item, sets, hasMore }) {
  if (hasMore) return "There are more sets. Run uring assignments to list them all.";
  return item && !sets.some((set) => set.found) ? `There is no item ${shortened(item)}.` : "";
}

function draw(data) {
  const sets = data?.sets ?? [];
  panel.problems = sets.filter(hasProblem).length;
  // Most clusters have no items, so a token for other keys is no reason to show this card.
  panel.root.hidden = !sets.length;
  update($("assignment-list"), ...sets.map(row));
  empty("assignments-note", data ? note(data) : "");
}

const panel = new Panel("assignments", EVERY_MS, readAll, draw);
search.addEventListener("input", () => panel.hurry());
