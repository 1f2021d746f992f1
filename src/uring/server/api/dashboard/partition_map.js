// The partition map, with one square per partition. It uses a canvas because a set can have very many.

import { inkOn, loadColors } from "./colors.js";
import { element, having } from "./page.js";

const SIDE_MAX = 42, SIDE_MIN = 3;
const SIDE_FOR_NUMBERS = 24, SIDE_FOR_SIGNS = 10;
const HEIGHT_MAX = 250;
const RINGS_MAX = 50, RING_RADIUS = 7;
const LOAD_SPREAD = { least: 10, most: 10_000 };
const DIMMED = 0.16;

// Chooses the grid size. The row length is a round number, so that a partition is easy to find by its number.
function layoutOf(count, width) {
  const lengths = count % 10 ? [8, 16, 32, 64, 96, 128, 256, 512] : [10, 20, 25, 40, 50, 80, 100, 125, 200, 250, 400, 500];
  const possible = lengths.filter((each, place) => !place || width / each >= SIDE_MIN);
  const fits = (each) => width / each <= SIDE_MAX && Math.ceil(count / each) * width / each <= HEIGHT_MAX;
  const columns = possible.find(fits) ?? possible.at(-1);
  return { columns, rows: Math.ceil(count / columns), side: width / columns };
}

// Returns all grid positions, ordered column by column within bands of a few rows. Filling them in this order
// makes each group a compact block instead of a thin line.
function placesInBlocks(count, groups, { columns, rows }) {
  const bands = Math.max(1, Math.round(rows / Math.sqrt(count / Math.max(1, groups))));
  const height = Math.ceil(rows / bands), places = [];
  for (let top = 0; top < rows; top += height) {
    for (let column = 0; column < columns; column += 1) {
      for (let row = top; row < top + height; row += 1) places.push(row * columns + column);
    }
  }
  return places.filter((place) => place < count);
}

// Loads often differ by orders of magnitude, so the scale is logarithmic.
export function loadScale(loads) {
  const most = loads.reduce((found, load) => Math.max(found, load), 0);
  const lightest = loads.reduce((found, load) => load > 0 ? Math.min(found, load) : found, most);
  const least = Math.min(most / LOAD_SPREAD.least, Math.max(lightest, most / LOAD_SPREAD.most));
  const colors = loadColors();
  const colorOf = (load) => colors[load > least ? Math.round((colors.length - 1) * Math.log(load / least) / Math.log(most / least)) : 0];
  return { least, most, colorOf };
}

export class PartitionMap {
  #picture = element("canvas");
  #cursor = element("i", "cursor");
  #scene = null;
  #layout = null;
  #order = []; // the partition number at each grid position
  #places = []; // the grid position of each partition number

  // onChoose(number) is called on a click or key press, and onPoint(number or null) when the mouse moves.
  constructor(onChoose, onPoint) {
    this.root = having(element("div", "map", this.#picture, this.#cursor), { tabindex: 0, role: "slider", "aria-valuemin": 0 });
    this.root.addEventListener("click", (event) => onChoose(this.#numberAt(event)));
    this.root.addEventListener("pointermove", (event) => { if (event.pointerType === "mouse") onPoint(this.#numberAt(event)); });
    this.root.addEventListener("pointerleave", () => onPoint(null));
    this.root.addEventListener("keydown", (event) => {
      const number = this.#numberAfter(event.key);
      if (number === undefined || event.altKey || event.metaKey) return;
      event.preventDefault();
      onChoose(number);
    });
    const fit = () => { if (this.#scene && this.root.clientWidth !== this.#layout?.width) this.draw(this.#scene); };
    new ResizeObserver(() => requestAnimationFrame(fit)).observe(this.root); // deferred, because drawing changes the height
  }

  #numberAt({ clientX, clientY }) {
    const { left, top } = this.#picture.getBoundingClientRect(), { columns, side } = this.#layout;
    const column = Math.min(columns - 1, Math.floor((clientX - left) / side));
    return this.#order[Math.floor((clientY - top) / side) * columns + column] ?? null;
  }

  // Returns the partition to select after a key press: null to deselect, or undefined for an unhandled key.
  #numberAfter(key) {
    const { columns } = this.#layout, count = this.#order.length, chosen = this.#scene.chosen();
    if (key === "Escape") return null;
    if (key === "Home" || key === "End") return this.#order.at(key === "Home" ? 0 : -1);
    const step = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -columns, ArrowDown: columns }[key];
    if (step === undefined) return undefined;
    if (chosen === null) return this.#order[0];
    const place = this.#places[chosen] + step;
    return place >= 0 && place < count ? this.#order[place] : chosen;
  }

  // Outlines a partition, or removes the outline if number is null. text describes it for screen readers.
  mark(number, text) {
    this.#cursor.hidden = number === null || !this.#layout;
    having(this.root, { "aria-valuenow": number ?? 0, "aria-valuetext": text });
    if (this.#cursor.hidden) return;
    const { columns, side } = this.#layout, place = this.#places[number], gap = this.#gap();
    const [left, top] = [place % columns * side, Math.floor(place / columns) * side];
    having(this.#cursor, { style: `left:${left}px;top:${top}px;width:${side - gap}px;height:${side - gap}px` });
  }

  #gap() {
    const { side } = this.#layout;
    return side >= SIDE_FOR_NUMBERS ? 3 : side >= SIDE_FOR_SIGNS ? 2 : side >= 4.5 ? 1 : 0;
  }

  // scene has these fields: the set, colorOf(number), isDimmed(number), chosen(), onDrawn(), and the workers
  // to group by (or null).
  draw(scene) {
    this.#scene = scene;
    const { set } = scene, width = this.root.clientWidth;
    if (!width) return;
    this.#layout = { ...layoutOf(set.count, width), width };
    this.#arrange(scene);
    having(this.root, { "aria-label": `Map of the partitions ${set.name}`, "aria-valuemax": set.count - 1 });
    const { columns, rows, side } = this.#layout, ratio = devicePixelRatio, gap = Math.round(this.#gap() * ratio);
    Object.assign(this.#picture, { width: Math.round(width * ratio), height: Math.round(rows * side * ratio) });
    const pen = this.#picture.getContext("2d"), style = getComputedStyle(this.root);
    const theme = Object.fromEntries(["card", "muted", "line", "bad-line", "warn-line"].map((name) => [name, style.getPropertyValue(`--${name}`)]));
    Object.assign(pen, { font: `500 ${Math.min(12, side * 0.36) * ratio}px ${style.fontFamily}`, textAlign: "center", textBaseline: "middle" });
    const troubled = [];
    this.#order.forEach((number, place) => {
      const column = place % columns, row = Math.floor(place / columns);
      const [x, y] = [Math.round(column * side * ratio), Math.round(row * side * ratio)];
      const cell = { x, y, width: Math.round((column + 1) * side * ratio) - x - gap, height: Math.round((row + 1) * side * ratio) - y - gap, side, ratio };
      pen.globalAlpha = scene.isDimmed(number) ? DIMMED : 1;
      drawCell(pen, cell, number, set.states[number], scene.colorOf(number) ?? theme.line, theme);
      if (!["served", "moving"].includes(set.states[number])) troubled.push([cell, set.states[number]]);
    });
    pen.globalAlpha = 1;
    if (side < SIDE_FOR_SIGNS && troubled.length <= RINGS_MAX) drawRings(pen, troubled, theme);
    scene.onDrawn();
  }

  #arrange({ set, groups }) {
    this.#order = set.owners.map((_, number) => number);
    if (groups) {
      const ranks = new Map(groups.map((worker, rank) => [worker, rank]));
      const rankOf = (number) => ranks.get(set.owners[number]) ?? groups.length;
      const sorted = this.#order.toSorted((one, other) => rankOf(one) - rankOf(other));
      placesInBlocks(set.count, groups.length, this.#layout).forEach((place, rank) => { this.#order[place] = sorted[rank]; });
    }
    this.#places = new Array(set.count);
    this.#order.forEach((number, place) => { this.#places[number] = place; });
  }
}

const alarmOf = (state, theme) => theme[state === "paused" ? "muted" : state === "suspect" || state === "idle" ? "warn-line" : "bad-line"];

function drawCell(pen, cell, number, state, color, theme) {
  const { x, y, width, height, side, ratio } = cell;
  const isOwned = state === "served" || state === "moving";
  if (side < SIDE_FOR_SIGNS) {
    pen.fillStyle = isOwned ? color : alarmOf(state, theme);
    pen.fillRect(x, y, width, height);
    return;
  }
  const isHollow = state === "unserved" || state === "suspect", inset = isHollow ? 0.75 * ratio : 0;
  pen.beginPath();
  pen.roundRect(x + inset, y + inset, width - 2 * inset, height - 2 * inset, Math.min(5, side / 6) * ratio);
  pen.fillStyle = pen.strokeStyle = isOwned ? color : alarmOf(state, theme);
  pen.lineWidth = 1.5 * ratio;
  if (isHollow) pen.stroke();
  else pen.fill();
  pen.fillStyle = pen.strokeStyle = isHollow ? theme.muted : inkOn(pen.fillStyle);
  if (SIGNS[state]) drawSign(pen, cell, SIGNS[state]);
  else if (side >= SIDE_FOR_NUMBERS) pen.fillText(number, x + width / 2, y + height / 2 + 0.5 * ratio);
}

// A symbol for each state, so that color isn't the only cue. Each is a list of lines with coordinates from -1
// to 1.
const SIGNS = {
  moving: [[[-0.5, -1], [0.6, 0], [-0.5, 1]]],
  idle: [[[-1, 0], [1, 0]]],
  paused: [[[-0.5, -1], [-0.5, 1]], [[0.5, -1], [0.5, 1]]],
  aside: [[[-1, -1], [1, 1]], [[-1, 1], [1, -1]]],
  conflict: [[[0, -1], [0, 0.2]], [[0, 0.9], [0, 1]]],
};

function drawSign(pen, { x, y, width, height }, lines) {
  const reach = height * 0.2;
  pen.beginPath();
  for (const points of lines) {
    points.forEach(([across, down], place) => pen[place ? "lineTo" : "moveTo"](x + width / 2 + across * reach, y + height / 2 + down * reach));
  }
  pen.lineCap = "round";
  pen.stroke();
}

// Circles the partitions that have problems, because one small square among thousands is easy to miss. Nearby
// partitions share a circle.
function drawRings(pen, troubled, theme) {
  const drawn = [];
  for (const [{ x, y, width, height, ratio }, state] of troubled) {
    if (drawn.some(([left, top]) => Math.hypot(x - left, y - top) < 2 * RING_RADIUS * ratio)) continue;
    drawn.push([x, y]);
    pen.beginPath();
    pen.arc(x + width / 2, y + height / 2, RING_RADIUS * ratio, 0, 2 * Math.PI);
    for (const [color, thickness] of [[theme.card, 6], [alarmOf(state, theme), 2.5]]) {
      Object.assign(pen, { strokeStyle: color, lineWidth: thickness * ratio });
      pen.stroke();
    }
  }
}
