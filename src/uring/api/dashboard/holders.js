// Who holds which lock, election and lease, and since when.

import { $, duration, element, empty, icon, keyText, look, moment, outdated, paced } from "./page.js";

const PAGE = 200;
const SHOWN_MAX = 1000;
let wanted = PAGE;

function row(sign, name, holder, each) {
  const since = element("span", "muted", `${each.exact ? "since" : "since before"} ${moment(each.seconds)}`);
  since.title = each.exact ? "" : "This node has not seen the beginning: it had not started, or was catching up.";
  const made = element("li", null,
    icon(sign), element("strong", null, name), element("span", "long", `${each.exact ? "" : "> "}${duration(each.seconds)}`),
    element("span", "muted", holder), since);
  made.title = `lease ${each.id}, of ${each.ttl} s`;
  return made;
}

// The number of holders at the head of a queue, each of which tolerates some others; see RECIPES.md.
function holders(queue) {
  let limit = Infinity;
  return queue.filter(({ lock }, place) => {
    const mark = /^uring:(?:shared|limit=(\d+)) /.exec(lock.value);
    limit = Math.min(limit, mark ? Number(mark[1] ?? Infinity) : 1);
    return place < limit;
  }).length;
}

// Of those with the same name, the smallest tokens have the lock, and the others wait for it.
function locks(leases) {
  const queues = new Map();
  for (const each of leases.filter(({ lock }) => lock)) {
    const name = keyText(each.lock.name);
    queues.set(name, [...queues.get(name) ?? [], each]);
  }
  return [...queues].sort(([one], [other]) => one < other ? -1 : 1).map(([name, queue]) => {
    queue.sort((one, other) => one.lock.token - other.lock.token);
    if (/^(groups\/|schedules\/live\/worker$)/.test(name)) { // these have the keys of a lock, but nobody waits
      return row("key", name, `${queue.length} ${queue.length > 1 ? "processes" : "process"}`, queue[0]);
    }
    const held = holders(queue);
    const waiting = queue.length - held;
    return row("lock", name, `${held > 1 ? `${held} holders` : queue[0].lock.value || "held"}${waiting ? ` · ${waiting} waiting` : ""}`, queue[0]);
  });
}

function others(leases) {
  return leases.filter(({ lock }) => !lock).map((each) => {
    if (each.node !== null) return row("ring", each.node, "node of the ring", each);
    const more = each.key_count > 1 ? ` and ${each.key_count - 1} more` : "";
    return row("key", each.keys[0] ? `${keyText(each.keys[0])}${more}` : `lease ${each.id}`, each.keys[0] ? `lease ${each.id}` : "no keys", each);
  });
}

export const drawHolders = paced(async () => {
  const leases = [];
  let after = null;
  do {
    const answer = await look(`/lease?limit=${PAGE}${after ? `&after=${after}` : ""}`);
    if (answer.code !== 200) { outdated("holders-note", answer); return; }
    leases.push(...answer.body.leases);
    after = answer.body.after;
  } while (after && leases.length < wanted);
  $("holders").replaceChildren(...locks(leases), ...others(leases));
  empty("holders-note", leases.length ? "" : "Nobody holds a lock or a lease.");
  $("holders-more").hidden = !after || wanted >= SHOWN_MAX;
}, 1000);

$("holders-more").addEventListener("click", () => { wanted += PAGE; drawHolders(); });
