// A job's attempts: a chart of their durations and failures, and a list with their tracebacks.

import { exactDuration, exactTime, timeOf } from "./formats.js";
import { stateTag } from "./job_parts.js";
import { dataBlock, folded, tracebackBlock } from "./job_texts.js";
import { element, having, icon } from "./page.js";

export function durationChart(history) {
  const attempts = history.filter(({ outcome }) => outcome !== "cancelled").toReversed();
  if (attempts.length < 2) return null;
  const longest = Math.max(0.001, ...attempts.map(({ duration }) => duration ?? 0));
  const failures = attempts.filter(({ error }) => error).length;
  const bar = ({ outcome, started, duration, error }) => having(
    element("div", null, error && icon("bad", "bad"), having(element("i", error ? "fault" : "leads"), { style: `height: ${100 * (duration ?? 0) / longest}%` })),
    { title: `${timeOf(started)}: ${outcome}${duration === null ? "" : ` after ${exactDuration(duration)}`}` });
  const summary = `Durations of the last ${attempts.length} attempts, of which ${failures} failed. The longest took ${exactDuration(longest)}.`;
  return having(element("div", "chart",
    element("div", "heights", element("span", null, exactDuration(longest)), element("span", null, "0")),
    element("div", "bars", ...attempts.map(bar)),
    element("div", "times", element("span", null, timeOf(attempts[0].started)), element("span", null, timeOf(attempts.at(-1).started)))),
  { role: "img", "aria-label": summary, style: `--bars: ${attempts.length}` });
}

function entry({ outcome, due, attempt, process, started, duration, error, traceback, data }, isOpen) {
  const about = outcome === "cancelled" ? `by ${process}` : `attempt ${attempt} in ${process}`;
  const made = element("li", null,
    stateTag(outcome), element("time", null, exactTime(started)), element("span", "muted", `${about} · due ${exactTime(due)}`),
    element("span", "number", duration === null ? "" : exactDuration(duration)),
    error && element("p", "bad", error), folded("Traceback", tracebackBlock(traceback), isOpen), folded("Data", dataBlock(data)));
  return having(made, { "data-key": `${started} ${attempt}` });
}

// Expands the newest traceback, unless it is already shown elsewhere on the page.
export function attemptList(history, shownTraceback) {
  const newest = history.find(({ traceback }) => traceback);
  return element("ol", "runs", ...history.map((each) => entry(each, each === newest && each.traceback !== shownTraceback)));
}
