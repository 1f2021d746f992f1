// The timer search results on the jobs page.

import { byName, exactDuration, whole } from "./formats.js";
import { setPath } from "./job_actions.js";
import { jobsLink, route, view } from "./job_links.js";
import { pager, stateTag, table, timetable, when } from "./job_parts.js";
import { $, clipped, element, empty, having, link, update } from "./page.js";
import { Panel } from "./panels.js";
import { look, read } from "./requests.js";
import { canCancelMany, cancelManyButton, retryFailedButton } from "./set_actions.js";
import { timerPanel } from "./timers.js";

const PAGE = 50, PAGE_OF_EACH_SET = 10;
const SEARCHED_SETS_MAX = 100; // each set costs a request
const EVERY_MS = 3000, EVERY_MS_OF_A_SCAN = 60_000;
const SEARCH_MS = 500, SCAN_MS = 5000; // time limits, after which a partly filled page is shown
let cursors = [""]; // the cursors of the current page and all earlier pages
let pagedLink = "";
let pagesWithin = false; // whether the cursors belong to a substring search rather than a prefix search

const allSets = () => (timerPanel.data ?? []).toSorted((one, other) => byName(one.name, other.name));

// Returns the sets to search. If there are several sets and no search or filter, the user must select one
// first.
function wantedSets() {
  const { show, set, q, key, state } = route(), all = allSets();
  // If not all sets can be searched, skip those that have no timers in this state according to the summary.
  const names = all.filter((each) => all.length <= SEARCHED_SETS_MAX || (each[state] ?? true)).map(({ name }) => name);
  if (view() !== "list" || show === "schedules") return [];
  return set ? [set] : q || key || state || names.length === 1 ? names : [];
}

const searchedSets = () => wantedSets().slice(0, SEARCHED_SETS_MAX);

// Returns a string that identifies the current query, so that responses to an outdated query can be
// discarded.
function question() {
  if (view() === "list" && pagedLink !== location.hash) [cursors, pagedLink] = [[""], location.hash];
  return JSON.stringify([location.hash, searchedSets(), cursors]);
}

// Whether the node may have to read many timers to find a few that match.
const isScan = (within) => within || route().key || route().state === "due";

// Filling one page may take several requests, because the node scans a limited number of keys per request.
async function readPage(set, cursor, size, within, asked) {
  const { q, key, state } = route(), timers = [], deadline = Date.now() + (isScan(within) ? SCAN_MS : SEARCH_MS);
  do {
    const query = new URLSearchParams({ [within ? "contains" : "prefix"]: q, state: state || "all", cursor, limit: size - timers.length });
    if (key) query.set("concurrency_key", key);
    const page = await read(`${setPath(set, "list")}?${query}`);
    timers.push(...page.timers);
    cursor = page.cursor;
  } while (cursor && timers.length < size && Date.now() < deadline && asked === question());
  return { set, timers, cursor, isFull: timers.length === size };
}

// Returns the node's error message if the set doesn't exist. The message suggests similar set names.
async function absenceOf(set) {
  if (!set || allSets().some(({ name }) => name === set)) return null;
  const answer = await look(`/timers/${encodeURIComponent(set)}`);
  return answer.code === 404 ? answer.body.detail : null;
}

async function readPages() {
  const asked = question(), sets = searchedSets(), isSingle = sets.length === 1, { set: chosen, q } = route(), began = Date.now();
  const cursor = isSingle ? cursors.at(-1) : "";
  let within = cursor ? pagesWithin : Boolean(route().within);
  const missing = sets.length > 0 && await absenceOf(chosen);
  if (missing) return { asked, missing, pages: [] };
  const readAll = () => Promise.all(sets.map((set) => readPage(set, cursor, isSingle ? PAGE : PAGE_OF_EACH_SET, within, asked)));
  let pages = await readAll();
  if (q && !within && !cursor && asked === question() && pages.every((page) => !page.timers.length && !page.cursor)) {
    within = true;
    pages = await readAll();
  }
  pagesWithin = within;
  listPanel.everyMs = isScan(within) && Date.now() - began > SEARCH_MS * 2 ? EVERY_MS_OF_A_SCAN : EVERY_MS;
  return { asked, within, pages };
}

function result({ error, claim, last }) {
  if (claim) return clipped(null, `running in ${claim.process}`);
  if (error ?? last?.error) return clipped("bad", error ?? last.error);
  return last && clipped(null, last.outcome === "cancelled" ? `cancelled by ${last.process}` : `took ${exactDuration(last.duration)}`);
}

function timerRow(set, timer) {
  const { name, status, next, claim, last } = timer, latest = claim ?? last;
  return [name, link(jobsLink({ set, timer: name }), name), stateTag(status), timer.due !== null && timetable(timer), next && when(next), latest && when(latest.started), result(timer)];
}

// A bulk action is offered only if its request supports all of the list's filters, so that it cannot change
// timers that the list hides.
function bulkButtons({ set, timers, cursor }, within) {
  if (within) return [];
  const { q, key, state } = route();
  const hasFailed = state === "failed" ? timers.length > 0 : !state && q && timers.some((each) => each.can_retry);
  const hasTimers = cursor || timers.some((each) => each.exists);
  return [
    hasFailed && !key && retryFailedButton(listPanel, set, q),
    hasTimers && canCancelMany(state) && cancelManyButton(listPanel, set, { prefix: q, key, state }),
  ];
}

function drawPage(page, isSingle, within) {
  const { set, timers, cursor, isFull } = page;
  const turn = (change) => () => { change(); listPanel.redraw(); listPanel.refresh(); };
  const heading = having(element("h4", "clip", route().set ? `Timers of ${set}` : link(jobsLink({ set }), set)), { title: set });
  const made = element("div", "found",
    element("div", "head", heading, element("p", "actions", ...bulkButtons(page, within))),
    table(`Timers of ${set}`, ["Name", "State", "When", "Next run", "Last event", "Result"], timers.map((timer) => timerRow(set, timer))),
    cursor && !isFull && element("p", "empty", "Only a part of this set has been searched."),
    isSingle ? pager("timers", `Page ${cursors.length}`, cursors.length > 1 && turn(() => cursors.pop()), cursor && turn(() => cursors.push(cursor)))
      : cursor && element("p", "actions pager", link(jobsLink({ ...route(), set }), `More in ${set}`)));
  return having(made, { "data-key": set });
}

function searchNote(isEmpty, within) {
  const { q, state, within: isAsked } = route();
  const isHistoric = q || state === "succeeded" || state === "cancelled";
  return (isEmpty || q) && element("p", "empty",
    isEmpty && `No timer matches.${isHistoric ? " Finished and cancelled timers are found only if their set has keep=." : ""} `,
    q && within && !isAsked && !isEmpty && "No name begins with this text, so these timers have it elsewhere in their names.",
    q && isAsked && link(jobsLink({ ...route(), within: "" }), "Search the beginning of names first"),
    q && !within && link(jobsLink({ ...route(), within: "1" }), "Search anywhere in the names of timers"));
}

function drawTimers(data, panel) {
  const sets = searchedSets(), pages = data?.asked === question() ? data.pages : null;
  empty("set-missing", pages && data.missing ? `Not found: ${data.missing}` : "");
  if (!sets.length || !pages) return update($("job-timer-list"), sets.length > 0 && element("p", "empty", panel.absence));
  if (data.missing) return update($("job-timer-list"));
  const shown = pages.filter(({ timers, cursor }) => timers.length || cursor || cursors.length > 1), wanted = wantedSets().length;
  update($("job-timer-list"), ...shown.map((page) => drawPage(page, sets.length === 1, data.within)), searchNote(!shown.length, data.within),
    wanted > sets.length && element("p", "empty", `Only ${whole(sets.length)} of ${whole(wanted)} sets were searched. Select a set to search it.`));
}

let drawnSets = "";

// Refreshes the list immediately when the searched sets change, or when a set is paused or resumed.
function followSets() {
  if (view() !== "list") return;
  const names = JSON.stringify([searchedSets(), allSets().filter(({ paused }) => paused).map(({ name }) => name)]);
  if (drawnSets !== names) listPanel.refresh();
  drawnSets = names;
}

export const listPanel = new Panel("job-timers", EVERY_MS, readPages, drawTimers);
timerPanel.alsoDraw(null, followSets);
