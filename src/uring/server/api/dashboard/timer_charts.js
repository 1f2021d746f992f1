// Charts of a timer set's attempts, backlog and delay over the last hour. The node records the data, so the
// charts include the time before the page was opened.

import { duration, figure, timeOf, whole } from "./formats.js";
import { element, having, shape } from "./page.js";
import { ceiling } from "./partition_history.js";
import { read, Refused, SignInNeeded, Unreachable } from "./requests.js";

const WIDTH = 1000, HEIGHT = 100;
const SPAN_SECONDS_MIN = 60, SPAN_SECONDS_MAX = 3600;
const RATE_SECONDS_MIN = 2; // a shorter interval doesn't give a meaningful rate
const CHART_MS = 2500, SPARKLINE_MS = 9000, FORGET_MS = 60_000;
const REDRAW_MS = 50;
const charts = new Map(); // cached chart data by set name
const redraws = new Set();

// Batches redraws, because the data for a list's sparklines arrives in separate responses.
function redrawSoon(redraw) {
  if (redraws.has(redraw)) return;
  redraws.add(redraw);
  setTimeout(() => { redraws.delete(redraw); redraw(); }, REDRAW_MS);
}

async function load(set, known, redraw) {
  known.askedAt = Infinity;
  try {
    known.chart = await read(`/timers/${encodeURIComponent(set)}/chart`);
    known.error = null;
  } catch (error) {
    if (![Refused, SignInNeeded, Unreachable].some((kind) => error instanceof kind)) reportError(error);
    if (error.status < 500 || error instanceof SignInNeeded) known.chart = null;
    known.error = error;
  }
  known.askedAt = Date.now();
  redrawSoon(redraw);
}

// Returns the set's cached chart data. If it is older than everyMs, also refetches it and then calls redraw.
function latest(set, everyMs, redraw) {
  if (!charts.has(set)) {
    for (const [name, { askedAt }] of charts) if (Date.now() - askedAt > FORGET_MS) charts.delete(name);
    charts.set(set, { chart: null, error: null, askedAt: 0 });
  }
  const known = charts.get(set);
  if (Date.now() - known.askedAt > everyMs) load(set, known, redraw);
  return known;
}

const spanOf = ({ now, points }) => !points.length ? SPAN_SECONDS_MIN : Math.min(SPAN_SECONDS_MAX, Math.max(SPAN_SECONDS_MIN, now - points[0].time + points[0].seconds));
const leftOf = (chart, time) => Math.max(0, WIDTH * (1 - (chart.now - time) / spanOf(chart))).toFixed(1);
const perMinute = (field) => (point) => point.seconds < RATE_SECONDS_MIN ? null : 60 * point[field] / point.seconds;
const total = ({ points }, field) => points.reduce((sum, point) => sum + point[field], 0);
const lastOf = ({ points }, field) => points.findLast((point) => point[field] !== null)?.[field] ?? null;
const highest = ({ points }, lines) => Math.max(0, ...lines.flatMap(({ valueOf }) => points.map(valueOf)));

// Draws a step chart. Each value spans its interval, and an interval without a value leaves a gap.
function steps(chart, { kind, valueOf }, top) {
  const values = chart.points.map(valueOf);
  const parts = chart.points.map(({ time, seconds }, place) => {
    if (values[place] === null) return "";
    const height = (HEIGHT * (1 - values[place] / top)).toFixed(1);
    const start = place && values[place - 1] !== null ? "V" : `M${leftOf(chart, time - seconds)} `;
    return `${start}${height}H${leftOf(chart, time)}`;
  });
  return shape("path", { class: kind, d: parts.join("") });
}

const picture = (label) => shape("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": label });
const labels = (kind, ...texts) => element("div", kind, ...texts.map((text) => element("span", null, text)));

function plot(chart, title, lines, format, least) {
  const top = ceiling(Math.max(least, 1.05 * highest(chart, lines)));
  const drawn = picture(`${title}, from 0 to ${format(top)}`);
  drawn.append(
    shape("path", { class: "grid", d: [0, HEIGHT / 2, HEIGHT].map((height) => `M0 ${height}H${WIDTH}`).join("") }),
    ...lines.toReversed().map((line) => steps(chart, line, top)));
  const span = spanOf(chart);
  const since = having(element("span", null, `${duration(span)} ago`), { title: timeOf(chart.now - span) });
  return element("figure", null,
    element("figcaption", null, element("b", null, title), ...lines.map(({ kind, text }) => element("span", null, element("i", kind), text))),
    element("div", "chart", labels("heights", format(top), format(top / 2), "0"), drawn, element("div", "times", since, element("span", null, "now"))));
}

const BACKLOG = { kind: "main", valueOf: ({ backlog }) => backlog };

// Returns the three charts for a set's page. Call this on every draw; redraw() is called when new data
// arrives.
export function timerCharts(set, redraw) {
  const { chart: loaded, error } = latest(set, CHART_MS, redraw);
  if (error && !loaded) return element("p", "empty", `No charts: ${error.message}`);
  // Draw empty charts while loading, so that the buttons below them don't move when the data arrives.
  const chart = loaded ?? { now: Date.now() / 1000, points: [] };
  const backlog = lastOf(chart, "backlog"), delay = lastOf(chart, "delay");
  const totalText = (field) => loaded ? whole(total(chart, field)) : "…";
  return element("div", error ? "timer-charts outdated" : "timer-charts",
    plot(chart, "Attempts per minute", [
      { kind: "main", text: `${totalText("succeeded")} succeeded`, valueOf: perMinute("succeeded") },
      { kind: "failures", text: `${totalText("failed")} failed`, valueOf: perMinute("failed") },
    ], figure, 2),
    plot(chart, "Backlog", [{ ...BACKLOG, text: backlog === null ? "not counted yet" : `${whole(backlog)} due` }], figure, 2),
    plot(chart, "Delay until start", [
      { kind: "main", text: delay === null ? "mean" : `mean (latest: ${figure(delay)} s)`, valueOf: (point) => point.delay },
      { kind: "faint", text: "longest", valueOf: (point) => point.longest_delay },
    ], (seconds) => `${figure(seconds)} s`, 1));
}

// Returns a sparkline of a set's backlog, for the list of sets.
export function sparkline(set, redraw) {
  const { chart } = latest(set, SPARKLINE_MS, redraw);
  if (!chart?.points.length) return element("span", "sparkline");
  const most = highest(chart, [BACKLOG]);
  const text = `Backlog in the last ${duration(spanOf(chart))}: ${whole(lastOf(chart, "backlog"))} now, at most ${whole(most)}`;
  const drawn = picture(text);
  drawn.append(steps(chart, BACKLOG, Math.max(10, most))); // a minimum scale keeps a few timers from looking like a spike
  return having(element("span", "sparkline", drawn), { title: text });
}
