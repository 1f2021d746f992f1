"""A worker for ``mixed_workers``.  It runs with the client of either release.

    python killed_worker.py DIRECTORY LABEL

A job holds a file lock of its timer.  The kernel releases that when the process is killed, so a job
that finds it taken overlaps with another attempt.
"""

import fcntl
import os
import random
import sys
import time
from pathlib import Path

import uring
from uring.client.sync import Client

TIMERS = "mixed"
EVENTS = "events"


def main(directory, label):
    events = os.open(Path(directory, EVENTS), os.O_WRONLY | os.O_APPEND | os.O_CREAT)

    def log(event, *fields):
        line = (event, os.getpid(), time.time(), label, *fields, "\n")
        os.write(events, " ".join(map(str, line)).encode())

    def job(run):
        fields = (run.timer, run.due.timestamp())
        with Path(directory, f"{run.timer}.lock").open("w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                log("overlapped", *fields)
            log("began", *fields)
            time.sleep(random.uniform(0, 0.3))
            log("ended", *fields)

    log("ready", uring.__file__)
    # The lease is long enough that only a kill ends it, even on a busy machine.
    Client().timers(TIMERS, ttl=10).run(job, retries=100)


if __name__ == "__main__":
    main(*sys.argv[1:])
