// The key browser and editor. Every write is conditional on the revision that was loaded, so it can't
// silently overwrite someone else's change.

import { keyText, moment, shown } from "./formats.js";
import { $, button, element, empty, having, icon, update, write } from "./page.js";
import { Panel } from "./panels.js";
import { ask, look, read, rights } from "./requests.js";

const PAGE = 50;
let folder = "";
let cursors = [""]; // the cursors of the current page and all earlier pages
let isSaving = false;
let opened = null; // the item in the editor, as it was loaded; a new key has revision 0
let before = ""; // the loaded value as the textarea shows it, with line endings normalized to "\n"
let lineEnd = "\n"; // the line ending that the stored value uses

// -- the list ------------------------------------------------------------------------------------

function drawPath() {
  const parts = folder.split("/").slice(0, -1);
  const buttons = ["", ...parts.map((_, place) => `${parts.slice(0, place + 1).join("/")}/`)].map((path, place) => {
    const made = button(null, () => open(path), place ? parts[place - 1] || "(empty)" : "All keys");
    return place > 1 ? ["/", made] : [made];
  });
  update($("path"), ...buttons.flat());
}

function open(path) {
  folder = path;
  cursors = [""];
  $("prefix").value = "";
  drawPath();
  list();
}

function entry(kind, name, value, act, isOpen) {
  const made = button(kind, act, icon(kind), element("span", null, name), element("span", "muted mono", value));
  return element("li", null, having(made, { title: name, "aria-current": isOpen ? "true" : null }));
}

function drawEntries({ items, folders = [], parent }) {
  const names = [...folders.map((name) => [name, null]), ...items.map((item) => [item.key, item])];
  update($("keys"), ...names.map(([name, item]) => {
    const text = keyText(name);
    const short = text.startsWith(parent) ? text.slice(parent.length) : text;
    const made = item
      ? entry("key", short || "(the folder's own name)", shown(item.value).slice(0, 80), () => edit(item), opened?.key === name)
      : entry("folder", short, "", () => { open(name); $("path").lastChild.focus(); }); // move the focus, because this entry is about to be removed
    made.firstChild.disabled = text !== name; // the editor and the path only support UTF-8 keys
    return having(made, { "data-key": text });
  }));
}

async function readPage() {
  const parent = folder, prefix = folder + $("prefix").value, roots = rights.prefixes;
  if (roots.length && !roots.some((root) => prefix.startsWith(root))) return { items: [], folders: roots, parent, prefix };
  const query = new URLSearchParams({ prefix, delimiter: "/", limit: PAGE, cursor: cursors.at(-1) });
  const page = await read(`/kv?${query}`);
  await follow();
  return { ...page, parent, prefix };
}

function draw(page) {
  drawEntries(page ?? { items: [] });
  const isEmpty = !$("keys").childElementCount;
  empty("keys-note", !page ? panel.absence : !isEmpty ? "" : page.prefix ? `No key begins with ${page.prefix}` : "There are no keys yet.");
  $("more").hidden = !page?.cursor;
  $("more").dataset.cursor = page?.cursor ?? "";
  $("back").hidden = cursors.length < 2;
}

const panel = new Panel("key-card", 5000, readPage, draw);
const list = () => panel.refresh();
export const keysChanged = () => panel.hurry();

// -- the editor ----------------------------------------------------------------------------------

const isText = (item) => typeof item.value === "string";
const isChanged = () => opened && $("value").value !== before;

function edit(item) {
  opened = item;
  $("edit").hidden = false;
  $("no-key").hidden = true;
  $("conflict").hidden = true;
  $("key").value = item.key;
  $("key").readOnly = item.revision > 0;
  $("value").value = isText(item) ? item.value : "";
  before = $("value").value;
  lineEnd = isText(item) && item.value.includes("\r\n") ? "\r\n" : "\n";
  const isEditable = before.replaceAll("\n", lineEnd) === item.value;
  $("value").disabled = $("save").disabled = !isEditable;
  $("remove").hidden = !item.revision;
  write("outcome", "");
  const parts = item.revision ? [`revision ${item.revision}`] : ["a new key"];
  if (item.lease) parts.push(`it is deleted when lease ${item.lease} expires`);
  if (!isText(item)) parts.push("it is binary, and cannot be edited here");
  else if (!isEditable) parts.push("its line endings are mixed, and it cannot be edited here");
  write("about", parts.join(" · "));
  list();
}

async function current(key) {
  const { code, body } = await look(`/kv/${encodeURIComponent(key)}?detail=true`);
  return code === 200 ? body : code === 404 ? { key, value: "", revision: 0 } : null;
}

// If someone else has changed the open key, load the new value. If there are unsaved edits, show a conflict.
async function follow() {
  if (!opened?.revision || !$("conflict").hidden || isSaving) return;
  const now = await current(opened.key);
  if (!now || isSaving || now.key !== opened.key || now.revision && now.revision <= opened.revision) return;
  if (isChanged()) disagree(now, "PUT");
  else if (now.revision) edit(now);
  else { edit(now); write("outcome", "somebody has deleted it", "warn"); }
}

function disagree(now, method) {
  $("conflict").hidden = false;
  write("conflict-text", now.revision ? `Somebody else has changed this key (revision ${now.revision}). Its current value:` : "Somebody else has deleted this key.");
  write("theirs", now.revision ? shown(now.value) : "");
  $("theirs").hidden = !now.revision;
  $("take").onclick = () => edit(now);
  write("keep", method === "PUT" ? "Replace it with mine" : "Delete it anyway");
  $("keep").onclick = () => { opened = now; store(method); };
}

function request(method, value) {
  const headers = { "Idempotency-Key": `${Date.now()} ${Math.random()}` };
  if (opened.revision) headers["If-Match"] = `"${opened.revision}"`;
  else headers["If-None-Match"] = "*";
  // Keep the key's lease. Without it the key would never expire, which could leave a lock held forever.
  const lease = method === "PUT" && opened.lease ? `?lease=${opened.lease}` : "";
  return ask(`/kv/${encodeURIComponent($("key").value)}${lease}`, { method, headers, body: method === "PUT" ? value : undefined });
}

async function store(method) {
  const key = $("key").value, text = $("value").value, value = text.replaceAll("\n", lineEnd);
  isSaving = true;
  write("outcome", "saving", "muted");
  try {
    const { code, body } = await request(method, value);
    if (code === 412) {
      const now = await current(key);
      write("outcome", "not saved", "bad");
      if (now) disagree(now, method);
    } else if (code >= 300) {
      write("outcome", `not saved: ${body?.detail ?? code}`, "bad");
    } else {
      const typed = $("value").value;
      edit(method === "PUT" ? { key, value, revision: body.revision, lease: opened.lease } : { key, value: "", revision: 0 });
      if (typed !== text) $("value").value = typed; // keep what the user typed during the save
      write("outcome", `${method === "PUT" ? "saved" : "deleted"} at ${moment(0)}`, "good");
    }
  } catch (error) {
    write("outcome", `no response: check whether it took effect (${error.message})`, "bad");
  } finally {
    isSaving = false;
  }
}

let sure = 0;

function remove() {
  if (performance.now() > sure) { // require a second click within four seconds
    sure = performance.now() + 4000;
    write("remove", "Really delete?", "bad");
    setTimeout(() => write("remove", "Delete", ""), 4000);
    return;
  }
  sure = 0;
  write("remove", "Delete", "");
  store("DELETE");
}

$("search").addEventListener("submit", (event) => event.preventDefault());
$("prefix").addEventListener("input", () => { cursors = [""]; list(); });
$("more").addEventListener("click", () => { cursors.push($("more").dataset.cursor); list(); });
$("back").addEventListener("click", () => { cursors.pop(); list(); });
$("new").addEventListener("click", () => { edit({ key: folder, value: "", revision: 0 }); $("key").focus(); });
$("edit").addEventListener("submit", (event) => { event.preventDefault(); store("PUT"); });
$("remove").addEventListener("click", remove);
drawPath();
