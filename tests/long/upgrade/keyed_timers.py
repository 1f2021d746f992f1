"""A release that knows no concurrency keys sets, cancels and recovers timers that have one.

Each such timer has a key of its own, and a successor that needs the key's only slot.
"""

import subprocess
import time
from collections import Counter

from tests.long.runner import none_of
from tests.long.upgrade import keyed_program
from tests.long.upgrade.keyed_program import EVENTS, GO, TIMERS
from tests.long.upgrade.programs import CURRENT
from tests.support.programs import environment_for, paused, stop_all
from tests.support.waiting import wait_until
from uring.core.recipes.timers import TimerKeys

KEYS = TimerKeys(TIMERS)
WAITING = "earlier", "later", "cancelled"
RUNNING = "running-set", "running-cancelled", "running-crashed"
DRAIN_SECONDS = 60


def command(site, python, role):
    return [python, "-P", keyed_program.__file__, site.directory, role]


def start(site, python, role):
    return site.start(role, command(site, python, role), env=environment_for(python))


def runs(site, kind):
    """Count the events by timer and data."""
    return Counter(each[3:] for each in site.events(EVENTS, kind))


def wait_for_none(find):
    """Return what is still found when the time is up."""
    end = time.monotonic() + DRAIN_SECONDS
    while (found := find()) and time.monotonic() < end:
        time.sleep(0.2)
    return found


def change_keyed_timers(site, older):
    timers = site.client.timers(TIMERS)

    def set_keyed(name, **when):
        timers.set(name, data="first", concurrency_key=name, **when)

    def start_running(*names):
        for name in names:
            set_keyed(name, after=0)
        worker = start(site, CURRENT, "keyed_worker")
        wait_until(lambda: all(runs(site, "began")[name, "first"] for name in names))
        return worker

    # Only the older worker is left to recover this run.
    start_running("running-crashed").kill()
    older_worker = start(site, older, "older_worker")
    wait_until(lambda: runs(site, "began")["running-crashed", "first"] == 2)
    yield "the older release leaves the slot behind", bool(list(site.client.keys(KEYS.keyed.slot)))

    worker = start_running("running-set", "running-cancelled")
    with paused(worker.pid):  # or it could run these timers before they are changed
        for name in WAITING:
            set_keyed(name, after=2)
        set_keyed("recurring", every=2)
        subprocess.run(command(site, older, "change"), env=environment_for(older), check=True)
    for key in (*WAITING, *RUNNING):
        timers.set(f"after-{key}", after=2, data="first", concurrency_key=key)
    (site.directory / GO).touch()

    once = {(name, "first") for name in RUNNING}
    once |= {(name, "changed") for name in ("earlier", "later", "running-set")}
    once |= {(f"after-{key}", "first") for key in (*WAITING, *RUNNING)}
    expected = once | {("recurring", "changed")}
    yield none_of("lost runs", wait_for_none(lambda: expected - runs(site, "ended").keys()))
    timers.cancel("recurring")

    def left():
        keys = [each.key for each in site.client.keys(KEYS.prefix)]
        return [key for key in keys if not key.startswith(KEYS.worker)]

    yield none_of("timers, slots and index entries that are left", wait_for_none(left))
    yield "the workers stop after SIGTERM", not any(stop_all([worker, older_worker], 30))
    ended = runs(site, "ended")
    yield none_of("runs of replaced or cancelled timers", ended.keys() - expected)
    yield none_of("repeated runs", [each for each in once if ended[each] > 1])
