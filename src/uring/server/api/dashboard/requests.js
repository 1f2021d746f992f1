// Requests to the node, and what the token of this tab allows.

const ANSWER_MS = 10_000;
const LONG_ID = /("(?:id|lease|after)":)(\d{16,})/g;

// The token is forgotten when the tab is closed.
export const token = () => sessionStorage.getItem("token");

// Those of the token.  Until the WebSocket has told them, everything is offered, and the node decides.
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

// The IDs of etcd's leases are too large for the numbers of JavaScript, so they are kept as texts.
// Inside a string of JSON, quotes are escaped, and the pattern does not match.
const parse = (text) => JSON.parse(text.replace(LONG_ID, '$1"$2"'));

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
  try { body = text ? parse(text) : null; } catch { /* no JSON: shown as it is */ }
  if (response.status === 401 || response.status === 429) throw new SignInNeeded(body?.detail ?? "");
  return { code: response.status, body };
}

// Returns the body of a successful answer.
export function accepted(answer) {
  if (answer.code !== 200) throw new Refused(answer);
  return answer.body;
}

// A stale read is recent enough to look at, and causes no work for the leader.
export const look = (path) => ask(`${path}${path.includes("?") ? "&" : "?"}consistency=stale`);
export const read = async (path) => accepted(await look(path));

// Reads the sets of "partitions" or "timers".  A token with prefixes cannot list them all, but it can read those that it names.
export async function readSets(kind) {
  const answer = await look(`/${kind}`), pattern = new RegExp(`^${kind}/([^/]+)/?$`);
  const names = new Set(rights.prefixes.map((prefix) => pattern.exec(prefix)?.[1]).filter(Boolean));
  if (answer.code !== 403 || !names.size) return accepted(answer);
  const answers = await Promise.all([...names].map((name) => look(`/${kind}/${encodeURIComponent(name)}`)));
  return answers.filter(({ code }) => code !== 404).map(accepted);
}

// Reads a list whose pages begin after a lease, until isEnough(items, pages); isWhole tells whether it has ended.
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
