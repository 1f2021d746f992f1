// Operator actions on a partition set. See actionButton in actions.js.

import { counted, shortened } from "./formats.js";

function action(set, verb, body, texts) {
  return { path: `/partitions/${encodeURIComponent(set.name)}/${verb}`, prefix: `partitions/${set.name}/`, body, ...texts };
}

export function drain(set, worker) {
  const name = shortened(set.labelOf(worker.name));
  const isLast = set.workers.every((other) => other === worker || other.state !== "active");
  return action(set, "drain", { worker: worker.name }, {
    label: "Drain", subject: `worker ${name}`, question: `Drain the worker ${name}?`, done: `${name} is being drained.`,
    effect: `It stops its work on ${counted(worker.load, "partition")} of ${shortened(set.name)}, and gets no new ones until you undo this. `
      + (isLast ? "No other worker is active." : "The other workers take them over."),
  });
}

export function undrain(set, worker) {
  const name = shortened(set.labelOf(worker.name));
  return action(set, "undrain", { worker: worker.name }, {
    label: worker.state === "probation" ? "Admit" : "Undrain", subject: `worker ${name}`, done: `${name} gets partitions again.`,
  });
}

export function pause(set, number) {
  return action(set, "pause", { partitions: [number] }, {
    label: "Pause", subject: `partition ${number}`, question: `Pause partition ${number} of ${shortened(set.name)}?`,
    effect: "Its owner stops the work, and nobody serves it until you resume it.", done: `Partition ${number} is paused.`,
  });
}

// Resumes paused partitions. With the label "Retry now", it is also used for partitions that were set aside.
export function resume(set, numbers, label = "Resume") {
  const subject = numbers.length === 1 ? `partition ${numbers[0]}` : counted(numbers.length, "partition");
  return action(set, "resume", { partitions: numbers }, { label, subject, done: `The work on ${subject} starts again.` });
}

export function endWait(set, worker) {
  const name = shortened(worker);
  return action(set, "end-wait", { worker }, {
    label: "End the wait", subject: `for ${name}`, question: `Stop waiting for ${name}?`, done: `Nothing waits for ${name} any more.`,
    effect: "Other workers get its partitions now. They will not have the state that it kept in memory or on disk.",
  });
}
