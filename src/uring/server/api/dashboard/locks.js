// The holders and waiters of locks and elections.

import { actionButton } from "./actions.js";
import { age, byName, counted, keyText, listed, shortened, whole } from "./formats.js";
import { $, button, clipped, element, empty, having, icon, update, write } from "./page.js";
import { Panel } from "./panels.js";
import { readPages, rights } from "./requests.js";

const FEW = 6;
const SHOWN_MAX = 200;
const HOLDERS_SHOWN = 3;
const TURNS_MAX = 50;
const PAGES_MAX = 5;
let showsAll = false;

const who = (turn) => turn.value || `token ${turn.token}`; // etcd clients don't store a value

function breakButton(lock, turn, isHolder) {
  if (typeof lock.name !== "string") return null;
  const name = shortened(lock.name), process = shortened(who(turn));
  const about = { path: "/locks/break", body: { name: lock.name, token: turn.token }, prefix: `${lock.name}/`, subject: `${name}: ${process}` };
  return actionButton(panel, isHolder ? {
    ...about, label: "Break", question: `Take the lock ${name} away from ${process}?`, done: `${process} has lost the lock ${name}.`,
    effect: "Its lease is revoked, with all its keys, and the next process gets the lock immediately. Its fenced writes fail from now on, but other work may continue until it notices.",
  } : {
    ...about, label: "Remove", question: `Remove ${process} from the queue of ${name}?`, done: `${process} has lost its place in the queue.`,
    effect: "Its lease is revoked, with all its keys. If the process is running, it may join the queue again at the end.",
  });
}

function turnRow(lock, turn, isHolder) {
  const time = having(element("span", "muted number", age(turn)), { title: `${isHolder ? "holds it" : "waits"} with the fencing token ${turn.token}` });
  return having(element("li", "turn", clipped(null, who(turn)), time, breakButton(lock, turn, isHolder)), { "data-key": turn.token });
}

function folded(lock, turns, isHolder, summary) {
  if (!turns.length) return null;
  const rows = turns.slice(0, TURNS_MAX).map((turn) => turnRow(lock, turn, isHolder));
  const more = turns.length > TURNS_MAX && element("li", "muted", `and ${whole(turns.length - TURNS_MAX)} more`);
  return having(element("details", null, element("summary", null, summary), element("ol", null, ...rows, more)), { "data-key": `${isHolder}` });
}

function kindOf({ holders }) {
  const limit = holders.reduce((least, turn) => Math.min(least, turn.limit ?? Infinity), Infinity);
  if (limit === 1) return null;
  return element("span", "tag", limit === Infinity ? counted(holders.length, "reader") : `${whole(holders.length)} of ${whole(limit)}`);
}

function row(lock) {
  const others = lock.holders.slice(HOLDERS_SHOWN);
  const made = element("li", null,
    icon("lock"),
    element("div", "title", clipped("strong", keyText(lock.name)), kindOf(lock)),
    element("ol", null, ...lock.holders.slice(0, HOLDERS_SHOWN).map((turn) => turnRow(lock, turn, true))),
    folded(lock, others, true, counted(others.length, "more holder")),
    folded(lock, lock.waiters, false, `${whole(lock.waiters.length)} waiting: ${listed(lock.waiters.map(who), 1)}`));
  return having(made, { "data-key": keyText(lock.name) });
}

async function read() {
  const { items, isWhole } = await readPages("/locks", "locks", (_, pages) => pages >= PAGES_MAX);
  const locks = [...new Map(items.map((lock) => [keyText(lock.name), lock])).values()]; // remove duplicates: a lock can appear on several pages
  locks.sort((one, other) => !one.waiters.length - !other.waiters.length || byName(keyText(one.name), keyText(other.name)));
  return { locks, isWhole };
}

function draw(data) {
  const locks = data?.locks ?? [], wanted = $("lock-filter").value.toLowerCase();
  const found = locks.filter((lock) => [keyText(lock.name), ...lock.holders.map(who)].some((text) => text.toLowerCase().includes(wanted)));
  const shown = found.slice(0, showsAll ? SHOWN_MAX : FEW);
  write("lock-count", locks.length ? `${whole(locks.length)}${data.isWhole ? "" : "+"} held` : "");
  $("lock-filter").hidden = locks.length <= FEW && !wanted;
  update($("lock-list"), ...shown.map(row));
  empty("locks-note", !data ? panel.absence
    : !data.isWhole || showsAll && found.length > SHOWN_MAX ? "There are more. Run uring locks to list them all."
      : found.length ? "" : wanted ? "No lock matches."
      : rights.prefixes.length ? "Nobody holds a lock that this token gives access to." : "Nobody holds a lock or leads an election.");
  const toggle = () => { showsAll = !showsAll; panel.redraw(); };
  update($("locks-more"), found.length > FEW && button("link", toggle, showsAll ? "Show fewer" : `Show all ${whole(found.length)}`));
}

const panel = new Panel("locks", 2000, read, draw);
$("lock-filter").addEventListener("input", () => panel.redraw());
