// The timers on the page for jobs: the sets with their counts, and the timers that a search finds.

import { byName, exactDuration, whole } from "./formats.js";
import { retryFailedButton, setPath } from "./job_actions.js";
import { jobsLink, route, view } from "./job_links.js";
import { pager, stateTag, table, timetable, when } from "./job_parts.js";
import { $, clipped, element, having, link, update } from "./page.js";
import { Panel } from "./panels.js";
import { read } from "./requests.js";
import { timerPanel } from "./timers.js";

const PAGE = 50, PAGE_OF_EACH_SET = 10;
const EVERY_MS = 3000, EVERY_MS_OF_A_SCAN = 60_000;
const SEARCH_MS = 500, SCAN_MS = 5000; // after this, a page is shown as far as it is filled
const COUNTED = ["waiting", "running", "limited", "late", "failed"];
let cursors = [""]; // of this page and those before it
let pagedLink = "";

const allSets = () => (timerPanel.data ?? []).toSorted((one, other) => byName(one.name, other.name));

// Without a search, one of several sets has to be chosen.
function searchedSets() {
  const { show, set, q, state } = route(), names = allSets().map(({ name }) => name);
  if (view() !== "list" || show === "schedules" || state === "paused") return [];
  return set ? [set] : q || state || names.length === 1 ? names : [];
}

// An answer is shown only while it still belongs to the page.
function question() {
  if (view() === "list" && pagedLink !== location.hash) [cursors, pagedLink] = [[""], location.hash];
  return JSON.stringify([location.hash, searchedSets(), cursors]);
}

// The node examines a limited number of keys in each request.
async function readPage(set, cursor, size, asked) {
  const { q, within, state } = route(), timers = [], deadline = Date.now() + (within ? SCAN_MS : SEARCH_MS);
  do {
    const query = new URLSearchParams({ [within ? "contains" : "prefix"]: q, state: state || "all", cursor, limit: size - timers.length });
    const page = await read(`${setPath(set, "list")}?${query}`);
    timers.push(...page.timers);
    cursor = page.cursor;
  } while (cursor && timers.length < size && Date.now() < deadline && asked === question());
  return { set, timers, cursor, isFull: timers.length === size };
}

async function readPages() {
  const asked = question(), sets = searchedSets(), isSingle = sets.length === 1;
  listPanel.everyMs = route().within ? EVERY_MS_OF_A_SCAN : EVERY_MS;
  const pages = sets.map((set) => readPage(set, isSingle ? cursors.at(-1) : "", isSingle ? PAGE : PAGE_OF_EACH_SET, asked));
  return { asked, pages: await Promise.all(pages) };
}

function result({ error, claim, last }) {
  if (claim) return clipped(null, `in ${claim.process}`);
  if (error ?? last?.error) return clipped("bad", error ?? last.error);
  return last && clipped(null, last.outcome === "cancelled" ? `cancelled by ${last.process}` : `took ${exactDuration(last.duration)}`);
}

function timerRow(set, timer) {
  const { name, state, next, claim, last } = timer, latest = claim ?? last;
  return [name, link(jobsLink({ set, timer: name }), name), stateTag(state), timer.due !== null && timetable(timer), next && when(next), latest && when(latest.started), result(timer)];
}

function drawPage({ set, timers, cursor, isFull }, isSingle) {
  const { q, within, state } = route();
  const turn = (change) => () => { change(); listPanel.redraw(); listPanel.refresh(); };
  const hasFailed = !within && (state === "failed" ? timers.length : q && timers.some((each) => each.can_retry));
  const made = element("div", "found",
    element("div", "head", having(element("h4", "clip", set), { title: set }), hasFailed && retryFailedButton(listPanel, set, q)),
    table(`Timers of ${set}`, ["Name", "State", "When", "Next run", "Last event", "Result"], timers.map((timer) => timerRow(set, timer))),
    cursor && !isFull && element("p", "empty", "Only a part of this set has been searched."),
    isSingle ? pager("timers", `Page ${cursors.length}`, cursors.length > 1 && turn(() => cursors.pop()), cursor && turn(() => cursors.push(cursor)))
      : cursor && element("p", "actions pager", link(jobsLink({ ...route(), set }), `More in ${set}`)));
  return having(made, { "data-key": set });
}

function searchNote(isEmpty) {
  const { q, within, state } = route();
  const isHistoric = q || state === "succeeded" || state === "cancelled";
  return (isEmpty || q) && element("p", "empty",
    isEmpty && `No timer matches.${isHistoric ? " Finished and cancelled timers are found only if their set has keep=." : ""} `,
    q && (within ? link(jobsLink({ ...route(), within: "" }), "Search only the beginning of names") : link(jobsLink({ ...route(), within: "1" }), "Search anywhere in the names of timers")));
}

function drawTimers(data, panel) {
  const sets = searchedSets(), pages = data?.asked === question() ? data.pages : null;
  if (!sets.length || !pages) return update($("job-timer-list"), sets.length > 0 && element("p", "empty", panel.absence));
  const shown = pages.filter(({ timers, cursor }) => timers.length || cursor || cursors.length > 1);
  update($("job-timer-list"), ...shown.map((page) => drawPage(page, sets.length === 1)), searchNote(!shown.length));
}

function setRow(set) {
  const { name, workers, failed } = set;
  const count = (state) => set[state] ? having(link(jobsLink({ set: name, state }), whole(set[state])), { "aria-label": `${whole(set[state])} ${state} in ${name}` }) : "0";
  return [name, link(jobsLink({ set: name }), name), whole(workers), ...COUNTED.map(count), failed > 0 && retryFailedButton(timerPanel, name, "")];
}

function backlogRows({ name, backlogs = [] }) {
  return backlogs.map(({ key, due, running }) => [`${name}/${key}`, clipped(null, key), name, whole(due), whole(running)]);
}

let drawnSets = "";

function drawSets(data, panel) {
  if (view() !== "list") return;
  const { show, set, q, state } = route(), sets = allSets().filter(({ name }) => !set || name === set);
  $("job-timers").hidden = show === "schedules" || state === "paused";
  update($("job-sets"),
    !q && !state && table("Sets of timers", ["Set", "Workers", "Waiting", "Running", "Limited", "Late", "Failed", ""], sets.map(setRow)),
    !q && !state && table("Largest backlogs", ["Concurrency key", "Set", "Due", "Running"], sets.flatMap(backlogRows)),
    !set && !sets.length && element("p", "empty", data ? "There are no timers." : panel.absence));
  update($("job-set"), set && link(jobsLink({ ...route(), set: "", show: "timers" }), "All sets"));
  const names = JSON.stringify(searchedSets());
  if (drawnSets !== names) listPanel.refresh();
  drawnSets = names;
}

export const listPanel = new Panel("job-timers", EVERY_MS, readPages, drawTimers);
timerPanel.alsoDraw(null, drawSets);
