"""A client that writes, reads and lists one key all the time, and notes its longest wait."""

import ctypes
import multiprocessing
import time
from contextlib import contextmanager
from http.client import HTTPConnection
from pathlib import Path

from tests.support.waiting import wait_until

PAUSE_SECONDS = 0.01
SECONDS_MAX = 3600
REQUESTS = (
    ("PUT", "/kv/probe", b"1"),
    ("GET", "/kv/probe", None),
    ("GET", "/kv?prefix=probe&limit=500", None),
)


class Waits(ctypes.Structure):
    """The probe's results so far.  The times are in seconds."""

    _fields_ = (
        ("longest", ctypes.c_double),
        ("longest_elapsed", ctypes.c_double),  # by the wall clock, instead of the given one
        ("failures", ctypes.c_int),
        ("rounds", ctypes.c_int),
    )


def queued_seconds(pid):
    """Return how long a process's main thread has been ready to run, but had no CPU."""
    return int(Path(f"/proc/{pid}/schedstat").read_text().split()[1]) / 1e9


def unqueued_clock(pid):
    """Return the time on a clock that stops while the process's main thread waits for a CPU."""
    return time.monotonic() - queued_seconds(pid)


def _probe(address, requests, clock, waits):
    connection = HTTPConnection(address, timeout=60)
    end = time.monotonic() + SECONDS_MAX
    while time.monotonic() < end:
        for request in requests:
            began = clock()
            sent_at = time.monotonic()
            connection.request(*request)
            response = connection.getresponse()
            response.read()
            waits.failures += response.status >= 300
            waits.longest_elapsed = max(waits.longest_elapsed, time.monotonic() - sent_at)
            waits.longest = max(waits.longest, clock() - began)
        waits.rounds += 1
        time.sleep(PAUSE_SECONDS)


@contextmanager
def probing(address, clock, requests=REQUESTS):
    """Yield the :class:`Waits`, which are complete after the block.

    The client has a process of its own, so that the test's own work does not delay it.
    """
    waits = multiprocessing.RawValue(Waits)
    arguments = (address, requests, clock, waits)
    process = multiprocessing.Process(target=_probe, args=arguments, daemon=True)
    process.start()
    try:
        yield waits
        time.sleep(0.5)  # the other nodes, and the disk, may still be at work
        # A request that is still waiting may have the longest delay of all.
        seen = waits.rounds
        wait_until(lambda: waits.rounds > seen or not process.is_alive(), "the probe's answer")
        waits.failures += not process.is_alive()
    finally:
        process.kill()
        process.join()
