"""Timers that are due immediately, beside the job queues pgqueuer and procrastinate."""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple

from bench.cluster import ClusterFailed
from bench.timers.stores import postgres_cpu_seconds
from bench.workloads import Figures
from contrib import ROOT
from tests.support.postgres import Postgres, running_postgres, running_standby
from tests.support.waiting import wait_until

QUEUE_WORKLOADS = {"timers-queue": 8, "timers-queue-50": 50}
"""The concurrency of each workload."""
QUEUE_PEERS = ("pgqueuer", "procrastinate")
REPLICATED = "replicated "
"""Precedes the name of a peer whose server has standbys."""
JOBS_MAX = 5000
WAIT_SECONDS = 600


class Queue(NamedTuple):
    name: str
    library: str
    """The first argument of :mod:`bench.timers.queue_program`; ``address`` is the second one."""
    address: str
    cpu_seconds: Callable[[], float]
    """Returns the CPU time that the servers have used."""
    environment: Mapping[str, str]


@contextmanager
def replicated_postgres() -> Iterator[list[Postgres]]:
    """Run a primary and two standbys.  A commit is on two of three disks, as with three nodes."""
    with (
        running_postgres("fsync=on") as primary,
        running_standby(primary) as first,
        running_standby(primary) as second,
    ):
        primary.rows("ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'")
        primary.rows("SELECT pg_reload_conf()")
        synchronous = "pg_stat_replication WHERE sync_state = 'quorum'"
        wait_until(lambda: primary.count(synchronous) == 2)
        yield [primary, first, second]


def on_postgres(name: str, library: str, servers: Sequence[Postgres]) -> Queue:
    """Return a queue on the first server.  Its CPU time includes that of the standbys."""

    def cpu_seconds() -> float:
        return sum(map(postgres_cpu_seconds, servers))

    return Queue(name, library, servers[0].url, cpu_seconds, os.environ)


def run_program(name: str, environment: Mapping[str, str], module: str, *arguments: object) -> Any:
    """Return the JSON that a program of this package prints for the system ``name``."""
    done = subprocess.run(
        [sys.executable, "-m", f"bench.timers.{module}", *map(str, arguments)],
        cwd=ROOT,
        env=environment,
        capture_output=True,
        text=True,
        timeout=WAIT_SECONDS,
    )
    if done.returncode:
        raise ClusterFailed(f"{name}: {done.stderr.strip()[-500:]}")
    return json.loads(done.stdout)


def backlog(keys: int) -> int:
    """Return the number of jobs that are due together."""
    return min(max(keys // 20, 2), JOBS_MAX)


def _measure(queue: Queue, action: str, jobs: int, concurrency: int) -> tuple[float, float, float]:
    """Return the jobs per second, and the CPU time of the client and the servers for each."""
    arguments = (queue.library, queue.address, action, jobs, concurrency)
    before = queue.cpu_seconds()
    seconds, client = run_program(queue.name, queue.environment, "queue_program", *arguments)
    return jobs / seconds, client / jobs * 1e6, (queue.cpu_seconds() - before) / jobs * 1e6


def store_and_run(queue: Queue, keys: int, concurrency: int) -> Figures:
    """Store jobs with one call, and then run them in one worker."""
    jobs = backlog(keys)
    store_rate, producer, storing = _measure(queue, "store", jobs, concurrency)
    job_rate, worker, running = _measure(queue, "run", jobs, concurrency)
    return {
        "store_rate": store_rate,
        "store_cpu_us": producer + storing,
        "job_rate": job_rate,
        "timer_cpu_us": worker + running,
        "worker_cpu_us": worker,
    }
