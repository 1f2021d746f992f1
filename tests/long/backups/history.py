"""The journal of all writes, and the states that it allows a tenant to have.

All processes append to one file, which is on none of the disks that fail.
"""

import json
import math
import secrets
import threading
import time
from collections import defaultdict

from attrs import define

from tests.long.backups.tenants import ABSENT, ID_LENGTH

OPERATOR = "operator"


def new_id():
    return secrets.token_hex(ID_LENGTH // 2)


class Journal:
    """Appends the records of one disk."""

    def __init__(self, directory, disk):
        self.path = directory / "journal"
        self._disk = disk

    def attempt(self, tenant, write, before, after):
        """Call this before the tenant's files change."""
        self._append("attempt", str(tenant), write, before, after)

    def acknowledge(self, commits):
        """``commits`` has the time at which each write was committed, by its ID."""
        self._append("acknowledge", commits)

    def lose(self):
        """From now on, whatever happens on this disk is no part of any tenant's history."""
        self._append("lose")

    def _append(self, *record):
        with open(self.path, "ab", buffering=0) as file:
            file.write(json.dumps([self._disk, *record]).encode() + b"\n")


@define
class _Write:
    state: str
    committed_at: float = math.inf
    """It stays infinite unless the write is acknowledged."""


class History:
    def __init__(self, directory):
        self.acknowledged = 0
        self.live_faults = []
        """The writes that have found their tenant without an acknowledged write."""
        self._journal = Journal(directory, OPERATOR)
        self._journal.path.touch()
        self._offset = 0
        self._lock = threading.Lock()
        self._lost_disks = set()
        self._writes = defaultdict(lambda: [_Write(ABSENT, -math.inf)])
        self._by_id = {}
        self._parents = {}

    def go_back(self, tenant, state):
        """Record that a restore has given up the tenant's later writes."""
        write = new_id()
        self._journal.attempt(tenant, write, None, state)
        self._journal.acknowledge({write: time.time()})

    def last_state(self, tenant):
        self.update()
        return self._writes[str(tenant)][-1].state

    def find_fault(self, tenant, ids, complete_at):
        """Return what is wrong with a tenant that has the writes ``ids``, if anything."""
        self.update()
        with self._lock:
            states = [ABSENT, *ids]
            if [self._parents.get(write) for write in ids] != states[:-1]:
                return "it has a state that it never had"
            return self._find_loss(str(tenant), states[-1], complete_at)

    def _find_loss(self, tenant, state, complete_at):
        for write in reversed(self._writes[tenant]):
            if write.state == state:
                return None
            if write.committed_at < complete_at:
                return (
                    f"its state {state!r} lacks the change to {write.state!r} at "
                    f"{write.committed_at:.3f}, which was before {complete_at:.3f}"
                )
        return "it has another tenant's state"

    def update(self):
        with self._lock, open(self._journal.path, "rb") as file:
            file.seek(self._offset)
            for line in file.read().split(b"\n")[:-1]:
                self._offset += len(line) + 1
                disk, kind, *fields = json.loads(line)
                if disk not in self._lost_disks:
                    getattr(self, f"_on_{kind}")(disk, *fields)

    def _on_attempt(self, disk, tenant, write, before, after):
        if before is not None and (loss := self._find_loss(tenant, before, math.inf)):
            self.live_faults.append(f"{tenant} on {disk}: {loss}")
        self._parents[write] = before
        self._by_id[write] = _Write(after)
        self._writes[tenant].append(self._by_id[write])

    def _on_acknowledge(self, disk, commits):
        for write, committed_at in commits.items():
            self._by_id[write].committed_at = committed_at
        if disk != OPERATOR:
            self.acknowledged += len(commits)

    def _on_lose(self, disk):
        self._lost_disks.add(disk)
