// The assignments panel: each set's items and their owners, and a search for a single item.

import { byName, counted, shortened, whole, workerLabel } from "./formats.js";
import { stateTag, table } from "./job_parts.js";
import { $, clipped, element, empty, having, icon, update } from "./page.js";
import { Panel } from "./panels.js";
import { accepted, look, read, readSets } from "./requests.js";

const EVERY_MS = 5000;
const SHOWN_MAX = 50;
const ITEMS_OF_A_SET = 12, ITEMS_OF_ALL_SETS = 50; // each item shown costs a request
const ERROR_CHARACTERS = 200;
const search = $("item-search");

// Item and error keys have the form assignments/SET/KIND/BITS/NAME.
async function namesIn(set, kind, limit) {
  const page = await read(`/kv?${new URLSearchParams({ prefix: `assignments/${set.name}/${kind}/`, limit })}`);
  return page.items.filter(({ key }) => typeof key === "string").map(({ key }) => key.split("/").slice(4).join("/")).filter(Boolean);
}

// Returns up to limit item names, with failing items first.
async function someNames(set, limit) {
  const [failing, others] = await Promise.all([set.failing ? namesIn(set, "errors", limit) : [], namesIn(set, "items", limit)]);
  return [...new Set([...failing.sort(byName), ...others.sort(byName)])].slice(0, limit);
}

async function withItems(set, names) {
  const answers = await Promise.all(names.map((item) => look(`/assignments/${encodeURIComponent(set.name)}/owner?${new URLSearchParams({ item })}`)));
  // A token that can't read partitions gets a 403 for the owners. Show the set's counts anyway.
  return { ...set, found: answers.filter(({ code }) => code !== 404 && (code !== 403 || search.value)).map(accepted) };
}

async function readAll() {
  const item = search.value, all = await readSets("assignments"), shown = all.slice(0, SHOWN_MAX);
  const limit = Math.min(ITEMS_OF_A_SET, Math.floor(ITEMS_OF_ALL_SETS / shown.length));
  const sets = await Promise.all(shown.map(async (set) => withItems(set, item ? [item] : await someNames(set, limit))));
  return { item, sets, hasMore: all.length > SHOWN_MAX };
}

function itemRow({ name, state, owner, error }) {
  const process = owner?.host && workerLabel(owner) === owner.name && element("span", "muted", ` ${owner.host}:${owner.pid}`);
  return [name, shortened(name, ERROR_CHARACTERS), stateTag(error && state === "served" ? "failing" : state),
    owner && element("span", null, workerLabel(owner), process), error && clipped("bad", error)];
}

const hasProblem = (set) => set.failing > 0 || !set.workers;

function row(set, isSearch) {
  const made = element("li", null,
    hasProblem(set) ? icon("warn", "warn") : icon("ok"),
    element("div", "title", clipped("strong", set.name), element("span", "muted number", counted(set.items, "item"))),
    clipped(set.workers ? "muted" : "warn", counted(set.workers, "worker")),
    set.failing > 0 && element("p", "warn", `${whole(set.failing)} failing: uring assignments list ${set.name} --failing`),
    table(`Items of ${set.name}`, ["Item", "State", "Owner", "Error"], set.found.map(itemRow)),
    !isSearch && set.items > set.found.length && element("p", "muted", `and ${whole(set.items - set.found.length)} more: search for an item by its name`));
  return having(made, { "data-key": set.name });
}

function note({ item, sets, hasMore }) {
  if (hasMore) return "There are more sets. Run uring assignments to list them all.";
  return item && !sets.some((set) => set.found.length) ? `There is no item ${shortened(item)}.` : "";
}

function draw(data) {
  const sets = data?.sets ?? [];
  panel.problems = sets.filter(hasProblem).length;
  // Hide the card if no sets are readable. Most clusters have none, so a permission error isn't worth
  // showing.
  panel.root.hidden = !sets.length;
  update($("assignment-list"), ...sets.map((set) => row(set, Boolean(data.item))));
  empty("assignments-note", data ? note(data) : "");
}

const panel = new Panel("assignments", EVERY_MS, readAll, draw);
search.addEventListener("input", () => panel.hurry());
