"""The programs of ``keyed_timers``.  All but the keyed worker also run with release 0.5.1.

python keyed_program.py DIRECTORY change|older_worker|keyed_worker
"""

import os
import sys
import time
from pathlib import Path

from uring.client.sync import Client

TIMERS = "keyed"
EVENTS = "events"
GO = "go"
"""The jobs of the timers whose names start with "running" wait for this file."""


def change(timers):
    timers.set("earlier", after=0, data="changed")
    timers.set("later", after=6, data="changed")
    timers.set("recurring", every=2, data="changed")
    timers.set("running-set", after=0, data="changed")
    timers.cancel("cancelled")
    timers.cancel("running-cancelled")


def main(directory, role):
    events = os.open(Path(directory, EVENTS), os.O_WRONLY | os.O_APPEND | os.O_CREAT)

    def log(event, run):
        line = (event, os.getpid(), time.time(), run.timer, run.data, "\n")
        os.write(events, " ".join(map(str, line)).encode())

    def job(run):
        log("began", run)
        while run.timer.startswith("running") and not Path(directory, GO).exists():
            time.sleep(0.05)
        log("ended", run)

    timers = Client().timers(TIMERS, ttl=10)
    if role == "change":
        change(timers)
    elif role == "older_worker":
        timers.run(job)
    else:
        timers.run(job, per_key=1)


if __name__ == "__main__":
    main(*sys.argv[1:])
