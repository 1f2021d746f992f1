// A draft is one key's state in the editor: its loaded item, the user's text, and any write that is under way.
// Every write is conditional on the loaded revision, so it can't silently overwrite someone else's change.
//
// The key's name is never in a URL's path, because browsers resolve the names "." and ".." there.

import { moment, whole } from "./formats.js";
import { accepted, ask, isOutcomeUnknown, look, stringify } from "./requests.js";

const KEY_BYTES_MAX = 4096, VALUE_BYTES_MAX = 1.5 * 2 ** 20;

export const absent = (key) => ({ key, value: "", revision: 0 });
const isSame = (one, other) => one.revision === other.revision && stringify(one.value) === stringify(other.value);

async function readItem(key, get) {
  const [first] = accepted(await get(`/kv?${new URLSearchParams({ prefix: key, limit: 1 })}`)).items;
  return first?.key === key ? first : absent(key);
}

// The node's own text for a limit names the request's parts, which mean nothing to the editor's user.
function explain(error, { key, value }) {
  const size = (text) => new Blob([text]).size;
  if (![400, 413].includes(error.status)) return error.message;
  if (size(key) > KEY_BYTES_MAX) return `the key has ${whole(size(key))} bytes, and the limit is ${whole(KEY_BYTES_MAX)}`;
  if (size(value) > VALUE_BYTES_MAX) return `the value has ${whole(size(value))} bytes, and the limit is ${whole(VALUE_BYTES_MAX)}`;
  return error.status === 413 ? `the value is too large to send (${error.message})` : error.message;
}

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
  outcome; // [text, class] of the latest write, or of someone else's deletion
  isSaving = false;
  #wasStored = false; // whether the key has existed, in which case it is still followed after a deletion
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
    this.#wasStored ||= item.revision > 0;
  }

  get isChanged() {
    return this.text !== this.#savedText;
  }

  // Returns [text, class]. An earlier success says nothing about text that was typed since.
  get status() {
    return this.isChanged && !this.isSaving && this.outcome[1] !== "bad" ? ["unsaved changes", "warn"] : this.outcome;
  }

  // Whether the draft has anything that reading the key again would not bring back.
  get isWorthKeeping() {
    return this.isChanged || this.isSaving || this.outcome[1] === "bad";
  }

  get isEditable() {
    return this.#stored(this.#savedText) === this.item.value;
  }

  #stored(text) {
    return text.replaceAll("\n", this.#lineEnd);
  }

  // Reads the key, in case someone has changed it. Revisions can't tell a stale read from a replaced cluster,
  // so a linearizable read confirms each difference.
  async follow() {
    const { item, name: key, conflict } = this, known = conflict?.now ?? item;
    if (!(this.#wasStored && key === item.key) && !conflict && !this.#unconfirmed.length) return;
    if (isSame(await readItem(key, look), known)) return;
    const now = await readItem(key, ask);
    if (this.item === item && this.name === key && this.conflict === conflict && !this.isSaving && !isSame(now, known)) this.#notice(now);
  }

  // Loads another item, or shows it as a conflict if there are unsaved edits.
  #notice(now) {
    const own = this.#unconfirmedWriteOf(now);
    if (own) this.#confirm(own, now);
    else if (isSame(now, this.item)) this.conflict = null;
    else if (this.isChanged || (this.conflict && now.revision)) this.conflict = { now, isDeletion: Boolean(now.revision && this.conflict?.isDeletion) };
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
      this.outcome = [`${isOutcomeUnknown(error) ? "the outcome is unknown" : undone}: ${explain(error, write)}`, "bad"];
    } finally {
      this.isSaving = false;
    }
  }
}
