// The schedule summary panel, which lists problems first. The jobs page reuses this panel's data.

import { byName, counted, duration, exactDuration, moment, shortened, whole } from "./formats.js";
import { scheduleButtons } from "./job_actions.js";
import { jobsLink } from "./job_links.js";
import { ago, timetable } from "./job_parts.js";
import { $, clipped, element, empty, having, icon, link, update, write } from "./page.js";
import { Panel } from "./panels.js";
import { read } from "./requests.js";

const FEW = 6;
const ERROR_CHARACTERS = 200;

export function problemsOf({ overdue, running, processes, last, paused, crashes, crashing, hanging, retry_at: retryAt }) {
  const reason = running ? `the previous run has not finished${hanging ? ", and may be stuck" : ""}` : processes ? "its processes have not started it" : "no process runs it";
  const failure = retryAt || running?.attempt > 1 ? "The job is retrying. Its last attempt failed" : "The last run has failed";
  return [
    crashing && !paused && `The job is crashing: its process has died in ${whole(crashes)} attempts in a row.`,
    overdue && !(crashing && running) && `Overdue by ${duration(overdue)}: ${reason}.`,
    last?.error && !paused && `${failure} in ${shortened(last.process)}: ${shortened(last.error, ERROR_CHARACTERS)}`,
  ].filter(Boolean);
}

function stateOf(schedule) {
  if (schedule.running) return element("span", "tag busy", `running for ${duration(ago(schedule.running.started))}`);
  if (schedule.paused) return element("span", "tag", "paused");
  if (schedule.overdue) return element("span", "tag warn", "overdue");
  if (schedule.retry_at) return element("span", "tag warn", `next attempt in ${duration(-ago(schedule.retry_at))}`);
  if (schedule.triggered) return element("span", "tag busy", "triggered");
  const next = element("span", "muted number", ago(schedule.next) > -1 ? "due now" : `next in ${duration(-ago(schedule.next))}`);
  return having(next, { title: moment(ago(schedule.next)) });
}

function lastRun({ running, last, crashes }) {
  if (running) return `in ${running.process}${running.attempt > 1 ? `, attempt ${running.attempt}` : ""}`;
  if (!last) return crashes ? "has not finished a run yet" : "has not run yet";
  return `last run ${moment(ago(last.started))}${last.duration === null ? "" : `, took ${exactDuration(last.duration)}`}`;
}

export function inOrder(schedules) {
  const troubled = new Set(schedules.filter((schedule) => problemsOf(schedule).length));
  return schedules.toSorted((one, other) => troubled.has(other) - troubled.has(one) || byName(one.name, other.name));
}

function row(schedule) {
  const problems = problemsOf(schedule);
  const made = element("li", null,
    problems.length ? icon("warn", "warn") : icon(schedule.paused ? "pause" : "clock"),
    element("div", "title", clipped("strong", schedule.name), stateOf(schedule)),
    clipped("muted", `${timetable(schedule)} · ${counted(schedule.processes, "process", "processes")}`),
    clipped("muted", lastRun(schedule)),
    ...problems.map((text) => element("p", "warn", text)),
    element("p", "actions", ...scheduleButtons(schedulePanel, schedule),
      having(link(jobsLink({ schedule: schedule.name }), "Last runs"), { "aria-label": `Last runs of ${shortened(schedule.name)}` })));
  return having(made, { "data-key": schedule.name });
}

function draw(data, panel) {
  const schedules = inOrder(data ?? []);
  panel.problems = schedules.flatMap(problemsOf).length;
  panel.root.hidden = data ? !data.length : !panel.error;
  write("schedule-count", schedules.length ? whole(schedules.length) : "");
  update($("schedule-list"), ...schedules.slice(0, FEW).map(row));
  empty("schedules-note", data ? "" : panel.absence);
}

export const schedulePanel = new Panel("schedules", 2000, () => read("/schedules"), draw);
