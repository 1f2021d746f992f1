// The action buttons for a whole timer set.

import { actionButton, post } from "./actions.js";
import { counted, shortened, whole } from "./formats.js";
import { setPath } from "./job_actions.js";
import { read } from "./requests.js";

const KEEP_OPEN = "Keep this tab open until it has finished.";
const OUTBOX = "Timers that are still in an application's outbox are not seen, and will run.";
const WITHDRAWN = "Their on_give_up callbacks are withdrawn, unless they have begun.";
const FAILED_PAGE = 200;
// The state filters that cancel-many supports, and how the confirmation describes the timers that each selects.
const CANCELLABLE = {
  "": { noun: "timer", scope: "This includes recurring and future timers." },
  due: { noun: "due timer", scope: "Recurring, future and given-up timers stay." },
  given_up: { noun: "given-up timer", scope: "Timers in other states stay." },
};

const setButton = (panel, set, action) => actionButton(panel, { prefix: `timers/${set}/`, ...action });
const beginning = (prefix) => prefix && `whose names begin with “${shortened(prefix)}”`;

export function pauseButton(panel, { name, paused }) {
  const subject = shortened(name);
  if (paused) return setButton(panel, name, { label: "Resume", subject, path: setPath(name, "resume"), done: `The timers of ${subject} run again.` });
  return setButton(panel, name, {
    label: "Pause", subject, path: setPath(name, "pause"), done: `${subject} is paused.`, question: `Pause the timers of ${subject}?`,
    effect: "Running jobs continue. No other run starts until you resume the set, and no timer is lost.",
  });
}

// Calls request(cursor) for every page, and returns the sum of the counts.
async function countPages(request, progress) {
  let count = 0;
  let cursor = "";
  while (cursor !== null) {
    progress(count);
    const page = await request(cursor);
    count += page.count;
    cursor = page.cursor;
  }
  return count;
}

// A bulk action counts the affected timers, asks for confirmation, and then shows its progress.
function bulkAction({ countPage, changePage, verb, past, noun = "timer", chosen, effect, absence }) {
  return async (progress) => {
    const total = await countPages(countPage, (count) => progress(`Counting the timers: ${whole(count)} …`));
    if (!total) return { obstacle: absence };
    async function send() {
      let changed = 0;
      try {
        const count = await countPages(changePage, (soFar) => {
          changed = soFar;
          progress(`${whole(soFar)} of ${counted(Math.max(total, soFar), "timer")} ${past} …`);
        });
        return `${counted(count, "timer is", "timers are")} ${past}.`;
      } catch (error) {
        if (changed) error.progress = `${counted(changed, "timer was", "timers were")} ${past} before that.`;
        throw error;
      }
    }
    return { label: `${verb} ${counted(total, "timer")}`, question: `${verb} ${counted(total, noun)} ${chosen}?`, effect: `${effect} ${KEEP_OPEN}`, send };
  };
}

export const canCancelMany = (state) => Object.hasOwn(CANCELLABLE, state);

export function cancelManyButton(panel, set, { prefix, key, state }) {
  const { noun, scope } = CANCELLABLE[state];
  const filters = { prefix, concurrency_key: key || undefined, state: state || undefined };
  const request = (more) => post(setPath(set, "cancel-many"), { ...filters, ...more });
  const chosen = [`of ${shortened(set)}`, key && `with the concurrency key “${shortened(key)}”`, beginning(prefix)].filter(Boolean).join(" ");
  const extent = prefix || key || state ? "The matching timers on all pages" : "These are all timers of the set. They";
  const prepare = bulkAction({
    countPage: (cursor) => request({ cursor, dry_run: true }), changePage: (cursor) => request({ cursor }),
    verb: "Cancel", past: "cancelled", noun, chosen, absence: `No timer matches. ${OUTBOX}`,
    effect: `${extent} are deleted with their data. ${scope} Running jobs continue, and are not retried. ${WITHDRAWN} ${OUTBOX}`,
  });
  return setButton(panel, set, { label: `Cancel ${noun}s …`, subject: chosen, prepare });
}

export function retryFailedButton(panel, set, prefix) {
  async function countPage(cursor) {
    const page = await read(`${setPath(set, "list")}?${new URLSearchParams({ prefix, state: "failed", cursor, limit: FAILED_PAGE })}`);
    return { count: page.timers.filter((timer) => timer.can_retry).length, cursor: page.cursor };
  }
  const chosen = `of ${shortened(set)} ${beginning(prefix)}`.trim();
  const prepare = bulkAction({
    countPage, changePage: (cursor) => post(setPath(set, "retry-failed"), { prefix, cursor }),
    verb: "Retry", past: "due again", chosen, absence: "No timer has a failed run to retry.",
    effect: "Their failed runs start again now, with the same IDs and due times.",
  });
  return setButton(panel, set, { label: prefix ? "Retry matching failed" : "Retry all failed", subject: `timers ${chosen}`, prepare });
}
