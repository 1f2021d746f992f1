// Timer sets on the jobs page: either a table of all sets, or the selected set with its action buttons.

import { counted, shortened, timeOf, whole } from "./formats.js";
import { jobsLink, route, view } from "./job_links.js";
import { stateTag, table } from "./job_parts.js";
import { $, button, element, having, icon, link, update, write } from "./page.js";
import { pauseButton, retryFailedButton } from "./set_actions.js";
import { sparkline, timerCharts } from "./timer_charts.js";
import { byUrgency, callsOf, hasStuckCalls, latenessOf, timerPanel } from "./timers.js";

// Maps each column heading to its count field, which is also the state filter that lists those timers.
const COUNTS = { Waiting: "waiting", Running: "running", Limited: "limited", Late: "late", Retrying: "retrying", "Given up": "given_up", Failed: "failed" };

const ROWS = 200; // drawing thousands of rows at once would freeze the page
let rowsShown = ROWS;
const SPARKLINES_MAX = 50; // each sparkline costs a request
const redraw = () => timerPanel.redraw();

function setRow(set, place) {
  const { name, workers, failed, paused } = set;
  const count = ([heading, state]) => !set[state] ? "0"
    : having(link(jobsLink({ set: name, state }), whole(set[state])), { "aria-label": `${whole(set[state])} ${heading.toLowerCase()} in ${name}` });
  const title = element("span", null, link(jobsLink({ set: name }), name), " ", paused ? stateTag("paused") : set.late > 0 && stateTag("late"));
  return [name, title, place < SPARKLINES_MAX && sparkline(name, redraw), whole(workers), ...Object.entries(COUNTS).map(count), failed > 0 && retryFailedButton(timerPanel, name, "")];
}

function backlogRows({ name, backlogs = [] }) {
  const allLink = (key) => having(link(jobsLink({ set: name, key }), shortened(key)), { title: key });
  const dueLink = (key) => having(link(jobsLink({ set: name, key, state: "due" }), "Show due timers"), { "aria-label": `Show due timers with the key ${shortened(key)}` });
  return backlogs.map(({ key, due, running }) => [`${name}/${key}`, allLink(key), name, whole(due), whole(running), dueLink(key)]);
}

const notice = (text, isIntended) => text && element("p", isIntended ? "notice intended" : "notice", icon(isIntended ? "pause" : "warn"), element("span", null, text));

function pauseText({ pause, held }) {
  const origin = pause.since ? `was paused at ${timeOf(pause.since)} by ${shortened(pause.by)}` : "is paused";
  return `This set ${origin}. ${counted(held, "due timer waits", "due timers wait")} until you resume it.`;
}

function callsNotice(set) {
  const text = callsOf(set), timer = set.give_up_calls?.example, isStuck = hasStuckCalls(set);
  return text && element("p", isStuck ? "notice" : "notice intended", icon(isStuck ? "warn" : "clock"),
    element("span", null, `${text} `, timer && link(jobsLink({ set: set.name, timer }), `Show ${shortened(timer)}`)));
}

function drawChosen(set) {
  $("one-set").hidden = !set;
  if (!set) return;
  write("h-set", set.name);
  update($("set-state"), set.paused && stateTag("paused"));
  update($("set-actions"), pauseButton(timerPanel, set));
  update($("set-notices"),
    notice(set.paused && pauseText(set), true),
    notice(latenessOf(set)),
    callsNotice(set));
  update($("set-charts"), timerCharts(set.name, redraw));
}

function draw(data, panel) {
  if (view() !== "list") return;
  const { show, set, q, key, state } = route(), all = (data ?? []).toSorted(byUrgency);
  const chosen = all.find(({ name }) => name === set), sets = chosen ? [chosen] : all;
  $("job-timers").hidden = show === "schedules";
  drawChosen(chosen);
  const listed = state === "paused" ? sets.filter(({ paused }) => paused) : q || key || state ? [] : sets;
  const shown = listed.slice(0, rowsShown), backlogs = shown.flatMap(backlogRows);
  const showMore = () => { rowsShown += ROWS; redraw(); };
  update($("job-sets"),
    table("Sets of timers", ["Set", "Backlog", "Workers", ...Object.keys(COUNTS), ""], shown.map(setRow)),
    listed.length > shown.length && element("p", "actions pager", button("small", showMore, `Show more of the ${whole(listed.length)} sets`)),
    !set && data?.note && element("p", "empty", data.note),
    backlogs.length > 0 && element("h4", null, "Largest backlogs"),
    table("Largest backlogs", ["Concurrency key", "Set", "Due", "Running", ""], backlogs),
    !set && !sets.length && !data?.isIncomplete && element("p", "empty", data ? "There are no timers." : panel.absence));
  update($("job-set"), set && link(jobsLink({ ...route(), set: "", show: "timers" }), "All sets"));
}

timerPanel.alsoDraw("one-set", draw);
