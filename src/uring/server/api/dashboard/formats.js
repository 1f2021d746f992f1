// Formats numbers, times, names and values for display.

const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const TIME = new Intl.DateTimeFormat([], { timeStyle: "medium", hourCycle: "h23" });
const DAY = new Intl.DateTimeFormat([], { day: "numeric", month: "short" });
const EXACT = new Intl.DateTimeFormat([], {
  year: "numeric", month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", second: "2-digit", fractionalSecondDigits: 3, hourCycle: "h23", timeZoneName: "short",
});

export const whole = (value) => Math.round(value).toLocaleString("en");
export const figure = (value) => value && value < 0.001 ? value.toExponential(0) : COMPACT.format(value);
export const counted = (number, noun, plural = `${noun}s`) => `${whole(number)} ${number === 1 ? noun : plural}`;
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

// Natural sort order: "worker-2" comes before "worker-10".
export const byName = new Intl.Collator("en", { numeric: true }).compare;

export const shortened = (text, length = 60) => text.length > length ? `${text.slice(0, length - 1)}…` : text;

export function listed(names, most = 3) {
  const more = names.length > most ? ` and ${whole(names.length - most)} more` : "";
  return names.slice(0, most).map((name) => shortened(name)).join(", ") + more;
}

// An unnamed worker's name defaults to its lease ID, which means nothing to a user. Show host:pid instead.
export function workerLabel({ id, name, host, pid }) {
  const isUnnamed = id === undefined ? /^\d+$/.test(name) : name === `${id}`;
  return isUnnamed && host && pid ? `${host}:${pid}` : name;
}

export function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let unit = 0;
  while (value >= 1024 && unit < units.length - 1) { value /= 1024; unit += 1; }
  return `${value.toFixed(value < 10 && unit ? 1 : 0)} ${units[unit]}`;
}

export function duration(seconds) {
  const units = [[86400, "d"], [3600, "h"], [60, "min"]];
  const [length, name] = units.find(([each]) => seconds >= 1.5 * each) ?? [1, "s"];
  return `${Math.max(0, Math.round(seconds / length))} ${name}`;
}

// Formats a duration to the millisecond, which is the precision that the cluster stores.
export function exactDuration(seconds) {
  if (seconds < 1) return `${whole(1000 * seconds)} ms`;
  const hours = Math.floor(seconds / 3600), minutes = Math.floor(seconds / 60) % 60;
  return `${hours ? `${whole(hours)} h ` : ""}${minutes ? `${minutes} min ` : ""}${(seconds % 60).toFixed(3)} s`;
}

// Formats how long a lock or lease has been held. With the etcd engine, the exact age is unknown.
export const age = ({ seconds, exact }) => exact ? duration(seconds) : seconds ? `> ${duration(seconds)}` : "";

// Formats the time that was secondsAgo seconds ago, by the browser's clock.
export const moment = (secondsAgo) => timeOf(Date.now() / 1000 - secondsAgo);

// Formats a Unix timestamp as a time of day, and adds the date unless it is today.
export function timeOf(seconds) {
  const at = new Date(1000 * seconds);
  if (Number.isNaN(at.getTime())) return "-";
  return at.toDateString() === new Date().toDateString() ? TIME.format(at) : `${DAY.format(at)} ${TIME.format(at)}`;
}

export function exactTime(seconds) {
  const at = new Date(Math.round(1000 * seconds));
  return Number.isNaN(at.getTime()) ? "-" : EXACT.format(at);
}

export function shown(value) {
  if (value === null || value === undefined) return "-";
  if (typeof value.base64 === "string") return `${whole(Math.floor(value.base64.replace(/=+$/, "").length * 0.75))} bytes of binary data`;
  return typeof value === "string" ? value : JSON.stringify(value);
}

// The API returns keys that aren't valid UTF-8 as base64.
export const keyText = (key) => typeof key === "string" ? key : `base64 ${key.base64}`;

// Formats a role for display: "PreCandidate" becomes "Pre-candidate".
export const roleText = (role) => role.replace(/([a-z])([A-Z])/g, (_, one, other) => `${one}-${other.toLowerCase()}`);
