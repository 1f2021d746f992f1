// Groups, and the leases that applications use for their own keys. Other leases appear in other panels.

import { age, counted, duration, keyText, whole } from "./formats.js";
import { $, clipped, element, empty, having, icon, update } from "./page.js";
import { Panel } from "./panels.js";
import { readPages, rights } from "./requests.js";

const READ_MAX = 2000;
const PAGES_MAX = 40; // the etcd engine returns small pages
const SHOWN_MAX = 100;

function row(key, sign, name, text, time) {
  const title = element("div", "title", clipped("strong", name), element("span", "muted number", time));
  return having(element("li", null, icon(sign), title, clipped("muted", text)), { "data-key": key });
}

function groups(leases) {
  const members = new Map();
  for (const { purpose, lock } of leases) {
    if (purpose === "group") members.set(keyText(lock.name), [...members.get(keyText(lock.name)) ?? [], lock.value]);
  }
  return [...members].map(([name, values]) => row(name, "group", name, values.slice(0, 20).join(", "), counted(values.length, "member")));
}

function plain(lease) {
  const [key] = lease.keys, more = lease.key_count > 1 ? ` and ${whole(lease.key_count - 1)} more` : "";
  return row(lease.id, "key", key ? `${keyText(key)}${more}` : "no keys", `lease ${lease.id} · ttl ${duration(lease.ttl)}`, age(lease));
}

// Excludes leases whose keys are all hidden, because those are uring's internal leases.
const isPlain = (lease) => !lease.purpose && (lease.keys.length || !lease.key_count);

function draw(data) {
  const leases = data?.items ?? [], others = leases.filter(isPlain);
  const rows = [...groups(leases), ...others.slice(0, SHOWN_MAX).map(plain)];
  update($("lease-list"), ...rows);
  empty("leases-note", !data ? panel.absence
    : !data.isWhole || others.length > SHOWN_MAX ? "There are more. Run uring lease list to see them all."
      : rows.length ? "" : rights.prefixes.length ? "This token gives access to none of them."
      : leases.length ? "All leases belong to workers, locks or schedules." : "There are no leases.");
}

const read = () => readPages("/lease?limit=1000", "leases", (items, pages) => items.length >= READ_MAX || pages >= PAGES_MAX);
const panel = new Panel("leases", 5000, read, draw);
