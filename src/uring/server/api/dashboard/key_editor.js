// The key editor. It shows one draft, and keeps the others, so opening another key loses no text.

import { tell } from "./actions.js";
import { shortened, shown } from "./formats.js";
import { absent, Draft } from "./key_drafts.js";
import { $, onSingleClick, write } from "./page.js";

const ASKING_MS = 4000;
const drafts = new Set();
let opened = null;
let asking = 0; // the timer that withdraws the question "Really delete?", while it is shown
let onStored = () => {};

export const openedKey = () => opened?.item.revision ? opened.name : null;
export const whenStored = (callback) => { onStored = callback; };

function about({ item, isEditable }) {
  const parts = [item.revision ? `revision ${item.revision}` : "a new key"];
  if (item.lease) parts.push(`it is deleted when lease ${item.lease} expires`);
  if (typeof item.value !== "string") parts.push("it is binary, and cannot be edited here");
  else if (!isEditable) parts.push("its line endings are mixed, and it cannot be edited here");
  return parts.join(" · ");
}

function drawConflict({ item, conflict }) {
  $("conflict").hidden = !conflict;
  if (!conflict) return;
  const { now, isDeletion } = conflict;
  write("conflict-text", !now.revision ? "Somebody else has deleted this key."
    : `${item.revision ? "Somebody else has changed this key" : "A key with this name already exists"} (revision ${now.revision}). Its current value:`);
  write("theirs", shown(now.value));
  $("theirs").hidden = !now.revision;
  write("keep", isDeletion ? "Delete it anyway" : "Replace it with mine");
}

function draw() {
  const { item, name, text, isSaving, isEditable, isChanged, status } = opened;
  const focused = document.activeElement;
  $("edit").hidden = false;
  $("no-key").hidden = true;
  if ($("key").value !== name) $("key").value = name;
  if ($("value").value !== text) $("value").value = text;
  $("key").readOnly = item.revision > 0 || isSaving;
  $("value").disabled = $("save").disabled = !isEditable;
  $("remove").hidden = !item.revision;
  $("discard").hidden = !isChanged || isSaving;
  write("remove", asking ? "Really delete?" : "Delete", asking ? "bad" : "");
  write("about", about(opened));
  write("outcome", ...status);
  drawConflict(opened);
  if ($("edit").contains(focused) && (focused.disabled || focused.closest("[hidden]"))) $("edit").focus({ preventScroll: true });
}

function stopAsking() {
  clearTimeout(asking);
  asking = 0;
  draw();
}

function show(draft) {
  opened = draft;
  for (const each of drafts) if (!each.isWorthKeeping) drafts.delete(each);
  drafts.add(draft);
  stopAsking();
  $("edit").scrollIntoView({ block: "nearest" });
}

const newestDraft = (isWanted) => [...drafts].findLast(isWanted);

// The form gets the focus, and not its value, because that would open a phone's keyboard.
export function openKey(item) {
  show(newestDraft((each) => each.item.revision && each.name === item.key) ?? new Draft(item));
  $("edit").focus({ preventScroll: true });
}

export function openNewKey(folder) {
  show(newestDraft((each) => !each.item.revision && each.isChanged && !each.isSaving) ?? new Draft(absent(folder)));
  $("key").focus();
}

export async function followOpenedKey() {
  if (!opened) return;
  await opened.follow();
  draw();
}

async function store(isDeletion, expected) {
  const draft = opened;
  if (draft.isSaving) return;
  const stored = draft.store(isDeletion, expected);
  stopAsking();
  await stored;
  const [text, kind] = draft.status;
  if (draft === opened) draw();
  else tell(kind, `${shortened(draft.name)}: ${text}`);
  onStored();
}

function remove() {
  if (asking) return store(true);
  asking = setTimeout(stopAsking, ASKING_MS);
  draw();
}

function load(item) {
  opened.load(item);
  draw();
}

$("key").addEventListener("input", () => { Object.assign(opened, { name: $("key").value, conflict: null }); draw(); });
$("value").addEventListener("input", () => { opened.text = $("value").value; draw(); });
$("edit").addEventListener("keydown", ({ key }) => key === "Escape" && ($("keys").querySelector("[aria-current]") ?? $("prefix")).focus());
$("edit").addEventListener("submit", (event) => { event.preventDefault(); store(false); });
onSingleClick("remove", remove);
onSingleClick("keep", () => store(opened.conflict.isDeletion, opened.conflict.now));
onSingleClick("take", () => load(opened.conflict.now));
onSingleClick("discard", () => load(opened.conflict?.now ?? opened.item));
