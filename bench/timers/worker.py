"""A program that runs timers with a job that only notes how late it is.

    python -m bench.timers.worker uring 127.0.0.1:8081,127.0.0.1:8082 SET

For each line of its input, it prints as JSON its CPU time, its peak memory, and the delays
since the previous line.  It imports only one library, because its memory is measured.

In the asyncio worker, the timers whose names begin with BLOCKING wait for the line "wake".
"""

import json
import sys
import time
from collections.abc import Callable
from typing import Any

from bench.clients.program import peak_megabytes

JOB = "__main__:note_delay"
"""The job, as APScheduler stores it."""
BLOCKING = "blocking/"
CONCURRENCY = 8
_delays: list[float] = []


def note_delay(due: float) -> None:
    _delays.append(time.time() - due)


def start_uring(address: str, name: str) -> Callable[[], None]:
    from uring.client.sync import Client

    Client(*address.split(",")).timers(name).start(lambda run: note_delay(run.due.timestamp()))
    return lambda: None


def start_asyncio(address: str, name: str) -> Callable[[], object]:
    """Return the call that releases the blocking jobs."""
    import asyncio
    import threading

    from uring.client.asyncio import Client

    loop = asyncio.new_event_loop()
    released = asyncio.Event()

    async def job(run: Any) -> None:
        note_delay(run.data or run.due.timestamp())
        if run.timer.startswith(BLOCKING):
            await released.wait()

    async def work() -> None:
        async with Client(*address.split(","), timeout=60) as client:
            timers = client.timers(name)
            threading.Thread(target=stop_after_main_thread, args=[timers]).start()
            await timers.run(job, concurrency=CONCURRENCY)

    def stop_after_main_thread(timers: Any) -> None:
        threading.main_thread().join()
        loop.call_soon_threadsafe(released.set)
        loop.call_soon_threadsafe(timers.stop)

    threading.Thread(target=loop.run_until_complete, args=[work()]).start()
    return lambda: loop.call_soon_threadsafe(released.set)


def start_apscheduler(address: str, name: str) -> Callable[[], None]:
    """Return the call without which it would not notice the jobs of another process."""
    from apscheduler.jobstores.sqlalchemy import SQLAlchemyJobStore
    from apscheduler.schedulers.background import BackgroundScheduler

    store = SQLAlchemyJobStore(address, tablename=name)
    scheduler = BackgroundScheduler(jobstores={"default": store}, timezone="UTC")
    scheduler.start()
    return scheduler.wakeup


def main(library: str, address: str, name: str) -> None:
    starts = {"uring": start_uring, "asyncio": start_asyncio, "apscheduler": start_apscheduler}
    wake = starts[library](address, name)
    for line in sys.stdin:
        if line.strip() == "wake":
            wake()
        delays = _delays[:]
        del _delays[: len(delays)]
        print(json.dumps([time.process_time(), peak_megabytes(), delays]), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
