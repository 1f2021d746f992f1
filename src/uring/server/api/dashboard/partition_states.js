// Expands the ranges of one set from GET /partitions into an owner and a state for each partition.

import { whole, workerLabel } from "./formats.js";

const RANGES_SHOWN = 6;

// The label of each state. Each key is also a class in work.css, and has its own look on the map.
export const STATES = {
  served: "served",
  moving: "moving",
  idle: "not worked on",
  unserved: "not served",
  suspect: "suspected",
  paused: "paused",
  aside: "set aside",
  conflict: "with several owners",
};

export const isOfAssignment = (name) => name.startsWith("assignments:");

export const loadUnit = (set) => isOfAssignment(set.name) ? "items" : "/s";

export const sizeOf = (ranges) => ranges.reduce((sum, [first, last]) => sum + last - first + 1, 0);

export function* numbersIn(ranges) {
  for (const [first, last] of ranges) for (let number = first; number <= last; number += 1) yield number;
}

export function rangesText(ranges) {
  const shown = ranges.slice(0, RANGES_SHOWN).map(([first, last]) => first === last ? first : `${first}–${last}`);
  return shown.join(", ") + (ranges.length > RANGES_SHOWN ? " …" : "");
}

// Returns text such as "Partition 7" or "5 partitions (1–4, 7)".
export function partitionsText(ranges, count = sizeOf(ranges)) {
  return count === 1 ? `Partition ${ranges[0][0]}` : `${whole(count)} partitions (${rangesText(ranges)})`;
}

export const asRanges = (entries) => entries.map(({ partition }) => [partition, partition]);

export function expand(set) {
  const owners = new Array(set.count).fill(null), states = new Array(set.count).fill("served");
  for (const worker of set.workers) for (const number of numbersIn(worker.ranges)) owners[number] = worker;
  const marked = { // later states override earlier ones
    idle: set.idle.flatMap(({ ranges }) => ranges),
    moving: asRanges(set.stopping),
    unserved: set.unserved,
    suspect: set.suspects,
    aside: asRanges(set.set_aside),
    paused: set.paused,
    conflict: set.conflicts,
  };
  for (const [state, ranges] of Object.entries(marked)) {
    for (const number of numbersIn(ranges)) if (number < set.count) states[number] = state;
  }
  const inState = (wanted) => states.reduce((sum, state) => sum + (state === wanted), 0);
  const counts = Object.fromEntries(Object.keys(STATES).map((state) => [state, inState(state)]));
  const labels = new Map(set.workers.map((worker) => [worker.name, workerLabel(worker)]));
  const labelOf = (name) => labels.get(name) ?? (/^\d+$/.test(name) ? "a former worker" : name);
  return { ...set, labelOf, owners, states, counts, served: set.count - sizeOf(set.unserved) - counts.idle };
}
