// The summary of the timers: for each set, how many wait, are late and have failed.  The page for jobs shares this panel's data.

import { byName, counted, duration, shortened, whole } from "./formats.js";
import { jobsLink } from "./job_links.js";
import { $, clipped, element, empty, having, icon, link, update } from "./page.js";
import { Panel } from "./panels.js";
import { readSets } from "./requests.js";

const EVERY_MS = 5000;
const SHOWN_MAX = 50;
const EXAMPLES = 2;
const ERROR_CHARACTERS = 200;
const VERBS = { crashing: "crashes", hanging: "hangs", failed: "has failed" };

function problemsOf({ late, overdue, workers, unserved, examples }) {
  const reason = !workers ? "no worker runs them" : unserved ? "the workers are too old for concurrency keys" : "the workers cannot keep up";
  const named = Object.entries(VERBS).map(([kind, verb]) => examples[kind].slice(0, EXAMPLES)
    .map(({ timer, detail }) => `${shortened(timer)} ${verb}: ${shortened(detail, ERROR_CHARACTERS)}`));
  return [late ? [`Late by up to ${duration(overdue)}: ${reason}.`] : [], ...named].filter((texts) => texts.length);
}

const count = (number, label, isProblem) => element("span", isProblem && number ? "warn" : null, element("b", null, whole(number)), label);

function row(set) {
  const problems = problemsOf(set), untilNext = set.next - Date.now() / 1000;
  const next = set.next !== null && !set.late && !set.limited && (untilNext < 1 ? "due now" : `next in ${duration(untilNext)}`);
  const longest = set.longest_run >= 1 ? ` · the longest run has lasted ${duration(set.longest_run)}` : "";
  const limited = set.limited ? ` · ${whole(set.limited)} limited` : "";
  const backlogs = set.backlogs?.map(({ key, due }) => `${shortened(key)} (${whole(due)})`).join(", ");
  const made = element("li", null,
    problems.length ? icon("warn", "warn") : icon("clock"),
    element("div", "title", having(link(jobsLink({ set: set.name }), set.name), { class: "link clip strong", title: set.name }), element("span", "muted number", next)),
    element("div", "counts", count(set.waiting, "waiting"), count(set.running, "running"), count(set.late, "late", true), count(set.failed, "failed", true)),
    clipped("muted", counted(set.workers, "worker") + limited + longest),
    backlogs && clipped("muted", `Largest backlogs: ${backlogs}`),
    ...problems.flat().map((text) => element("p", "warn", text)));
  return having(made, { "data-key": set.name });
}

function draw(data, panel) {
  const isFine = (set) => !problemsOf(set).length;
  const sets = (data ?? []).toSorted((one, other) => isFine(one) - isFine(other) || byName(one.name, other.name));
  panel.problems = sets.flatMap(problemsOf).length;
  panel.root.hidden = data ? !data.length : !panel.error;
  update($("timer-list"), ...sets.slice(0, SHOWN_MAX).map(row));
  empty("timers-note", !data ? panel.absence : sets.length > SHOWN_MAX ? "The Jobs page lists all sets." : "");
}

export const timerPanel = new Panel("timers", EVERY_MS, () => readSets("timers"), draw);
