"""Short measurements of uring's asyncio workers and of requests, each with a new set of timers."""

import time
from collections.abc import Callable
from typing import Any
from uuid import uuid4

from bench.timers.queues import backlog, run_program
from bench.timers.stores import UringStore
from bench.timers.worker import CONCURRENCY
from bench.timers.workloads import RATE, Workers, run_timers, running
from bench.workloads import Figures, Settings
from tests.support.postgres import running_postgres

FEW_WORKERS = 4
MANY_WORKERS = 16
POLL_SECONDS = 0.1


def new_set() -> str:
    return uuid4().hex[:8]


def _requests(store: UringStore, action: str, *arguments: object) -> Any:
    environment = store.environment()
    return run_program(
        store.name, environment, "request_program", action, store.address, *arguments
    )


def _wait_for_starts(workers: Workers, count: int) -> list[float]:
    """Return the delays of the next ``count`` jobs."""
    delays: list[float] = []

    def have_started() -> bool:
        delays.extend(workers.usage().delays)
        return len(delays) >= count

    workers.wait_for("the jobs", have_started)
    return delays


def steady_cpu(store: UringStore, settings: Settings) -> Figures:
    """Measure the CPU time of the nodes and one worker for timers that are due one by one."""
    offsets = [number / RATE for number in range(max(1, round(RATE * settings.seconds)))]
    with running(store, new_set(), 1, "asyncio") as workers:
        figures = run_timers(workers, offsets, lead=1)
    return {name: figures[name] for name in ("timer_cpu_us", "worker_cpu_us", "delay_p99_ms")}


def _probe_p90_ms(store: UringStore, timers: str, seconds: float) -> float:
    """Start an idle worker, and measure the time from a set to the start of its job."""
    with running(store, timers, 1, "asyncio") as idle:
        count = _requests(store, "probe", timers, seconds)
        delays = sorted(_wait_for_starts(idle, count))
    return delays[len(delays) * 9 // 10] * 1000


def full_worker(store: UringStore, settings: Settings) -> Figures:
    """Compare an idle worker beside one whose slots are all blocked with an idle worker alone."""
    seconds = settings.seconds / 2
    alone = _probe_p90_ms(store, new_set(), seconds)
    timers = new_set()
    with running(store, timers, 1, "asyncio") as full:
        store.add_blocking(timers, CONCURRENCY)
        _wait_for_starts(full, CONCURRENCY)
        beside = _probe_p90_ms(store, timers, seconds)
    return {"idle_p90_ms": alone, "full_p90_ms": beside, "full_growth": beside / alone}


def _work_off(store: UringStore, count: int, settings: Settings) -> tuple[float, float]:
    """Return the jobs per second of ``count`` workers, and the percentage of failed writes.

    The jobs block until all workers have started.  A write has failed if it has no revision.
    """
    timers = new_set()
    jobs = backlog(settings.keys) + MANY_WORKERS * CONCURRENCY
    with running(store, timers, count, "asyncio") as workers:
        store.add_blocking(timers, jobs)
        left = jobs - len(_wait_for_starts(workers, count * CONCURRENCY))
        revision = store.revision()
        writes = store.writes()
        began = time.monotonic()
        started = len(workers.usage("wake").delays)
        while True:
            time.sleep(POLL_SECONDS)
            started += len(workers.usage().delays)
            seconds = time.monotonic() - began
            if started >= left or (started and seconds >= settings.seconds * 0.75):
                break
        changes = store.revision() - revision
        writes = store.writes() - writes
    return started / seconds, max(0, 100 * (1 - changes / writes))


def many_workers(store: UringStore, settings: Settings) -> Figures:
    """Compare many workers with few, on equal backlogs."""
    few_rate, few_failed = _work_off(store, FEW_WORKERS, settings)
    many_rate, many_failed = _work_off(store, MANY_WORKERS, settings)
    return {
        "few_rate": few_rate,
        "many_rate": many_rate,
        "many_growth": many_rate / few_rate,
        "few_failed": few_failed,
        "many_failed": many_failed,
    }


def outbox(store: UringStore, settings: Settings) -> Figures:
    """Compare the time that a set adds to a SQLAlchemy transaction with the client's set."""
    with running_postgres("fsync=on") as server:
        url = server.url.replace("postgresql:", "postgresql+psycopg:")
        plain, added = _requests(store, "outbox", new_set(), settings.seconds / 2, url)
    return {
        "plain_set_ms": plain * 1000,
        "outbox_set_ms": added * 1000,
        "outbox_growth": added / plain,
    }


SCENARIOS: dict[str, Callable[[UringStore, Settings], Figures]] = {
    "timers-cpu": steady_cpu,
    "timers-full": full_worker,
    "timers-workers": many_workers,
    "timers-outbox": outbox,
}
