"""Follows the router's keys in the cluster, to learn which leases and records really exist."""

import math
from typing import NamedTuple

from attrs import define

from uring.core.keyspace.records import CLIENT
from uring.core.recipes.routers import Worker, key_of, workers_prefix


@define(eq=False)
class Lease:
    id: int
    ended_at: float = math.inf
    was_taken_away: bool = False
    """Whether it ended by a revocation or with its cluster, which its holder cannot foresee."""

    @property
    def exists(self):
        return self.ended_at == math.inf


class Record(NamedTuple):
    lease: int
    revision: int


class ClusterView:
    def __init__(self, world):
        self.world = world
        self.records = {}
        self.leases = {}
        """The leases of the registered workers, by their IDs."""
        self.deleted = set()
        """The key and the revision of each record that an operator has tried to delete."""
        self._leases_by_holder = {}
        self._revision = 0

    def lease_of(self, process, lease_id):
        """A new cluster reuses IDs, but each process has its own address."""
        return self._leases_by_holder[process.address, lease_id]

    def cluster_replaced(self):
        for lease in self.leases.values():
            lease.was_taken_away = True
            lease.ended_at = self.world.now
        self.leases = {}
        self.records = {}
        self._revision = 0

    def apply(self, changes):
        if changes[0].revision <= self._revision:  # a restarted node applies its log again
            return
        self._revision = changes[0].revision
        for change in changes:
            if change.name[:1] == CLIENT:
                self._apply(change.name[1:].decode(), change)

    def _apply(self, name, change):
        world = self.world
        stored = change.kv
        if (key := key_of(world.router_name, name)) is not None:
            if stored is None:
                self.records.pop(key, None)
            else:
                self.records[key] = Record(stored.lease, change.revision)
            world.note(None, f"revision {change.revision}: {key} has {self.records.get(key)}")
        elif name.startswith(workers_prefix(world.router_name)):
            if stored is None and change.previous.lease in self.leases:
                world.note(None, f"the lease {change.previous.lease} ends")
                self.leases.pop(change.previous.lease).ended_at = world.now
            elif Worker.of(stored) is not None and stored.lease not in self.leases:
                address = Worker.of(stored).address
                world.note(None, f"{address} has the lease {stored.lease}")
                self.leases[stored.lease] = Lease(stored.lease)
                self._leases_by_holder[address, stored.lease] = self.leases[stored.lease]
