"""Follows the ring's record in the cluster, to learn who owns each vnode at each moment."""

from typing import NamedTuple

import msgspec

from tests.long.sim.actors import violated
from uring.core.mring.model import ring_range
from uring.core.recipes.rings.fields import expand
from uring.core.recipes.rings.record import FORMAT, NOBODY, Process, Record


class Tenure(NamedTuple):
    name: str
    token: int


class Ownership:
    def __init__(self, world):
        self.world = world
        self._prefix = ring_range(world.ring_name).key
        self.forget()

    def forget(self):
        """Know nothing until the record is written, because a new cluster takes over."""
        self.go_back(None, 0)

    def go_back(self, record, revision):
        self.revision = revision
        """The revision of the last change.  A restarted node applies earlier ones again."""
        self._processes = {}
        """The running workers that have joined or announced their progress since then."""
        self._show(record)

    def _show(self, record):
        self.record = record
        self.vnodes = expand(record.runs) if record else []
        self._members = {each.slot: each for each in record.members} if record else {}

    @property
    def lists_copies(self):
        return self.record is not None and self.record.format >= FORMAT

    @property
    def abandoned(self):
        return self.record.abandoned if self.record else ()

    def tenure(self, vnode):
        """Return None if the vnode is suspended or has no owner, or if that is not known."""
        member = self._members.get(self.vnodes[vnode].owner) if self.vnodes else None
        return member and Tenure(member.name, self.vnodes[vnode].token)

    def pending(self):
        return [number for number, it in enumerate(self.vnodes) if it.owner != it.target]

    def suspended(self):
        return [number for number, it in enumerate(self.vnodes) if it.phase == "suspended"]

    def copies(self):
        """Return the status of each listed copy, by its worker's name and its vnode."""
        return {
            (self._members[copy.slot].name, number): copy.status
            for number, vnode in enumerate(self.vnodes)
            for copy in vnode.copies
        }

    def lagging(self):
        """Return the workers whose announcements keep ``ring.wait()`` waiting."""
        newest = max((each.token for each in self.vnodes), default=0)
        return [name for name, it in self._processes.items() if it.settled < newest or it.missing]

    def weightless(self):
        return [each.name for each in self._members.values() if not each.weight]

    def last_join(self, instance):
        members = self._members.values()
        return next((each.last_join for each in members if each.instance == instance), None)

    def joined_disks(self):
        """Return the disks with which the workers have joined last, unless they are lost."""
        return {
            machine.name: machine.disk
            for machine in self.world.machines
            if (last := self.last_join(machine.instance)) and last.id in machine.disk.drawn
        }

    def has_lost_instance(self, machine):
        """Return whether the ring lists a machine with a disk that it no longer has."""
        listed = [it.instance for it in self._members.values() if it.name == machine.name]
        return any(instance != machine.instance for instance in listed)

    def apply(self, changes):
        known = self.revision
        for change in changes:
            if change.revision <= known:
                continue
            self.revision = change.revision
            kind, _, name = change.name.removeprefix(self._prefix).partition(b"/")
            if kind == b"record" and change.kv is None:
                self._show(None)
            elif kind == b"record":
                self._record_changed(msgspec.msgpack.decode(change.kv.value, type=Record))
            elif kind == b"worker" and change.kv is None:
                self.world.note(None, f"the lease of {name.decode()} ends")
                self._processes.pop(name.decode(), None)
                self.world.guarantees.owner_died(self._owned_by(name.decode()))
            elif kind == b"worker":
                process = msgspec.msgpack.decode(change.kv.value, type=Process)
                self._processes[name.decode()] = process

    def _owned_by(self, name):
        tenures = {vnode: self.tenure(vnode) for vnode in range(len(self.vnodes))}
        return [vnode for vnode, tenure in tenures.items() if tenure and tenure.name == name]

    def _record_changed(self, record):
        world = self.world
        vnodes = self.vnodes
        members = self._members.values()
        self._show(record)
        if world.options.trace:
            world.note(None, f"ring: {self._describe()}")
        if world.must_stay_tidy and self.suspended():
            violated(world, f"tidy: vnodes are suspended, because {record.cause}")
        for member in members:
            if member.instance in record.abandoned:
                self._note_abandoned(member, vnodes)
            elif self._is_replaced(member):
                world.guarantees.freshness.directory_replaced(self._disks_of(member))
        self._note_joins({each.instance: each.last_join for each in members})
        for number, vnode in enumerate(self.vnodes):
            self._note_vnode(number, vnodes[number] if vnodes else vnode, vnode)

    def _is_replaced(self, member):
        is_accepted = member.last_join is not None and member.last_join.accepted
        return is_accepted and self.last_join(member.instance) is None

    def _disks_of(self, member):
        return [each for each in self.world.disks if each.instance == member.instance]

    def _note_abandoned(self, member, before):
        world = self.world
        owned = {number for number, vnode in enumerate(before) if vnode.owner == member.slot}
        released = sorted(it for it in owned - {*self.suspended()} if not self.vnodes[it].order)
        is_idle = not (self._processes or world.guarantees.admissions.times_gone_back)
        if released and is_idle:
            violated(world, f"files: the vnodes {released} are given up while no worker runs")
        world.guarantees.freshness.abandoned(self._disks_of(member), released)

    def _note_joins(self, before):
        for member in self._members.values():
            if member.instance in self.abandoned:
                violated(self.world, f"join: the abandoned directory of {member.name} is admitted")
            previous = before.get(member.instance)
            attempt = member.last_join and member.last_join.id
            is_drawn = any(attempt in each.drawn for each in self.world.disks)
            if is_drawn and attempt != (previous and previous.id):
                self.world.guarantees.admissions.admitted(member, previous, self.suspended())

    def _note_vnode(self, number, before, vnode):
        guarantees = self.world.guarantees
        tenure = self.tenure(number)
        if vnode.is_disputed:
            guarantees.unmarked_data.operator_is_needed()
        if before.phase == "suspended" != vnode.phase:
            guarantees.freshness.resumed(number)
            winner = tenure.name if vnode.phase == "begun" and not vnode.order else None
            guarantees.unmarked_data.resumed(number, winner)
        elif before.owner == NOBODY != vnode.owner:
            guarantees.freshness.decided(number)
        for copy in vnode.copies:
            guarantees.last_copies.listed(number, copy)
            if copy.status == "kept" and not guarantees.is_kept_by_order(before, vnode, copy):
                guarantees.unmarked_data.kept(self._members[copy.slot].name, number)
        guarantees.vnode_changed(number, before, vnode)
        if tenure:
            guarantees.owner_recorded(number, tenure)

    def _describe(self):
        names = {slot: member.name for slot, member in self._members.items()}
        vnodes = [
            f"{number}: {names.get(it.owner)}>{names.get(it.target)}"
            f" {'disputed' if it.is_disputed else it.phase} {it.generation & 0xFFFF}"
            + (f" {it.order.kind}{' cancelled' * it.order.is_cancelled}" if it.order else "")
            + "".join(f" ({names.get(copy.slot)} {copy.status})" for copy in it.copies)
            for number, it in enumerate(self.vnodes)
        ]
        weights = {member.name: member.weight for member in self._members.values()}
        return f"{', '.join(vnodes)}; weights {weights}; format {self.record.format}"
