// The dashboard's entry point. It polls the node once a second, and receives changes over the WebSocket.
// There is no build step and no external dependency. Each panel registers itself when it is imported.

import "./assignments.js";
import "./jobs.js";
import "./leases.js";
import "./locks.js";
import "./named_rings.js";
import "./partitions.js";
import "./routers.js";
import { drawFindings, drawHealth } from "./findings.js";
import { capital, keyText, roleText, shown } from "./formats.js";
import { keysChanged } from "./keys.js";
import { drawMembers, drawSummary, measure } from "./members.js";
import { $, log, write } from "./page.js";
import { markOutdated, problemsOfPanels, refreshPanels, tickPanels } from "./panels.js";
import { accepted, ask, Refused, rights, SignInNeeded, Unreachable } from "./requests.js";
import { ringChanged } from "./ring.js";
import { beginSession, endSession, resumeSession, token } from "./session.js";
import { drawTimeline, span } from "./timeline.js";

// How often the status is refreshed, in a visible and in a background tab.
const EVERY_MS = 1000;
const HIDDEN_MS = 5000;
const TICK_MS = 250;
// A node that does not respond for this long makes the panels out of date.
const SILENT_MS = 4000;
const CHANGES_MAX = 50;
const AUTH_RID = 0;
let keysRid = AUTH_RID + 1; // each subscription has its own, so that late replies to earlier ones are ignored
let socket = null;
let pause = 500;
let changes = [];

// -- live updates --------------------------------------------------------------------------------

function heard({ channel, msg }) {
  if (channel === "mring") return ringChanged(msg);
  const [kind, about] = Object.entries(msg)[0];
  changes.push(`${kind} ${keyText(about.key)} = ${shown(about.new ?? null).slice(0, 120)}`);
  if (changes.length > CHANGES_MAX) changes.shift();
}

function showConnecting() {
  write("live-note", "Connecting. Changes in the meantime are not shown.");
}

// Key changes can be very frequent, so subscribe to them only while the live view is open.
function watchKeys() {
  keysRid += 1;
  showConnecting();
  if (socket?.readyState !== WebSocket.OPEN) return;
  socket.send(JSON.stringify($("live").open ? { Subscribe: { rid: keysRid, channel: "kv" } } : { Unsubscribe: { channel: "kv" } }));
}

function watchRefused({ code, error }) {
  if (code === 503) socket.close(); // the next connection subscribes again
  else write("live-note", `Changes cannot be shown: ${error.detail}`);
}

function learnRights({ role, prefixes }) {
  Object.assign(rights, { role: role ?? "admin", prefixes: prefixes ?? [] });
  $("read-only").hidden = role !== "read";
  refreshPanels();
}

function connect() {
  const scheme = location.protocol === "https:" ? "wss:" : "ws:";
  socket = new WebSocket(`${scheme}//${location.host}/uring`);
  socket.onopen = () => {
    pause = 500;
    if (token()) socket.send(JSON.stringify({ Auth: { rid: AUTH_RID, token: token() } }));
    socket.send(JSON.stringify({ Subscribe: { channel: "mring" } }));
    if ($("live").open) watchKeys();
  };
  socket.onmessage = ({ data }) => {
    const message = JSON.parse(data);
    if (message.Msg) heard(message.Msg);
    else if (message.Ended) socket.close();
    else if (message.Subscribed?.rid === keysRid) write("live-note", "Watching for changes.");
    else if (message.rid === keysRid) watchRefused(message);
    else if (message.rid === AUTH_RID && message.data) learnRights(message.data);
  };
  socket.onclose = () => {
    showConnecting();
    setTimeout(connect, pause);
    pause = Math.min(10_000, pause * 2);
  };
}

// -- polling -------------------------------------------------------------------------------------

let next = 0;
let looking = false;
let revision = -1;
let askedAt = 0;
let answeredAt = 0;
let obstacle = ""; // why the node can't provide current key data, if it can't
let silence = ""; // why the node's own status is unavailable, if it is

// Show a finding only if the previous poll had it too, so that an election or a brief stall raises no banner.
let before = null;

function lasting(findings) {
  const keys = findings.map((finding) => `${finding.name} ${finding.subject}`);
  const found = findings.filter((_, place) => !before || before.has(keys[place]));
  before = new Set(keys);
  return found;
}

function drawAll([status, cluster, { findings }, timeline]) {
  write("name", status.cluster_name ?? "uring");
  document.title = status.cluster_name ?? "uring";
  const leader = status.leader && status.leader !== status.id ? ` · the leader is node ${status.leader}` : "";
  write("node", status.engine ? "the data is in etcd" : `seen by node ${status.id} (${roleText(status.role)})${leader}`);
  $("node").title = status.unavailable ?? "";
  write("footer", `uring ${status.version} · ${status.cluster ? `cluster ${status.cluster.slice(0, 8)}` : "no cluster"} · revision ${status.revision}`);
  document.body.classList.toggle("stranger", !status.cluster); // a node without a cluster has nothing else to show
  document.body.classList.toggle("without-members", Boolean(status.engine));
  drawFindings(lasting(findings));
  if (!status.engine) {
    drawMembers(cluster);
    drawSummary(cluster, timeline);
    drawTimeline(timeline);
    measure(cluster);
  }
  obstacle = !status.unavailable ? "" : status.engine ? "etcd is unavailable" : status.leader ? "the node is unavailable" : "no leader";
  if (status.revision !== revision) keysChanged();
  revision = status.revision;
}

// Runs on its own timer, so that data is marked as out of date even while a request hangs.
function tick() {
  if ($("content").hidden) return;
  const reason = silence || (looking && Date.now() - askedAt > SILENT_MS ? "no answer" : "");
  markOutdated($("cluster"), reason, answeredAt);
  tickPanels(reason || obstacle, !document.hidden);
  drawHealth(problemsOfPanels(), reason || obstacle);
}

// Shows the node's failed readiness checks, which can be read without a token.
async function drawReadiness() {
  const response = await fetch("/readyz", { cache: "no-store" });
  const failed = (await response.text()).split("\n").filter((line) => line.startsWith("[-]"));
  $("unready").hidden = !failed.length;
  write("unready-text", `This node is unavailable: ${failed.map((line) => line.slice(3)).join("; ")}`);
}

function signOut(refusal) {
  // The address can name a job. Keep it if it was never shown, so that a shared link survives a mistyped token.
  if (!$("content").hidden) history.replaceState(null, "", location.pathname);
  endSession(refusal);
}

function signedOut(error) {
  if (token() || !$("content").hidden) return signOut(token() ? error.message : "");
  if ($("sign-in").hidden) {
    $("sign-in").hidden = false;
    $("token").focus();
  }
  // The usual refusal explains headers to programmers. Any other has a cause that a token may not remove.
  const isUsual = !error.message || error.message.includes("a token is required");
  write("requirement", isUsual ? "This cluster requires a token. The token is kept until you close this tab." : capital(error.message));
  for (const advice of $("sign-in").querySelectorAll(".token-advice")) advice.hidden = !isUsual;
  drawFindings([]);
  write("health", "Signed out", "pill muted");
  write("node", "");
  write("name", document.title);
  drawReadiness().catch(() => {}); // retried in a second
}

function unreachable(error) {
  silence = "no answer";
  drawFindings([{
    name: "unreachable", title: "unreachable", subject: location.host,
    text: error instanceof Refused ? error.message : `no response from ${location.host}`,
    evidence: ["The panels show the last data received."], next: [],
    advice: "Open the dashboard of another member. The members table links to them.",
  }]);
  if ($("content").hidden) drawHealth(0, silence);
}

async function look() {
  if (looking) return;
  looking = true;
  askedAt = Date.now();
  clearTimeout(next);
  try {
    const answers = await Promise.all(["/status", "/cluster", "/cluster/findings", `/cluster/timeline?last=${span()}`].map((path) => ask(path).then(accepted)));
    answeredAt = Date.now();
    silence = "";
    $("sign-in").hidden = true;
    $("content").hidden = false;
    drawAll(answers);
    for (const text of changes.splice(0)) log("changes", text);
  } catch (error) {
    if (error instanceof SignInNeeded) signedOut(error);
    else if (error instanceof Unreachable || error instanceof Refused) unreachable(error);
    else throw error;
  } finally {
    looking = false;
    tick();
    next = setTimeout(look, document.hidden ? HIDDEN_MS : EVERY_MS);
  }
}

$("access").addEventListener("submit", (event) => {
  event.preventDefault();
  write("refused", beginSession($("token").value));
  $("token").value = "";
});
$("sign-out").addEventListener("click", () => signOut(""));
$("span").addEventListener("change", look);
$("live").addEventListener("toggle", watchKeys);
document.addEventListener("visibilitychange", look);
write("refused", resumeSession());
$("sign-out").hidden = !token();
setInterval(tick, TICK_MS);
connect();
look();
