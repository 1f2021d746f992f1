// The geometry and labels that the pictures of all rings share.

import { shape } from "./page.js";

const SLICES = 1440; // a ring with more ranges than this is sampled
const RANGES_MAX = 100;

export const at = (turn, radius) => {
  const angle = 2 * Math.PI * turn - Math.PI / 2;
  return [radius * Math.cos(angle), radius * Math.sin(angle)];
};

export function arc(begin, end, inner, outer) {
  const point = (turn, radius) => at(turn, radius).map((each) => each.toFixed(2)).join(" ");
  if (end - begin >= 1) end = begin + 0.9999;
  const large = end - begin > 0.5 ? 1 : 0;
  return `M${point(begin, outer)} A${outer} ${outer} 0 ${large} 1 ${point(end, outer)} L${point(end, inner)} A${inner} ${inner} 0 ${large} 0 ${point(begin, inner)} Z`;
}

// Returns [first vnode, last vnode, group index] for the ranges of all groups. A large ring is sampled.
export function segments(size, groups) {
  const found = groups.flatMap((group, place) => group.ranges.map(([first, last]) => [first, last, place]));
  if (found.length <= SLICES) return found;
  found.sort(([one], [other]) => one - other);
  const step = size / SLICES;
  const slices = [];
  let next = 0;
  for (let slice = 0; slice < SLICES; slice += 1) {
    const vnode = Math.floor((slice + 0.5) * step);
    while (next < found.length && found[next][1] < vnode) next += 1;
    if (next === found.length || found[next][0] > vnode) continue;
    const place = found[next][2];
    const last = slices.at(-1);
    if (last && last[2] === place && last[3] === slice) { last[1] = (slice + 1) * step - 1; last[3] += 1; }
    else slices.push([slice * step, (slice + 1) * step - 1, place, slice + 1]);
  }
  return slices;
}

export function rangesText(ranges) {
  const texts = ranges.slice(0, RANGES_MAX).map(([first, last]) => first === last ? first : `${first}–${last}`);
  return texts.join(", ") + (ranges.length > RANGES_MAX ? ", …" : "");
}

export function sizeLabel(vnodes) {
  const size = shape("text", { y: 3, "font-size": 24, "font-weight": 600 });
  size.textContent = vnodes.toLocaleString();
  const unit = shape("text", { y: 19, "font-size": 12 });
  unit.textContent = "vnodes";
  return [size, unit];
}
