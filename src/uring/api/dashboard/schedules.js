// Schedules: their last and next runs, their problems, and the buttons that steer them.

import { actionButton } from "./actions.js";
import { byName, counted, duration, figure, moment, shortened, timeOf, whole } from "./formats.js";
import { $, button, clipped, element, empty, having, icon, update, write } from "./page.js";
import { Panel } from "./panels.js";
import { accepted, look, read } from "./requests.js";

const FEW = 5;
const SHOWN_MAX = 200;
const ERROR_CHARACTERS = 200;
let showsAll = false;
let opened = null; // the name of the schedule whose last runs are shown

const pathOf = (name, verb) => `/schedules/${encodeURIComponent(name)}/${verb}`;
const ago = (time) => Date.now() / 1000 - time;
const took = (seconds) => seconds < 1 ? `${whole(1000 * seconds)} ms` : seconds < 10 ? `${figure(seconds)} s` : duration(seconds);

function problemsOf({ overdue, running, processes, last, paused, crashes, crashing, hanging }) {
  const reason = running ? `the previous run has not finished${hanging ? ", and may hang" : ""}` : processes ? "its processes do not start it" : "no process runs it";
  return [
    crashing && !paused && `The job crashes: its process has died in ${whole(crashes)} attempts in a row.`,
    overdue && !(crashing && running) && `Overdue by ${duration(overdue)}: ${reason}.`,
    last?.error && !paused && `The last run has failed in ${shortened(last.process)}: ${shortened(last.error, ERROR_CHARACTERS)}`,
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
  return `last run ${moment(ago(last.started))}${last.duration === null ? "" : `, took ${took(last.duration)}`}`;
}

function buttons({ name, paused }) {
  const subject = shortened(name);
  const steer = (verb, texts) => actionButton(panel, { path: pathOf(name, verb), prefix: `schedules/live/state/${name}`, subject, ...texts });
  const toggle = () => { opened = opened === name ? null : name; panel.redraw(); panel.refresh(); };
  return element("p", "actions",
    paused ? steer("resume", { label: "Resume", done: `${subject} runs again, from its next due time.` })
      : steer("pause", {
        label: "Pause", question: `Pause the schedule ${subject}?`, done: `${subject} is paused.`,
        effect: "A running job continues. No other run starts until you resume the schedule, and runs due during the pause are skipped.",
      }),
    steer("trigger", {
      label: "Run now", question: `Run ${subject} now?`, done: `A run of ${subject} is requested.`,
      effect: "One of its processes runs the job once, in addition to the due times.",
    }),
    having(button("link", toggle, "Last runs"), { "aria-label": `Last runs of ${subject}`, "aria-expanded": opened === name }));
}

function pastRun({ due, attempt, process, started, duration: seconds, error }) {
  return element("li", null,
    error ? icon("bad", "bad") : icon("ok", "good"),
    having(element("time", null, timeOf(started)), { title: `due ${timeOf(due)}` }),
    clipped("muted", `${attempt > 1 ? `attempt ${attempt}, ` : ""}${process}`),
    element("span", "number", seconds === null ? "" : took(seconds)),
    error && element("p", "bad", error));
}

function pastRuns({ history }) {
  if (!history?.length) return element("p", "muted", history ? "No run has finished yet." : "Loading …");
  return element("ol", "runs", ...history.map(pastRun));
}

function row(schedule) {
  const problems = problemsOf(schedule);
  const when = schedule.cron ? `${schedule.cron} ${schedule.zone}` : `every ${schedule.every % 60 ? `${schedule.every} s` : `${schedule.every / 60} min`}`;
  const made = element("li", null,
    problems.length ? icon("warn", "warn") : icon(schedule.paused ? "pause" : "clock"),
    element("div", "title", clipped("strong", schedule.name), stateOf(schedule)),
    clipped("muted", `${when} · ${counted(schedule.processes, "process", "processes")}`),
    clipped("muted", lastRun(schedule)),
    ...problems.map((text) => element("p", "warn", text)),
    buttons(schedule),
    opened === schedule.name && pastRuns(schedule));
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

async function readAll() {
  const name = opened;
  const [schedules, history] = await Promise.all([read("/schedules"), name !== null && look(pathOf(name, "history"))]);
  const found = schedules.find((schedule) => schedule.name === name);
  if (found && history.code !== 404) found.history = accepted(history);
  return schedules;
}

const panel = new Panel("schedules", 2000, readAll, draw);
