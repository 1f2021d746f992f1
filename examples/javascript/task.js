// The work on one partition or item, for one fencing token.

import { setTimeout as sleep } from "node:timers/promises";

const RESTART_MS = 1000;

export class Task {
  #membership;
  #stopping = new AbortController();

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
    this.#stopping.abort();
    return this.done;
  }

  async #run(work, previous) {
    await previous?.stop();
    while (this.isHeld) {
      try {
        await work(this);
      } catch (error) {
        if (this.isHeld) console.error(`the work on ${this.name ?? this.partition} failed:`, error);
      }
      await sleep(RESTART_MS, null, { signal: this.signal }).catch(() => {});
    }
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
