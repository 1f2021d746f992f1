// A partition set's history: worker load over time, and recent moves.

import { duration, figure, listed, timeOf, whole } from "./formats.js";
import { clipped, element, having, shape } from "./page.js";
import { partitionsText } from "./partition_states.js";

const COLORED_MAX = 10; // with more workers than this, only the highlighted one is drawn in color
const SAMPLES_MAX = 60;
const SPAN_SECONDS_MIN = 60;
const WIDTH = 1000, HEIGHT = 100;
const REASONS = {
  start: "had no owner", join: "worker joined", leave: "worker left", crash: "crashed or unreachable",
  restart: "worker returned", rejoin: "worker reconnected",
  balance: "balancing", drain: "drained", failure: "work failed", resize: "resized", pause: "paused", resume: "resumed",
  trial: "trial of a suspect", retry: "retry",
};

// Records each worker's partition count over time in the browser. It is the fallback for sets without
// measured loads, for which nodes keep no history.
export class CountHistory {
  #samples = [];

  add(set) {
    const counts = new Map(set.workers.map(({ name, load }) => [name, load])), last = this.#samples.at(-1)?.counts;
    if (last?.size === counts.size && [...counts].every(([name, count]) => last.get(name) === count)) return;
    this.#samples = [...this.#samples, { time: set.now, counts }].slice(-SAMPLES_MAX);
  }

  // Returns the samples in the same format as the history from a node.
  get history() {
    const names = new Set(this.#samples.flatMap(({ counts }) => [...counts.keys()]));
    const workers = [...names].map((name) => [name, this.#samples.map(({ counts }) => counts.get(name) ?? null)]);
    return { times: this.#samples.map(({ time }) => time), workers: Object.fromEntries(workers) };
  }
}

// Rounds value up to a round number whose half is also round, for use as an axis maximum.
export function ceiling(value) {
  const unit = 10 ** Math.floor(Math.log10(value));
  return unit * [1, 1.2, 1.6, 2, 3, 4, 5, 6, 8, 10].find((each) => each * unit >= value);
}

// Builds the SVG path of a step chart, in which each value lasts until the next sample.
function steps(values, lefts, top) {
  return values.map((value, place) => {
    if (value === null) return "";
    const height = (HEIGHT * (1 - value / top)).toFixed(1);
    return `${place && values[place - 1] !== null ? "V" : `M${lefts[place]} `}${height}H${lefts[place + 1]}`;
  }).join("");
}

export function loadChart({ times, workers }, now, palette, pointed) {
  const series = Object.entries(workers), span = Math.max(SPAN_SECONDS_MIN, now - times[0]);
  const top = ceiling(1.05 * series.reduce((most, [, values]) => Math.max(most, ...values), 0) || 2);
  const lefts = [...times.map((time) => Math.min(WIDTH, WIDTH * (1 - (now - time) / span)).toFixed(1)), WIDTH];
  const isColored = ([name]) => pointed === null ? series.length <= COLORED_MAX : name === pointed;
  const picture = shape("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": `One line for each worker, from 0 to ${figure(top)}` });
  picture.append(
    shape("path", { class: "grid", d: [0, HEIGHT / 2, HEIGHT].map((height) => `M0 ${height}H${WIDTH}`).join("") }),
    shape("path", { class: "crowd", d: series.filter((each) => !isColored(each)).map(([, values]) => steps(values, lefts, top)).join("") }),
    ...series.filter(isColored).map(([name, values]) => shape("path", { d: steps(values, lefts, top), style: `stroke:${palette.colorOf(name)}` }, name)));
  const labels = (kind, ...texts) => element("div", kind, ...texts.map((text) => element("span", null, text)));
  return element("div", "chart", labels("heights", figure(top), figure(top / 2), "0"), picture, labels("times", `${duration(span)} ago`, "now"));
}

function wayOf({ from, to }, labelOf) {
  const named = (names) => listed([...new Set(names.map(labelOf))]);
  if (from.length === 1 && to.length === 1 && from[0] === to[0]) return `back to ${named(to)}`;
  return [from.length && `from ${named(from)}`, to.length && `to ${named(to)}`].filter(Boolean).join(" ");
}

export function moveList({ moves, labelOf }) {
  if (!moves.length) return element("p", "empty", "Nothing has moved yet.");
  const rows = moves.map((move) => {
    const way = wayOf(move, labelOf);
    const what = having(element("span", "clip", move.count === 1 ? partitionsText(move.ranges) : `${whole(move.count)} partitions`), { title: partitionsText(move.ranges, move.count) });
    const reason = element("span", ["crash", "failure"].includes(move.reason) ? "tag warn" : "tag", REASONS[move.reason] ?? move.reason);
    return element("li", null, element("time", null, timeOf(move.at)), what, reason, way && clipped("muted way", way));
  });
  return having(element("ol", "moves", ...rows), { tabindex: 0, "aria-label": "Recent moves" });
}
