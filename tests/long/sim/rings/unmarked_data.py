"""Checks what becomes of restored files, a sidecar's leftovers, and unfinished transfers.

The disks record where their data has come from, so these checks do not rely on what a worker finds.
"""

from tests.long.sim.actors import violated
from uring.core.recipes.rings.fields import is_first


class UnmarkedData:
    def __init__(self, world):
        self.world = world
        self._preferred = set()
        """The workers that the operator has ever preferred."""
        self._may_keep_leftovers = False

    def _fail(self, what):
        violated(self.world, f"files: {what}")

    # -- operators -------------------------------------------------------------------------------

    def protect(self, disk):
        """An acceptance or a forced recovery has had the chance to see this disk's files."""
        for files in disk.restored.values():
            files.is_protected = True

    def discarding(self, name, vnodes):
        for disk in (each.disk for each in self.world.machines if each.name == name):
            for vnode in disk.restored.keys() & vnodes:
                disk.restored[vnode].is_discarded = True

    def force_sent(self, preferred):
        self._preferred.update(preferred)
        self.operator_is_needed()

    def operator_is_needed(self):
        self._may_keep_leftovers = True

    def plain_recovery_failed(self):
        """All workers are running, so a vnode whose only copy is held must have been resumed."""
        ownership = self.world.ownership
        disks = self.world.usable_disks()
        for number in ownership.suspended():
            vnode = ownership.vnodes[number]
            copy_states = [it.copy_states[number] for it in disks if it.copy_states[number].is_copy]
            if vnode.order and all(it.generation < vnode.generation for it in copy_states):
                continue  # these are the files that the backup's must replace
            kinds = [it.kind for it in copy_states]
            is_clear = kinds == ["held"] and not (vnode.is_disputed or vnode.copies)
            if is_clear and any(number in it.leftovers for it in disks):
                self._fail(f"leftovers block the plain recovery of vnode {number}")

    # -- the ring's record -----------------------------------------------------------------------

    def kept(self, name, vnode):
        if self._may_keep_leftovers:
            return
        disk = self.world.ownership.joined_disks().get(name)
        if disk is not None and vnode in disk.leftovers and disk.is_unmarked(vnode):
            self._fail(f"{name} keeps leftovers of vnode {vnode}, though no operator was needed")

    def resumed(self, vnode, winner):
        """Check a recovery's choice.  ``winner`` is None if the vnode starts empty."""
        disks = self.world.ownership.joined_disks()
        restored = {name: it.restored[vnode] for name, it in disks.items() if vnode in it.restored}
        wanted = {name: files for name, files in restored.items() if not files.is_discarded}
        if winner is None and wanted:
            self._fail(f"vnode {vnode} starts empty, though {sorted(wanted)} have restored it")
        if winner in disks and not disks[winner].copy_states[vnode].is_copy:
            self._check_choice(vnode, winner, disks, wanted)
        for machine in self.world.machines:
            if files := machine.disk.restored.get(vnode):
                files.is_chosen |= machine.name == winner
                files.was_held = False

    def _check_choice(self, vnode, winner, disks, restored):
        what = f"the unmarked data of vnode {vnode} on {winner}"
        if not self.world.guarantees.freshness.may_be_forced:
            self._fail(f"a plain recovery chooses {what}")
        if winner in self._preferred:
            return
        if served := [name for name, it in disks.items() if it.copy_states[vnode].was_served]:
            self._fail(f"{what} beats the served copy on {served[0]}")
        owners = [name for name, files in restored.items() if files.was_held]
        # After a second fault, the ring may not know the last owner.
        if owners and winner not in owners and len(self.world.plot.faults) == 1:
            self._fail(f"{what} beats the files of its last owner {owners[0]}")

    # -- workers ---------------------------------------------------------------------------------

    def check_serving(self, process, vnode):
        if vnode in process.disk.incomplete:
            self._fail(f"{process.name} serves an incomplete copy of vnode {vnode}")

    def directory_changed(self, disk):
        for vnode in [it for it in disk.restored if not disk.is_unmarked(it)]:
            copy_state = disk.copy_states[vnode]
            if copy_state.kind != "held":
                self.deleting(disk, vnode)
            # A ring's first owner adopts what its storage has.
            elif not (disk.restored.pop(vnode).is_chosen or is_first(copy_state.generation)):
                self._fail(f"{disk.volume.root} serves its files of vnode {vnode} without force")

    def deleting(self, disk, vnode):
        files = disk.restored.pop(vnode, None)
        if files is None or files.is_discarded:
            return
        # Files that no operator has seen could be leftovers.  A handoff overwrites them, as does a
        # previous owner that takes over from an abandoned worker.
        if files.is_protected or disk.copy_states[vnode].kind not in ("arriving", "dropped"):
            self._fail(f"{disk.volume.root} deletes its restored files of vnode {vnode}")
