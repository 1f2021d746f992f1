// The work on one partition or item, for one fencing token.

import { setTimeout as sleep } from "node:timers/promises";

const RESTART_MS = 1000;
const RESTART_MS_MAX = 30_000;
const RECOVERED_MS = 30_000; // work that has run this long no longer counts as failing
const STUCK_MS = 3000;

export class Task {
  #membership;
  #stopping = new AbortController();
  #failures = 0;
  #reporting = Promise.resolve();

  /** `fields` come from a Start or an item.  The work begins once `previous` has stopped. */
  constructor(membership, { partition, count, name, data, token, compare }, work, previous) {
    Object.assign(this, { partition, count, name, data, token, compare });
    this.#membership = membership;
    this.done = this.#run(work, previous);
  }

  /** An AbortSignal that tells the work to save its last checkpoint, and to return. */
  get signal() {
    return this.#stopping.signal;
  }

  /** Check this before each side effect: after a pause, `signal` can be late. */
  get isHeld() {
    return !this.signal.aborted && this.#membership.isValid;
  }

  /** Resolves to the value of `key`, or to null. */
  async get(key) {
    const { results } = await this.#membership.transact({ then: [{ Get: { key } }] });
    return results[0]?.value ?? null;
  }

  /** Stores a checkpoint, and resolves to false if the partition or item is no longer ours. */
  async put(key, store) {
    const txn = { compare: this.compare, then: [{ Put: { key, store } }] };
    return (await this.#membership.transact(txn)).succeeded;
  }

  stop() {
    if (!this.signal.aborted) {
      const warn = () => console.error(`${this.#title} is still running, and cannot move`);
      const timer = setTimeout(warn, STUCK_MS);
      this.done.then(() => clearTimeout(timer));
      this.#stopping.abort();
    }
    return this.done;
  }

  get #title() {
    return `the work on ${this.name ?? this.partition}`;
  }

  async #run(work, previous) {
    await previous?.stop();
    while (this.isHeld) {
      const recovery = setTimeout(() => this.#recover(), RECOVERED_MS);
      try {
        await work(this);
        if (this.isHeld) this.#recover();
      } catch (error) {
        this.#fail(error);
      }
      clearTimeout(recovery);
      const pause = Math.min(RESTART_MS * 2 ** Math.max(0, this.#failures - 1), RESTART_MS_MAX);
      await sleep(pause, null, { signal: this.signal }).catch(() => {});
    }
  }

  #fail(error) {
    if (!this.#membership.isValid || (this.signal.aborted && error?.name === "AbortError")) return;
    console.error(`${this.#title} has failed:`, error);
    this.#failures++;
    if (this.isHeld) this.#report(String(error).slice(0, 500).toWellFormed() || "an empty error");
  }

  #recover() {
    if (this.#failures) this.#report(null);
    this.#failures = 0;
  }

  #report(error) {
    this.#reporting = this.#reporting.then(() => this.#membership.report(this, error));
  }
}

/** The tasks of a partition's items. */
export class ItemTasks {
  #membership;
  #start;
  #work;
  #tasks = new Map();
  #unlisted = new Set();
  #previous;

  constructor(membership, start, work, previous) {
    this.#membership = membership;
    this.#start = start;
    this.#work = work;
    this.#previous = previous;
    this.token = start.token;
  }

  /** Called for each Start.  Items that its pages do not list were removed in the meantime. */
  expectPages() {
    this.#unlisted = new Set(this.#tasks.keys());
  }

  /** An item's token falls only if the cluster has gone back in time. */
  isNewerThan(item) {
    return this.#tasks.get(item.name)?.token > item.token;
  }

  update({ items, removed = [], last = false }) {
    for (const item of items) {
      this.#unlisted.delete(item.name);
      const previous = this.#tasks.get(item.name);
      if (previous?.token === item.token) continue;
      const fields = { ...this.#start, ...item };
      const task = new Task(this.#membership, fields, this.#work, previous ?? this.#previous);
      this.#tasks.set(item.name, task);
    }
    for (const name of last ? this.#unlisted : removed) this.#remove(name);
  }

  async #remove(name) {
    const task = this.#tasks.get(name);
    await task?.stop();
    if (this.#tasks.get(name) === task) this.#tasks.delete(name);
  }

  stop() {
    return Promise.all([this.#previous, ...this.#tasks.values()].map((each) => each?.stop()));
  }
}
