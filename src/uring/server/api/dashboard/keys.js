// The key browser, which lists one folder of keys at a time.

import { keyText, shown } from "./formats.js";
import { followOpenedKey, openedKey, openKey, openNewKey, whenStored } from "./key_editor.js";
import { $, button, element, empty, having, icon, onSingleClick, update } from "./page.js";
import { Panel } from "./panels.js";
import { read, rights } from "./requests.js";

const PAGE = 50;
let folder = "";
let cursors = [""]; // the cursors of the current page and all earlier pages

// Identifies the wanted page, so that the entries of an earlier one are never shown in its place.
const question = () => JSON.stringify([folder, $("prefix").value, cursors]);
const currentPage = () => panel.data?.asked === question() ? panel.data : null;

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
      ? entry("key", short || "(the folder's own name)", shown(item.value).slice(0, 80), () => edit(item), openedKey() === name)
      : entry("folder", short, "", () => { open(name); $("path").lastChild.focus(); }); // move the focus, because this entry is about to be removed
    made.firstChild.disabled = text !== name; // the editor and the path only support UTF-8 keys
    return having(made, { "data-key": text });
  }));
}

async function readPage() {
  const asked = question(), parent = folder, prefix = folder + $("prefix").value, roots = rights.prefixes;
  if (roots.length && !roots.some((root) => prefix.startsWith(root))) return { items: [], folders: roots, asked, parent, prefix };
  const query = new URLSearchParams({ prefix, delimiter: "/", limit: PAGE, cursor: cursors.at(-1) });
  const page = await read(`/kv?${query}`);
  await followOpenedKey();
  return { ...page, asked, parent, prefix };
}

function draw() {
  const page = currentPage(), focused = document.activeElement, isLoading = !page && !panel.error;
  $("keys").style.minHeight = isLoading ? `${$("keys").offsetHeight}px` : ""; // keeps the buttons in their place
  drawEntries(page ?? { items: [] });
  const isEmpty = !$("keys").childElementCount;
  empty("keys-note", !page ? panel.absence : !isEmpty ? "" : page.prefix ? `No key begins with ${page.prefix}` : "There are no keys yet.");
  if (isLoading) return;
  $("more").hidden = !page?.cursor;
  $("back").hidden = cursors.length < 2;
  if (focused?.hidden) ([$("more"), $("back")].find((each) => !each.hidden) ?? $("prefix")).focus({ preventScroll: true });
}

const panel = new Panel("key-card", 5000, readPage, draw);
const list = () => { panel.redraw(); panel.refresh(); };
export const keysChanged = () => panel.hurry();

function edit(item) {
  openKey(item);
  list();
}

$("search").addEventListener("submit", (event) => event.preventDefault());
$("prefix").addEventListener("input", () => { cursors = [""]; list(); });
onSingleClick("more", () => { if (currentPage()?.cursor) cursors.push(currentPage().cursor); list(); });
onSingleClick("back", () => { if (cursors.length > 1) cursors.pop(); list(); });
$("new").addEventListener("click", () => { openNewKey(folder); list(); });
whenStored(list);
drawPath();
