// Reads sets from the node's summary of all jobs, and replaces those that must be current.

import { counted, duration, shortened } from "./formats.js";
import { accepted, look, read } from "./requests.js";

const OLD_SECONDS = 5;
const changedAt = new Map(); // when this page last changed a set, by "KIND/NAME"

// Records an action on the keys below prefix, so that the page shows its effect before the summary does.
export function noteChange(prefix) {
  changedAt.set(prefix.split("/", 2).join("/"), Date.now());
}

function changedSince(kind, began) {
  const names = [];
  for (const [key, time] of changedAt) {
    if (!key.startsWith(`${kind}/`)) continue;
    if (time < began) changedAt.delete(key);
    else names.push(key.slice(kind.length + 1));
  }
  return names;
}

function gapText({ name, code, reason }) {
  if (code === "pending") return "The sets are being counted.";
  return name === null ? `Some sets are not checked: ${reason}.` : `${shortened(name)} is not checked: ${reason}.`;
}

// Returns the list of sets, with the properties isIncomplete and note. The set with the name chosen is always
// current.
export async function readSummary(kind, chosen) {
  const asked = Date.now();
  const { age, left_out: gaps, [kind]: counts } = await read(`/jobs?kind=${kind}`);
  const byName = new Map(counts.map((set) => [set.name, set]));
  const names = new Set([chosen, ...changedSince(kind, age === null ? 0 : asked - age * 1000)].filter(Boolean));
  await Promise.all([...names].map(async (name) => {
    const answer = await look(`/${kind}/${encodeURIComponent(name)}`);
    if (answer.code >= 400 && answer.code < 500) byName.delete(name);
    else byName.set(name, accepted(answer));
  }));
  const notes = [
    gaps.length > 0 && gapText(gaps[0]),
    gaps.length > 1 && `${counted(gaps.length - 1, "other is", "others are")} not checked either.`,
    [...byName.values()].some((set) => set.counting) && "Some sets are still being counted, so their numbers are too low.",
    age >= OLD_SECONDS && `Counted ${duration(age)} ago.`,
  ];
  return Object.assign([...byName.values()], { isIncomplete: gaps.length > 0, note: notes.filter(Boolean).join(" ") });
}
