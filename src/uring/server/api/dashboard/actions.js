// Action buttons. They ask for confirmation before interrupting work, and report the outcome.

import { noteChange } from "./job_summary.js";
import { $, button, having, icon, update, write } from "./page.js";
import { accepted, ask, isOutcomeUnknown, rights } from "./requests.js";

const TOLD_MS = 6000;
const SETTLE_MS = 700; // wait for the leader's partition keeper to act on the request
let forget = 0;
let isPreparing = false;

export function tell(kind, text) {
  clearTimeout(forget);
  update($("toast"), icon(kind === "good" ? "ok" : kind, kind), text);
  forget = setTimeout(() => update($("toast")), kind === "good" ? TOLD_MS : 3 * TOLD_MS);
}

function showProgress(text) {
  clearTimeout(forget);
  update($("toast"), icon("clock"), text);
}

function confirmed({ label, question, effect }) {
  const dialog = $("confirm");
  write("confirm-title", question);
  write("confirm-text", effect);
  write("confirm-yes", label);
  dialog.returnValue = "";
  dialog.showModal();
  // The close event is asynchronous, so the previous dialog's event can arrive while this one is open.
  return new Promise((resolve) => { dialog.onclose = () => dialog.open || resolve(dialog.returnValue === "yes"); });
}

function objection(panel, prefix) {
  if (rights.role === "read") return "This token can only read.";
  if (rights.prefixes.length && !rights.prefixes.some((each) => prefix.startsWith(each))) return `This token does not give access to ${prefix}`;
  return panel.outdated ? `This is out of date: ${panel.outdated}.` : "";
}

export const post = async (path, body) => accepted(await ask(path, { method: "POST", body: JSON.stringify(body) }));

// Guards against a second click opening another confirmation dialog while prepare() is still counting timers.
async function prepared(action) {
  isPreparing = true;
  try {
    return { ...action, ...await action.prepare(showProgress) };
  } finally {
    isPreparing = false;
    update($("toast"));
  }
}

async function perform(panel, wanted) {
  if (wanted.prepare && isPreparing) return;
  let isSent = false;
  try {
    const action = wanted.prepare ? await prepared(wanted) : wanted;
    if (action.obstacle) return tell("warn", action.obstacle);
    if (action.question && !await confirmed(action)) return;
    isSent = true;
    const outcome = await (action.send?.() ?? post(action.path, action.body).then(() => action.done));
    tell(outcome.warning ? "warn" : "good", outcome.warning ?? outcome);
  } catch (error) {
    const isUnknown = isSent && isOutcomeUnknown(error);
    const text = isUnknown ? "The outcome is unknown. Check whether it took effect before you retry." : `Not done: ${error.message}`;
    tell("bad", error.progress ? `${text} (${error.progress})` : text);
  }
  if (isSent) noteChange(wanted.prefix);
  await panel.refresh();
  setTimeout(() => panel.refresh(), SETTLE_MS);
}

// Returns a button for an action. An action has a label, a subject, its request's path and body, the prefix
// of the keys it changes, and a success message (done). If it has a question and an effect, the user must
// confirm it. An action that needs several requests has a send() function instead, which returns the success
// message or { warning }. An optional prepare(progress) runs after the click, and returns more of these
// fields, or { obstacle } if there is nothing to do. An unavailable button stays in the tab order and
// explains why it is unavailable.
export function actionButton(panel, action) {
  const refusal = objection(panel, action.prefix);
  const made = button("small", () => refusal ? tell("bad", refusal) : perform(panel, action), action.label);
  return having(made, { "aria-label": `${action.label} ${action.subject}`, "aria-disabled": refusal ? "true" : null, title: refusal || null });
}

$("confirm-yes").addEventListener("click", () => $("confirm").close("yes"));
$("confirm-no").addEventListener("click", () => $("confirm").close());
