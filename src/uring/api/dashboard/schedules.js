// Schedules: their last and next runs, and those that are overdue or have failed.

import { $, duration, element, icon, look, moment, paced } from "./page.js";

const SHOWN_MAX = 50;
const NOTICES_MAX = 5;
let problems = 0;

// How many things are wrong with the schedules.
export const scheduleProblems = () => problems;

const at = (time) => moment(Date.now() / 1000 - time);

function* wrong({ name, overdue, running, processes, last, paused }) {
  if (overdue) {
    const reason = running ? "the previous run has not ended"
      : processes ? "its processes do not start it" : "no process runs it";
    yield `${name} is overdue by ${duration(overdue)}: ${reason}.`;
  }
  if (last?.error && !paused) yield `The last run of ${name} has failed in ${last.process}: ${last.error}`;
}

function row(each) {
  const when = each.cron ? `${each.cron} (${each.zone})` : `every ${each.every} s`;
  const last = each.last ? `${at(each.last.started)}, ${each.last.error ? "failed" : `${each.last.duration} s`}` : "";
  const cells = [each.name, when, last, each.paused ? "paused" : at(each.next), each.running?.process ?? ""];
  return element("tr", null, ...cells.map((text) => element("td", null, text)), element("td", "number", `${each.processes}`));
}

function table(schedules) {
  const heads = ["Name", "When", "Last run", "Next run", "Running in"].map((name) => element("th", null, name));
  const head = element("tr", null, ...heads, element("th", "number", "Processes"));
  return element("div", "scroll", element("table", null, element("thead", null, head), element("tbody", null, ...schedules.map(row))));
}

export const drawSchedules = paced(async () => {
  const { code, body } = await look("/schedules");
  if (code !== 200) return; // the token has prefixes, or the node is not up to date
  const lines = body.flatMap((each) => [...wrong(each)]);
  problems = lines.length;
  const notices = lines.slice(0, NOTICES_MAX).map((line) => element("p", "notice", icon("warn"), element("span", null, line)));
  const more = body.length > SHOWN_MAX ? [element("p", "muted", `"uring schedules" lists all ${body.length}.`)] : [];
  $("schedule-list").replaceChildren(...notices, table(body.slice(0, SHOWN_MAX)), ...more);
  $("schedules").hidden = !body.length;
}, 1000);
