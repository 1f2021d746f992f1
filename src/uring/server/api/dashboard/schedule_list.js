// The list of schedules on the jobs page.

import { exactDuration, whole } from "./formats.js";
import { jobsLink, route, view } from "./job_links.js";
import { pager, stateTag, table, timetable, when } from "./job_parts.js";
import { $, clipped, element, link, update, write } from "./page.js";
import { inOrder, problemsOf, schedulePanel } from "./schedules.js";

const PAGE = 50, PAGE_BESIDE_TIMERS = 8;
const FILTERS = {
  waiting: ({ running, paused }) => !running && !paused,
  running: ({ running }) => running,
  due: ({ overdue }) => overdue,
  late: ({ overdue }) => overdue,
  failed: ({ last, crashing }) => last?.error || crashing,
  retrying: ({ retry_at: retryAt, paused }) => retryAt && !paused,
  given_up: ({ last, running, retry_at: retryAt }) => last?.error && !running && !retryAt,
  paused: ({ paused }) => paused,
  succeeded: ({ last, crashing }) => last && !last.error && !crashing,
  cancelled: () => false,
};
let page = 0;
let pagedLink = ""; // the search URL that the page number applies to

export function scheduleState(schedule) {
  if (FILTERS.retrying(schedule)) return "retrying";
  return ["running", "paused", "late", "failed"].find((state) => FILTERS[state](schedule)) ?? "waiting";
}

function row(schedule) {
  const { name, last, paused, next, retry_at: retryAt } = schedule, [problem] = problemsOf(schedule);
  return [
    name, link(jobsLink({ schedule: name }), name), stateTag(scheduleState(schedule)), timetable(schedule), !paused && when(retryAt ?? next),
    last && when(last.started), problem ? clipped("warn", problem) : last?.error ? clipped("bad", last.error) : last && `took ${exactDuration(last.duration)}`,
  ];
}

function draw(data, panel) {
  if (view() !== "list") return;
  const { show, set, q, key, state } = route(), root = $("job-schedules");
  if (pagedLink !== location.hash) [page, pagedLink] = [0, location.hash];
  const isWanted = Object.hasOwn(FILTERS, state) ? FILTERS[state] : () => true;
  const candidates = key ? [] : data ?? []; // schedules have no concurrency key
  const found = inOrder(candidates.filter((each) => each.name.toLowerCase().includes(q.toLowerCase()) && isWanted(each)));
  const size = show ? PAGE : PAGE_BESIDE_TIMERS, pages = Math.ceil(found.length / size);
  page = Math.max(0, Math.min(page, pages - 1));
  const turn = (step) => () => { page += step; panel.redraw(); };
  root.hidden = show === "timers" || Boolean(set);
  write("job-schedule-count", !data?.length ? "" : found.length < data.length ? `${whole(found.length)} of ${whole(data.length)}` : whole(data.length));
  update($("job-schedule-list"),
    table("Schedules", ["Name", "State", "When", "Next run", "Last run", "Result"], found.slice(page * size, (page + 1) * size).map(row)),
    !found.length && element("p", "empty", !data ? panel.absence : data.length ? "No schedule matches." : "There are no schedules. They appear when a process runs one."),
    pager("schedules", `Page ${page + 1} of ${pages}`, page > 0 && turn(-1), page < pages - 1 && turn(1)));
}

schedulePanel.alsoDraw("job-schedules", draw);
