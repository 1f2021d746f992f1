// The jobs page. It shows the list or job that the URL selects, and keeps the search in the URL.

import { capital } from "./formats.js";
import { detailPanel } from "./job_details.js";
import { jobsLink, route, view } from "./job_links.js";
import { $, button, element, having, update } from "./page.js";
import { schedulePanel } from "./schedules.js";
import { listPanel } from "./timer_list.js";
import "./timer_sets.js";
import { timerPanel } from "./timers.js";

const KINDS = ["", "schedules", "timers"];
const STATES = ["", "waiting", "due", "running", "retrying", "given_up", "paused", "succeeded", "cancelled"];
// The counts of a set link to these states. Each overlaps with those above, so it has a button only while it
// is selected.
const LINKED_STATES = ["limited", "late", "failed"];
let shownPage = "";

// Use replaceState so that typing and filtering don't add entries to the browser history.
function search(changes) {
  history.replaceState(null, "", jobsLink({ ...route(), ...changes }));
  follow();
}

function drawChoices(id, label, values, chosen, choose) {
  const choice = (value) => having(button(null, () => choose(value), capital(value.replace("_", " ") || "all")), { "aria-pressed": value === chosen, value });
  update($(id), element("span", "muted", label), ...values.map(choice));
}

function drawSearch() {
  const { show, set, q, key, state } = route();
  const states = LINKED_STATES.includes(state) ? [...STATES, state] : STATES;
  if ($("job-search").value !== q) $("job-search").value = q;
  if ($("job-key").value !== key) $("job-key").value = key;
  drawChoices("job-kinds", "Show", KINDS, set ? "timers" : show, (value) => search({ show: value, set: "" }));
  drawChoices("job-states", "State", states, state, (value) => search({ state: value }));
  $("job-back").href = location.hash;
}

function moveFocus() {
  if (!view()) return document.getElementById(location.hash.slice(1))?.scrollIntoView();
  scrollTo(0, 0);
  $(view() !== "list" ? "h-job" : route().set ? "h-set" : "job-search").focus({ preventScroll: true });
}

function follow() {
  document.body.classList.toggle("on-jobs", Boolean(view()));
  $("jobs-link").ariaCurrent = view() ? "page" : null;
  $("job-lists").hidden = view() !== "list";
  $("one-job").hidden = view() === "list";
  if (view() === "list") drawSearch();
  for (const panel of [schedulePanel, timerPanel, listPanel, detailPanel]) panel.redraw();
  for (const panel of [listPanel, detailPanel]) panel.refresh();
  const page = view() + route().set;
  if (shownPage !== page) moveFocus();
  if (shownPage !== page && route().set) timerPanel.refresh();
  shownPage = page;
}

$("job-search").addEventListener("input", ({ target }) => search({ q: target.value }));
$("job-key").addEventListener("input", ({ target }) => search({ key: target.value }));
addEventListener("hashchange", follow);
follow();
