// A worker for a partition set or a set of items.  docs/guides/other-languages.md has the protocol.

import { randomInt, randomUUID } from "node:crypto";
import { once } from "node:events";
import { hostname } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";

import { Cluster, RETRY_MS } from "./cluster.js";
import { Refusal } from "./connection.js";
import { ItemTasks, Task } from "./task.js";

const TRUSTED_SHARE = 0.9; // of the TTL, because the nodes' clocks may run faster

/**
 * Calls `work(task)` for each partition or item that this process gets, until `signal` is aborted.
 *
 * `endpoints` are "https://HOST:PORT", "http://HOST:PORT" or "HOST:PORT".  The last form means TLS
 * if `tls` is true, and except on loopback, also with an `accessToken`.  That can be a function,
 * which is called for each connection.  `grace` is that of Leave.  The other options go to Join.
 * Rejects if a node refuses them, or refuses the access token at the start.
 */
export async function runWorker({ endpoints, accessToken, tls, signal, grace, ...options }, work) {
  let join = { ttl: 10, host: hostname(), pid: process.pid, ...options };
  const cluster = new Cluster({ endpoints, accessToken, tls }, (join.ttl * 1000) / 4);
  while (!signal.aborted) {
    const membership = new Membership(cluster, join, work);
    await membership.run(signal, grace);
    join = { ...join, ...membership.legacy };
  }
}

/** A worker's time in the set, which lasts as long as one lease. */
class Membership {
  #cluster;
  #options;
  #work;
  #lease = 2 ** 52 + randomInt(2 ** 26) * 2 ** 26 + randomInt(2 ** 26);
  #mustRevoke = false;
  #token; // the reply to the first Join has it
  #connection; // the last one on which the Join has succeeded
  #join; // the rid of that Join
  #partitions = new Map();
  #revision = 0; // the highest revision or fencing token so far
  #lowestTokens = new Map(); // what each partition's next Start must have at least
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
    const interrupted = AbortSignal.any([leaving, this.#ending.signal]);
    this.#trustLeaseFrom(performance.now());
    this.#leaveAnyway(leaving).catch(() => {});
    try {
      while (this.isValid && !(leaving.aborted && !this.#token)) {
        let connection;
        try {
          connection = await this.#cluster.connect();
          await this.#serve(connection, leaving, grace);
        } catch (error) {
          connection?.close(error);
          if (error.code === 404) {
            this.#lose("its lease has ended");
            break;
          }
          if (this.#isFatal(error)) throw error;
          await this.#cluster.moveOn(error, interrupted);
        }
      }
    } finally {
      await this.#end();
    }
  }

  /** A token that has worked can be replaced while the process runs. */
  #isFatal(error) {
    if (!(error instanceof Refusal) || error.isTransient || error.isFull) return false;
    return !([401, 403].includes(error.code) && (this.#token || this.#options.replaces));
  }

  /** Returns when the membership is over.  Rejects if this node cannot serve it any longer. */
  async #serve(connection, leaving, grace) {
    const join = connection.nextRid();
    const { partitions, assignments } = this.#options;
    const fields = this.#token ? { partitions, assignments, token: this.#token } : this.#options;
    const signal = AbortSignal.any([connection.closed, this.#ending.signal]);
    connection.onNotice = (name, notice) => this.#handle(connection, name, notice);
    if (signal.aborted) return connection.close(new Error("the membership is over"));
    this.#mustRevoke = true;
    await connection.call("Join", { ...fields, rid: join, lease: this.#lease }, (data) => {
      this.#token = data.token;
      this.#connection = connection;
      this.#join = join;
      this.legacy = { replaces: this.#lease, drained: data.drained };
      if (data.revision < this.#revision) return this.#leavePast();
      this.#note(data.revision);
      for (const [number, { token }] of this.#partitions) {
        if (data.partitions[number] !== token) this.#stop(number);
      }
    });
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

  /** Stops the work without a Stop if no node accepts Leave, as in an outage or with full disks. */
  async #leaveAnyway(leaving) {
    const { signal } = this.#ending;
    if (!leaving.aborted) await once(leaving, "abort", { signal });
    await sleep((this.#options.ttl * 1000) / 3, null, { signal });
    if (this.#hasLeft) return;
    this.#hasLeft = true;
    for (const number of this.#partitions.keys()) this.#stop(number);
    this.#endIfIdle();
  }

  /** The TTL may have begun as soon as the request was sent. */
  #trustLeaseFrom(sent) {
    this.#validUntil = sent + TRUSTED_SHARE * this.#options.ttl * 1000;
    clearTimeout(this.#expiry);
    const expire = () => this.#lose("its lease could not be renewed in time");
    this.#expiry = setTimeout(expire, this.#validUntil - performance.now());
  }

  #note(revision) {
    this.#revision = Math.max(this.#revision, revision);
  }

  #handle(connection, name, notice) {
    if (!this.isValid) return;
    if (name === "Start") this.#start(notice);
    else if (name === "Stop") this.#confirm(connection, notice);
    else if (name === "Items" || name === "ItemChanges") this.#update(notice);
    else if (name === "Drained") this.legacy.drained = notice.drained;
    else if (name === "Lost") this.#lose("its lease has ended");
    else if (name === "Ended") connection.close(new Error(notice.error.detail));
  }

  #start(start) {
    if (start.token < this.#lowestTokens.get(start.partition)) return this.#leavePast();
    this.#lowestTokens.set(start.partition, start.token);
    this.#note(start.token);
    if (this.#hasLeft) return;
    const previous = this.#partitions.get(start.partition);
    if (previous?.token !== start.token) {
      const kind = this.#options.assignments ? ItemTasks : Task;
      this.#partitions.set(start.partition, new kind(this, start, this.#work, previous));
    }
    this.#partitions.get(start.partition).expectPages?.();
  }

  #update(notice) {
    const tasks = this.#partitions.get(notice.partition);
    if (this.#hasLeft || !tasks) return;
    if (notice.items.some((item) => tasks.isNewerThan(item))) return this.#leavePast();
    for (const item of notice.items) this.#note(item.token);
    tasks.update(notice);
  }

  async #confirm(connection, { rid, partition, token }) {
    this.#lowestTokens.set(partition, token + 1);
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

  /** The lease must expire by itself, because workers that the cluster has forgotten may still run. */
  #leavePast() {
    this.#mustRevoke = false;
    this.#lose("the cluster has gone back in time");
  }

  #lose(reason) {
    if (this.#token && !this.#ending.signal.aborted) console.error(`all work stops: ${reason}`);
    this.#stopAll();
  }

  #stopAll() {
    this.#ending.abort();
    return Promise.all(this.#partitions.values().map((each) => each.stop()));
  }

  /** Revokes the lease, but only after all work has stopped: that releases every partition. */
  async #end() {
    clearTimeout(this.#expiry);
    await this.#stopAll();
    // Closing the worker's connection first would make the node record a disconnect.
    if (this.#mustRevoke) await this.#cluster.revoke(this.#lease);
    this.#connection?.close(new Error("the membership is over"));
  }

  /** Runs a Txn on any node.  Its idempotency key keeps a late copy from undoing a newer one. */
  async transact(txn) {
    const fields = { ...txn, idempotency_key: randomUUID() };
    const result = await this.#call("Txn", () => fields);
    this.#note(result.revision);
    return result;
  }

  /** Shows a task's error to operators, or with null, clears it. */
  async report({ name, partition, token }, error) {
    const subject = name === undefined ? { partition } : { item: name };
    // It is refused if the task has been replaced, and by a node of 0.20.0.
    await this.#call("Failed", () => ({ join: this.#join, ...subject, token, error })).catch(() => {});
  }

  async #call(command, fields) {
    while (this.isValid) {
      const connection = this.#connection;
      try {
        return await connection.call(command, fields());
      } catch (error) {
        if (error.code === 401) connection.close(error); // the next one may have a new token
        else if (error instanceof Refusal && !error.isTransient) throw error;
        await sleep(RETRY_MS);
      }
    }
    throw new Error("the lease has ended");
  }
}
