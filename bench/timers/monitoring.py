"""Measures how much the metrics, the dashboard and the doctor disturb a cluster with many sets."""

import json
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from bench.cluster import ClusterFailed, fetch
from bench.timers.stores import UringStore
from bench.timers.workloads import DAY_SECONDS
from bench.workloads import Figures, Settings

TIMERS_PER_SET = 40
KEYS_PER_SET = 20
"""--keys divided by this is the number of sets: by default 5,000, with 200,000 timers."""
SETTERS = 8
POLL_SECONDS = 5.0
WRITE_PAUSE_SECONDS = 0.01
LOADS = 4
"""Writes are measured for at least so many times as long as a load of the other workloads."""
WAIT_SECONDS = 120
DASHBOARD = (
    "/status",
    "/cluster",
    "/cluster/findings",
    "/schedules?consistency=stale",
    "/jobs?kind=timers&consistency=stale",
    "/jobs?kind=assignments&consistency=stale",
)


def _fill(store: UringStore, names: list[str]) -> None:
    tomorrow = time.time() + DAY_SECONDS
    dues = [(f"tenant/{n}" if n % 2 else None, tomorrow + n) for n in range(TIMERS_PER_SET)]
    with ThreadPoolExecutor(SETTERS) as pool:
        list(pool.map(lambda name: store.add_keyed(name, dues), names))


def _write_until(port: int, is_done: Callable[[], bool]) -> list[float]:
    """Return the sorted response times of writes, in milliseconds."""
    times = []
    while not times or not is_done():
        began = time.monotonic()
        fetch(port, "POST", "/kv/probe", {"value": "x"}, WAIT_SECONDS)
        times.append((time.monotonic() - began) * 1000)
        time.sleep(WRITE_PAUSE_SECONDS)
    return sorted(times)


def _poll(action: Callable[[], object], stop: threading.Event) -> float:
    """Call ``action`` every POLL_SECONDS until ``stop`` is set, and return its longest duration."""
    longest = 0.0
    while True:
        began = time.monotonic()
        action()
        duration = time.monotonic() - began
        longest = max(longest, duration)
        if stop.wait(max(0.0, POLL_SECONDS - duration)):
            return longest


def _doctor(store: UringStore, name: str) -> None:
    command = [sys.executable, "-m", "uring", "-e", store.address, "--json", "doctor"]
    report = subprocess.run(
        command, env=store.environment(), capture_output=True, timeout=WAIT_SECONDS, check=False
    )
    # No set has a worker, so the doctor must report each one.
    if json.dumps(f"timers {name!r}").encode() not in report.stdout:
        raise ClusterFailed(f"the doctor has missed the last set: {report.stderr[-300:]!r}")


def monitoring(store: UringStore, settings: Settings) -> Figures:
    """Compare writes to the leader with and without observers, until a late timer is exported."""
    names = [f"set-{number:06}" for number in range(max(1, settings.keys // KEYS_PER_SET))]
    _fill(store, names)
    store.cluster.settle()
    port = store.cluster.ports[store.cluster.leader()]
    seconds = LOADS * settings.seconds
    end = time.monotonic() + seconds
    quiet = _write_until(port, lambda: time.monotonic() > end)

    series = f'uring_timers_late{{name="{names[-1]}"}}'.encode()
    due: list[float] = []
    seen: list[float] = []

    def scrape() -> None:
        text = fetch(port, "GET", "/metrics", timeout=WAIT_SECONDS)
        if series + b" 1" in text:
            seen.append(time.time())
        elif series in text and not due:
            due.append(time.time())
            store.add(names[-1], due)

    def dashboard() -> None:
        for path in DASHBOARD:
            fetch(port, "GET", path, timeout=WAIT_SECONDS)

    def is_done() -> bool:
        return time.monotonic() > end + (0 if seen else WAIT_SECONDS)

    stop = threading.Event()
    end = time.monotonic() + seconds
    with ThreadPoolExecutor() as pool:
        actions = scrape, dashboard, partial(_doctor, store, names[-1])
        observers = [pool.submit(_poll, action, stop) for action in actions]
        try:
            watched = _write_until(port, is_done)
        finally:
            stop.set()
    scrape_seconds, _, doctor_seconds = (each.result() for each in observers)
    if not seen:
        raise ClusterFailed(f"the metrics have not shown the late timer in {WAIT_SECONDS} s")
    return {
        "quiet_p99_ms": quiet[len(quiet) * 99 // 100],
        "watched_p99_ms": watched[len(watched) * 99 // 100],
        "watched_max_ms": watched[-1],
        "scrape_max_seconds": scrape_seconds,
        "doctor_seconds": doctor_seconds,
        "late_seen_seconds": seen[0] - due[0],
    }


MONITORING_WORKLOADS: dict[str, Callable[[UringStore, Settings], Figures]] = {
    "monitoring": monitoring,
}
