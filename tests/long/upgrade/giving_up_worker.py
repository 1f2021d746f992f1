"""A worker for ``given_up_timers``.  It runs with the client of any release from 0.6.0 on.

    python giving_up_worker.py DIRECTORY LABEL

Every job fails.  Its error names the worker and the attempt, and so tells who gave the run up.
"""

import os
import random
import sys
import time
from pathlib import Path

from uring.client.sync import Client

TIMERS = "failing"
EVENTS = "events"
NEW = "new"
"""The label of the workers that have a callback."""


def main(directory, label):
    events = os.open(Path(directory, EVENTS), os.O_WRONLY | os.O_APPEND | os.O_CREAT)

    def log(event, *fields):
        line = (event, os.getpid(), time.time(), label, *fields, "\n")
        os.write(events, " ".join(map(str, line)).encode())

    def job(run):
        log("began", run.timer, run.token)
        time.sleep(random.uniform(0, 0.3))
        log("ended", run.timer)
        raise RuntimeError(f"{label}/{run.token}")

    def callback(run, error):
        time.sleep(random.uniform(0, 0.3))
        log("called", run.timer, error.split()[-1])

    log("ready")
    options = {"on_give_up": callback} if label == NEW else {}
    Client().timers(TIMERS, ttl=10).run(job, retries=0, max_attempts=100, **options)


if __name__ == "__main__":
    main(*sys.argv[1:])
