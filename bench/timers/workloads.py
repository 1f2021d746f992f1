"""The measurements of timers, by name."""

import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any, NamedTuple

from attrs import frozen

from bench.cluster import ClusterFailed
from bench.timers.stores import Store, UringStore
from bench.workloads import Figures, Settings
from contrib import ROOT

MANY, FEW, BURST = "many", "few", "burst"
"""The sets of timers.  The first two have timers for the next day."""
FEW_TIMERS = 1000
COUNTS = 100
RATE = 200
"""The timers that are due each second in timers-steady."""
LOADS = 4
"""timers-steady and timers-idle last so many times as long as a load of the other workloads."""
DAY_SECONDS = 86_400
WAIT_SECONDS = 600


class Usage(NamedTuple):
    cpu_seconds: float
    megabytes: float
    delays: list[Any]
    """In seconds.  :mod:`bench.timers.tenant_worker` reports whole attempts instead."""


@frozen
class Workers:
    store: Store
    timers: str
    processes: list[subprocess.Popen[str]]

    def usage(self, request: str = "") -> Usage:
        """Return the CPU time of all, the memory of the largest, and the new delays."""
        answers = []
        for process in self.processes:
            print(request, file=process.stdin, flush=True)
        for process in self.processes:
            if not (line := process.stdout.readline()):
                raise ClusterFailed(f"{self.store.name}: a worker has ended")
            answers.append(json.loads(line))
        seconds, megabytes, delays = zip(*answers, strict=True)
        return Usage(sum(seconds), max(megabytes), [it for each in delays for it in each])

    def wait_for(self, what: str, holds: Callable[[], object]) -> None:
        end = time.monotonic() + WAIT_SECONDS
        while not holds():
            if any(each.poll() is not None for each in self.processes):
                raise ClusterFailed(f"{self.store.name}: a worker has ended")
            if time.monotonic() > end:
                raise ClusterFailed(f"{self.store.name}: {what} took more than {WAIT_SECONDS} s")
            time.sleep(0.05)

    def wait_until_joined(self) -> None:
        has_joined = partial(self.store.has_joined, self.timers)
        self.wait_for("joining", lambda: all(has_joined(it.pid) for it in self.processes))


@contextmanager
def spawned(store: Store, timers: str, count: int, *program: str) -> Iterator[Workers]:
    """Run ``count`` processes of a module with its arguments."""
    command = [sys.executable, "-m", *program]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    workers = Workers(store, timers, [])
    with ExitStack() as stack:
        for _ in range(count):
            process = subprocess.Popen(command, cwd=ROOT, env=store.environment(), **pipes)
            workers.processes.append(stack.enter_context(process))
            stack.callback(process.kill)
        workers.usage()
        yield workers
        for process in workers.processes:
            process.stdin.close()  # it leaves, so that the next workers have all shares
        for process in workers.processes:
            process.wait(WAIT_SECONDS)


@contextmanager
def running(store: Store, timers: str, count: int = 0, library: str = "") -> Iterator[Workers]:
    """Run workers, by default as many and of the kind that is usual for the store."""
    program = ("bench.timers.worker", library or store.library, store.address, timers)
    with spawned(store, timers, count or store.workers, *program) as workers:
        workers.wait_until_joined()
        yield workers


def prepare(store: Store, keys: int) -> None:
    """Create the sets of timers."""
    tomorrow = time.time() + DAY_SECONDS
    for timers, count in {MANY: keys, FEW: FEW_TIMERS, BURST: 0}.items():
        store.add(timers, [tomorrow + number for number in range(count)])


def run_timers(workers: Workers, offsets: Sequence[float], lead: float) -> Figures:
    """Measure timers that are due ``offsets`` after an instant, which is in ``lead`` seconds."""
    store, first = workers.store, round(time.time() + lead, 3)
    times = [round(first + each, 3) for each in offsets]
    store.add(workers.timers, times)
    early = workers.usage("wake")  # if storing was slow, some jobs have already run
    spare = first - 0.2 - time.time()
    time.sleep(max(0, spare))
    before, servers_before = workers.usage(), store.cpu_seconds()
    time.sleep(max(0, times[-1] - time.time()))
    workers.wait_for("the timers", lambda: store.is_done(workers.timers, times[-1]))
    delays, after = early.delays + before.delays, before

    def have_begun() -> bool:  # APScheduler deletes a job before it runs
        nonlocal after
        after = workers.usage()
        delays.extend(after.delays)
        return len(delays) >= len(times)

    workers.wait_for("the jobs", have_begun)
    seconds, servers = time.time() - first, store.cpu_seconds() - servers_before
    if spare < 0:  # storing has delayed the runs
        return run_timers(workers, offsets, 2 * (lead - spare))
    delays.sort()
    if len(delays) > len(times) or delays[0] < 0:
        raise ClusterFailed(f"{store.name}: a timer has run twice, or early")
    return {
        "seconds": seconds,
        "delay_p50_ms": delays[len(delays) // 2] * 1000,
        "delay_p99_ms": delays[len(delays) * 99 // 100] * 1000,
        "timer_cpu_us": (after.cpu_seconds - before.cpu_seconds + servers) / len(times) * 1e6,
        "worker_cpu_us": (after.cpu_seconds - before.cpu_seconds) / len(times) * 1e6,
        "client_mb": after.megabytes,
    }


def _measure(store: Store, timers: str, offsets: Sequence[float]) -> Figures:
    with running(store, timers) as workers:
        return run_timers(workers, offsets, lead=1 + len(offsets) / 2000)


def steady(store: Store, settings: Settings) -> Figures:
    """Measure the delays of timers that are due one after the other, before many later ones."""
    count = max(1, round(RATE * LOADS * settings.seconds))
    offsets = [number / RATE for number in range(count)]
    many, few = _measure(store, MANY, offsets), _measure(store, FEW, offsets)
    del many["seconds"]
    return many | {"memory_growth": many["client_mb"] / few["client_mb"]}


def burst(store: Store, settings: Settings) -> Figures:
    """Measure the time until timers that are due at one instant have run, and are deleted."""
    return _measure(store, BURST, [0] * max(1, settings.keys // 10))


def idle(store: Store, settings: Settings) -> Figures:
    """Compare the workers of many timers with those of few, at the same time."""
    seconds = LOADS * settings.seconds
    with running(store, MANY) as of_many, running(store, FEW) as of_few:
        time.sleep(settings.seconds)  # they read their first timers
        before = of_many.usage(), of_few.usage()
        time.sleep(seconds)
        many, few = of_many.usage(), of_few.usage()
    used = many.cpu_seconds - before[0].cpu_seconds
    return {
        "client_mb": many.megabytes,
        "idle_cpu_us": used / seconds / store.workers * 1e6,
        "memory_growth": many.megabytes / few.megabytes,
        "idle_cpu_growth": used / (few.cpu_seconds - before[1].cpu_seconds),
    }


def counting(store: Store, settings: Settings) -> Figures:
    """Compare the cost of the dashboard and the metrics for many timers with that for few."""
    if not isinstance(store, UringStore):
        return {}
    used = {}
    for timers in MANY, FEW:
        store.count(timers)  # a node visits all timers for its first count
        before = store.cpu_seconds()
        for _ in range(COUNTS):
            store.count(timers)
        used[timers] = (store.cpu_seconds() - before) / COUNTS * 1e6
    return {"count_cpu_us": used[MANY], "count_cpu_growth": used[MANY] / used[FEW]}


TIMER_WORKLOADS: dict[str, Callable[[Store, Settings], Figures]] = {
    "timers-steady": steady,
    "timers-burst": burst,
    "timers-idle": idle,
    "timers-count": counting,
}
