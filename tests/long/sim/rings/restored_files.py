"""Lost disks whose files return from a continuous backup, which has no matching directory."""

import math

from tests.long.sim.rings.disk_faults import DiskFault, OldDisk
from tests.long.sim.rings.machine import TTL

STALE_SHARE = 0.3


def backed_up_files(disk, random):
    """Return the data of each complete vnode.  The backup may lag behind."""
    lag = random.randint(1, 3) if random.random() < STALE_SHARE else 0
    return {
        vnode: data[: max(1, len(data) - lag)]
        for vnode, data in sorted(disk.data.items())
        if data and vnode not in disk.incomplete
    }


class FilesWithOldDirectory(OldDisk):
    kind = "files with old directory"

    def _choose(self):
        """The worker with the fewest vnodes is about to get some that its backup does not know."""
        return min(self._candidates(), key=lambda each: len(each.vnodes), default=None)

    def _hit(self, machine):
        lost = machine.disk
        disk = self._backup
        machine.install(disk)
        for vnode, data in backed_up_files(lost, self.random).items():
            # Under the copy state of an unfinished transfer or drop, no files count.
            if disk.copy_states[vnode].kind not in ("arriving", "dropping"):
                disk.restore(vnode, data, was_held=lost.copy_states[vnode].kind == "held")


class FilesWithNewDirectory(DiskFault):
    kind = "files with new directory"

    def _hit(self, machine):
        # A backup also keeps the vnodes that have moved away.
        earlier = backed_up_files(machine.disk, self.random)
        self.world.worker_faults.cause_handoffs()
        self._wait(0.0, 3.0)
        if machine not in self.world.machines:
            return
        lost = machine.disk
        machine.lose_disk()
        for vnode, data in (earlier | backed_up_files(lost, self.random)).items():
            machine.disk.restore(vnode, data, was_held=lost.copy_states[vnode].kind == "held")


class LostSender(DiskFault):
    """A sender is lost during a transfer, and its backup may lack the vnode that was moving."""

    kind = "files of lost sender"

    def _choose(self):
        world = self.world
        world.worker_faults.cause_handoffs()
        deadline = world.now + 3 * TTL
        while world.now < deadline:
            world.step()
            if senders := [each for each in self._candidates() if self._receivers(each)]:
                return senders[0]
        return None

    def _receivers(self, sender):
        return [
            each
            for each in self.world.machines
            for vnode in each.disk.incomplete
            if each.is_running and sender.disk.copy_states[vnode].kind == "held"
        ]

    def _hit(self, machine):
        receiver = self._receivers(machine)[0]
        receiver.down_until = self.world.now + 4 * TTL  # or it would drop its part immediately
        receiver.process.crash(loses_power=False)
        lost = machine.disk
        machine.lose_disk()
        for vnode, data in backed_up_files(lost, self.random).items():
            if vnode not in receiver.disk.incomplete or self.random.random() < 0.3:
                machine.disk.restore(vnode, data, was_held=lost.copy_states[vnode].kind == "held")


class FilesOfAbandonedWorker(DiskFault):
    """All workers stop.  One is abandoned, and its files go to a new worker or to the others."""

    kind = "files of abandoned worker"

    def _choose(self):
        return max(self._candidates(), key=lambda each: len(each.vnodes), default=None)

    def _hit(self, machine):
        world = self.world
        others = [it for it in world.machines if it is not machine and it.has_session]
        stopped = list(world.machines)
        for each in stopped:
            each.down_until = math.inf
            if each.is_running:
                each.process.crash(loses_power=True)
        lost = machine.disk
        machine.lose_disk()
        for heir in self.random.choice(([machine], others, others)):
            self._restore(lost, heir.disk)
        if self.random.random() < 0.4:
            for each in others:
                each.down_until = 0.0
        self._wait(TTL + 1.0, TTL + 2.0)
        world.operator.abandon(machine)
        self._wait(0.2, 1.0)
        for each in stopped:
            each.down_until = 0.0

    def _restore(self, lost, disk):
        for vnode, data in backed_up_files(lost, self.random).items():
            if lost.copy_states[vnode].kind == "held" and disk.is_unmarked(vnode):
                disk.restore(vnode, data, was_held=False)
