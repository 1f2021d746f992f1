// HTTP requests to the node, and the permissions of this tab's token.

import { token } from "./session.js";

const ANSWER_MS = 10_000;
const LONG_ID = /("(?:id|lease|after)":)(\d{16,})/g;

// The token's permissions. Until the WebSocket reports them, all actions are offered and the node enforces
// access.
export const rights = { role: "admin", prefixes: [] };

export class SignInNeeded extends Error {}
export class Unreachable extends Error {}

export class Refused extends Error {
  constructor({ code, body }) {
    super(body?.detail ?? `the node responded with status ${code}`);
    this.status = code;
    this.code = body?.code;
  }
}

// Whether a request that failed with this error may have taken effect. A proxy's errors have no code.
export const isOutcomeUnknown = (error) =>
  error instanceof Unreachable || [500, 504].includes(error.status) || (error.status > 500 && !error.code);

// Parses JSON, but keeps long lease IDs as strings, because etcd's IDs don't fit in a JavaScript number. The
// pattern can't match inside a JSON string, where quotes are escaped.
const parse = (text) => JSON.parse(text.replace(LONG_ID, '$1"$2"'));
export const stringify = (value) => JSON.stringify(value).replace(/"lease":"(\d+)"/g, '"lease":$1');

export async function ask(path, options = {}) {
  const headers = { ...options.headers };
  if (token()) headers.Authorization = `Bearer ${token()}`;
  let response, text;
  try {
    response = await fetch(path, { cache: "no-store", signal: AbortSignal.timeout(ANSWER_MS), ...options, headers });
    text = await response.text();
  } catch (error) {
    throw new Unreachable(error.message);
  }
  let body = text;
  try { body = text ? parse(text) : null; } catch { /* not JSON, so keep the raw text */ }
  if (response.status === 401 || response.status === 429) throw new SignInNeeded(body?.detail ?? "");
  return { code: response.status, body };
}

// Returns the body of a successful response, or throws Refused.
export function accepted(answer) {
  if (answer.code !== 200) throw new Refused(answer);
  return answer.body;
}

// Performs a stale read, which is recent enough for display and puts no load on the leader.
export const look = (path) => ask(`${path}${path.includes("?") ? "&" : "?"}consistency=stale`);
export const read = async (path) => accepted(await look(path));

// Reads all sets of a kind, such as "partitions". A token that is restricted to prefixes can't
// list them, so fall back to reading the sets that its prefixes name.
export async function readSets(kind) {
  const answer = await look(`/${kind}`), pattern = new RegExp(`^${kind}/([^/]+)/?$`);
  const names = new Set(rights.prefixes.map((prefix) => pattern.exec(prefix)?.[1]).filter(Boolean));
  if (answer.code !== 403 || !names.size) return accepted(answer);
  const answers = await Promise.all([...names].map((name) => look(`/${kind}/${encodeURIComponent(name)}`)));
  return answers.filter(({ code }) => code !== 404).map(accepted);
}

// Reads pages of a list that is paginated by lease ID, until isEnough(items, pages) returns true. isWhole in
// the result says whether the end of the list was reached.
export async function readPages(path, field, isEnough) {
  const items = [];
  let after = 0, pages = 0;
  do {
    const page = await read(`${path}${path.includes("?") ? "&" : "?"}after=${after}`);
    items.push(...page[field]);
    after = page.after;
    pages += 1;
  } while (after && !isEnough(items, pages));
  return { items, isWhole: !after };
}
