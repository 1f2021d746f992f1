"""A mutable copy of a named ring's state, with the steps that several changes share."""

import heapq
from array import array
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import count, cycle

from msgspec.structs import replace

from uring.core.mring.model import NODES_MAX
from uring.core.placement.minimal_moves import rearrange
from uring.core.placement.shares import NodeShare
from uring.core.recipes.rings.copies import Copy
from uring.core.recipes.rings.fields import compress, has_had_owner
from uring.core.recipes.rings.orders import ORDER_STEP, Order
from uring.core.recipes.rings.record import FORMAT, NOBODY, Member, Record
from uring.core.recipes.rings.state import RingState
from uring.errors import BadRequest, Conflict, NotFound

PREDECESSORS_MAX = 16
"""How many of its previous origins a ring remembers.  If a worker joins with a forgotten one, the
ring concludes that it has lost changes, and suspends its vnodes, which is needless but safe."""


class Draft:
    """The next state of a ring.  ``state`` is the ring as it was read, and never changes."""

    def __init__(
        self, state: RingState, reports: dict[str, bytes], deleted: tuple[str, ...] = ()
    ) -> None:
        record = state.record
        self.state = state
        self.id = record.id
        self.hold = record.hold
        self.vnodes = list(state.vnodes)
        self.members = dict(state.members)
        self.epoch = record.epoch
        self.predecessors = record.predecessors
        self.abandoned = record.abandoned
        self.format = record.format
        self.cause = record.cause
        self.is_surveyed = record.is_surveyed
        self.keeps_found = record.keeps_found
        self.lost = record.lost
        self.superseded = record.superseded
        self.rolled_back = record.rolled_back
        self.foreign = record.foreign
        self.deleted = deleted
        """The IDs of deleted rings of this name, whose workers' directories must not join."""
        self.is_deleted = False
        self.processes = dict(state.processes)
        self.reports = dict(reports)
        """The encoded copy states of each worker that has reported since the last suspension or
        survey."""
        self.wait_seconds = 0.0
        """How long workers may still serve under leases that the cluster has forgotten, or 0."""
        self.relies_on: list[str] = []
        """The workers whose leases must still be valid when the change is committed."""

    def record(self) -> Record:
        return Record(
            self.id,
            self.state.record.cluster,
            self.hold,
            compress(self.vnodes),
            tuple(self.members.values()),
            self.epoch,
            self.predecessors,
            self.abandoned,
            self.format,
            self.cause if self.cause and self.suspended() else "",
            self.is_surveyed,
            self.keeps_found,
            self.lost,
            self.superseded,
            self.rolled_back,
            self.foreign,
        )

    @property
    def lists_copies(self) -> bool:
        return self.format >= FORMAT

    # -- workers -----------------------------------------------------------------------------------

    def is_running(self, name: str, lease: int) -> bool:
        """Return whether the worker has this lease.  If so, make the commit depend on that."""
        if self.state.has_lease(name, lease):
            self.relies_on.append(name)
            return True
        return False

    def member(self, name: str, advice: str = "") -> Member:
        if name not in self.members:
            raise NotFound(f"the ring {self.state.name!r} has no worker {name!r}{advice}")
        return self.members[name]

    def free_slots(self) -> Iterator[int]:
        """Yield a slot for each new worker.  Raise Conflict when the ring is full."""
        used = {each.slot for each in self.members.values()}
        free = (slot for slot in count() if slot not in used)
        while len(self.members) < NODES_MAX:
            yield next(free)
        raise Conflict(f"a ring can have at most {NODES_MAX} workers; abandon the dead ones")

    def set_weight(self, name: str, weight: int) -> None:
        self.members[name] = replace(self.members[name], weight=weight)

    def remember_replaced(self, name: str) -> None:
        member = self.members[name]
        self.members[name] = replace(member, replaced=member.replaced_vnodes(self.processes[name]))

    def forget_departed(self) -> None:
        """Remove the workers that have left, unless a recovery may still need their copies."""
        if self.suspended():
            return
        owners = {vnode.owner for vnode in self.vnodes}
        for name, each in self.members.items():
            if each.replaced and not (each.weight or each.slot in owners or name in self.processes):
                # Only a running worker can discard them, so it must not leave again when it starts.
                self.members[name] = replace(each, override=None)
        in_use = {
            slot
            for vnode in set(self.vnodes)
            for slot in (vnode.owner, vnode.target, *(each.slot for each in vnode.copies))
        }
        self.members = {
            name: each
            for name, each in self.members.items()
            if each.weight or each.slot in in_use or each.replaced or name in self.processes
        }

    # -- vnodes ------------------------------------------------------------------------------------

    def owned_by(self, member: Member) -> list[int]:
        return [number for number, vnode in enumerate(self.vnodes) if vnode.owner == member.slot]

    def suspended(self) -> list[int]:
        return [number for number, vnode in enumerate(self.vnodes) if vnode.phase == "suspended"]

    def check_numbers(self, numbers: Iterable[int]) -> None:
        size = len(self.vnodes)
        if not all(0 <= number < size for number in numbers):
            raise BadRequest(f"the ring has only the vnodes 0 to {size - 1}")

    def give(self, number: int, slot: int, previous: int, has_data: bool, chosen: str = "") -> None:
        """Make ``slot`` the owner of a vnode, in the generation after ``previous``."""
        self.vnodes[number] = replace(
            self.vnodes[number],
            generation=previous + 1,
            phase="begun" if has_data else "new",
            owner=slot,
            is_disputed=False,
            last_owner=NOBODY,
            chosen=chosen,
            order=None,
            # Every earlier token is at most the revision that was read, and this one is at most the
            # revision of the commit.
            token=self.state.read_at + 1,
        )

    def release(self, numbers: Iterable[int]) -> None:
        """Make these vnodes new and ownerless, which gives up their data."""
        for number in numbers:
            self.vnodes[number] = replace(
                self.vnodes[number], phase="new", owner=NOBODY, order=None
            )

    def place(self) -> None:
        """Balance the targets among the workers, and give each new vnode to its target."""
        targets = array("H", [vnode.target for vnode in self.vnodes])
        shares = [NodeShare(it.slot, it.weight) for it in self.members.values() if it.weight]
        rearrange(targets, Counter(targets), shares, replicas=1)
        self._move_loads_first(targets)
        for number, (vnode, target) in enumerate(zip(self.vnodes, targets, strict=True)):
            if vnode.target != target:
                self.vnodes[number] = replace(vnode, target=target)
        self.avoid_absent_targets()
        for number, vnode in enumerate(self.vnodes):
            if vnode.phase == "new" and vnode.owner == NOBODY != vnode.target:
                self.give(number, vnode.target, vnode.generation, has_data=False)
        self.choose_loaders()

    def avoid_absent_targets(self) -> None:
        """Give a running target to each vnode whose owner is leaving or gone."""
        staying = {each.slot: each.weight for each in self.members.values() if each.weight}
        running = staying.keys() & {self.members[name].slot for name in self.processes}
        if not running or len(running) == len(staying):
            return
        counts = Counter(vnode.target for vnode in self.vnodes)
        loads = sorted(((counts[slot] + 1) / staying[slot], slot) for slot in running)
        for number, vnode in enumerate(self.vnodes):
            must_move = vnode.owner not in staying and vnode.phase != "suspended"
            if must_move and vnode.target not in running:
                load, slot = loads[0]
                heapq.heapreplace(loads, (load + 1 / staying[slot], slot))
                self.vnodes[number] = replace(vnode, target=slot)

    # -- orders ------------------------------------------------------------------------------------

    def order(self, number: int, slot: int, order: Order) -> None:
        vnode = self.vnodes[number]
        for copy in vnode.copies if order.kind == "load" else ():  # it may be newer than the backup
            self.list_copy(number, replace(copy, status="kept", has_lost=True))
        # The cluster may have forgotten that a load was committed.  If renewing it changed the
        # generation, the copy that was served since would seem to be older than the order.
        previous = vnode.order if vnode.is_only_in_backup else None
        step = 0 if previous is not None and previous.backup == order.backup else ORDER_STEP
        self.give(number, slot, vnode.generation + step - 1, has_data=True)
        self.vnodes[number] = replace(self.vnodes[number], order=order)

    def cancel(self, number: int) -> None:
        vnode = self.vnodes[number]
        assert vnode.order is not None
        self.vnodes[number] = replace(vnode, order=replace(vnode.order, is_cancelled=True))

    def choose_loaders(self) -> None:
        """Choose the worker that loads each vnode which exists only in the backup.

        That is its target, if possible.  Otherwise, a running worker with a backup stands in.
        """
        able = (self.members[name] for name, each in self.processes.items() if each.can_load)
        loaders = sorted(each.slot for each in able if each.weight)
        substitutes = cycle(loaders)
        for number, vnode in enumerate(self.vnodes):
            if vnode.order is None or not vnode.is_only_in_backup:
                continue
            slot = vnode.target
            if loaders and slot not in loaders:
                slot = vnode.owner if vnode.owner in loaders else next(substitutes)
            if slot != vnode.owner:
                self.order(number, slot, vnode.order)

    def _move_loads_first(self, targets: array[int]) -> None:
        """Edit ``targets`` so that a worker gives away unloaded vnodes before those that it serves.

        An unloaded vnode is only in the backup, so it has no data to move, and may not fit on disk.
        """
        loads: dict[int, list[int]] = {}
        for number, vnode in enumerate(self.vnodes):
            if vnode.order is not None and vnode.is_only_in_backup:
                loads.setdefault(targets[number], []).append(number)
        for number, vnode in enumerate(self.vnodes if loads else ()):
            is_leaving = vnode.owner not in (NOBODY, targets[number]) and vnode.order is None
            if is_leaving and loads.get(vnode.owner):
                targets[loads[vnode.owner].pop()] = targets[number]
                targets[number] = vnode.owner

    # -- copies ------------------------------------------------------------------------------------

    def list_copy(self, number: int, copy: Copy) -> None:
        """Add a worker's copy to the vnode's list, replacing any earlier one of that worker."""
        if self.lists_copies:
            others = (each for each in self.vnodes[number].copies if each.slot != copy.slot)
            self.vnodes[number] = replace(self.vnodes[number], copies=(*others, copy))

    def unlist_copy(self, number: int, slot: int) -> None:
        vnode = self.vnodes[number]
        if vnode.copies:
            others = tuple(each for each in vnode.copies if each.slot != slot)
            self.vnodes[number] = replace(vnode, copies=others)

    def copies_of(self, member: Member) -> dict[int, Copy]:
        return {
            number: each
            for number, vnode in enumerate(self.vnodes)
            for each in vnode.copies
            if each.slot == member.slot
        }

    # -- suspensions -------------------------------------------------------------------------------

    def suspend(self, numbers: Iterable[int], cause: str) -> None:
        """Take these vnodes from their owners, until a recovery finds out who has their data."""
        affected = [number for number in numbers if self.vnodes[number].phase != "suspended"]
        for number in affected:
            vnode = self.vnodes[number]
            # The order may already have been carried out, so a rollback must not run again.
            order = vnode.order
            if order is not None and (order.kind == "rollback" or order.is_cancelled):
                order = None
            self.vnodes[number] = replace(
                vnode, phase="suspended", owner=NOBODY, last_owner=vnode.owner, order=order
            )
        if affected:
            self.cause = cause
            self.discard_reports()

    def dispute(self, numbers: Sequence[int], cause: str) -> None:
        """Suspend these vnodes until an operator forces their recovery."""
        self.suspend(numbers, cause)
        for number in numbers:
            self.vnodes[number] = replace(self.vnodes[number], is_disputed=True)
            self.cause = cause

    def discard_reports(self) -> None:
        self.epoch += 1
        self.is_surveyed = False
        self.reports = {}

    def wait_for_unknown_leases(self) -> None:
        self.wait_seconds = max(self.wait_seconds, self.longest_ttl())

    def note_lost_history(self, origin: str, cause: str) -> None:
        """Note that the cluster has lost changes.  With ``hold``, this suspends all vnodes."""
        self.wait_for_unknown_leases()
        # A cluster that went back in time keeps its origin, and can go back again.
        if origin != self.state.origin:
            self.predecessors = (*self.predecessors, origin)[-PREDECESSORS_MAX:]
        if self.hold:
            self.suspend(range(len(self.vnodes)), cause)
            for name in self.members.keys() - self.processes.keys():
                self.set_weight(name, 0)
        else:
            # A vnode's first owner keeps what its storage has, which would now be stale.
            for number, vnode in enumerate(self.vnodes):
                if not has_had_owner(vnode.generation):
                    self.vnodes[number] = replace(vnode, generation=vnode.generation + 1)

    def longest_ttl(self) -> float:
        return max((each.ttl for each in self.members.values()), default=0.0)
