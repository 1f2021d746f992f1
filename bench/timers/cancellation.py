"""Measurements of ``cancel_many``: beside a worker, and by key among many waiting timers."""

import json
import statistics
import time
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.cluster import ClusterFailed
from bench.etcd import program
from bench.timers.scenarios import new_set
from bench.timers.stores import UringStore
from bench.timers.tenant_worker import Options
from bench.timers.workloads import DAY_SECONDS, spawned
from bench.workloads import Figures, Settings
from tests.support.etcd import running_etcd
from uring.client.sync import Client, Timers

TIMERS_MAX = 40_000
TENANTS = 100
FEW_TIMERS = 5
REPEATS = 15


def _add(timers: Timers[None], first: int, end: int, after: float, keys: int) -> None:
    """Names ascend with the due times, so that a worker and the cancellation meet."""
    timers.set_many(
        {
            f"mail/{number:06}": {"after": after, "concurrency_key": f"tenant/{number % keys}"}
            for number in range(first, end)
        }
    )


def _beside_worker(store: UringStore, address: str, count: int) -> Figures:
    name = new_set()
    options = json.dumps(Options(job_seconds=0)._asdict())
    worker = ("bench.timers.tenant_worker", address, name, options)
    with Client(address, timeout=60) as client, spawned(store, name, 1, *worker) as workers:
        timers = client.timers(name)
        _add(timers, 0, count, after=0, keys=1)
        workers.usage("start")
        workers.wait_for("the first job", lambda: workers.usage().delays)
        workers.usage()  # forgets the jobs that have run so far
        began = time.monotonic()
        cancelled = timers.cancel_many(concurrency_key="tenant/0", state="due")
        seconds = time.monotonic() - began
        ran = len(workers.usage().delays)
        if timers.list(limit=1):
            raise ClusterFailed(f"{store.name}: cancel_many has left timers")
    return {"cancelled_per_run": cancelled / max(1, ran), "cancel_rate": cancelled / seconds}


def on_nodes(store: UringStore, settings: Settings) -> Figures:
    """Cancel a backlog that a worker with empty jobs is running."""
    return _beside_worker(store, store.address, min(settings.keys, TIMERS_MAX))


def on_etcd(store: UringStore, settings: Settings) -> Figures:
    """Like :func:`on_nodes`, but on one member of etcd, if that is installed."""
    if program() is None:
        return {}
    with TemporaryDirectory() as directory, running_etcd(Path(directory), 1) as (member,):
        address = f"etcd://{member.endpoint}"
        return _beside_worker(store, address, min(settings.keys, TIMERS_MAX))


def _seconds_for_few(timers: Timers[None]) -> float:
    few = {f"few/{n}": {"after": DAY_SECONDS, "concurrency_key": "few"} for n in range(FEW_TIMERS)}
    seconds = []
    for _ in range(REPEATS):
        timers.set_many(few)
        began = time.monotonic()
        cancelled = timers.cancel_many(concurrency_key="few")
        seconds.append(time.monotonic() - began)
        if cancelled != FEW_TIMERS:
            raise ClusterFailed(f"cancel_many has cancelled {cancelled} of {FEW_TIMERS} timers")
    return statistics.median(seconds)


def by_key(store: UringStore, settings: Settings) -> Figures:
    """Compare the time to cancel a few timers by key among many others, and among a tenth."""
    count = min(settings.keys, TIMERS_MAX)
    with Client(store.address, timeout=60) as client:
        timers = client.timers(new_set())
        _add(timers, 0, count // 10, DAY_SECONDS, TENANTS)
        among_few = _seconds_for_few(timers)
        _add(timers, count // 10, count, DAY_SECONDS, TENANTS)
        among_many = _seconds_for_few(timers)
    return {"cancel_key_ms": among_many * 1000, "cancel_key_growth": among_many / among_few}


CANCELLATION_WORKLOADS: dict[str, Callable[[UringStore, Settings], Figures]] = {
    "timers-cancel": on_nodes,
    "timers-cancel-etcd": on_etcd,
    "timers-cancel-key": by_key,
}
