"""Disks that are lost, cloned, restored from a backup, or abandoned although they still exist."""

import math

from tests.long.sim.rings.machine import TTL, Machine


class DiskFault:
    kind: str

    def __init__(self, world):
        self.world = world
        self.random = world.random(self.kind)

    def prepare(self):
        """Do what must precede the other rare fault of this run."""

    def strike(self):
        if machine := self._choose():
            self._count(machine)
            self._hit(machine)
            self.world.operator.recover()

    def _candidates(self):
        world = self.world
        return [it for it in world.machines if it.worker and not world.twin_of(it)]

    def _choose(self):
        joined = self._candidates()
        return self.random.choice(joined) if joined else None

    def _count(self, machine):
        self.world.faults.counts[self.kind] += 1
        self.world.note(None, f"fault: {self.kind}: {machine.name}")

    def _wait(self, shortest, longest):
        self.world.run_until(self.world.now + self.random.uniform(shortest, longest))


class EmptyDisk(DiskFault):
    kind = "empty disk"

    def _hit(self, machine):
        machine.lose_disk()


class AbandonedDisk(DiskFault):
    kind = "abandoned disk"

    def _hit(self, machine):
        machine.down_until = math.inf
        machine.process.crash(loses_power=False)
        self.world.operator.abandon(machine)
        self._wait(0.0, 2 * TTL)


class ClonedDisk(DiskFault):
    """A frozen worker is replaced by a copy of its machine, and wakes up later."""

    kind = "cloned disk"

    def _hit(self, machine):
        world = self.world
        machine.process.pause(self.random.uniform(TTL, 3 * TTL))
        clone = Machine(world, machine.name, host=f"{machine.name}2")
        clone.weight = machine.weight
        clone.install(world.copy_disk(machine.disk, clone.host))
        world.machines.append(clone)
        clone.turn_on()
        self._wait(TTL, 2 * TTL)
        # The original can join again only while its name is free.
        if clone.is_running and self.random.random() < 0.6:
            clone.down_until = world.now + self.random.uniform(0.0, 2 * TTL)
            clone.ask_to("stop")


class OldDisk(DiskFault):
    """A backup of a worker's disk is put back."""

    kind = "old disk"

    def prepare(self):
        self._machine = self._choose()
        if self._machine is not None:
            self._backup = self.world.copy_disk(self._machine.disk, self._machine.host)
            self._disk = self._machine.disk

    def strike(self):
        world = self.world
        machine = self._machine
        if machine is None:
            return
        world.worker_faults.cause_handoffs()
        if machine.is_running and self.random.random() < 0.7:
            machine.ask_to("stop")  # only a later join shows that the backup is outdated
        self._wait(1.0, 2.5)
        if machine in world.machines and machine.disk is self._disk:
            self._count(machine)
            self._hit(machine)
            world.operator.recover()

    def _hit(self, machine):
        machine.install(self._backup)
