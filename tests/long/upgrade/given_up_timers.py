"""Workers with ``on_give_up`` and workers of an older release give up the runs of one set."""

from collections import defaultdict
from itertools import pairwise

from tests.long.runner import none_of
from tests.long.upgrade import giving_up_worker
from tests.long.upgrade.giving_up_worker import EVENTS, NEW, TIMERS
from tests.long.upgrade.keyed_timers import wait_for_none
from tests.long.upgrade.kills import kill_in_turn
from tests.long.upgrade.programs import CURRENT
from tests.support.programs import environment_for
from tests.support.waiting import wait_until
from uring.core.recipes.give_up_calls import calls_keys

RATE = 20
"""The timers that are due each second."""
LEADER_KILLS = 2
CALLS = calls_keys(TIMERS)


def start_worker(site, label, python):
    command = [python, "-P", giving_up_worker.__file__, site.directory, label]
    return site.start(label, command, env=environment_for(python))


def give_up_timers(site, older, seconds):
    workers = [start_worker(site, *each) for each in ((NEW, CURRENT), ("older", older)) * 2]
    wait_until(lambda: len(site.events(EVENTS, "ready")) == len(workers))
    timers = site.client.timers(TIMERS)
    delays = {f"once-{number}": 1 + number / RATE for number in range(RATE * seconds)}
    timers.set_many({name: {"after": delay} for name, delay in delays.items()})
    killed = set()
    for _ in range(LEADER_KILLS):
        killed |= kill_in_turn(site, workers, seconds / (LEADER_KILLS + 1))
        site.kill_leader()
    killed |= kill_in_turn(site, workers, seconds / (LEADER_KILLS + 1))

    def not_given_up():
        return delays.keys() - {each.name for each in timers.list() if each.failed}

    def left():
        keys = [each.key for each in site.client.keys(CALLS.prefix)]
        return [key for key in keys if not key.startswith(CALLS.worker)]

    yield none_of("timers that are lost or not given up", wait_for_none(not_given_up))
    yield none_of("keys of calls that are left", wait_for_none(left))
    yield "no worker has ended by itself", not any(each.has_exited for each in workers)
    given_up = {(each.name, each.error.split()[-1]) for each in timers.list() if each.failed}
    owed = {each for each in given_up if each[1].startswith(NEW)}
    called = {each[4:] for each in site.events(EVENTS, "called")}
    print(f"{len(given_up)} runs given up, {len(owed)} by new workers, {len(killed)} kills")
    yield "both releases give runs up", set() < owed < given_up
    yield none_of("missing calls", owed - called)
    yield none_of("calls for attempts that no new worker gave up", called - owed)
    attempts = defaultdict(list)
    for each in site.events(EVENTS, "began"):
        attempts[each[4]].append(each)
    repeated = [first for each in attempts.values() for first, _ in pairwise(each)]
    yield none_of("repetitions without a kill", [it for it in repeated if it[1] not in killed])
