// One WebSocket to one node, with the protocol Work selected.

export class Refusal extends Error {
  constructor({ code, error }) {
    super(`${code}: ${error?.detail ?? "not found"}`);
    this.code = code;
  }

  /** The quota or the disks are full, which lasts until an operator acts. */
  get isFull() {
    return this.code === 507;
  }

  get isTransient() {
    return this.code === 429 || (this.code >= 500 && !this.isFull);
  }
}

export class Connection {
  #socket;
  #timeout;
  #calls = new Map();
  #lastRid = 0;
  #closing = new AbortController();
  /** Called with the name and the fields of each message that is not a reply. */
  onNotice = () => {};

  /** `timeout` is how many milliseconds the node may take for a reply. */
  constructor(timeout) {
    this.#timeout = timeout;
  }

  /** An AbortSignal whose reason says why the connection was closed. */
  get closed() {
    return this.#closing.signal;
  }

  async open(url, accessToken) {
    const opened = this.#expect(0);
    this.#socket = new WebSocket(url);
    this.#socket.onopen = () => this.#calls.get(0)?.resolve();
    this.#socket.onclose = () => this.close(new Error("the connection is closed"));
    this.#socket.onmessage = ({ data }) => this.#receive(JSON.parse(data));
    await opened;
    if (accessToken) await this.call("Auth", { token: accessToken });
    await this.call("Select", { protocol: "Work" }).catch((error) => {
      throw new Error(`cannot select the protocol Work: ${error.message}`);
    });
  }

  nextRid() {
    return ++this.#lastRid;
  }

  /** Resolves to the reply's data.  `onData` gets that first, before any later message. */
  async call(command, { rid = this.nextRid(), ...fields }, onData) {
    this.closed.throwIfAborted();
    this.#socket.send(JSON.stringify({ [command]: { rid, ...fields } }));
    return this.#expect(rid, onData);
  }

  close(reason) {
    if (this.closed.aborted) return;
    this.#closing.abort(reason);
    this.#socket?.close();
    for (const call of this.#calls.values()) call.reject(reason);
  }

  #expect(rid, onData) {
    const { promise, resolve, reject } = Promise.withResolvers();
    const timer = setTimeout(() => this.close(new Error("no reply in time")), this.#timeout);
    this.#calls.set(rid, { resolve, reject, onData });
    return promise.finally(() => {
      clearTimeout(timer);
      this.#calls.delete(rid);
    });
  }

  #receive(message) {
    // A late Start from an earlier connection could name a partition that was released since.
    if (this.closed.aborted) return;
    if (message.Selected) return this.#calls.get(message.Selected.rid)?.resolve();
    if (!("code" in message)) return this.onNotice(...Object.entries(message)[0]);
    const call = this.#calls.get(message.rid);
    if (message.code >= 400) return call?.reject(new Refusal(message));
    call?.onData?.(message.data);
    call?.resolve(message.data);
  }
}
