// A draft is one key's state in the editor: its loaded item, the user's text, and any write that is under way.
// Every write is conditional on the loaded revision, so it can't silently overwrite someone else's change.
//
// The key's name is never in a URL's path, because browsers resolve the names "." and ".." there.

import { moment } from "./formats.js";
import { accepted, ask, isOutcomeUnknown, read, stringify } from "./requests.js";

export const absent = (key) => ({ key, value: "", revision: 0 });

// Stores the value, or deletes the key if it is null. Returns whether that happened, and the key's current item.
async function send({ revision, lease }, { key, value }) {
  // Keep the key's lease. Without it the key would never expire, which could leave a lock held forever.
  const operation = value === null ? { Delete: { key } } : { Put: { key, store: value, lease: lease ?? 0 } };
  const body = stringify({ compare: [{ key, target: "revision", to: revision }], then: [operation], else: [{ Get: { key } }] });
  const headers = { "Idempotency-Key": `${Date.now()} ${Math.random()}` };
  const result = accepted(await ask("/txn", { method: "POST", headers, body }));
  if (!result.succeeded) return { isDone: false, now: result.results[0] ?? absent(key) };
  return { isDone: true, now: value === null ? absent(key) : { key, value, lease, revision: result.revision } };
}

export class Draft {
  item; // as it was loaded; a new key has revision 0
  name;
  text; // the value as a textarea shows it, with line endings normalized to "\n"
  conflict; // null, or { now, isDeletion }: someone else's item, and what it has prevented
  outcome; // [text, class]
  isSaving = false;
  #savedText;
  #lineEnd;
  #unconfirmed; // the writes whose outcome is unknown

  constructor(item) {
    this.load(item);
  }

  load(item) {
    const value = typeof item.value === "string" ? item.value : "";
    Object.assign(this, { item, name: item.key, conflict: null, outcome: ["", ""] });
    this.text = this.#savedText = value.replace(/\r\n?/g, "\n");
    this.#lineEnd = value.includes("\r\n") ? "\r\n" : "\n";
    this.#unconfirmed = [];
  }

  get isChanged() {
    return this.text !== this.#savedText;
  }

  get isEditable() {
    return this.#stored(this.#savedText) === this.item.value;
  }

  #stored(text) {
    return text.replaceAll("\n", this.#lineEnd);
  }

  // Reads the key, in case someone has changed it.
  async follow() {
    const { item, name: key } = this;
    if (!item.revision && !this.#unconfirmed.length) return;
    const [first] = (await read(`/kv?${new URLSearchParams({ prefix: key, limit: 1 })}`)).items;
    if (this.item === item && this.name === key) this.notice(first?.key === key ? first : absent(key));
  }

  // Loads a newer item, or shows it as a conflict if there are unsaved edits.
  notice(now) {
    if (this.isSaving || this.conflict || !(now.revision ? now.revision > this.item.revision : this.item.revision)) return;
    const own = this.#unconfirmedWriteOf(now);
    if (own) this.#confirm(own, now);
    else if (this.isChanged) this.conflict = { now, isDeletion: false };
    else {
      this.load(now);
      if (!now.revision) this.outcome = ["somebody has deleted it", "warn"];
    }
  }

  #unconfirmedWriteOf(now) {
    return this.#unconfirmed.findLast(({ key, value }) => key === now.key && value === (now.revision ? now.value : null));
  }

  #confirm(write, now) {
    const typed = this.text;
    this.load(now);
    if (typed !== write.text) this.text = typed; // keep what the user has typed since
    this.outcome = [`${write.value === null ? "deleted" : "saved"} at ${moment(0)}`, "good"];
  }

  // Saves or deletes the key, if it is still the given item.
  async store(isDeletion, expected = this.item) {
    const write = { key: this.name, text: this.text, value: isDeletion ? null : this.#stored(this.text) };
    const undone = isDeletion ? "not deleted" : "not saved";
    Object.assign(this, { isSaving: true, conflict: null, outcome: [isDeletion ? "deleting" : "saving", "muted"] });
    try {
      let { isDone, now } = await send(expected, write);
      const own = !isDone && this.#unconfirmedWriteOf(now);
      if (own) ({ isDone, now } = own.value === write.value ? { isDone: true, now } : await send(now, write));
      if (isDone) this.#confirm(write, now);
      else Object.assign(this, { conflict: { now, isDeletion }, outcome: [undone, "bad"] });
    } catch (error) {
      if (isOutcomeUnknown(error)) this.#unconfirmed.push(write);
      this.outcome = [`${isOutcomeUnknown(error) ? "the outcome is unknown" : undone}: ${error.message}`, "bad"];
    } finally {
      this.isSaving = false;
    }
  }
}
