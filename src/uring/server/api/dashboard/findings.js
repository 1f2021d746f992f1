// Shows the cluster's problems and how to fix them, with the same wording as `uring doctor`.

import { capital, counted } from "./formats.js";
import { $, button, element, icon, update, write } from "./page.js";
import { hasLoadingPanels, hasUncheckedPanels } from "./panels.js";
import { showNextProblem } from "./problems.js";

const URGENT = new Set(["no-quorum", "no-leader", "not-a-member", "wiped-member", "wrong-cluster", "wrong-disk", "id-taken", "unreachable"]);
const SHOWN_MAX = 5;
const made = new Map(); // each finding's element, reused so that it stays expanded and keeps its text selection
let current = [];

async function copy(code, control) {
  const range = document.createRange();
  range.selectNodeContents(code);
  getSelection().removeAllRanges();
  getSelection().addRange(range);
  try {
    // The Clipboard API is only available on HTTPS pages and on localhost.
    if (navigator.clipboard) await navigator.clipboard.writeText(code.textContent);
    else document.execCommand("copy");
    control.textContent = "Copied";
  } catch {
    control.textContent = "Selected";
  }
  setTimeout(() => { control.textContent = "Copy"; }, 2000);
}

function command(text) {
  const code = element("code", null, text);
  const control = button(null, () => copy(code, control), "Copy");
  return element("li", "command", code, control);
}

function make(finding) {
  const isUrgent = URGENT.has(finding.name);
  const details = element("details", isUrgent ? "finding urgent" : "finding");
  const text = element("span");
  const evidence = element("ul");
  const next = element("ul");
  details.open = isUrgent;
  details.append(
    element("summary", null, icon(isUrgent ? "bad" : "warn"), element("strong", null, capital(`${finding.title}: ${finding.subject}`)), text),
    element("div", "more",
      element("div", null, element("h3", null, "Evidence"), evidence),
      element("div", null, element("h3", null, "What to do"), next)),
  );
  return { details, text, evidence, next, told: null };
}

function fill(parts, finding) {
  update(parts.text, finding.text);
  parts.evidence.parentElement.hidden = !finding.evidence.length;
  update(parts.evidence, ...finding.evidence.map((each) => element("li", null, each)));
  const told = finding.next.join("\n");
  if (parts.told === told) return;
  parts.told = told;
  parts.next.replaceChildren(...finding.advice ? [element("li", null, finding.advice)] : finding.next.map(command));
}

export const isShown = ({ name, subject }) => current.some((each) => each.name === name && each.subject === subject);

export function drawFindings(findings) {
  current = findings;
  const keys = new Set();
  const elements = findings.slice(0, SHOWN_MAX).map((finding) => {
    const key = `${finding.name} ${finding.subject}`;
    keys.add(key);
    if (!made.has(key)) made.set(key, make(finding));
    fill(made.get(key), finding);
    return made.get(key).details;
  });
  for (const key of made.keys()) if (!keys.has(key)) made.delete(key);
  if (findings.length > SHOWN_MAX) elements.push(element("p", "finding", `and ${findings.length - SHOWN_MAX} more: see uring doctor`));
  const there = [...$("findings").children];
  if (there.length !== elements.length || there.some((each, place) => each !== elements[place])) {
    $("findings").replaceChildren(...elements);
  }
}

// Draws the overall health badge, which also counts the problems that panels show. obstacle is the reason why
// the panels' data is out of date, if it is.
export function drawHealth(problemsOfPanels, obstacle) {
  const urgent = current.find((finding) => URGENT.has(finding.name));
  const count = current.length + problemsOfPanels;
  const [kind, sign, text] = urgent ? ["bad", "bad", capital(urgent.title)]
    : obstacle ? ["warn", "warn", capital(obstacle)]
      : count ? ["warn", "warn", counted(count, "problem")]
        : hasLoadingPanels() ? ["muted", "clock", "Connecting"]
          : hasUncheckedPanels() ? ["warn", "warn", "Not fully checked"] : ["good", "ok", "Healthy"];
  if ($("health").textContent === text) return;
  write("health", "", `pill ${kind}`);
  $("health").append(icon(sign), count ? button(null, showNextProblem, text) : text);
}
