"""Rate limits and snoozed jobs, while processes and the leader are killed."""

import math
import random
import time
from functools import partial

from tests.long.recipes import start_worker, wait_ready
from tests.support.nodes import leader_of
from tests.support.programs import killed
from tests.support.waiting import wait_until
from uring.core.rate_limits.queue import LATE_SECONDS
from uring.errors import UringError

PROCESSES, KILL_SECONDS, KILLS_PER_LEADER = 8, 3, 3
CLOCK_SECONDS = 0.001
"""The error of comparing the wall clock with the monotonic one."""


def largest_excess(grants, rate):
    """Return by how many calls the rate was exceeded in the worst interval.

    A grant is a pair of times.  It counts for an interval that contains both.
    """
    excess, by_end = 0, sorted(grants, key=lambda grant: grant[1])
    for start, _ in grants:
        ends = (end for began, end in by_end if began >= start)
        excess = max(excess, *(count - (end - start) * rate for count, end in enumerate(ends, 1)))
    return excess


def fail_over(site):
    """Kill the leader, restart it, and return the time for which the cluster had none."""
    node = leader_of(site.nodes)
    began = time.time()
    with killed(node):
        leader_of([each for each in site.nodes if each is not node])
        return time.time() - began


def share_limit(site, given, rate, burst, wait):
    """Eight processes want ten times the limit.  Each one that is killed is replaced."""
    role = "caller"
    start = partial(
        start_worker, site, role, str(rate), str(burst), str(wait), str(10 * rate / PROCESSES)
    )
    callers = [start() for _ in range(PROCESSES)]
    wait_ready(site, role, callers)
    began, kills, leaderless = time.time(), 0, 0
    while time.time() < began + given.seconds:
        time.sleep(random.uniform(0.5, 1.5) * KILL_SECONDS)
        callers.pop(random.randrange(PROCESSES)).kill()
        callers.append(start())
        kills += 1
        if kills % KILLS_PER_LEADER == 0:
            leaderless += fail_over(site)
    ended = time.time()
    for each in callers:
        each.kill()
    grants = [(float(it[3]), it[2]) for it in site.events(role, "granted")]
    share = sum(began <= end <= ended for _, end in grants) / rate / (ended - began - leaderless)
    reserved = largest_excess(grants, rate)
    returned = largest_excess([(end, end) for _, end in grants], rate)
    print(f"{rate} a second, burst={burst}, wait={wait}: {len(grants)} grants, {share:.1%}")
    print(f"  {kills} kills, {kills // KILLS_PER_LEADER} of the leader ({leaderless:.1f} s)")
    print(f"  largest burst: {reserved:.1f} reserved, {returned:.1f} returned")
    yield "the limit holds in every interval", reserved <= burst + rate * CLOCK_SECONDS
    yield "late callers add few calls to that", returned <= burst + math.ceil(rate * LATE_SECONDS)
    yield "the processes get 90 % of it", share >= 0.9
    yield "no call fails", not site.events(role, "failed")


def slow_waiting(site, given):
    return share_limit(site, given, rate=5, burst=1, wait=None)


def slow_refused(site, given):
    """Without a burst, the time until the next call is lost: a tenth, at this demand."""
    return share_limit(site, given, rate=5, burst=2, wait=0)


def fast_waiting(site, given):
    return share_limit(site, given, rate=100, burst=1, wait=None)


def fast_refused(site, given):
    return share_limit(site, given, rate=100, burst=10, wait=0)


def limited_timers(site, given):
    """5,000 timers are due together, and share a limit of 100 a second with ``wait=0``."""
    timers, count = site.client.timers("limited"), 5000
    timers.set_many({str(number): {"after": 0} for number in range(count)})
    for _ in range(2):
        start_worker(site, "limited")
    wait_until(lambda: not timers.list(limit=1), seconds=180, interval=0.5)
    attempts, ended = site.events("limited", "began"), site.events("limited", "granted")
    seconds = ended[-1][2] - attempts[0][2]
    print(f"{len(ended)} timers in {seconds:.1f} s, with {len(attempts) / count:.2f} attempts each")
    yield "each runs once", len(ended) == len({it[3] for it in ended}) == count
    yield "they finish within 60 s", seconds < 60
    yield "they need at most three attempts on average", len(attempts) <= 3 * count
    yield "they use up no retry", {it[3] for it in attempts} == {"1"}


def postponed(site, given):
    """Kill the worker of snoozed and retried runs.  That of ``--beside`` continues them."""
    timers, kept = site.client.timers("postponed"), set()
    for way in ("snoozed", "retried"):
        once, recurring = {"after": 0}, {"every": 2}
        timers.set_many({f"{way}/once": once, f"{way}/every": recurring, f"{way}/cancelled": once})
        kept |= {f"{way}/once", f"{way}/every", f"{way}/schedule"}

    def first_runs(event):
        return {it[3]: (it[4], it[2]) for it in reversed(site.events("postponing", event))}

    def is_running():
        return any(it["running"] for it in site.client.all_timers() + site.client.all_schedules())

    worker = start_worker(site, "postponing", "first")
    wait_until(lambda: len(first_runs("postponed")) == 8 and not is_running(), ignoring=UringError)
    worker.kill()
    cancelled = [timers.cancel(f"{way}/cancelled") for way in ("snoozed", "retried")]
    start_worker(site, "postponing", "successor", python=given.beside)
    wait_until(lambda: kept <= first_runs("finished").keys())
    time.sleep(3)
    before, after = first_runs("postponed"), first_runs("finished")
    runs = [it[3:] for it in site.events("postponing", "finished")]
    print("resumed after", {name: round(after[name][1] - before[name][1], 1) for name in after})
    yield "the runs survive, with their IDs", all(before[it][0] == after[it][0] for it in kept)
    yield "each finishes once", len(runs) == len(set(runs))
    yield "cancelled ones do not run", all(cancelled) and after.keys() == kept


SCENARIOS = slow_waiting, slow_refused, fast_waiting, fast_refused, limited_timers, postponed
