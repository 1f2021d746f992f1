// Components shared by the list and detail views of schedules and timers.

import { duration, exactTime, timeOf } from "./formats.js";
import { button, element, having, icon } from "./page.js";

const SIGNS = {
  waiting: ["clock", ""], limited: ["clock", ""], snoozed: ["clock", ""], paused: ["pause", ""], running: ["follower", "busy"], succeeded: ["ok", "good"], served: ["ok", "good"], failed: ["bad", "bad"],
  "given up": ["bad", "bad"], cancelled: ["away", ""], skipped: ["away", ""], gone: ["away", ""],
};

export const ago = (time) => Date.now() / 1000 - time;

export function stateTag(state) {
  const [sign, kind] = SIGNS[state] ?? ["warn", "warn"];
  return element("span", `tag state ${kind}`, icon(sign), state);
}

export const relative = (time) => Math.abs(ago(time)) < 1 ? "now" : ago(time) > 0 ? `${duration(ago(time))} ago` : `in ${duration(-ago(time))}`;
export const when = (time) => having(element("time", null, timeOf(time), " ", element("span", "muted", relative(time))), { title: exactTime(time) });

export function timetable({ cron, every, zone }) {
  return cron ? `${cron} ${zone}` : every ? `every ${every % 60 ? `${every} s` : `${every / 60} min`}` : "once";
}

// Each row is [key, ...cells]. In a narrow window, the column headings appear next to each cell.
export function table(label, heads, rows) {
  const cell = (content, place) => having(element("td", null, content), { "data-label": heads[place], "data-none": content ? null : "" });
  const row = ([key, ...cells]) => having(element("tr", null, ...cells.map(cell)), { "data-key": key });
  const head = element("thead", null, element("tr", null, ...heads.map((text) => element("th", null, text))));
  return rows.length > 0 && having(element("table", "cards", head, element("tbody", null, ...rows.map(row))), { "aria-label": label });
}

// Unavailable buttons use aria-disabled rather than disabled, so that they don't lose the keyboard focus.
export function pager(subject, text, previous, next, nextLabel = "Next page") {
  const turn = (label, act) => having(button("small", act || null, label), { "aria-label": `${label} of ${subject}`, "aria-disabled": act ? null : "true" });
  return Boolean(previous || next) && element("p", "actions pager", element("span", "muted", text), turn("Previous page", previous), turn(nextLabel, next));
}
