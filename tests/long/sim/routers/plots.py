"""What happens to the cluster as a whole during a run."""

from contextlib import suppress
from types import SimpleNamespace
from unittest.mock import patch

from tests.long.sim.disk import LONG_SECONDS_MAX
from tests.long.sim.faults import RATES as NODE_RATES
from tests.long.sim.jobs.replacement import KIND as REPLACEMENT
from tests.long.sim.jobs.rewinds import SingleReplica
from tests.long.sim.migrations import Operator
from tests.long.sim.routers.faults import OF_APPLICATIONS, RATES
from tests.long.sim.sockets import KIND as LATE_COPY
from uring.errors import Unavailable
from uring.server.recovery import new_cluster

OUTAGE = "outage"
ELECTION_SECONDS = 1.0


class Plot(Operator):
    """Leaves the cluster to the nodes' random faults."""

    kind = ""
    ttl = 2.0
    sizes = (1,) * 11 + (3,)
    without = frozenset()
    """The random faults that do not go with it."""
    keeps_leases = False

    def __init__(self, world):
        super().__init__(world, world.random("plot"))

    def play(self):
        """Act while the faults last.  This may advance the time."""

    def _wait(self, longest):
        self.world.run_until(self.world.now + self.random.uniform(0.0, longest))

    def _count(self, what):
        self.world.note(None, what)
        self.world.faults.counts[what] += 1


class Outage(Plot):
    """Kills the leader for so long that a single node is silent for up to half of the TTL."""

    kind = OUTAGE
    ttl = 12.0
    sizes = (1, 1, 3)
    without = frozenset({*NODE_RATES, *RATES, LATE_COPY} - {*OF_APPLICATIONS, "restart worker"})
    keeps_leases = True

    def play(self):
        world = self.world
        self._wait(self.ttl / 3)
        self._count(OUTAGE)
        node = world.leader().id
        world.turn_off(node)
        # The outage lasts until the node answers, which a long query can delay.
        longest = self.ttl / 2 - ELECTION_SECONDS - LONG_SECONDS_MAX
        away = longest if world.size == 1 else ELECTION_SECONDS
        world.run_until(world.now + away)
        world.turn_on(node)


class Replacement(Plot):
    """Restores the cluster or replaces it with an empty one, while the workers keep running."""

    kind = REPLACEMENT
    sizes = (1,)
    without = frozenset(NODE_RATES)  # they assume that there is only one cluster

    def play(self):
        self._wait(1.5)
        way = self.random.choice(("restored", "empty"))
        while way == "restored" and not self.backups:
            with suppress(Unavailable):  # the node can pause during the backup
                self._back_up()
        self._wait(1.0)
        self.replace(way)

    def replace(self, way):
        world = self.world
        self._until(world.leader, "the cluster has no leader")
        self._count(f"{REPLACEMENT}: {way} cluster")
        world.entrance = world.leader().host
        world.turn_off(world.entrance.id)
        world.run_until(world.now + self.random.choice((0.01, 0.01, 0.3, self.ttl)))
        world.view.cluster_replaced()
        world.replicas = SingleReplica(world)
        with (
            patch.object(new_cluster, "time", SimpleNamespace(time=world.wall_time)),
            patch.object(new_cluster, "os", SimpleNamespace(urandom=self.random.randbytes)),
        ):
            if way == "restored":
                self._start_restored(self.backups[-1])
            else:
                world.guarantees.forget_tokens()
                self._start_empty()

    def _start_empty(self):
        world = self.world
        world.cluster = self.random.randbytes(16)
        files = world.hosts[1].files.empty()
        world.bootstrap({1: files}, world.upgrade.newest)
        world.entrance = self._start_node(1, files)


def choose_plot(random, options):
    plot = random.choices((Plot, Replacement, Outage), (70, 22, 8))[0]
    is_possible = plot.kind not in options.without and options.nodes in (0, *plot.sizes)
    return plot if is_possible else Plot
