// Buttons that change something: they ask first where work is interrupted, and tell the outcome.

import { $, button, having, icon, update, write } from "./page.js";
import { accepted, ask, rights, Unreachable } from "./requests.js";

const TOLD_MS = 6000;
const SETTLE_MS = 700; // the keeper of partitions acts a moment after the request
let forget = 0;

function tell(kind, text) {
  clearTimeout(forget);
  update($("toast"), icon(kind === "good" ? "ok" : "bad", kind), text);
  forget = setTimeout(() => update($("toast")), kind === "good" ? TOLD_MS : 3 * TOLD_MS);
}

function confirmed({ label, question, effect }) {
  const dialog = $("confirm");
  write("confirm-title", question);
  write("confirm-text", effect);
  write("confirm-yes", label);
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => { dialog.onclose = () => resolve(dialog.returnValue === "yes"); });
}

function objection(panel, prefix) {
  if (rights.role === "read") return "This token can only read.";
  if (rights.prefixes.length && !rights.prefixes.some((each) => prefix.startsWith(each))) return `This token does not give access to ${prefix}`;
  return panel.outdated ? `This is out of date: ${panel.outdated}.` : "";
}

export const post = async (path, body) => accepted(await ask(path, { method: "POST", body: JSON.stringify(body) }));

async function perform(panel, action) {
  if (action.question && !await confirmed(action)) return;
  try {
    tell("good", await (action.send?.() ?? post(action.path, action.body).then(() => action.done)));
  } catch (error) {
    const isUnknown = error instanceof Unreachable || error.code === "outcome_unknown";
    tell("bad", isUnknown ? "The outcome is unknown. Check whether it took effect before you retry." : `Not done: ${error.message}`);
  }
  await panel.refresh();
  setTimeout(() => panel.refresh(), SETTLE_MS);
}

// An action has a label and a subject, the path and body of its request, the prefix of the keys that it
// changes, and a text for when it is done.  With a question and an effect, it has to be confirmed.
// An action with several requests has a function send instead, which returns that text.
// A button that is not available keeps its place in the order of the keyboard, and tells the reason.
export function actionButton(panel, action) {
  const refusal = objection(panel, action.prefix);
  const made = button("small", () => refusal ? tell("bad", refusal) : perform(panel, action), action.label);
  return having(made, { "aria-label": `${action.label} ${action.subject}`, "aria-disabled": refusal ? "true" : null, title: refusal || null });
}

$("confirm-yes").addEventListener("click", () => $("confirm").close("yes"));
$("confirm-no").addEventListener("click", () => $("confirm").close());
