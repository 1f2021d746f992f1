// Finds a node that answers, and revokes the leases that this process has finished with.

import { setTimeout as sleep } from "node:timers/promises";

import { Connection } from "./connection.js";

export const RETRY_MS = 100;
const REFUSED_MS = 5000; // a node locks an address out if it sends wrong tokens more often
const LOG_MS = 10_000;

export class Cluster {
  #urls;
  #readToken;
  #timeout;
  #sentToken;
  #unrevoked = new Set();
  #loggedAt = new Map();

  /** `timeout` is how many milliseconds a node may take for a reply. */
  constructor({ endpoints, accessToken, tls }, timeout) {
    this.#urls = endpoints.map((each) => urlOf(each, accessToken, tls));
    this.#readToken = typeof accessToken === "function" ? accessToken : () => accessToken;
    this.#timeout = timeout;
  }

  /** Resolves to an open connection.  If it rejects, call `moveOn` before you try again. */
  async connect() {
    const connection = new Connection(this.#timeout);
    try {
      this.#sentToken = await this.#readToken();
      await connection.open(this.#urls[0], this.#sentToken);
      // A new leader restarts every TTL, so after an outage, an old lease would still hold work.
      for (const lease of this.#unrevoked) {
        await connection.call("Revoke", { lease }).catch((error) => {
          if (![403, 404].includes(error.code)) throw error;
        });
        this.#unrevoked.delete(lease);
      }
    } catch (error) {
      connection.close(error);
      throw error;
    }
    return connection;
  }

  /** Logs why the current node is of no use, and chooses the next one after a pause. */
  async moveOn(error, signal) {
    this.#skipNode(error);
    const until = performance.now() + ([401, 429].includes(error.code) ? REFUSED_MS : 0);
    do await sleep(RETRY_MS);
    while (performance.now() < until && !signal.aborted && !(await this.#hasNewToken()));
  }

  /** Tries each node once.  If none answers, the next connection revokes the lease. */
  async revoke(lease) {
    this.#unrevoked.add(lease);
    for (let left = this.#urls.length; left && this.#unrevoked.size; left--) {
      await this.connect().then(
        (connection) => connection.close(new Error("the lease is revoked")),
        (error) => this.#skipNode(error),
      );
    }
  }

  #skipNode(error) {
    const url = this.#urls.shift();
    this.#urls.push(url);
    const subject = `${url} ${error.code}`;
    if (performance.now() < this.#loggedAt.get(subject) + LOG_MS) return;
    this.#loggedAt.set(subject, performance.now());
    console.error(`${url}: ${error.message}`);
  }

  async #hasNewToken() {
    return (await Promise.try(this.#readToken).catch(() => this.#sentToken)) !== this.#sentToken;
  }
}

function urlOf(endpoint, accessToken, tls) {
  if (/:\/\//.test(endpoint)) return new URL("/uring", endpoint);
  const host = new URL(`ws://${endpoint}`).hostname;
  const isLoopback = /^(localhost|127(\.\d+){3}|\[::1\])$/.test(host);
  return new URL(`${tls || (accessToken && !isLoopback) ? "wss" : "ws"}://${endpoint}/uring`);
}
