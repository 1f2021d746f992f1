// The detail view of a schedule or timer: its state with an explanation, its actions, its data and its
// history.

import { counted, duration, exactTime, timeOf } from "./formats.js";
import { scheduleButtons, schedulePath, setPath, timerButtons } from "./job_actions.js";
import { attemptList, durationChart } from "./job_history.js";
import { jobsLink, route, view } from "./job_links.js";
import { ago, relative, stateTag, timetable } from "./job_parts.js";
import { dataBlock, tracebackBlock } from "./job_texts.js";
import { $, element, having, link, update, write } from "./page.js";
import { Panel } from "./panels.js";
import { accepted, look } from "./requests.js";
import { scheduleState } from "./schedule_list.js";
import { problemsOf, schedulePanel } from "./schedules.js";
import { timerPanel } from "./timers.js";

const FINISHED = "It has run successfully or was cancelled, and its set has no history of it.";
const at = (time) => time && `${exactTime(time)} (${relative(time)})`;
const part = (title, ...children) => having(element("section", null, element("h3", null, title), ...children), { "data-key": title });

function facts(values) {
  const known = Object.entries(values).filter(([, value]) => value);
  return element("dl", "facts", ...known.map(([name, value]) => element("div", null, element("dt", null, name), element("dd", null, value))));
}

function historyPart(history, absence, shownTraceback) {
  return part("History", ...history.length ? [durationChart(history), attemptList(history, shownTraceback)] : [element("p", "empty", absence)]);
}

function reasonOf({ state, status, next, claim, last, attempts, snoozes, error }, workers) {
  const unserved = workers === 0 ? " No worker runs this set." : "";
  if (state === "interrupted" && status !== "paused") return `Its worker is gone. Another worker will retry it.${unserved}`;
  switch (status) {
    case "waiting": return `It runs ${relative(next)}.${error ? " An earlier run failed." : ""}${unserved}`;
    case "snoozed": return `Its job has snoozed it ${counted(snoozes, "time")}. It runs ${relative(next)}.${unserved}`;
    case "paused": return "Its set is paused. It waits until the set is resumed.";
    case "retrying": return `Attempt ${attempts} failed. It is retried ${relative(next)}.${unserved}`;
    case "late": return `It should have started ${relative(next)}.${unserved || (workers ? " The workers cannot keep up." : "")}`;
    case "limited": return "It is due, and waits for the workers' per_key or rate_limit.";
    case "running": return `It has been running in ${claim.process} for ${duration(ago(claim.started))}.`;
    case "given up": return `It was given up after ${counted(attempts, "attempt")}, and stays until it is retried or cancelled.`;
    case "succeeded": return `It ran at ${timeOf(last.started)} in ${last.process}.`;
    case "cancelled": return last.outcome === status ? `It was cancelled at ${timeOf(last.started)} by ${last.process}.` : "It was cancelled during its last attempt.";
    case "gone": return "It was deleted, and no history says how.";
    default: return "This node cannot read the stored timer. A later release or another program may have written it.";
  }
}

function callText({ status, since, attempts, next }) {
  const tried = attempts ? ` after ${counted(attempts, "attempt")}` : "";
  const outlook = status === "running" ? "It is running."
    : status === "late" ? `It should have started ${relative(next)}. Check that a worker has the callback.`
    : status === "failing" ? `It is retried ${relative(next)}.` : "";
  return `Pending since ${at(since)}${tried}. ${outlook}`;
}

function callsPart({ give_up_calls: calls = [], more_give_up_calls: hasMore }) {
  const entry = (call) => element("div", null,
    element("p", call.status === "late" ? "reason warn" : "reason", "For the run ", element("code", null, call.run_id), `: ${callText(call)}`),
    call.error && element("p", "bad", `The callback is failing: ${call.error}`), tracebackBlock(call.traceback));
  return calls.length > 0 && part("Calls of on_give_up", ...calls.map(entry), hasMore && element("p", "empty", "There may be more calls."));
}

function timerParts(timer) {
  const { set } = route(), workers = timerPanel.data?.find(({ name }) => name === set)?.workers;
  const data = dataBlock(timer.data ?? timer.history[0]?.data);
  return {
    state: timer.status,
    buttons: timerButtons(detailPanel, set, timer),
    body: [
      element("p", "reason", reasonOf(timer, workers)),
      facts({
        Set: link(jobsLink({ set }), set), "run.id": timer.run_id && element("code", null, timer.run_id), When: timer.due !== null && timetable(timer), Due: at(timer.due), "Next attempt": timer.next !== timer.due && at(timer.next),
        "Concurrency key": timer.concurrency_key, Snoozes: timer.snoozes, "Finished attempts": timer.attempts, "History kept for": timer.keep && duration(timer.keep),
      }),
      timer.error && part("Last error", element("p", "bad", timer.error), tracebackBlock(timer.traceback)),
      callsPart(timer),
      data && part("Data", data),
      historyPart(timer.history, timer.keep ? "Nothing has happened yet." : "This set keeps no history. Turn it on with keep=, or with uring timers keep.", timer.traceback),
    ],
  };
}

function scheduleParts(history) {
  const schedule = schedulePanel.data?.find(({ name }) => name === route().schedule), running = schedule?.running;
  const past = historyPart(history, "No run has finished yet.");
  if (!schedule) return { body: [past] };
  return {
    state: scheduleState(schedule),
    buttons: scheduleButtons(schedulePanel, schedule),
    body: [
      ...problemsOf(schedule).map((text) => element("p", "reason warn", text)),
      facts({
        When: timetable(schedule), "Next run": !schedule.paused && at(schedule.next), "Next attempt": at(schedule.retry_at), Processes: `${schedule.processes}`,
        Running: running && `attempt ${running.attempt} in ${running.process}, since ${at(running.started)}`, "Additional run": schedule.triggered && "requested",
      }),
      past,
    ],
  };
}

async function readJob() {
  const asked = location.hash, { schedule, set, timer } = route();
  if (!schedule && view() !== "timer") return null;
  const answer = await look(schedule ? schedulePath(schedule, "history") : `${setPath(set, "show")}?${new URLSearchParams({ timer })}`);
  if (answer.code !== 404) return { asked, job: accepted(answer), wasFound: true };
  const wasFound = detailPanel.data?.asked === asked && detailPanel.data.wasFound;
  return { asked, wasFound, missing: wasFound && !schedule ? FINISHED : `Not found: ${answer.body.detail}.` };
}

function draw(data, panel) {
  const { schedule, timer } = route(), current = data?.asked === location.hash ? data : {};
  const { state, buttons = [], body } = current.job ? (schedule ? scheduleParts : timerParts)(current.job)
    : { body: [element("p", "empty", current.missing ?? panel.absence)] };
  const hadFocus = $("job-actions").contains(document.activeElement);
  write("h-job", schedule || timer);
  update($("job-state"), state && stateTag(state));
  update($("job-actions"), ...buttons);
  update($("job-body"), ...body);
  if (hadFocus && document.activeElement === document.body) $("h-job").focus({ preventScroll: true }); // the focused button was removed
}

export const detailPanel = new Panel("job", 2000, readJob, draw);
schedulePanel.alsoDraw(null, () => view() === "schedule" && detailPanel.redraw());
