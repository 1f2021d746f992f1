"""Takes the database or the cluster back to an earlier moment, while the programs keep working."""

from contextlib import suppress
from itertools import groupby
from operator import attrgetter
from types import SimpleNamespace
from unittest.mock import patch

from attrs import evolve

from tests.long.sim.faults import RATES
from tests.long.sim.migrations import Operator, UncheckedProperties, UncheckedReplicas
from tests.long.sim.sockets import KIND as LATE_COPY
from uring.core.keyspace.changes import Change
from uring.errors import Unavailable
from uring.server.recovery import new_cluster

KIND = "rewind"
WAYS = (*["database"] * 3, *["restored cluster"] * 3, "empty cluster", None, None)


class SingleReplica(UncheckedReplicas):
    """Shows the changes of a cluster of one node to the workload."""

    def outcome(self, life, index, applied, data):
        changes = [event for event in applied.events if type(event) is Change]
        for _, of_revision in groupby(changes, attrgetter("revision")):
            self.world.applied(list(of_revision))


class Rewind(Operator):
    kind = KIND

    def __init__(self, world, database):
        super().__init__(world, world.random(KIND))
        self.way = None if KIND in world.options.without else self.random.choice(WAYS)
        self.store = self.way and self.way.split()[-1]
        self._database = database
        if self.store == "cluster":  # the nodes' faults assume that there is only one cluster
            self._switch_off(*RATES)
        if self.random.random() < 0.8:  # they keep most changes in the outbox, where none is lost
            self._switch_off(LATE_COPY)

    def _switch_off(self, *kinds):
        options = self.world.options
        self.world.options = evolve(options, without=options.without | {*kinds})

    def run(self, on_rewind):
        world = self.world
        seconds = world.options.seconds
        first, second = sorted(self.random.uniform(0.1, 0.95) * seconds for _ in range(2))
        world.run_until(first)
        if self.store == "database":
            snapshot = self._database.snapshot()
        elif self.way == "restored cluster":
            self._until(self._try_backup, "no backup has succeeded")
        world.run_until(second)
        if self.way is None:
            return
        world.note(None, f"{KIND}: {self.way}")
        world.faults.counts[f"{KIND}: {self.way}"] += 1
        if self.store == "database":
            self._database.restore(snapshot)
            on_rewind()
        else:
            self._replace_cluster(on_rewind)

    def _try_backup(self):
        with suppress(Unavailable):  # the leader can fall behind between two pieces
            self._back_up()
        return self.backups

    def _replace_cluster(self, on_rewind):
        world = self.world
        self._until(world.leader, "the cluster has no leader")
        self._stop_cluster()
        world.properties = UncheckedProperties(world)
        world.replicas = UncheckedReplicas(world)
        on_rewind()
        with (
            patch.object(new_cluster, "time", SimpleNamespace(time=world.wall_time)),
            patch.object(new_cluster, "os", SimpleNamespace(urandom=self.random.randbytes)),
        ):
            if self.backups:
                self._start_restored(self.backups[0])
            else:
                world.cluster = self.random.randbytes(16)
                files = world.hosts[1].files.empty()
                world.bootstrap({1: files}, world.upgrade.newest)
                world.entrance = self._start_node(1, files)
        world.values = {it.key.decode(): it.value.decode() for it in self._keys("")}
        world.replicas = SingleReplica(world)
