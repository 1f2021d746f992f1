// A panel reads its data again and again, and says so when that has failed or takes too long.

import { moment } from "./formats.js";
import { $, element, icon, update } from "./page.js";
import { Refused, SignInNeeded, Unreachable } from "./requests.js";

const LATE_MS = 5000;
const PAUSE_MS_MIN = 500, PAUSE_MS_MAX = 15_000;
const BUSY_SHARE = 0.1; // of the time, a panel lets the node and the browser work for it
const panels = [];
let obstacle = ""; // why nothing that the node tells of the keys is current

function reasonOf(error) {
  if (error instanceof Unreachable) return "no answer";
  if (error.code === "no_leader") return "no leader";
  return error.status === 503 ? "the node is unavailable" : error.message;
}

// Says in all elements of the class "age" below root that they are out of date, or nothing without a reason.
export function markOutdated(root, reason, readAt) {
  root.classList.toggle("outdated", Boolean(reason));
  for (const badge of root.querySelectorAll(".age")) {
    update(badge, ...reason ? [icon("clock"), element("span", null, `Out of date: ${reason} · as of ${moment((Date.now() - readAt) / 1000)}`)] : []);
  }
}

export class Panel {
  data = null; // what was read last; null before that, and if the token does not allow it
  error = null;
  outdated = ""; // the reason
  problems = 0; // set by draw: they count where the health of the whole is judged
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

  // Shows the same data in another place, too.  That is not marked as out of date if its id is null.
  alsoDraw(id, draw) {
    this.#views.push([$(id), draw]);
  }

  // A text for the place of the data, while there is none.
  get absence() {
    if (this.error?.status === 403) return "This token does not give access to them.";
    return this.error ? `They cannot be read now: ${reasonOf(this.error)}.` : "Loading …";
  }

  // The data has changed: reads soon, but not more often than the node and the browser can afford.
  hurry() {
    this.#isHurried = true;
  }

  // Reads at once, or again after the read that is under way.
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

export const troubledPanels = () => panels.filter((panel) => panel.problems > 0);

export function refreshPanels() {
  for (const panel of panels) panel.refresh();
}

// A member of etcd without a quorum still answers, so a successful read alone does not show that data is current.
export function tickPanels(reason, mayRead) {
  obstacle = reason;
  for (const panel of panels) panel.tick(mayRead);
}
