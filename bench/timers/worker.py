"""A program that runs timers with a job that only notes how late it is.

    python -m bench.timers.worker uring 127.0.0.1:8081,127.0.0.1:8082 SET

For each line of its input, it prints as JSON its processor time, its peak memory, and the delays
since the previous line.  It imports only one library, because its memory is measured.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable

from bench.clients.program import peak_megabytes

JOB = "__main__:note_delay"
"""The job, as APScheduler stores it."""
_delays: list[float] = []


def note_delay(due: float) -> None:
    _delays.append(time.time() - due)


def start_uring(address: str, name: str) -> Callable[[], None]:
    from uring.client.sync import Client

    Client(*address.split(",")).timers(name).start(lambda run: note_delay(run.due.timestamp()))
    return lambda: None


def start_apscheduler(address: str, name: str) -> Callable[[], None]:
    """Return the call without which it would not notice the jobs of another process."""
    from apscheduler.jobstores.sqlalchemy import SQLAlchemyJobStore
    from apscheduler.schedulers.background import BackgroundScheduler

    store = SQLAlchemyJobStore(address, tablename=name)
    scheduler = BackgroundScheduler(jobstores={"default": store}, timezone="UTC")
    scheduler.start()
    return scheduler.wakeup


def main(library: str, address: str, name: str) -> None:
    wake = {"uring": start_uring, "apscheduler": start_apscheduler}[library](address, name)
    for line in sys.stdin:
        if line.strip() == "wake":
            wake()
        delays = _delays[:]
        del _delays[: len(delays)]
        print(json.dumps([time.process_time(), peak_megabytes(), delays]), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
