// Counts the seconds for which each partition has run, and continues where its last owner stopped.
//
//     URING_ENDPOINTS=127.0.0.1:8081,127.0.0.1:8082 node examples/javascript/count.js

import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { setDefaultCACertificates } from "node:tls";

import { runWorker } from "./worker.js";

async function count(task) {
  const key = `checkpoints/partitions/counters/${task.count}/${task.partition}`;
  let seconds = Number(await task.get(key));
  console.log(`partition ${task.partition} starts at ${seconds}, with the token ${task.token}`);
  while (task.isHeld) {
    await sleep(1000, null, { signal: task.signal }).then(
      () => seconds++,
      () => {},
    );
    if (seconds % 10 === 0 || !task.isHeld) await task.put(key, String(seconds));
  }
  console.log(`partition ${task.partition} stops at ${seconds}`);
}

const stopping = new AbortController();
for (const name of ["SIGINT", "SIGTERM"]) process.once(name, () => stopping.abort());

const { URING_ENDPOINTS = "http://127.0.0.1:8081", URING_TOKEN, URING_TOKEN_FILE, URING_CA } = process.env;
if (URING_CA) setDefaultCACertificates([readFileSync(URING_CA)]);
const readToken = () => readFileSync(URING_TOKEN_FILE, "utf8").trim();
await runWorker(
  {
    endpoints: URING_ENDPOINTS.split(",").map((each) => each.trim()),
    accessToken: URING_TOKEN_FILE ? readToken : URING_TOKEN,
    tls: Boolean(URING_CA),
    signal: stopping.signal,
    partitions: "counters",
    count: 4,
  },
  count,
);
