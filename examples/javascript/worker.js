// A worker for a partition set or a set of items.  docs/guides/other-languages.md has the protocol.

import { randomInt, randomUUID } from "node:crypto";
import { once } from "node:events";
import { hostname } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";

import { Connection, Refusal } from "./connection.js";
import { ItemTasks, Task } from "./task.js";

const RETRY_MS = 100;
const TRUSTED_SHARE = 0.9; // of the TTL, because the nodes' clocks may run faster

/**
 * Calls `work(task)` for each partition or item that this process gets, until `signal` is aborted.
 *
 * `endpoints` are "https://HOST:PORT", "http://HOST:PORT" or "HOST:PORT".  The last form means TLS
 * if `tls` is true, and except on loopback, also with an `accessToken`.  `grace` is that of Leave.
 * The other options go to Join.  Rejects if a node refuses them, or the access token.
 */
export async function runWorker({ endpoints, accessToken, tls, signal, grace, ...options }, work) {
  const cluster = { endpoints: endpoints.map((each) => urlOf(each, accessToken, tls)), accessToken };
  let join = { ttl: 10, host: hostname(), pid: process.pid, ...options };
  while (!signal.aborted) {
    const membership = new Membership(cluster, join, work);
    await membership.run(signal, grace);
    join = { ...join, ...membership.legacy };
  }
}

function urlOf(endpoint, accessToken, tls) {
  if (/:\/\//.test(endpoint)) return new URL("/uring", endpoint);
  const host = new URL(`ws://${endpoint}`).hostname;
  const isLoopback = /^(localhost|127(\.\d+){3}|\[::1\])$/.test(host);
  return new URL(`${tls || (accessToken && !isLoopback) ? "wss" : "ws"}://${endpoint}/uring`);
}

/** A worker's time in the set, which lasts as long as one lease. */
class Membership {
  #cluster;
  #options;
  #work;
  #lease = 2 ** 52 + randomInt(2 ** 26) * 2 ** 26 + randomInt(2 ** 26);
  #token; // the reply to the first Join has it
  #connection; // the last one on which the Join has succeeded
  #partitions = new Map();
  #validUntil;
  #expiry;
  #ending = new AbortController();
  #hasLeft = false;
  /** The options for the next Join, which tell the cluster that the process has not crashed. */
  legacy = {};

  constructor(cluster, options, work) {
    this.#cluster = cluster;
    this.#options = options;
    this.#work = work;
  }

  get isValid() {
    return !this.#ending.signal.aborted && performance.now() < this.#validUntil;
  }

  async run(leaving, grace) {
    const { endpoints, accessToken } = this.#cluster;
    this.#trustLeaseFrom(performance.now());
    try {
      while (this.isValid && !(leaving.aborted && !this.#token)) {
        const connection = new Connection((this.#options.ttl * 1000) / 4);
        try {
          await connection.open(endpoints[0], accessToken);
          await this.#serve(connection, leaving, grace);
        } catch (error) {
          connection.close(error);
          if (error.code === 404) break; // the lease has ended
          if (error instanceof Refusal && error.code < 500) throw error;
          console.error(`${endpoints[0]}: ${error.message}`);
          endpoints.push(endpoints.shift());
          await sleep(RETRY_MS);
        }
      }
    } finally {
      await this.#end();
    }
  }

  /** Returns when the membership is over.  Rejects if this node cannot serve it any longer. */
  async #serve(connection, leaving, grace) {
    const join = connection.nextRid();
    const { partitions, assignments } = this.#options;
    const fields = this.#token ? { partitions, assignments, token: this.#token } : this.#options;
    connection.onNotice = (name, notice) => this.#handle(connection, name, notice);
    await connection.call("Join", { ...fields, rid: join, lease: this.#lease }, (data) => {
      this.#token = data.token;
      this.#connection = connection;
      this.legacy = { replaces: this.#lease, drained: data.drained };
      for (const [number, { token }] of this.#partitions) {
        if (data.partitions[number] !== token) this.#stop(number);
      }
    });
    const signal = AbortSignal.any([connection.closed, this.#ending.signal]);
    const leave = async () => {
      if (!leaving.aborted) await once(leaving, "abort", { signal });
      await connection.call("Leave", { join, grace });
      this.#hasLeft = true;
      this.#endIfIdle();
    };
    leave().catch((error) => signal.aborted || connection.close(error));
    while (!signal.aborted) {
      const sent = performance.now();
      await connection.call("KeepAlive", { lease: this.#lease });
      if (this.isValid) this.#trustLeaseFrom(sent);
      await sleep((this.#options.ttl * 1000) / 3, null, { signal }).catch(() => {});
    }
    connection.closed.throwIfAborted();
  }

  /** The TTL may have begun as soon as the request was sent. */
  #trustLeaseFrom(sent) {
    this.#validUntil = sent + TRUSTED_SHARE * this.#options.ttl * 1000;
    clearTimeout(this.#expiry);
    this.#expiry = setTimeout(() => this.#stopAll(), this.#validUntil - performance.now());
  }

  #handle(connection, name, notice) {
    if (!this.isValid) return;
    if (name === "Start") this.#start(notice);
    else if (name === "Stop") this.#confirm(connection, notice);
    else if (name === "Items" || name === "ItemChanges") {
      this.#partitions.get(notice.partition).update(notice);
    } else if (name === "Drained") this.legacy.drained = notice.drained;
    else if (name === "Lost") this.#stopAll();
    else if (name === "Ended") connection.close(new Error(notice.error.detail));
  }

  #start(start) {
    const previous = this.#partitions.get(start.partition);
    if (previous?.token !== start.token) {
      const kind = this.#options.assignments ? ItemTasks : Task;
      this.#partitions.set(start.partition, new kind(this, start, this.#work, previous));
    }
    this.#partitions.get(start.partition).expectPages?.();
  }

  async #confirm(connection, { rid, partition, token }) {
    await this.#stop(partition, () =>
      connection.call("Stopped", { join: rid, partition, token }).catch((error) => {
        // 409 means that it is released already.  Otherwise, the next connection repeats the Stop.
        if (error.code !== 409) connection.close(new Error(error.message));
      }),
    );
  }

  async #stop(number, afterwards) {
    const running = this.#partitions.get(number);
    await running?.stop();
    await afterwards?.();
    if (this.#partitions.get(number) === running) this.#partitions.delete(number);
    this.#endIfIdle();
  }

  #endIfIdle() {
    if (this.#hasLeft && !this.#partitions.size) this.#ending.abort();
  }

  #stopAll() {
    this.#ending.abort();
    return Promise.all(this.#partitions.values().map((each) => each.stop()));
  }

  /** Revokes the lease, but only after all work has stopped: that releases every partition. */
  async #end() {
    clearTimeout(this.#expiry);
    await this.#stopAll();
    await this.#connection?.call("Revoke", { lease: this.#lease }).catch(() => {});
    this.#connection?.close(new Error("the membership is over"));
  }

  /** Runs a Txn on any node.  Its idempotency key keeps a late copy from undoing a newer one. */
  async transact(txn) {
    const fields = { ...txn, idempotency_key: randomUUID() };
    while (this.isValid) {
      try {
        return await this.#connection.call("Txn", fields);
      } catch (error) {
        if (error instanceof Refusal && error.code < 500) throw error;
        await sleep(RETRY_MS);
      }
    }
    throw new Error("the lease has ended");
  }
}
