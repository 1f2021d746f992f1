"""The faults of a ``SessionRouter``'s workers, and an outage that outlasts their leases."""

import math

from tests.long.sim.routers.faults import RouterFaults
from tests.long.sim.routers.plots import OUTAGE, Plot

OF_PROCESSES = {
    "restart worker": 0.15,
    "drain worker": 0.4,
    "kill worker": 0.15,
    "lost machine": 0.1,
    "pause worker": 0.15,
    "cut off worker": 0.25,
    "isolate worker": 0.4,
    "lost lease": 0.3,
}
"""How often each kind comes in a second."""
OF_OPERATIONS = {
    "lost reply": 0.02,
    "late reply": 0.02,
    "duplicate request": 0.05,
    "broken connection": 0.03,
    "late connection": 0.05,
}
"""The share of operations that each kind hits."""
RATES = OF_PROCESSES | OF_OPERATIONS


class SessionFaults(RouterFaults):
    rates = RATES
    of_operations = tuple(OF_OPERATIONS)

    def _drain_worker(self, random, machine):
        machine.process.drain(random.choice((0.5, 3.0)))
        return machine.process.name

    def _lost_machine(self, random, machine):
        process = machine.process
        process.forwarding.isolated_until = math.inf
        process.kill()
        return process.name


class LongOutage(Plot):
    """Stops all nodes, usually until every worker has lost its lease."""

    def play(self):
        world = self.world
        self._wait(1.0)
        self._count(OUTAGE)
        for node in world.hosts:
            world.turn_off(node)
        self._wait(4 * self.ttl)
        for node in world.hosts:
            world.turn_on(node)
        if self.random.random() < 0.6:
            self._delay_one_worker()

    def _delay_one_worker(self):
        """Leave a worker unlisted and unreachable, while the others are already back."""
        world = self.world
        process = self.random.choice(world.machines).process
        if process.has_ended:
            return
        seconds = self.random.uniform(1.0, 2.0) * self.ttl
        process.cut_off(seconds)
        process.forwarding.isolated_until = world.now + seconds
        self._until(world.leader, "the cluster has no leader")
        for lease in process.checks.leases[-1:]:
            world.revoke(lease.id)
