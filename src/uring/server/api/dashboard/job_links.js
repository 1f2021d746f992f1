// The addresses of the page for jobs.  They have the search and the chosen job, so that they can be shared.

const HASH = "#jobs";
const FIELDS = ["show", "set", "q", "within", "state", "schedule", "timer"];

export const isOnJobs = () => location.hash.split("?")[0] === HASH;

export function jobsLink(fields = {}) {
  const query = new URLSearchParams(FIELDS.filter((name) => fields[name]).map((name) => [name, fields[name]]));
  return query.size ? `${HASH}?${query}` : HASH;
}

// The fields of the current address; "" for those that it does not have.
export function route() {
  const query = new URLSearchParams(isOnJobs() ? location.hash.slice(HASH.length) : "");
  return Object.fromEntries(FIELDS.map((name) => [name, query.get(name) ?? ""]));
}

// "list", "schedule" or "timer"; "" on the other page.
export function view() {
  const { schedule, set, timer } = route();
  return !isOnJobs() ? "" : schedule ? "schedule" : set && timer ? "timer" : "list";
}
