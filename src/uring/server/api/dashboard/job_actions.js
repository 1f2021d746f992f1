// The action buttons for individual schedules and timers.

import { actionButton } from "./actions.js";
import { shortened } from "./formats.js";

export const schedulePath = (name, verb) => `/schedules/${encodeURIComponent(name)}/${verb}`;
export const setPath = (set, verb) => `/timers/${encodeURIComponent(set)}/${verb}`;

export function scheduleButtons(panel, { name, paused }) {
  const subject = shortened(name);
  const steer = (verb, texts) => actionButton(panel, { path: schedulePath(name, verb), prefix: `schedules/live/state/${name}`, subject, ...texts });
  return [
    paused ? steer("resume", { label: "Resume", done: `${subject} runs again, from its next due time.` })
      : steer("pause", {
        label: "Pause", question: `Pause the schedule ${subject}?`, done: `${subject} is paused.`,
        effect: "A running job continues. No other run starts until you resume the schedule, and runs due during the pause are skipped.",
      }),
    steer("trigger", {
      label: "Run now", question: `Run ${subject} now?`, done: `A run of ${subject} is requested.`,
      effect: "One of its processes runs the job once, in addition to the due times.",
    }),
  ];
}

export function timerButtons(panel, set, timer) {
  const subject = shortened(timer.name), recurs = timer.cron || timer.every;
  const steer = (verb, texts) => actionButton(panel, { path: setPath(set, verb), body: { timer: timer.name }, prefix: `timers/${set}/`, subject, ...texts });
  return [
    timer.can_retry && steer("retry", {
      label: "Retry", question: `Retry ${subject} now?`, done: `${subject} is due again.`, effect: "The failed run starts again, with the same ID and due time.",
    }),
    timer.next !== null && !(timer.can_retry && timer.attempts) && steer("trigger", {
      label: "Run now", question: `Run ${subject} now?`, done: `${subject} is due now.`,
      effect: recurs && !timer.attempts ? "A worker runs the job once, in addition to the due times." : "A worker runs the job now instead of later.",
    }),
    timer.exists && steer("cancel", {
      label: "Cancel timer", question: `Cancel the timer ${subject}?`, done: `${subject} is cancelled.`,
      effect: "The timer is deleted with its data. A running job continues, and is not retried. Its on_give_up callback is withdrawn, unless it has begun.",
    }),
  ];
}
