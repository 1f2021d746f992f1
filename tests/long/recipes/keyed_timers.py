"""Timers with concurrency keys, while workers of all clients and the leader fail.

The limit is checked twice, without looking at the slots that enforce it: in the cluster's history
of claims, and in the periods for which jobs saw ``run.is_held``.  A paused worker's job may still
be executing after it has lost its run, which neither check counts.
"""

import json
import random
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from threading import Event

from tests.long.recipes import keyed_worker
from tests.long.recipes.keyed_worker import EVENTS, PER_KEY
from tests.long.recipes.timers import KEYS, Faults
from tests.long.runner import none_of
from tests.support.programs import python, stop_all

CLIENTS = "blocking", "asyncio", "twisted"
TENANTS = "tenant", "tenant/1", "tenant%2F1", "tenant/2", "limited/1", "limited/2"
BACKLOG = 30
"""The timers that each tenant has at any time, so that all of them compete for their slots."""
DRAIN_SECONDS = 120


class Application:
    """Keeps the tenants busy, and changes timers during their runs."""

    def __init__(self, client):
        self.client = client
        self.timers = client.timers("reminders")
        self.key_of = {}
        """The last key of each timer that has not been cancelled."""
        self.changes = Counter()
        self._numbers = count()

    def set(self, keys):
        """Set timers, given their keys by name."""
        timers = {
            name: {"after": random.uniform(0, 1), "data": key, "concurrency_key": key}
            for name, key in keys.items()
        }
        self.timers.set_many(timers)
        self.key_of |= keys

    def keep_busy(self, is_over):
        while not is_over.wait(0.3):
            backlogs = Counter(each.concurrency_key for each in self.timers.list())
            keys = [key for key in TENANTS for _ in range(BACKLOG - backlogs[key])]
            keys.append(f"rare/{random.randrange(1000)}")
            self.set({f"once-{next(self._numbers)}": key for key in keys})
            self.change_running_timer()

    def change_running_timer(self):
        running = [each.key.removeprefix(KEYS.run) for each in self.client.keys(KEYS.run)]
        if not running:
            return
        name = random.choice(running)
        if random.random() < 0.5:
            self.set({name: random.choice(TENANTS)})
            self.changes["set again"] += 1
        elif self.timers.cancel(name):
            del self.key_of[name]
            self.changes["cancelled"] += 1


def follow_claims(watch, is_over):
    """Return the number of claims, and the most that each key had after any revision."""
    claims = {}
    most = Counter()
    total = 0
    revision = None
    while (change := watch.read(1)) or not is_over.is_set():
        if change is None:
            continue
        if change.revision != revision:  # one transaction can release one run and claim the next
            most |= Counter(claims.values())
            revision = change.revision
        ((kind, event),) = change.event.items()
        key = event["key"]
        if kind == "Delete":
            del claims[key]
        else:
            total += key not in claims
            claims[key] = json.loads(event["new"])["concurrency_key"]
    return total, most


def most_held(site):
    """Return the most runs of each key whose jobs saw ``is_held`` at the same time."""
    held_until = {(name, token): at for _, _, at, name, token in site.events(EVENTS, "held")}
    steps = []
    for _, _, began, name, token, key, _ in site.events(EVENTS, "began"):
        if (name, token) in held_until:
            steps += [(began, 1, key), (held_until[name, token], -1, key)]
    held = Counter()
    most = Counter()
    for _, step, key in sorted(steps):
        held[key] += step
        most[key] = max(most[key], held[key])
    return most


def keyed_timers(site, given):
    """Run the timers of busy tenants while workers and the leader are killed and paused."""
    app = Application(site.client)
    command = python("-m", keyed_worker.__name__, site.directory)
    workers = [site.start(kind, [*command, kind]) for kind in CLIENTS]
    faults = Faults(site, workers)
    end = time.time() + 60 * given.minutes
    has_struck = Event()
    has_drained = Event()
    with site.client.watch(prefix=KEYS.run) as watch, ThreadPoolExecutor() as threads:
        following = threads.submit(follow_claims, watch, has_drained)
        setting = threads.submit(app.keep_busy, has_struck)
        try:
            time.sleep(3)
            while time.time() < end:
                faults.strike()
            has_struck.set()
            setting.result()
            left = drain(site)
        finally:
            has_struck.set()
            has_drained.set()
    claims, most_claimed = following.result()
    yield "no worker has ended by itself", not any(each.has_exited for each in workers)
    yield "they stop after SIGTERM", not any(stop_all(workers, 90))
    yield none_of("timers, slots and index entries that are left", left)

    began = site.events(EVENTS, "began")
    succeeded = {(name, key) for _, _, _, name, _, key in site.events(EVENTS, "succeeded")}
    print(f"{len(app.key_of)} timers, {claims} claims, {len(began)} attempts")
    print(f"changed during a run: {dict(app.changes)}")
    yield none_of("lost timers", sorted(app.key_of.items() - succeeded))
    yield "the history has a claim for each attempt", claims >= len(began)
    yield from check_limit("claims", most_claimed)
    yield from check_limit("held runs", most_held(site))
    yield from check_faults(site, faults, began)


def drain(site):
    """Wait until only the workers' own keys are left, and return any others."""
    end = time.time() + DRAIN_SECONDS
    while True:
        keys = [each.key for each in site.client.keys(KEYS.prefix)]
        left = [key for key in keys if not key.startswith(KEYS.worker)]
        if not left or time.time() > end:
            return left
        time.sleep(0.5)


def check_limit(what, most):
    excess = [(key, number) for key, number in most.items() if number > PER_KEY]
    yield none_of(f"keys with more than {PER_KEY} {what} at a time", excess)
    yield f"each tenant has reached {PER_KEY} {what}", all(most[key] >= PER_KEY for key in TENANTS)


def check_faults(site, faults, began):
    ended = {each[3:] for each in site.events(EVENTS, "left", "lost")}
    cut_short = [each[1] for each in began if each[3:5] not in ended]
    lost = [each[1] for each in site.events(EVENTS, "lost")]
    of_leader = {fault: len(times) for fault, times in faults.of_leader.items()}
    print(f"{len(faults.killed)} kills and as many pauses of workers; the leader: {of_leader}")
    yield "all clients have run timers", {each[-1] for each in began} == set(CLIENTS)
    yield f"kills have ended {len(cut_short)} runs", not faults.killed.isdisjoint(cut_short)
    yield f"paused workers have lost runs: {len(lost)}", not faults.paused.isdisjoint(lost)
    yield "the leader was killed and paused", all(of_leader.values())
