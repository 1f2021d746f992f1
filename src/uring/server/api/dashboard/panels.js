// A panel polls for its data, and marks it as out of date if a read fails or takes too long.

import { moment } from "./formats.js";
import { $, element, icon, update } from "./page.js";
import { Refused, SignInNeeded, Unreachable } from "./requests.js";

const LATE_MS = 5000;
const PAUSE_MS_MIN = 500, PAUSE_MS_MAX = 15_000;
const BUSY_SHARE = 0.1; // the largest fraction of time that a panel may keep the node and the browser busy
const panels = [];
let obstacle = ""; // why the node's key data is out of date, if it is

function reasonOf(error) {
  if (error instanceof Unreachable) return "no answer";
  if (error.code === "no_leader") return "no leader";
  return error.status === 503 ? "the node is unavailable" : error.message;
}

// Shows an "Out of date" badge in every .age element under root, or clears the badges if reason is empty.
export function markOutdated(root, reason, readAt) {
  root.classList.toggle("outdated", Boolean(reason));
  for (const badge of root.querySelectorAll(".age")) {
    update(badge, ...reason ? [icon("clock"), element("span", null, `Out of date: ${reason} · as of ${moment((Date.now() - readAt) / 1000)}`)] : []);
  }
}

export class Panel {
  data = null; // the latest data; null before the first read, or if the token lacks permission
  error = null;
  outdated = ""; // why the data is out of date, if it is
  problems = 0; // set by draw(), and counted in the overall health badge
  #readAt = 0;
  #dueAt = 0;
  #isReading = false;
  #isWanted = false;
  #isHurried = false;
  #restedAt = 0;
  #views = [];

  // read() returns the data, and draw(data, panel) shows it.
  constructor(id, everyMs, read, draw) {
    Object.assign(this, { root: $(id), everyMs, read });
    this.alsoDraw(id, draw);
    panels.push(this);
  }

  // Registers another view of the same data. If id is null, the view is never marked as out of date.
  alsoDraw(id, draw) {
    this.#views.push([$(id), draw]);
  }

  // Whether its first read is still to end.
  get isLoading() {
    return !this.#readAt && !this.error;
  }

  // The placeholder text to show while there is no data.
  get absence() {
    if (this.error?.status === 403) return "This token does not give access to them.";
    return this.error ? `They cannot be read now: ${reasonOf(this.error)}.` : "Loading …";
  }

  // Call this when the data has changed. It schedules an early read, throttled to limit the load.
  hurry() {
    this.#isHurried = true;
  }

  // Reads immediately, or if a read is in flight, again as soon as it finishes.
  async refresh() {
    this.#isWanted = true;
    if (this.#isReading) return;
    this.#isReading = true;
    try {
      while (this.#isWanted) {
        this.#isWanted = false;
        await this.#readOnce();
      }
    } finally {
      this.#isReading = false;
    }
  }

  async #readOnce() {
    const began = Date.now();
    this.#isHurried = false;
    try {
      this.data = await this.read();
      this.error = null;
      this.#readAt = Date.now();
    } catch (error) {
      if (error.status === 403 || error instanceof SignInNeeded) this.data = null;
      this.error = error;
      if (![Refused, SignInNeeded, Unreachable].some((kind) => error instanceof kind)) reportError(error);
    }
    this.redraw();
    const pause = this.error ? 0 : Math.min(PAUSE_MS_MAX, (Date.now() - began) / BUSY_SHARE);
    this.#restedAt = began + Math.max(PAUSE_MS_MIN, pause);
    this.#dueAt = began + Math.max(this.everyMs, pause);
  }

  #reason() {
    if (this.data === null) return "";
    if (this.error) return reasonOf(this.error);
    return obstacle || (Date.now() > this.#dueAt + LATE_MS && Date.now() > this.#readAt + LATE_MS ? "no answer" : "");
  }

  redraw() {
    this.outdated = this.#reason();
    for (const [root, draw] of this.#views) {
      draw(this.data, this);
      if (root) markOutdated(root, this.outdated, this.#readAt);
    }
  }

  tick(mayRead) {
    if (this.#reason() !== this.outdated) this.redraw();
    if (mayRead && !this.#isReading && Date.now() >= (this.#isHurried ? this.#restedAt : this.#dueAt)) this.refresh();
  }
}

export const problemsOfPanels = () => panels.reduce((sum, panel) => sum + panel.problems, 0);

export const hasLoadingPanels = () => panels.some((panel) => panel.isLoading);

// Whether a panel was refused, has failed, or has left something out, so that it may hide problems.
export const hasUncheckedPanels = () => panels.some((panel) => panel.data ? panel.data.isIncomplete : panel.error);

export const troubledPanels = () => panels.filter((panel) => panel.problems > 0);

export function refreshPanels() {
  for (const panel of panels) panel.refresh();
}

// reason says why all data is out of date, if it is. Panels can't detect this from their own reads, because
// an etcd member without a quorum still serves them.
export function tickPanels(reason, mayRead) {
  obstacle = reason;
  for (const panel of panels) panel.tick(mayRead);
}
