// The assignments panel: each set's items and their owners, in pages, and a search by name.

import { byName, counted, shortened, whole, workerLabel } from "./formats.js";
import { pager, stateTag, table } from "./job_parts.js";
import { readSummary } from "./job_summary.js";
import { $, clipped, element, empty, having, icon, update } from "./page.js";
import { Panel } from "./panels.js";
import { accepted, look, read } from "./requests.js";

const EVERY_MS = 5000;
const SHOWN_MAX = 50;
const ITEMS_OF_A_SET = 12, ITEMS_OF_ALL_SETS = 50; // each item shown costs a request
const ERROR_CHARACTERS = 200;
const BATCH = 250;
const SEARCH_MS = 2000;
const search = $("item-search");
const pageNumbers = new Map(); // the page that each set shows, counted from 0

// Yields a set's item names in batches, with failing items first. Keys have the form
// assignments/SET/KIND/BITS/NAME, so they are in hash order, and only the names within a batch can be sorted.
async function* batchesOf(set) {
  for (const kind of set.failing ? ["errors", "items"] : ["items"]) {
    let cursor = null;
    do {
      const batch = await read(`/kv?${new URLSearchParams({ prefix: `assignments/${set.name}/${kind}/`, limit: BATCH, ...cursor && { cursor } })}`);
      yield batch.items.filter(({ key }) => typeof key === "string").map(({ key }) => key.split("/").slice(4).join("/")).filter(Boolean).sort(byName);
      cursor = batch.cursor;
    } while (cursor);
  }
}

// Returns the names that contain text. Stops reading when it has more than enough, or a search takes too long.
async function findNames(set, text, enough) {
  const names = new Set(), deadline = Date.now() + SEARCH_MS;
  for await (const batch of batchesOf(set)) {
    for (const name of batch) if (name.toLowerCase().includes(text.toLowerCase())) names.add(name);
    if (names.size > enough) break;
    // An exact name can be looked up, even if the search hasn't reached it.
    if (text && (Date.now() > deadline || text !== search.value)) return { names: [...new Set([text, ...names])], isPartial: true };
  }
  return { names: [...names], isPartial: false };
}

async function withItems(set, text, size) {
  const wanted = pageNumbers.get(set.name) ?? 0;
  const { names, isPartial } = await findNames(set, text, (wanted + 1) * size);
  const page = Math.max(0, Math.min(wanted, Math.ceil(names.length / size) - 1)); // items may have been removed
  const shown = names.slice(page * size, (page + 1) * size);
  const answers = await Promise.all(shown.map((item) => look(`/assignments/${encodeURIComponent(set.name)}/owner?${new URLSearchParams({ item })}`)));
  // A token that can't read partitions gets a 403 for the owners. Show the items' names anyway.
  const found = answers.flatMap((answer, place) => answer.code === 404 ? [] : answer.code === 403 ? { name: shown[place] } : accepted(answer));
  return { ...set, found, page, isPartial, pages: text ? null : Math.ceil(set.items / size), hasNext: names.length > (page + 1) * size };
}

async function readAll() {
  const text = search.value, all = await readSummary("assignments"), shown = all.slice(0, SHOWN_MAX);
  const size = Math.min(ITEMS_OF_A_SET, Math.floor(ITEMS_OF_ALL_SETS / shown.length));
  const sets = await Promise.all(shown.map((set) => withItems(set, text, size)));
  return { text, sets, hasMore: all.length > SHOWN_MAX, isIncomplete: all.isIncomplete, gaps: all.note };
}

function itemRow({ name, state, owner, error }) {
  const process = owner?.host && workerLabel(owner) === owner.name && element("span", "muted", ` ${[owner.host, owner.pid].filter(Boolean).join(":")}`);
  return [name, shortened(name, ERROR_CHARACTERS), state && stateTag(error && state === "served" ? "failing" : state),
    owner && element("span", null, workerLabel(owner), process), error && having(element("span", "bad", shortened(error, ERROR_CHARACTERS)), { title: error })];
}

const hasProblem = (set) => set.failing > 0 || !set.workers;

function pagerOf({ name, page, pages, hasNext }) {
  const turn = (step) => () => {
    pageNumbers.set(name, page + step);
    panel.refresh();
  };
  return pager(name, `Page ${whole(page + 1)}${pages ? ` of ${whole(pages)}` : ""}`, page > 0 && turn(-1), hasNext && turn(1));
}

function row(set) {
  const made = element("li", null,
    hasProblem(set) ? icon("warn", "warn") : icon("ok"),
    element("div", "title", clipped("strong", set.name), element("span", "muted number", counted(set.items, "item"))),
    clipped(set.workers ? "muted" : "warn", counted(set.workers, "worker")),
    set.failing > 0 && element("p", "warn", `${whole(set.failing)} failing: uring assignments list ${set.name} --failing`),
    table(`Items of ${set.name}`, ["Item", "State", "Owner", "Error"], set.found.map(itemRow)),
    set.isPartial && element("p", "muted", "Only a part of this set has been searched. Type an item's full name to find it."),
    pagerOf(set));
  return having(made, { "data-key": set.name });
}

function note({ text, sets, hasMore, isIncomplete, gaps }) {
  if (isIncomplete) return gaps;
  if (hasMore) return "There are more sets. Run uring assignments to list them all.";
  return text && !sets.some((set) => set.found.length || set.isPartial) ? `No item's name contains “${shortened(text)}”.` : "";
}

function draw(data) {
  const sets = data?.sets ?? [];
  panel.problems = sets.filter(hasProblem).length;
  // Hide the card if no sets are readable. Most clusters have none, so a permission error isn't worth
  // showing.
  panel.root.hidden = !sets.length;
  update($("assignment-list"), ...sets.map(row));
  empty("assignments-note", data ? note(data) : "");
}

const panel = new Panel("assignments", EVERY_MS, readAll, draw);
search.addEventListener("input", () => {
  pageNumbers.clear();
  panel.hurry();
});
