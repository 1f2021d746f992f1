"""The clients, and the drill's one check: it accounts for every write that they were promised."""

import json
import math
import random
import secrets
import sqlite3
import time
from collections import Counter
from contextlib import closing
from functools import partial
from itertools import cycle
from typing import NamedTuple

from tests.long.backups.load import repeating
from tests.long.operators import KEYS, TENANTS
from tests.long.rings.load import request

PAUSE_SECONDS = 0.15
REQUEST_SECONDS = 4


class Write(NamedTuple):
    name: str
    id: str
    sent: float
    acknowledged: float


class Waiver(NamedTuple):
    """Accounts for the writes to ``names`` that were under way between two times."""

    reason: str
    names: frozenset
    after: float
    until: float

    def covers(self, write):
        is_in_time = write.acknowledged >= self.after and write.sent <= self.until
        return write.name in self.names and is_in_time


class Ledger:
    def __init__(self, site):
        self._site = site
        self._writes = []
        self._settled = set()
        self._waivers = []
        self._promised = set()
        self.excuses = Counter()
        self.has_error = False
        """Whether uring has reported an error in this step."""

    def steady_writes(self):
        def write(names):
            name = next(names)
            write_id = secrets.token_hex(8)
            sent = time.time()
            if self._request("POST", name, write_id) is not None:
                self._writes.append(Write(name, write_id, sent, time.time()))
            return PAUSE_SECONDS

        def use_clones():
            """Staging has users of its own.  In a shared cluster, they would be production's."""
            for clone in list(self._site.clones) if len(self._site.machines) == 1 else ():
                request("POST", f"{clone.url}/t/{random.choice(TENANTS)}/staging", seconds=1)
            return PAUSE_SECONDS

        groups = [KEYS], TENANTS[::2], TENANTS[1::2]
        return repeating(use_clones, *(partial(write, cycle(each)) for each in groups))

    def _request(self, method, name, write_id=""):
        """Return None unless a worker answers.  A load balancer skips those that are down."""
        workers = [each for each in self._site.workers if each.is_supervised]
        if not workers:
            return None
        path = f"/{name}/{write_id}" if name == KEYS else f"/t/{name}/{write_id}"
        reply = request(method, random.choice(workers).url + path, seconds=REQUEST_SECONDS)
        return json.loads(reply.body) if reply.status == 200 else None

    def unwritten_since(self, moment):
        return {KEYS, *TENANTS} - {each.name for each in self._writes if each.sent > moment}

    def waive(self, reason, names, after=-math.inf):
        """Note what a command has said that it gives up, or what cannot be known."""
        self._waivers.append(Waiver(reason, frozenset(names), after, time.time()))

    def promise(self, names, moment):
        """Note that a command loads every write from before a time, and gives up the later ones."""
        self.waive("a command has printed its time", names, moment)
        self._promised.update(names)

    def begin_step(self):
        self._waivers.clear()
        self._promised.clear()
        self.has_error = False

    def check_served(self):
        """Return the faults, or None unless everything could be read."""
        moment = time.time()
        found = {name: self._request("GET", name) for name in (KEYS, *TENANTS)}
        if None in found.values():
            return None
        return self._account("served", found, moment)

    def check_restored(self, root, complete_at):
        """The same for what a recovery would serve, if the workers' disks were lost now."""
        found = {name: [] for name in TENANTS}
        for path in root.glob("*/*/db.sqlite3"):
            with closing(sqlite3.connect(path)) as db:
                if db.execute("SELECT name FROM sqlite_master").fetchall():
                    found[path.parent.name] = [it for (it,) in db.execute("SELECT id FROM writes")]
        return self._account("in a restore that promises them", found, complete_at)

    def _account(self, place, found, moment):
        present = {each for ids in found.values() for each in ids} | self._settled
        due = (each for each in list(self._writes) if each.acknowledged < moment)
        lost = []
        for write in (each for each in due if each.name in found and each.id not in present):
            self._settled.add(write.id)
            if excuse := self._excuse(write):
                self.excuses[excuse] += 1
            else:
                lost.append(write)
        if not lost:
            return []
        names = ", ".join(sorted({each.name for each in lost}))
        ages = sorted(moment - each.acknowledged for each in lost)
        return [
            f"{len(lost)} writes to {names}, which are {ages[0]:.1f} to {ages[-1]:.1f} s old, are "
            f"not {place}.  One is {lost[0].id}"
        ]

    def _excuse(self, write):
        for waiver in self._waivers:
            if waiver.covers(write):
                return waiver.reason
        # An earlier error is no excuse for a command that has answered it with a promise.
        is_reported = self.has_error and write.name not in self._promised
        if is_reported and self._site.places_with(write.id):
            return "uring has reported an error, and the write still exists"
        return ""
