// The timeline of leaders, unreachable nodes and faults. The node records these events, so the timeline
// includes those from before the page was opened.

import { moment } from "./formats.js";
import { $, element, icon, line } from "./page.js";

const SLOTS = 400; // the number of time slots per lane, regardless of the number of events
const LINES = 60;
const ORDER = [null, "follows", "leads", "away", "fault"]; // by severity: a later state hides an earlier one in the same slot

const SIGNS = { silent: ["away", "muted"], fault: ["warn", "warn"], stalled: ["warn", "warn"], heard: ["ok", "good"], mended: ["ok", "good"], restarted: ["follower", "muted"], campaign: ["follower", "muted"], joined: ["follower", "muted"], left: ["follower", "muted"] };

function signOf(event) {
  const [name, kind] = event.kind === "leader" ? event.leader ? ["leader", "good"] : ["bad", "bad"] : SIGNS[event.kind] ?? ["follower", "muted"];
  return icon(name, kind);
}

// Undoes an event: given node id's state after the event, returns its state before the event.
function before(state, event, id) {
  const mine = event.node === id;
  if (event.kind === "leader") return { ...state, leader: event.was };
  if (!mine) return state;
  if (event.kind === "silent") return { ...state, silent: false };
  if (event.kind === "heard") return { ...state, silent: true };
  if (event.kind === "fault") return { ...state, faults: state.faults.filter((each) => each !== event.fault) };
  if (event.kind === "mended") return { ...state, faults: [...state.faults, event.fault] };
  if (event.kind === "joined") return { ...state, there: false };
  if (event.kind === "left") return { ...state, there: true };
  return state;
}

// Returns one lane's segments, newest first, as [start, end, state]. Times are in seconds ago.
function pieces(told, id, now) {
  const found = [];
  let state = now, end = 0;
  for (const event of told.events.toReversed()) {
    const was = before(state, event, id);
    if (was === state && event.kind !== "stalled") continue;
    found.push([event.ago, end, state]);
    end = event.ago;
    state = was;
    if (event.kind === "stalled" && event.node === told.node) {
      found.push([event.ago + event.seconds, event.ago, null]);
      end = event.ago + event.seconds;
    }
  }
  found.push([told.since, end, state]);
  return found;
}

function kindOf(state, id) {
  if (!state || state.there === false) return null;
  if (id === null) return state.leader ? "follows" : "fault";
  if (state.silent) return "away";
  if (state.faults.length) return "fault";
  return state.leader === id ? "leads" : "follows";
}

const SAID = { away: "no response", fault: "fault", leads: "leads", follows: "follows" };

// Draws the worst state in each time slot, so that a brief election is visible even in a view of a whole day.
function lane(told, span, name, id, now) {
  const slots = new Array(SLOTS).fill(null);
  for (const [began, ended, state] of pieces(told, id, now)) {
    const kind = kindOf(state, id);
    if (!kind || ended >= span) continue;
    const last = Math.min(SLOTS - 1, Math.floor(SLOTS * (1 - ended / span)));
    const first = Math.max(0, Math.min(last, Math.floor(SLOTS * (1 - began / span))));
    for (let slot = first; slot <= last; slot += 1) {
      if (ORDER.indexOf(kind) > ORDER.indexOf(slots[slot])) slots[slot] = kind;
    }
  }
  const drawn = element("div");
  drawn.setAttribute("role", "img");
  drawn.setAttribute("aria-label", `${name}: ${SAID[slots.at(-1)] ?? "unknown"} now`);
  for (let first = 0, slot = 1; slot <= SLOTS; slot += 1) {
    if (slot < SLOTS && slots[slot] === slots[first]) continue;
    if (slots[first]) {
      const part = element("i", slots[first]);
      part.style.left = `${(100 * first) / SLOTS}%`;
      part.style.width = `${(100 * (slot - first)) / SLOTS}%`;
      const what = id === null ? (slots[first] === "fault" ? "no leader" : "a leader") : SAID[slots[first]];
      part.title = `${name}: ${what} since ${moment(span * (1 - first / SLOTS))}`;
      drawn.append(part);
    }
    first = slot;
  }
  const label = element("span", null, name);
  label.title = name;
  return element("div", "lane", label, drawn);
}

function axis(span) {
  const style = span > 300 ? { hour: "2-digit", minute: "2-digit" } : { timeStyle: "medium" };
  const parts = [1, 0.75, 0.5, 0.25, 0].map((part) => {
    const at = new Date(Date.now() - 1000 * span * part);
    return element("span", null, part ? at.toLocaleTimeString([], { hourCycle: "h23", ...style }) : "now");
  });
  return element("div", "axis", ...parts);
}

export const span = () => Number($("span").value);

export function drawTimeline(told) {
  const lanes = told.members.map((node) => {
    const now = { leader: told.leader, silent: node.silent, faults: node.faults };
    return lane(told, span(), `node ${node.id}`, node.id, now);
  });
  $("timeline").replaceChildren(lane(told, span(), "leader", null, { leader: told.leader }), ...lanes, axis(span()));
  drawEvents(told);
}

let drawn = "";

function drawEvents(told) {
  const recent = told.events.toReversed().slice(0, LINES);
  const isShort = told.since < span() - 1;
  const now = JSON.stringify([isShort, recent.map(({ ago, ...rest }) => rest)]);
  if (now === drawn) return; // don't redraw an unchanged list that the user may be reading
  drawn = now;
  const lines = recent.map((event) => line(event.ago, event.text, signOf(event)));
  if (isShort) lines.push(element("li", "muted", `node ${told.node} has no events from before ${moment(told.since)}`));
  else if (!lines.length) lines.push(element("li", "muted", "nothing happened"));
  $("events").replaceChildren(...lines);
}
