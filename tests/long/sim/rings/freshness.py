"""Checks that a block sees every acknowledged write, unless an operator or a limit excuses that.

An operator's decision gives up the writes so far.  A documented limit excuses the vnodes that it
affects for the rest of the run, because their history has forked.
"""

import math
from collections import defaultdict

from tests.long.sim.actors import violated
from tests.long.sim.sockets import LATE_SECONDS


class Freshness:
    def __init__(self, world):
        self.world = world
        self._required = defaultdict(set)
        self._forked = set()
        self._forgotten = set()
        self._recreated = set()
        """The vnodes that a new ring serves until an earlier worker has returned."""
        self._orphans = set()
        """The vnodes whose latest data was on a disk that is lost or abandoned."""
        self._decided_at = {}
        """When each vnode was last abandoned, recovered, accepted or given its first owner."""
        self._forced_until = -math.inf
        self._has_gone_back = False
        self._may_have_rivals = False
        """Whether the states may be too ambiguous for a forced recovery to find the newest copy."""

    def acknowledged(self, vnode, write):
        self._required[vnode].add(write)
        self._orphans.discard(vnode)

    def check(self, process, vnode):
        data = process.disk.data[vnode]
        where = f"in vnode {vnode} on {process.name}"
        missing = self._required[vnode].difference(data)
        if missing and not (self.is_forked(vnode) or vnode in self._recreated):
            violated(self.world, f"fresh: the writes {sorted(missing)} are missing {where}")
        if len(set(data)) != len(data):
            violated(self.world, f"fresh: a write is there twice {where}")

    def is_forked(self, vnode):
        return vnode in self._forked

    def has_forgotten(self, vnode):
        return vnode in self._forgotten

    def required(self, vnode):
        return self._required[vnode]

    def start_from(self, vnode, writes):
        self._required[vnode] = set(writes)
        self._recreated.discard(vnode)

    def give_up(self, vnode):
        self.world.note(None, f"the data of vnode {vnode} is given up")
        self._required[vnode].clear()

    def _fork(self, vnode, limit):
        self.world.note(None, f"the limit {limit!r} applies to vnode {vnode}")
        self.world.operations[f"limit {limit}"] += 1
        self._forked.add(vnode)

    # -- operators -------------------------------------------------------------------------------

    def decided(self, vnode):
        self._decided_at[vnode] = self.world.now

    def _consent(self, vnode):
        self.decided(vnode)
        self.give_up(vnode)
        if self._has_gone_back and self._may_have_rivals:
            self._fork(vnode, "forked")

    def force_sent(self, has_preference):
        self._forced_until = self.world.now + LATE_SECONDS[1] + 1.0
        machines = self.world.machines
        if has_preference or any(each.has_started and not each.worker for each in machines):
            self._may_have_rivals = True

    @property
    def may_be_forced(self):
        return self.world.now <= self._forced_until

    def resumed(self, vnode):
        self.decided(vnode)
        self._recreated.discard(vnode)
        if self.may_be_forced and (self._may_have_rivals or vnode in self._orphans):
            self._consent(vnode)

    def disk_lost(self, disk):
        for vnode in range(self.world.ring_size):
            if self._required[vnode].issubset(disk.data[vnode]):
                self._orphans.add(vnode)

    def directory_replaced(self, disks):
        """An operator has accepted another directory in place of the one on these disks."""
        for disk in disks:
            self.disk_lost(disk)
        for vnode in range(self.world.ring_size):
            self.decided(vnode)

    def abandoned(self, disks, released):
        """``released`` has the vnodes that start empty without a further decision."""
        world = self.world
        for disk in disks:
            self.disk_lost(disk)
        can_return = any(machine.disk in disks for machine in world.machines)
        for vnode in range(world.ring_size):
            self.decided(vnode)
        is_known = world.ownership.lists_copies and not (
            self._has_gone_back or self._may_have_rivals
        )
        for vnode in released:
            served = (
                it.data[vnode] for it in world.usable_disks() if it.copy_states[vnode].was_served
            )
            # If the ring knows of another served copy, it must ask before it starts without it.
            known = set().union(*served) & self._required[vnode] if is_known else set()
            self._consent(vnode)
            self._required[vnode] |= known
        self._may_have_rivals |= can_return

    # -- limits ----------------------------------------------------------------------------------

    def disk_copied(self):
        self._may_have_rivals = True

    def disk_swapped(self, previous, disk, is_accepted):
        """A worker has joined with another copy of its disk than before."""
        for vnode in range(self.world.ring_size):
            is_same = previous.copy_states[vnode] == disk.copy_states[vnode]
            if is_same and previous.data[vnode] == disk.data[vnode]:
                continue
            if is_accepted:
                self._consent(vnode)
            else:
                self._fork(vnode, "recent")

    def cluster_replaced(self, since):
        """The cluster has visibly lost what has happened after the time ``since``."""
        self._has_gone_back = True
        if self._may_have_rivals:
            self._forget_decisions(since)

    def ring_created_again(self):
        self._may_have_rivals = True
        self._recreated.update(range(self.world.ring_size))

    def rolled_back(self, since):
        """The cluster has silently gone back to the record that ``ownership`` now has."""
        self._has_gone_back = True
        self._may_have_rivals = True
        self._forget_decisions(since)
        for number, vnode in enumerate(self.world.ownership.vnodes):
            copy_states = [disk.copy_states[number] for disk in self.world.disks]
            is_there = any(
                it.kind == "sent" and it.generation == vnode.generation for it in copy_states
            )
            # The receiver may take the vnode over until it notices that the commit is gone.
            has_moved = any(it.is_copy and it.generation > vnode.generation for it in copy_states)
            if is_there and (has_moved or any(it.kind == "received" for it in copy_states)):
                self._fork(number, "reopened")

    def _forget_decisions(self, since):
        for vnode, moment in sorted(self._decided_at.items()):
            if moment >= since:
                self.forget_decision(vnode)

    def forget_decision(self, vnode):
        self._forgotten.add(vnode)
        self._fork(vnode, "forgotten")
