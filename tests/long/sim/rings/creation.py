"""Creates the ring again in an empty cluster, where a new worker serves it before the others."""

import math

from tests.long.sim.rings.machine import TTL, Machine
from tests.long.sim.rings.replacement import STEPS, Replacement

FORMAT_1_SHARE = 0.3


class Creation(Replacement):
    kind = "ring created again"

    def prepare(self):
        """It needs no backup."""

    def strike(self):
        world = self.world
        self._wait_for(self.random.choice(STEPS))
        earlier = list(world.machines)
        for machine in earlier:
            machine.down_until = math.inf
            if machine.is_running:
                machine.process.crash(loses_power=self.random.random() < 0.5)
        has_format_1 = self.random.random() < FORMAT_1_SHARE
        if has_format_1:
            world.stores_format_1 = True
        self._replace("empty")
        world.guarantees.freshness.ring_created_again()
        world.operator.create()
        newcomer = self._add("n")
        deadline = world.now + 3 * TTL
        while not newcomer.vnodes and world.now < deadline:
            world.step()
        world.run_until(world.now + self.random.uniform(0.0, 1.0))
        if has_format_1:
            self._interrupt_old_handoff()
        for machine in earlier:
            machine.down_until = world.now + self.random.choice((0.0, 0.0, TTL))

    def _add(self, name):
        machine = Machine(self.world, name)
        self.world.machines.append(machine)
        machine.turn_on()
        return machine

    def _interrupt_old_handoff(self):
        """Let a sender drop at its commit, before an earlier worker's return upgrades the ring."""
        world = self.world
        self._count("in format 1")
        receiver = self._add("o")
        if self._wait_for("commit") is not None and receiver.is_running:
            receiver.down_until = world.now + self.random.uniform(TTL, 5 * TTL)
            receiver.process.pause(TTL)
            world.run_until(world.now + 0.2)
            receiver.process.crash(loses_power=False)
        world.stores_format_1 = False
