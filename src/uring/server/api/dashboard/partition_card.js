// The card for one partition set. It preserves the user's selection when the data is refreshed.

import { actionButton } from "./actions.js";
import { loadColors, Palette } from "./colors.js";
import { byName, counted, figure, whole } from "./formats.js";
import { button, clipped, element, having, icon, update } from "./page.js";
import { pause, resume } from "./partition_actions.js";
import { CountHistory, loadChart, moveList } from "./partition_history.js";
import { loadScale, PartitionMap } from "./partition_map.js";
import { noticesOf } from "./partition_notices.js";
import { expand, loadUnit, STATES } from "./partition_states.js";
import { processText, WorkerTable } from "./partition_workers.js";

const FEW_WORKERS = 3; // with this few workers, the table leaves room for the chart
const GROUPED_FROM = 11; // from this many workers on, group the map by owner, because colors aren't enough

export class PartitionCard {
  set = null;
  notices = [];
  palette = new Palette();
  chosenWorker = null;
  #pointedWorker = null;
  #chosen = null;
  #pointed = null;
  #byLoad = false;
  #isGrouped = null; // the user's choice, or null to decide by the number of workers
  #source = null;
  #counts = new CountHistory();

  #header = element("header");
  #notices = element("div", "notices");
  #controls = element("div", "controls");
  #map = new PartitionMap((number) => this.#choose(number), (number) => this.#point(number));
  #number = having(element("input"), { type: "number", min: 0, placeholder: "number", inputmode: "numeric" });
  #details = element("div", "details");
  #workers = new WorkerTable(this);
  #chart = element("section", "loads");
  #moves = element("section", "recent");
  #body = element("div", "body",
    this.#controls, this.#map.root,
    element("div", "inspector", element("label", null, "Partition", this.#number), this.#details),
    this.#notices, // placed below the map, so that new notices don't shift it under the mouse
    element("div", "below", this.#workers.root, this.#chart, this.#moves));
  root = element("article", "card set", this.#header, this.#body);

  constructor(panel, name, isOpen) {
    this.panel = panel;
    this.root.dataset.key = name;
    this.#body.hidden = !isOpen;
    this.#number.addEventListener("input", () => {
      const number = this.#number.valueAsNumber;
      this.#chosen = Number.isInteger(number) && number >= 0 && number < this.set.count ? number : null;
      this.#drawDetails();
    });
  }

  show(source) {
    if (source !== this.#source) {
      this.#source = source;
      this.set = expand({ ...source, workers: source.workers.toSorted((one, other) => byName(one.name, other.name)) });
      this.notices = noticesOf(this.set);
      const names = this.set.workers.map(({ name }) => name);
      this.palette.keep(names);
      this.#counts.add(this.set);
      if (!names.includes(this.chosenWorker)) this.chosenWorker = null;
      if (!names.includes(this.#pointedWorker)) this.#pointedWorker = null;
      if (this.#chosen >= this.set.count) this.#chosen = null;
      if (this.#pointed >= this.set.count) this.#pointed = null;
    }
    this.#drawHeader();
    this.root.classList.toggle("troubled", this.problems > 0);
    if (this.#body.hidden) return;
    update(this.#notices, ...this.notices.map((each) => this.#notice(each)));
    this.#number.max = this.set.count - 1;
    this.root.classList.toggle("few-workers", this.set.workers.length <= FEW_WORKERS);
    this.#workers.draw();
    this.#drawPictures();
    update(this.#moves, element("div", "head", element("h4", null, "Recent moves")), moveList(this.set));
  }

  get problems() {
    return this.notices.filter(({ isIntended }) => !isIntended).length;
  }

  // -- user selection ------------------------------------------------------------------------------

  chooseWorker(name) {
    this.chosenWorker = this.chosenWorker === name ? null : name;
    this.#workers.draw();
    this.#drawPictures();
  }

  pointAtWorker(name) {
    this.#pointedWorker = name;
    this.#drawPictures();
  }

  #choose(number) {
    this.#chosen = number;
    this.#pointed = null;
    this.#number.value = number ?? "";
    this.#drawDetails();
  }

  #point(number) {
    if (number === this.#pointed || this.#chosen !== null) return;
    this.#pointed = number;
    this.#drawDetails();
  }

  // -- rendering -----------------------------------------------------------------------------------

  #drawHeader() {
    const { set, panel } = this;
    const toggle = () => { this.#body.hidden = !this.#body.hidden; panel.redraw(); };
    const title = having(button("fold", toggle, icon("fold"), clipped(null, set.name)), { "aria-expanded": !this.#body.hidden });
    const about = `${counted(set.count, "partition")} · ${counted(set.workers.length, "worker")} · balanced by ${set.balance}`;
    const served = set.served === set.count ? "All served" : `${whole(set.served)} of ${whole(set.count)} served`;
    const [kind, sign] = !set.served ? ["bad", "bad"] : this.problems ? ["warn", "warn"] : set.served < set.count ? ["muted", "pause"] : ["good", "ok"];
    // Don't show a stale state as current: without a quorum, workers stop as soon as their leases expire.
    const state = panel.outdated ? element("span", "pill muted", icon("away"), "State unknown") : element("span", `pill ${kind}`, icon(sign), served);
    update(this.#header, element("h3", null, title), state, element("span", "muted about", about), element("span", "age"));
  }

  #notice({ text, action, isIntended }) {
    const made = element("p", isIntended ? "notice intended" : "notice", icon(isIntended ? "pause" : "warn"), element("span", null, text), action && actionButton(this.panel, action));
    return having(made, { "data-key": action ? `${action.path} ${action.subject}` : null });
  }

  #drawPictures() {
    const { set, palette } = this, pointed = this.#pointedWorker ?? this.chosenWorker;
    const scale = this.#byLoad && set.loads ? loadScale(set.loads) : null;
    const isGrouped = this.#isGrouped ?? set.workers.length >= GROUPED_FROM;
    this.#drawControls(scale, isGrouped);
    this.#map.draw({
      set,
      groups: isGrouped ? set.workers : null,
      colorOf: (number) => scale ? scale.colorOf(set.loads[number]) : set.owners[number] && palette.colorOf(set.owners[number].name),
      isDimmed: (number) => pointed !== null && set.owners[number]?.name !== pointed,
      chosen: () => this.#chosen,
      onDrawn: () => this.#drawDetails(),
    });
    const isMeasured = set.history.times.length > 0;
    const fullest = set.workers.reduce((most, { fullness }) => Math.max(most, fullness ?? 0), 0);
    const note = isMeasured ? fullest > 0 && `busiest: ${whole(100 * fullest)} % of its share` : "since this page was opened";
    update(this.#chart,
      element("div", "head", element("h4", null, isMeasured ? "Load per worker" : "Partitions per worker"), element("span", "muted", note)),
      loadChart(isMeasured ? set.history : this.#counts.history, set.now, palette, pointed));
  }

  #drawControls(scale, isGrouped) {
    const { set } = this;
    const choice = (text, isPressed, choose) => having(button(null, () => { choose(); this.#drawPictures(); }, text), { "aria-pressed": isPressed });
    const group = (label, ...choices) => having(element("div", "choices", element("span", "muted", label), ...choices), { role: "group", "aria-label": label, "data-key": label });
    const ramp = scale && element("span", "ramp", figure(scale.least),
      having(element("i"), { style: `background:linear-gradient(90deg,${loadColors()})` }), `${figure(scale.most)} ${loadUnit(set)}`);
    const states = Object.entries(STATES).filter(([state]) => state !== "served" && set.counts[state]);
    update(this.#controls,
      set.loads && group("Colour", choice("Owner", !scale, () => { this.#byLoad = false; }), choice("Load", Boolean(scale), () => { this.#byLoad = true; })),
      group("Order", choice("Number", !isGrouped, () => { this.#isGrouped = false; }), choice("Worker", isGrouped, () => { this.#isGrouped = true; })),
      element("p", "legend", ...states.map(([state, text]) => element("span", null, element("i", `state-${state}`), `${whole(set.counts[state])} ${text}`)), ramp));
  }

  #drawDetails() {
    const { set } = this, number = this.#chosen ?? this.#pointed;
    this.#number.placeholder = number ?? "number";
    if (number === null) {
      update(this.#details, element("span", "muted", "Choose one on the map to see its owner, or to pause it."));
      this.#map.mark(null, "No partition is chosen. Use the arrow keys.");
      return;
    }
    const state = set.states[number], owner = set.owners[number];
    const stateText = `${this.panel.outdated ? "last known: " : ""}${STATES[state]}`;
    const load = set.loads && `load ${figure(set.loads[number])} ${loadUnit(set)}`;
    const action = state === "paused" ? resume(set, [number]) : pause(set, number);
    update(this.#details,
      element("span", ["served", "moving", "paused"].includes(state) ? "tag" : "tag warn", stateText),
      load && element("span", "number", load),
      owner && element("span", "owner", having(element("i", "swatch"), { style: `background:${this.palette.colorOf(owner.name)}` }), clipped("strong", set.labelOf(owner.name))),
      owner && clipped("muted process", processText(owner, set.now)),
      this.#chosen !== null && state === "aside" && having(actionButton(this.panel, resume(set, [number], "Retry now")), { "data-key": "retry" }),
      this.#chosen !== null && actionButton(this.panel, action));
    this.#map.mark(number, [`Partition ${number}`, stateText, owner && set.labelOf(owner.name), load].filter(Boolean).join(", "));
  }
}
