// URLs for the jobs page. They include the search and the selected job, so that users can share them.

const HASH = "#jobs";
const FIELDS = ["show", "set", "q", "within", "key", "state", "schedule", "timer"];

export const isOnJobs = () => location.hash.split("?")[0] === HASH;

export function jobsLink(fields = {}) {
  const query = new URLSearchParams(FIELDS.filter((name) => fields[name]).map((name) => [name, fields[name]]));
  return query.size ? `${HASH}?${query}` : HASH;
}

// Returns the fields of the current URL, with "" for any that are missing.
export function route() {
  const query = new URLSearchParams(isOnJobs() ? location.hash.slice(HASH.length) : "");
  return Object.fromEntries(FIELDS.map((name) => [name, query.get(name) ?? ""]));
}

// Returns the current view: "list", "schedule" or "timer", or "" if the jobs page isn't shown.
export function view() {
  const { schedule, set, timer } = route();
  return !isOnJobs() ? "" : schedule ? "schedule" : set && timer ? "timer" : "list";
}
