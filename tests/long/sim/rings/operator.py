"""The operator, who creates the ring, abandons lost disks, and recovers a replaced cluster."""

from __future__ import annotations

from contextlib import suppress

from tests.long.sim.jobs.process import JobProcess
from tests.long.sim.rings.machine import TTL
from uring.errors import UringError

RETRY_SECONDS = 0.5
PATIENCE = 4
"""How many recoveries must fail, with all workers running, before the operator uses force."""


class RingOperator:
    def __init__(self, world):
        self.world = world
        self.process = JobProcess(world, "operator")
        self.ring = self.process.client.ring(world.ring_name)
        self.tasks = []
        world.remotes.append(self.process)

    @property
    def is_idle(self):
        return all(each.called for each in self.tasks)

    def create(self):
        self.tasks.append(self.process.spawn(self._create()))

    def abandon(self, machine):
        """Give up a machine's previous disk.  With ``hold=False``, the ring does that itself."""
        if self.world.hold:
            self.tasks.append(self.process.spawn(self._abandon(machine)))

    def recover(self):
        if self.world.hold:
            self.tasks.append(self.process.spawn(self._recover()))
        else:
            self.create()

    async def _create(self):
        while True:
            with suppress(UringError):
                await self.ring.create(self.world.ring_size, hold=self.world.hold)
                return
            await self.process.sleep(RETRY_SECONDS)

    async def _abandon(self, machine):
        """Wait, so that the worker tries its empty disk first, and abandon it while it is refused.

        A restore can bring the previous instance back, so this lasts as long as the faults.
        """
        world = self.world
        await self.process.sleep(self.process.random.uniform(0.5, 2 * TTL))
        while not world.is_calm or (machine.is_on and machine.worker is None):
            if world.ownership.has_lost_instance(machine):
                with suppress(UringError):
                    count = await self.ring.abandon(machine.name)
                    self.process.note(f"abandons {machine.name} with {count} vnodes")
                    world.operations["abandon"] += 1
            await self.process.sleep(RETRY_SECONDS)

    async def _recover(self):
        world = self.world
        failures = 0
        while True:
            await self.process.sleep(self.process.random.uniform(0.0, 2 * RETRY_SECONDS))
            force = failures >= PATIENCE and world.guarantees.allow_force(world.unserved())
            # A worker that joins later can suspend the ring again.
            is_final = world.is_calm and not world.absent()
            try:
                is_done = await self.ring.recover(force=force)
            except UringError as error:
                self.process.note(f"recover fails: {error!r}")
                continue
            self.process.note(f"recover(force={force}) returns {is_done}")
            world.operations["recover with force" if force else "recover"] += 1
            if is_done and is_final:
                return
            if is_done:
                await self.process.sleep(TTL)
            elif world.is_calm and not world.absent():
                failures += 1
