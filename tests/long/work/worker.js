// worker.py in JavaScript, on top of the example.

import { openSync, writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { runWorker } from "../../../examples/javascript/worker.js";

const SAMPLE_MS = 100;
const CLEANUP_MS = 30;
const options = JSON.parse(process.argv[2]);
const now = () => Number(process.hrtime.bigint()) / 1e9;

/** Returns a record in the format of tests/long/partitions/journal.py. */
function tenure(number, token, begin, end) {
  const record = Buffer.alloc(28);
  record.writeInt32LE(number, 0);
  record.writeBigInt64LE(BigInt(token), 4);
  record.writeDoubleLE(begin, 12);
  record.writeDoubleLE(end, 20);
  return record;
}

async function save(task, key) {
  try {
    if (await task.put(key, String(task.token))) return "saved";
    await task.get(key); // throws if the lease may have ended before the refusal
    return "refused";
  } catch {
    return "expired";
  }
}

function workOn(set, worker) {
  const journal = openSync(`${options.directory}/${set}/${worker}.journal`, "a");
  const notes = openSync(`${options.directory}/${set}/${worker}.checkpoints`, "a");
  const hasCheckpoints = options.members === 1;
  const items = set.split(":")[1];
  const folder = items ? `items/${items}` : `partitions/${set}/${options.count}`;
  return async (task) => {
    const number = Number(task.name ?? task.partition);
    const key = `checkpoints/${folder}/${number}`;
    const found = hasCheckpoints ? await task.get(key) : null;
    const begin = now();
    const note = (end) => writeSync(journal, tenure(number, task.token, begin, end));
    if (!task.isHeld) return;
    note(begin);
    writeSync(notes, `${number} ${task.token} read ${found ?? 0}\n`);
    for (let moment = begin; task.isHeld; moment = now()) {
      note(moment);
      const pause = options.does_jobs ? SAMPLE_MS : 2 ** 30;
      await sleep(pause, null, { signal: task.signal }).catch(() => {});
    }
    if (options.does_jobs) await sleep(CLEANUP_MS);
    const end = now();
    const outcome = hasCheckpoints ? await save(task, key) : "expired";
    if (outcome !== "expired") note(end);
    writeSync(notes, `${number} ${task.token} ${outcome} 0\n`);
  };
}

const stopping = new AbortController();
process.once("SIGTERM", () => stopping.abort());
const { count, ttl } = options;
const endpoints = options.endpoints.map((each) => `ws://${each}/uring`);
for (const set of options.argument.split(" ")) {
  const items = set.split(":")[1];
  for (let member = 0; member < options.members; member++) {
    const worker = `${options.name}-${member}`;
    const join = { ...(items ? { assignments: items } : { partitions: set }), worker, count, ttl };
    runWorker({ endpoints, signal: stopping.signal, grace: 0, ...join }, workOn(set, worker));
  }
}
