// The dashboard: asks its node once a second, and hears of changes over the WebSocket.
// No build step, and nothing from elsewhere.

import { drawFindings } from "./findings.js";
import { drawHolders } from "./holders.js";
import { allow, list } from "./keys.js";
import { drawMembers, drawSummary, measure } from "./members.js";
import { $, ask, keyText, log, roleText, shown, SignInNeeded, token, Unreachable, write } from "./page.js";
import { drawPartitions, partitionProblems } from "./partitions.js";
import { drawSchedules, scheduleProblems } from "./schedules.js";
import { drawRing, ringChanged, ringProblems } from "./ring.js";
import { drawTimeline, span } from "./timeline.js";

const EVERY_MS = 1000;
const HIDDEN_MS = 5000;
const SLOW_ROUNDS = 5; // what changes seldom, or is heard of by the WebSocket, is asked for less often
const CHANGES_MAX = 50;
let socket = null;
let pause = 500;
let changes = [];

// -- changes, as they happen ---------------------------------------------------------------------

function heard({ channel, msg }) {
  if (channel === "mring") return ringChanged(msg);
  const [kind, about] = Object.entries(msg)[0];
  changes.push(`${kind} ${keyText(about.key)} = ${shown(about.new ?? null).slice(0, 120)}`);
  if (changes.length > CHANGES_MAX) changes.shift();
}

// Changes of keys may be very many: they are sent only while somebody looks at them.
function watchKeys() {
  if (socket?.readyState !== WebSocket.OPEN) return;
  socket.send(JSON.stringify($("live").open ? { Subscribe: { channel: "kv" } } : { Unsubscribe: { channel: "kv" } }));
}

function connect() {
  const scheme = location.protocol === "https:" ? "wss:" : "ws:";
  socket = new WebSocket(`${scheme}//${location.host}/uring`);
  socket.onopen = () => {
    pause = 500;
    if (token()) socket.send(JSON.stringify({ Auth: { rid: 0, token: token() } }));
    socket.send(JSON.stringify({ Subscribe: { channel: "mring" } }));
    if ($("live").open) watchKeys();
  };
  socket.onmessage = ({ data }) => {
    const message = JSON.parse(data);
    if (message.Msg) heard(message.Msg);
    else if (message.rid === 0 && message.data) allow(message.data.prefixes ?? []);
  };
  socket.onclose = () => {
    setTimeout(connect, pause);
    pause = Math.min(10_000, pause * 2);
  };
}

// -- how things are ------------------------------------------------------------------------------

let next = 0;
let looking = false;
let round = 0;
let revision = -1;

// An election, or a process that stands still for a moment, is no reason for a banner.
let before = null;

function lasting(findings) {
  const keys = findings.map((finding) => `${finding.name} ${finding.subject}`);
  const found = findings.filter((_, place) => !before || before.has(keys[place]));
  before = new Set(keys);
  return found;
}

function drawAll([status, cluster, findings, timeline]) {
  const { body: it } = status;
  write("name", it.cluster_name ?? "uring");
  document.title = it.cluster_name ?? "uring";
  write("node", `seen by node ${it.id} (${roleText(it.role)})`);
  $("node").title = it.unavailable ?? "";
  write("footer", `uring ${it.version} · ${it.cluster ? `cluster ${it.cluster.slice(0, 8)}` : "no cluster"} · revision ${it.revision}`);
  $("content").classList.toggle("stranger", !it.cluster); // which has nothing else to show
  drawFindings(lasting(findings.body.findings), ringProblems() + partitionProblems() + scheduleProblems());
  $("content").classList.toggle("without-members", Boolean(it.engine)); // the data is in etcd
  if (!it.engine) {
    drawMembers(cluster.body);
    drawSummary(cluster.body, timeline.body);
    drawTimeline(timeline.body);
    measure(cluster.body);
  }
  const isTurn = round % SLOW_ROUNDS === 0;
  if (isTurn) { drawRing(); drawPartitions(); drawSchedules(); drawHolders(); }
  if (isTurn || it.revision !== revision) list();
  revision = it.revision;
  round += 1;
}

// What a node tells everybody: whether it serves.
async function drawReadiness() {
  const response = await fetch("/readyz", { cache: "no-store" });
  const failed = (await response.text()).split("\n").filter((line) => line.startsWith("[-]"));
  $("unready").hidden = !failed.length;
  write("unready-text", `This node does not serve: ${failed.map((line) => line.slice(3)).join("; ")}`);
}

function signedOut(error) {
  $("sign-in").hidden = false;
  $("content").hidden = true;
  drawFindings([]);
  write("health", "Signed out", "pill muted");
  write("node", "");
  write("name", document.title);
  if (token()) write("refused", error.message);
  sessionStorage.removeItem("token");
  round = 0;
  drawReadiness().catch(() => {}); // asked again in a second
}

function unreachable() {
  drawFindings([{
    name: "unreachable", title: "unreachable", subject: location.host, text: `nothing answers at ${location.host}`,
    evidence: ["What is below is as it was last."], next: ["Open the dashboard of another member: the table below has links."],
  }]);
}

async function look() {
  if (looking) return;
  looking = true;
  clearTimeout(next);
  try {
    const answers = await Promise.all(["/status", "/cluster", "/cluster/findings", `/cluster/timeline?last=${span()}`].map((path) => ask(path)));
    $("sign-in").hidden = true;
    $("content").hidden = false;
    $("sign-out").hidden = !token();
    drawAll(answers);
    for (const text of changes.splice(0)) log("changes", text);
  } catch (error) {
    if (error instanceof SignInNeeded) signedOut(error);
    else if (error instanceof Unreachable) unreachable();
    else throw error;
  } finally {
    looking = false;
    next = setTimeout(look, document.hidden ? HIDDEN_MS : EVERY_MS);
  }
}

$("access").addEventListener("submit", (event) => {
  event.preventDefault();
  sessionStorage.setItem("token", $("token").value.trim());
  $("token").value = "";
  write("refused", "");
  socket.close(); // it begins anew, with the token
  look();
});
$("sign-out").addEventListener("click", () => { sessionStorage.removeItem("token"); location.reload(); });
$("span").addEventListener("change", look);
$("live").addEventListener("toggle", watchKeys);
document.addEventListener("visibilitychange", look);
connect();
look();
