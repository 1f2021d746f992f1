// A worker on top of the example for Node.js: worker.js SET TTL GRACE

import { once } from "node:events";
import { appendFileSync, existsSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { runWorker } from "../../../examples/javascript/worker.js";

const [assignments, ttl, grace] = process.argv.slice(2);

async function work(task) {
  const note = (verb) => {
    appendFileSync("journal", `${verb} ${assignments} ${task.name} ${task.token} ${process.pid}\n`);
  };
  if (existsSync("fail")) throw new Error("the feed is down");
  note("start");
  try {
    const key = `checkpoints/items/${assignments}/${task.name}`;
    if (existsSync("checkpoint")) await task.put(key, readFileSync("checkpoint", "utf8"));
    if (!task.signal.aborted) await once(task.signal, "abort");
    while (existsSync(`slow-${task.name}`)) await sleep(100);
  } finally {
    note("stop");
  }
}

const stopping = new AbortController();
process.once("SIGTERM", () => stopping.abort());
const { URING_ENDPOINTS, URING_TOKEN_FILE } = process.env;
await runWorker(
  {
    endpoints: [URING_ENDPOINTS],
    accessToken: URING_TOKEN_FILE && (() => readFileSync(URING_TOKEN_FILE, "utf8").trim()),
    signal: stopping.signal,
    assignments,
    count: 2,
    worker: "subject",
    ttl: Number(ttl),
    grace: Number(grace),
  },
  work,
);
