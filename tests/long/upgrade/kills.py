"""Kills workers that note in a file of events when their jobs begin and end."""

import random
import time
from itertools import cycle

from tests.long.upgrade.killed_worker import EVENTS


def kill_in_turn(site, workers, seconds):
    """Kill and restart the workers, preferably during a job.  Return the killed processes."""
    killed = set()
    end = time.monotonic() + seconds
    for worker in cycle(workers):
        time.sleep(random.uniform(0.5, 1))
        while time.monotonic() < end and not is_busy(site, worker):
            time.sleep(0.05)
        if time.monotonic() >= end:
            break
        killed.add(worker.pid)
        worker.kill()
        worker.start()
    return killed


def is_busy(site, worker):
    kinds = [each[0] for each in site.events(EVENTS, "began", "ended") if each[1] == worker.pid]
    return kinds.count("began") > kinds.count("ended")
