// The table of cluster members, and the write rate and latency.

import { bytes, duration, figure, moment, roleText, whole } from "./formats.js";
import { $, element, having, icon, shape, update, write } from "./page.js";

const HEARD_SECONDS = 3;
const POINTS = 120;
const SIGNS = { leads: "leader", follows: "follower", away: "away", fault: "warn" };

export function stateOf(node) {
  if (!node.connected || node.age === undefined || node.age > HEARD_SECONDS) return "away";
  if (node.faults?.length) return "fault";
  return node.role === "Leader" ? "leads" : "follows";
}

function roleOf(node, state) {
  const role = state === "away" ? "no response" : roleText(node.role);
  const made = element("span", `role ${state}`, icon(SIGNS[state]), role);
  if (state === "away" && node.age !== undefined) made.append(` for ${duration(node.age)}`);
  made.title = [...(node.faults ?? []), node.term === undefined ? "" : `term ${node.term}, applied ${node.applied_index}`].filter(Boolean).join("\n");
  return made;
}

function snapshotOf({ sent_bytes: sent, total_bytes: total, seconds_left: left }) {
  const percent = Math.min(99, Math.floor(100 * sent / Math.max(1, total))); // the total is an estimate
  const bar = having(element("progress"), { value: percent, max: 100, "aria-label": "Snapshot received" });
  const time = left === null ? "" : `, ${duration(Math.ceil(left))} left`;
  return element("div", "snapshot muted", bar, `Snapshot: ${percent} % of about ${bytes(total)}${time}`);
}

function cell(label, value, title) {
  const made = element("td", "number", value ?? "-");
  made.dataset.label = label;
  if (value === undefined) made.dataset.none = "";
  if (title) made.title = title;
  return made;
}

// Recent reports, used to compute a node's lag. A report can be up to a second old, so it is compared with
// what the other nodes had applied at that time rather than now.
let points = []; // [time, applied index] for each report from the last few seconds

function behind(node) {
  const when = performance.now() - 1000 * node.age;
  const known = points.filter(([at]) => at <= when).map(([, applied]) => applied);
  return Math.max(0, ...known.map((applied) => applied - node.applied_index));
}

function row(node, versions) {
  const state = stateOf(node);
  const link = element("a", "mono", node.address);
  link.href = `${location.protocol}//${node.address}/`;
  link.title = "Open the dashboard of this node";
  const name = element("td", null, element("strong", null, `node ${node.id}`), " ", link);
  if (versions > 1 && node.version) name.append(" ", element("span", "muted", node.version));
  const ms = (value, digits) => value === undefined ? undefined : `${value.toFixed(digits)} ms`;
  const role = element("td", null, roleOf(node, state), node.snapshot && snapshotOf(node.snapshot));
  if (state === "away") node = { disk_free: node.disk_free }; // its other values are stale
  return element("tr", state === "away" ? "old" : null,
    name, role,
    cell("Behind", node.applied_index === undefined ? undefined : whole(behind(node)), "Log entries that it has not applied yet"),
    cell("Log write", ms(node.log_write_ms, 1), "Duration of its last synced write"),
    cell("Round trip", ms(node.round_trip_ms, 1), "Round-trip time from this node"),
    cell("Longest stall", ms(node.reactor_delay_ms, 0), "The longest time its process was blocked in the last minute"),
    cell("Free disk", node.disk_free >= 0 ? bytes(node.disk_free) : undefined),
    cell("Up for", node.uptime === undefined ? undefined : duration(node.uptime)));
}

export function drawMembers(nodes) {
  const now = performance.now();
  const reports = nodes.filter((node) => node.applied_index !== undefined);
  points = [...points, ...reports.map((node) => [now - 1000 * node.age, node.applied_index])].filter(([at]) => now - at < 10_000);
  const versions = new Set(nodes.map((node) => node.version).filter(Boolean)).size;
  update($("members").tBodies[0], ...nodes.map((node) => row(node, versions)));
}

export function drawSummary(nodes, told) {
  const voters = nodes.filter((node) => node.voter);
  const there = voters.filter((node) => stateOf(node) !== "away").length;
  const spare = there - Math.floor(voters.length / 2) - 1;
  write("voters", voters.length ? `${there} of ${voters.length}` : "none");
  const note = spare < 0 ? ["no quorum", "bad"] : spare || voters.length === 1 ? [`${spare} more may fail`, "muted"] : ["no more may fail", "warn"];
  write("voters-note", ...voters.length ? note : ["", "muted"]);
  const change = told.events.findLast((event) => event.kind === "leader");
  write("leader", told.leader ? `node ${told.leader}` : "none");
  const since = change ? `since ${moment(change.ago)}` : `for more than ${duration(told.since)}`;
  write("leader-note", told.leader || change ? since : "");
}

// -- rates ---------------------------------------------------------------------------------------

let before = null;
const rates = [];
const latencies = [];

function drawCurve(id, values, unit) {
  const top = Math.max(...values);
  const points = values.map((value, place) => {
    const x = 120 * place / Math.max(1, values.length - 1);
    return `${x.toFixed(1)},${(31 - 29 * (value / (top || 1))).toFixed(1)}`;
  });
  $(id).replaceChildren(shape("polyline", { points: points.join(" "), class: "curve" }));
  return `highest in ${duration(values.length)}: ${figure(top)} ${unit}`;
}

function push(values, value) {
  values.push(value);
  if (values.length > POINTS) values.shift();
}

// Measures the writes of all clients. The rate comes from the node that has applied the most, and the latency
// from the nodes that received the writes.
export function measure(nodes) {
  const now = new Map(nodes.filter((node) => node.commits !== undefined).map((node) => [node.id, node]));
  const at = performance.now();
  if (before) {
    const rate = [...now].map(([id, node]) => {
      const last = before.nodes.get(id);
      return last && node.commands >= last.commands ? (1000 * (node.commands - last.commands)) / (at - before.at) : 0;
    });
    push(rates, Math.max(0, ...rate));
    write("rate", `${figure(rates.at(-1))} /s`);
    write("rate-note", drawCurve("rates", rates, "/s"));
    let commits = 0, seconds = 0;
    for (const [id, node] of now) {
      const last = before.nodes.get(id);
      if (last && node.commits > last.commits) {
        commits += node.commits - last.commits;
        seconds += node.commit_seconds - last.commit_seconds;
      }
    }
    if (commits) {
      push(latencies, (1000 * seconds) / commits);
      write("latency", `${figure(latencies.at(-1))} ms`);
      write("latency-note", drawCurve("latencies", latencies, "ms"));
    } else if (!rates.at(-1)) {
      write("latency", "-");
      write("latency-note", "nothing was written");
    }
  }
  before = { at, nodes: now };
}
