"""Checks that the last copy of an acknowledged write is deleted only if an operator names it."""

from collections import defaultdict

from tests.long.sim.actors import violated


class LastCopies:
    """Unlike ``Freshness``, this still protects the writes that the ring no longer serves."""

    def __init__(self, world):
        self.world = world
        self._writes = defaultdict(set)
        self._listed = set()
        """Each (vnode, ID, status) that the ring has ever listed."""

    def acknowledged(self, vnode, write):
        self._writes[vnode].add(write)

    def give_up(self, vnode):
        """Only a ring without ``hold`` may do this."""
        self._writes[vnode].clear()

    def set_aside(self, vnode, writes):
        """A swap has moved these writes to a folder that has a check of its own."""
        self._writes[vnode].difference_update(writes)

    def listed(self, vnode, copy):
        self._listed.add((vnode, copy.id, copy.status))

    def directory_changed(self, disk):
        """A copy is as good as deleted once its copy state is gone."""
        for vnode, copy_state in list(disk.read_directory().items()):
            if copy_state.is_copy and not disk.copy_states[vnode].is_copy:
                self._check_deletion(disk, vnode, copy_state)

    def dropping(self, disk, vnode):
        if disk.copy_states[vnode].is_copy:
            self._check_deletion(disk, vnode, disk.copy_states[vnode])

    def check_data(self, vnode, why):
        """Check the data alone, whatever the copy states say."""
        if lost := self._writes[vnode].difference(*(it.data[vnode] for it in self.world.disks)):
            violated(self.world, f"keep: no disk has the writes {sorted(lost)} of {vnode}: {why}")

    def _check_deletion(self, disk, vnode, copy_state):
        world = self.world
        if not world.hold:
            return
        usable = world.usable_disks()
        others = [each for each in usable if each is not disk and each.copy_states[vnode].is_copy]
        writes = self._writes[vnode].intersection(disk.data[vnode])
        if (vnode, copy_state.copy_id, "discarded") in self._listed:
            served = (each.data[vnode] for each in others if each.copy_states[vnode].was_served)
            self._writes[vnode] -= writes.difference(*served)
            return
        last = writes.difference(*(each.data[vnode] for each in others))
        if self._is_leftover(vnode, copy_state):
            # The limit "twin": the other end of the transfer has the writes, but its disk is gone.
            last.difference_update(*(it.data[vnode] for it in world.disks if it not in usable))
        if last:
            violated(
                world,
                f"keep: {disk.volume.root} deletes its {copy_state.kind} copy of vnode {vnode}, "
                f"which is the last with the writes {sorted(last)}",
            )

    def _is_leftover(self, vnode, copy_state):
        if copy_state.kind == "sent":
            is_spare = (vnode, copy_state.copy_id, "spare") in self._listed
            return is_spare or not self.world.ownership.lists_copies
        return copy_state.kind == "received"
