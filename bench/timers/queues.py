"""Timers that are due immediately, beside the job queues pgqueuer and procrastinate."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable
from typing import NamedTuple

from bench.cluster import ClusterFailed
from bench.workloads import Figures
from contrib import ROOT

QUEUE_WORKLOAD = "timers-queue"
QUEUE_PEERS = ("pgqueuer", "procrastinate")
JOBS_MAX = 5000
WAIT_SECONDS = 600


class Queue(NamedTuple):
    name: str
    library: str
    """The first argument of :mod:`bench.timers.queue_program`; ``address`` is the second one."""
    address: str
    cpu_seconds: Callable[[], float]
    """Returns the CPU time that the servers have used."""


def _run_program(queue: Queue, action: str, jobs: int) -> tuple[float, float, float]:
    """Return the jobs per second, and the CPU time of the client and the servers for each."""
    command = [sys.executable, "-m", "bench.timers.queue_program", queue.library, queue.address]
    before = queue.cpu_seconds()
    done = subprocess.run(
        [*command, action, str(jobs)],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=WAIT_SECONDS,
    )
    if done.returncode:
        raise ClusterFailed(f"{queue.name}: {done.stderr.strip()[-500:]}")
    seconds, client = json.loads(done.stdout)
    return jobs / seconds, client / jobs * 1e6, (queue.cpu_seconds() - before) / jobs * 1e6


def store_and_run(queue: Queue, keys: int) -> Figures:
    """Store jobs with one call, and then run them in one worker."""
    jobs = min(max(keys // 20, 2), JOBS_MAX)
    store_rate, producer, storing = _run_program(queue, "store", jobs)
    job_rate, worker, running = _run_program(queue, "run", jobs)
    return {
        "store_rate": store_rate,
        "store_cpu_us": producer + storing,
        "job_rate": job_rate,
        "timer_cpu_us": worker + running,
        "worker_cpu_us": worker,
    }
