// Schedules: their last and next runs, and those that are overdue or have failed.

import { byName, counted, duration, figure, moment, shortened, whole } from "./formats.js";
import { $, button, clipped, element, empty, having, icon, update, write } from "./page.js";
import { Panel } from "./panels.js";
import { read } from "./requests.js";

const FEW = 5;
const SHOWN_MAX = 200;
const ERROR_CHARACTERS = 200;
let showsAll = false;

const ago = (time) => Date.now() / 1000 - time;
const took = (seconds) => seconds < 1 ? `${whole(1000 * seconds)} ms` : seconds < 10 ? `${figure(seconds)} s` : duration(seconds);

function problemsOf({ overdue, running, processes, last, paused }) {
  const reason = running ? "the previous run has not ended" : processes ? "its processes do not start it" : "no process runs it";
  return [
    overdue && `Overdue by ${duration(overdue)}: ${reason}.`,
    last?.error && !paused && `The last run has failed in ${shortened(last.process)}: ${shortened(last.error, ERROR_CHARACTERS)}`,
  ].filter(Boolean);
}

function stateOf(schedule) {
  if (schedule.running) return element("span", "tag busy", `running for ${duration(ago(schedule.running.started))}`);
  if (schedule.paused) return element("span", "tag", "paused");
  if (schedule.overdue) return element("span", "tag warn", "overdue");
  const next = element("span", "muted number", ago(schedule.next) > -1 ? "due now" : `next in ${duration(-ago(schedule.next))}`);
  return having(next, { title: moment(ago(schedule.next)) });
}

function lastRun({ running, last }) {
  if (running) return `in ${running.process}${running.attempt > 1 ? `, attempt ${running.attempt}` : ""}`;
  if (!last) return "has not run yet";
  return `last run ${moment(ago(last.started))}${last.duration === null ? "" : `, took ${took(last.duration)}`}`;
}

function row(schedule) {
  const problems = problemsOf(schedule);
  const when = schedule.cron ? `${schedule.cron} ${schedule.zone}` : `every ${schedule.every % 60 ? `${schedule.every} s` : `${schedule.every / 60} min`}`;
  const made = element("li", null,
    problems.length ? icon("warn", "warn") : icon(schedule.paused ? "pause" : "clock"),
    element("div", "title", clipped("strong", schedule.name), stateOf(schedule)),
    clipped("muted", `${when} · ${counted(schedule.processes, "process", "processes")}`),
    clipped("muted", lastRun(schedule)),
    ...problems.map((text) => element("p", "warn", text)));
  return having(made, { "data-key": schedule.name });
}

function draw(data) {
  const isFine = (schedule) => !problemsOf(schedule).length;
  const schedules = (data ?? []).toSorted((one, other) => isFine(one) - isFine(other) || byName(one.name, other.name));
  panel.problems = schedules.flatMap(problemsOf).length;
  panel.root.hidden = data ? !data.length : !panel.error;
  write("schedule-count", schedules.length ? whole(schedules.length) : "");
  update($("schedule-list"), ...schedules.slice(0, showsAll ? SHOWN_MAX : FEW).map(row));
  empty("schedules-note", !data ? panel.absence : showsAll && data.length > SHOWN_MAX ? "There are more. The command uring schedules lists all." : "");
  const toggle = () => { showsAll = !showsAll; panel.redraw(); };
  update($("schedules-more"), schedules.length > FEW && button("link", toggle, showsAll ? "Show fewer" : `Show all ${whole(schedules.length)}`));
}

const panel = new Panel("schedules", 2000, () => read("/schedules"), draw);
