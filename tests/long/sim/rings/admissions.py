"""Checks that a ring refuses a superseded copy of a directory, and never the true worker."""

from tests.long.sim.actors import violated


class Admissions:
    def __init__(self, world):
        self.world = world
        self.times_gone_back = 0
        self._latest = {}
        """The disk that has joined last for each instance, even if the cluster forgets that."""

    def admitted(self, member, previous, is_suspended):
        """Check a join.  ``previous`` is the one that the ring had recorded, if any."""
        world = self.world
        (disk,) = (each for each in world.disks if member.last_join.id in each.drawn)
        is_superseded = bool(previous and previous.id) and not disk.knows(previous.id)
        is_accepted = is_superseded and disk.knows(previous.accepted)
        if is_superseded and not (is_accepted or (self.times_gone_back and is_suspended)):
            violated(world, f"join: a superseded directory of {member.name} is admitted")
        if is_accepted or member.instance not in self._latest:
            world.guarantees.unmarked_data.protect(disk)
        latest = self._latest.get(member.instance, disk)
        self._latest[member.instance] = disk
        if latest is not disk:
            world.guarantees.freshness.disk_swapped(latest, disk, is_accepted)

    def refused_as_outdated(self, machine):
        disk = machine.disk
        if self._has_forgotten_own_join(disk):
            self.world.operations["limit unanswered join"] += 1
            return
        has_copy = any(it is not disk and it.instance == disk.instance for it in self.world.disks)
        is_latest = self._latest.get(disk.instance) is disk
        if not has_copy or (is_latest and not self.times_gone_back):
            violated(self.world, f"join: the true directory of {machine.name} is refused")

    def _has_forgotten_own_join(self, disk):
        """Return whether the cluster has returned to a join whose answer the disk never stored.

        The disk's next join, in another history, had the same count, so it looks like a clone's.
        """
        recorded = self.world.ownership.last_join(disk.instance)
        return self.times_gone_back > 1 and recorded is not None and recorded.id in disk.drawn
