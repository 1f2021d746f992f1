// The timer summary panel: each set's waiting, late and failed counts. The jobs page reuses this panel's
// data.

import { byName, counted, duration, shortened, whole } from "./formats.js";
import { jobsLink, route } from "./job_links.js";
import { readSummary } from "./job_summary.js";
import { $, clipped, element, empty, having, icon, link, update } from "./page.js";
import { Panel } from "./panels.js";

const EVERY_MS = 5000;
const FEW = 6;
const SHOWN_MAX = 50;
const EXAMPLES = 2;
const ERROR_CHARACTERS = 200;
const VERBS = { crashing: "crashes", hanging: "hangs", failed: "failed in an earlier run" };
const VERBS_OF_FAILED = { retrying: "is retrying", given_up: "was given up" };

export function latenessOf({ late, overdue, workers }) {
  const reason = workers ? "the workers cannot keep up" : "no worker runs them";
  return late > 0 && `Late by up to ${duration(overdue)}: ${reason}.`;
}

// Describes the calls of a set's on_give_up callback that have not succeeded yet.
export function callsOf({ give_up_calls: calls }) {
  if (!calls) return null;
  const { pending, failing, late, overdue, unexamined, workers } = calls;
  return [
    `${counted(pending, "call of on_give_up is", "calls of on_give_up are")} pending.`,
    failing && `${counted(failing, "is", "are")} failing.`,
    late && `Late by up to ${duration(overdue)}: ${workers ? "the workers are busy" : "no worker has the callback"}.`,
    unexamined && `${whole(unexamined)} more were not examined.`,
  ].filter(Boolean).join(" ");
}

export const hasStuckCalls = ({ give_up_calls: calls }) => Boolean(calls?.failing || calls?.late);

const givenUpFirst = (one, other) => (other.state === "given_up") - (one.state === "given_up");

function exampleText(kind, { timer, detail, state }) {
  const verb = kind === "failed" && state ? VERBS_OF_FAILED[state] : VERBS[kind];
  return `${shortened(timer)} ${verb}: ${shortened(detail, ERROR_CHARACTERS)}`;
}

function problemsOf(set) {
  const named = Object.keys(VERBS).map((kind) => set.examples[kind].toSorted(givenUpFirst).slice(0, EXAMPLES).map((each) => exampleText(kind, each)));
  return [set.late ? [latenessOf(set)] : [], hasStuckCalls(set) ? [callsOf(set)] : [], ...named].filter((texts) => texts.length);
}

const needsAttention = (set) => problemsOf(set).length > 0 || set.paused;
// Timers that are held back by their set's own limits don't count as late, so use the oldest one's wait
// instead.
const limitedFor = (set) => set.limited ? Math.max(0, Date.now() / 1000 - set.next) : 0;
const behindBy = (set) => set.late ? set.overdue : limitedFor(set);

// Sorts the set that is furthest behind first.
export const byUrgency = (one, other) => (other.late > 0) - (one.late > 0) || behindBy(other) - behindBy(one) || other.paused - one.paused
  || needsAttention(other) - needsAttention(one) || byName(one.name, other.name);

const count = (number, label, isProblem) => element("span", isProblem && number ? "warn" : null, element("b", null, whole(number)), label);

function row(set) {
  const problems = problemsOf(set), untilNext = set.next - Date.now() / 1000;
  const next = set.next !== null && !set.late && !set.limited && !set.paused && (untilNext < 1 ? "due now" : `next in ${duration(untilNext)}`);
  const longest = set.longest_run >= 1 ? ` · the longest run has lasted ${duration(set.longest_run)}` : "";
  const limited = set.limited ? ` · ${whole(set.limited)} limited, for up to ${duration(limitedFor(set))}` : "";
  const backlogs = set.backlogs?.map(({ key, due }) => `${shortened(key)} (${whole(due)})`).join(", ");
  const made = element("li", null,
    problems.length ? icon("warn", "warn") : icon(set.paused ? "pause" : "clock"),
    element("div", "title", having(link(jobsLink({ set: set.name }), set.name), { class: "link clip strong", title: set.name }),
      set.paused ? element("span", "tag", "paused") : element("span", "muted number", next)),
    element("div", "counts", count(set.waiting, "waiting"), count(set.running, "running"), count(set.late, "late", true),
      count(set.retrying, "retrying"), count(set.given_up, "given up", true)),
    clipped("muted about", counted(set.workers, "worker") + limited + longest),
    backlogs && clipped("muted", `Largest backlogs: ${backlogs}`),
    ...problems.flat().map((text) => element("p", "warn", text)));
  return having(made, { "data-key": set.name });
}

function draw(data, panel) {
  const sets = (data ?? []).toSorted(byUrgency);
  const shown = sets.filter((set, place) => place < FEW || needsAttention(set)).slice(0, SHOWN_MAX);
  panel.problems = sets.flatMap(problemsOf).length;
  panel.root.hidden = data ? !data.length && !data.isIncomplete : !panel.error;
  update($("timer-list"), ...shown.map(row));
  const more = sets.length > shown.length && `The Jobs page lists all ${whole(sets.length)} sets.`;
  empty("timers-note", data ? [more, data.note].filter(Boolean).join(" ") : panel.absence);
}

export const timerPanel = new Panel("timers", EVERY_MS, () => readSummary("timers", route().set), draw);
