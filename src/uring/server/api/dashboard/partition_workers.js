// The table of a partition set's workers.

import { actionButton } from "./actions.js";
import { byName, duration, figure, timeOf, whole, workerLabel } from "./formats.js";
import { button, clipped, element, having, update } from "./page.js";
import { drain, undrain } from "./partition_actions.js";
import { rangesText } from "./partition_states.js";

const FEW = 8;
const TOO_FULL = 1.2; // the imbalance that load balancing tolerates
const loadOf = (worker) => worker.measured_load ?? 0;
const ORDERS = {
  Worker: (one, other) => byName(workerLabel(one), workerLabel(other)),
  Partitions: (one, other) => other.load - one.load,
  Load: (one, other) => loadOf(other) - loadOf(one),
};

export function processText(worker, now) {
  const { host, pid, started_at: started } = worker, isNamed = workerLabel(worker) === worker.name;
  const parts = [isNamed && host, isNamed && pid && `pid ${pid}`, started && `up ${duration(now - started)}`];
  return parts.filter(Boolean).join(" · ") || (isNamed ? "unknown process" : "");
}

export class WorkerTable {
  #filter = having(element("input"), { type: "search", placeholder: "Name, host or pid", "aria-label": "Filter the workers" });
  #count = element("span", "muted");
  #body = element("div");
  #order = null; // the user's sort order, or null to decide by the number of workers
  #showsAll = false;
  root = element("section", "workers", element("div", "head", element("h4", null, "Workers"), this.#count, this.#filter), this.#body);

  // card provides the set, panel, palette and selected worker, and chooseWorker(name) and
  // pointAtWorker(name).
  constructor(card) {
    this.card = card;
    this.#filter.addEventListener("input", () => this.draw());
  }

  draw() {
    const { set } = this.card, wanted = this.#filter.value.toLowerCase(), isLong = set.workers.length > FEW;
    const order = this.#order ?? (!isLong ? "Worker" : set.loads ? "Load" : "Partitions");
    const isUsual = (worker) => !isLong || this.#order !== null || worker.state === "active";
    const found = set.workers
      .filter((worker) => [workerLabel(worker), worker.host, worker.pid, worker.zone].some((text) => `${text ?? ""}`.toLowerCase().includes(wanted)))
      .sort((one, other) => isUsual(one) - isUsual(other) || ORDERS[order](one, other) || ORDERS.Worker(one, other));
    this.#filter.hidden = !isLong && !wanted;
    update(this.#count, set.workers.length > 0 && whole(set.workers.length));
    if (!found.length) {
      update(this.#body, element("p", "empty", wanted ? "No worker matches." : "No worker is running."));
      return;
    }
    const most = set.workers.reduce((found, worker) => Math.max(found, set.loads ? loadOf(worker) : worker.load), 0);
    const rows = (this.#showsAll ? found : found.slice(0, FEW)).map((worker) => this.#row(worker, most));
    const toggle = () => { this.#showsAll = !this.#showsAll; this.draw(); };
    update(this.#body,
      element("div", "scroll", element("table", null, this.#head(order), element("tbody", null, ...rows))),
      found.length > FEW && button("link", toggle, this.#showsAll ? "Show fewer" : `Show all ${whole(found.length)}`));
  }

  #head(order) {
    const sortable = (name, kind) => having(
      element("th", kind, button("sort", () => { this.#order = name; this.draw(); }, name)),
      { "aria-sort": name !== order ? null : name === "Worker" ? "ascending" : "descending" });
    return element("thead", null, element("tr", null,
      sortable("Worker"), sortable("Partitions", "number"), this.card.set.loads && sortable("Load", "number"),
      element("th", "share", element("span", "unseen", "Share")), element("th", null, element("span", "unseen", "Action"))));
  }

  #row(worker, most) {
    const { card } = this, { set, panel } = card, color = card.palette.colorOf(worker.name);
    const chip = having(element("i", "swatch"), { style: `background:${color}` });
    const name = having(button("name", () => card.chooseWorker(worker.name), chip, clipped("strong", workerLabel(worker))), { "aria-pressed": card.chosenWorker === worker.name });
    const tags = [
      worker.state !== "active" && element("span", worker.state === "probation" ? "tag warn" : "tag busy", worker.state),
      worker.zone && clipped("tag", worker.zone),
      worker.weight !== 1 && element("span", "tag", `weight ${worker.weight}`),
    ];
    const process = clipped("muted process", [processText(worker, set.now), worker.value].filter(Boolean).join(" · "));
    if (worker.started_at !== null) process.title += `\nstarted ${timeOf(worker.started_at)}`;
    const share = (set.loads ? loadOf(worker) : worker.load) / (most || 1);
    const bar = element("span", "meter", having(element("i"), { style: `width:${(100 * share).toFixed(1)}%;background:${color}` }));
    const action = worker.state === "active" ? drain : worker.state === "leaving" ? null : undrain;
    const made = element("tr", null,
      element("td", "who", element("div", null, name, ...tags), process),
      having(element("td", "number", whole(worker.load)), { title: rangesText(worker.ranges) }),
      set.loads && loadCell(worker),
      element("td", "share", bar),
      element("td", "number", action && actionButton(panel, action(set, worker))));
    return having(made, { "data-key": worker.name, onpointerenter: ({ pointerType }) => pointerType === "mouse" && card.pointAtWorker(worker.name), onpointerleave: () => card.pointAtWorker(null) });
  }
}

function loadCell({ measured_load: load, fullness, reports_load: reports }) {
  if (load === null) return element("td", "number", "-");
  const share = fullness !== null && element("span", fullness > TOO_FULL ? "warn" : "muted", `${whole(100 * fullness)} %`);
  const title = `Load per second or number of items, and as a percentage of the worker's fair share.${reports ? "" : " This worker reports none, so its partitions count as average."}`;
  return having(element("td", "number load", `${reports ? "" : "≈ "}${figure(load)}`, share), { title });
}
