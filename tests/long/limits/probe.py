"""A client that writes, reads and lists one key all the time, and notes its longest wait."""

from __future__ import annotations

import multiprocessing
import time
from contextlib import contextmanager
from http.client import HTTPConnection

from tests.support.waiting import wait_until

PAUSE_SECONDS = 0.01
SECONDS_MAX = 3600
REQUESTS = (
    ("PUT", "/kv/probe", b"1"),
    ("GET", "/kv/probe", None),
    ("GET", "/kv?prefix=probe&limit=500", None),
)


def _probe(address, requests, clock, longest, failures, rounds):
    connection, end = HTTPConnection(address, timeout=60), time.monotonic() + SECONDS_MAX
    while time.monotonic() < end:
        for request in requests:
            began = clock()
            connection.request(*request)
            response = connection.getresponse()
            response.read()
            failures.value += response.status >= 300
            longest.value = max(longest.value, clock() - began)
        rounds.value += 1
        time.sleep(PAUSE_SECONDS)


@contextmanager
def probing(address, requests=REQUESTS, clock=time.monotonic):
    """Yield the longest wait in seconds, and the number of errors, as shared values.

    The client has a process of its own, so that the test's own work does not delay it.
    """
    longest = multiprocessing.Value("d", 0.0, lock=False)
    failures = multiprocessing.Value("i", 0, lock=False)
    rounds = multiprocessing.Value("i", 0, lock=False)
    arguments = (address, requests, clock, longest, failures, rounds)
    process = multiprocessing.Process(target=_probe, args=arguments, daemon=True)
    process.start()
    try:
        yield longest, failures
        time.sleep(0.5)  # the other nodes, and the disk, may still be at work
        # A request that is still waiting may have the longest delay of all.
        seen = rounds.value
        wait_until(lambda: rounds.value > seen or not process.is_alive(), "the probe's answer")
        failures.value += not process.is_alive()
    finally:
        process.kill()
        process.join()
