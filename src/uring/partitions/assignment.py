"""Assigns partitions to workers, and moves as few as possible.

:func:`assign` is a pure function from the keys that were read to the next transaction of the
keeper.  A partition that a running worker owns is never taken from it: the worker is told to stop
its work, and the partition moves when the worker has confirmed this, or when its lease has ended.

If others have changed the keys so that a partition has several owners, all of them must stop.  The
partition is then assigned anew, so that its owner has the greatest token.
"""

from __future__ import annotations

from array import array
from collections import Counter
from collections.abc import Collection, Iterator, Sequence, Set

import msgspec
from attrs import define, evolve, field, frozen
from msgspec.structs import replace

from uring.keyspace.commands import ASSIGNMENT, Compare, DeleteRange, Op, Put, Txn
from uring.partitions.model import WEIGHT_MAX, Owned, Ownership, Partitions
from uring.placement.minimal_moves import rearrange
from uring.placement.shares import NodeShare

CHANGES_MAX = 2000
"""The most keys that a transaction changes, so that nodes apply it in some ten milliseconds."""
GROUP_MAX = 100
"""Operations of one nested transaction.  etcd counts those of all levels together, up to 128."""
FAILED_SECONDS = 600
"""The time for which a partition counts for the worker that gave it up."""
_ENCODE = msgspec.json.encode


@frozen
class Assignment:
    """The next transaction, and whether another one must follow it."""

    txn: Txn
    is_last: bool


def assign(found: Partitions, too_new: Collection[int] = (), now: float = 0.0) -> Assignment | None:
    """Return the next transaction that changes owners, None if nothing has to change.

    The workers in ``too_new`` get no partitions yet, so that several workers that start together
    share them at once.  ``now`` is the wall clock.
    """
    receivers = _receivers(found, too_new)
    if not found.count or not receivers:
        return None
    conflicts = found.conflicts()
    blocked = {part for each in conflicts for part in found.parts(each)}
    regular = evolve(found, owned=[each for each in found.owned if each not in conflicts])
    changes = _Changes(regular, receivers, _targets(regular, receivers, blocked, now), int(now))
    repairs = list(_resolve(found, conflicts, int(now)))
    ops = [*repairs, *changes.stops(), *changes.moves()]
    if not ops:
        return None
    is_last = len(ops) <= CHANGES_MAX and not changes.is_unfinished and not repairs
    last = Put(found.key("count"), None)
    unchanged = Compare(found.key("count"), "mod", "=", found.revision)
    return Assignment(
        Txn((unchanged,), (*_grouped(ops[:CHANGES_MAX]), last), label=ASSIGNMENT), is_last
    )


def _resolve(found: Partitions, conflicts: Set[Owned], now: int) -> Iterator[Op]:
    """Tell all owners that conflict to stop; when they know it, delete those that have stopped."""
    owners = [each for each in found.owned if each in conflicts]
    running = [each for each in owners if found.is_served(each) and not each.ownership.next]
    for each in running:
        yield _stop(found, each, found.worker_name(each.worker), now)
    for each in () if running else owners:
        if not found.is_served(each):
            yield DeleteRange(found.key("owners", each.worker, each.number))


def _stop(found: Partitions, owned: Owned, next_: str | None, now: int) -> Txn:
    """Tell an owner to stop its work, unless it has released the partition meanwhile."""
    key = found.key("owners", owned.worker, owned.number)
    value = Ownership(owned.ownership.count, next_, now)
    return Txn((Compare(key, "mod", "=", owned.revision),), (Put(key, _ENCODE(value)),))


def _receivers(found: Partitions, too_new: Collection[int]) -> dict[str, int]:
    """Return the workers that can get partitions, by name; of the same name, only the newest one.

    A worker is not too new if it replaces another one with the same name.
    """
    known = {each.ownership.next for each in found.owned}
    known |= {found.worker_name(each) for each in {each.worker for each in found.owned}}
    receivers = {}
    for worker, about in found.workers.items():
        name = about.name or str(worker)
        if about.weight > 0 and (worker not in too_new or name in known):
            receivers[name] = worker
    return receivers


def _targets(
    found: Partitions, receivers: dict[str, int], blocked: Set[int], now: float
) -> dict[int, str]:
    """Return the name of the worker that each partition should have.

    Partitions that are ``blocked``, or wait for a stopped worker, are left out.
    """
    names = list(receivers)
    slots = {name: slot for slot, name in enumerate(names)}
    running = {worker: slot for slot, worker in enumerate(receivers.values())}
    owners = array("H", (len(names),)) * found.count  # this slot stands for no worker
    waiting = set(blocked)
    given_up: dict[int, int | None] = {}
    for each in found.owned:
        name, present = found.worker_name(each.worker) or "", each.ownership
        parts = found.parts(each)
        if present.next in slots:
            name = present.next
        elif name not in slots and each.worker in found.stopped.keys() - found.workers.keys():
            waiting.update(parts)
            continue
        owner, failed = slots.get(name), running.get(failed_on(each, now))
        if failed is not None:
            given_up.update(dict.fromkeys(parts, None if owner == failed else owner))
        counted = owner if failed is None else failed
        if counted is not None:
            for part in parts:
                owners[part] = counted
    places = [part for part in range(found.count) if part not in waiting]
    targets = array("H", (owners[part] for part in places))
    shares = [
        NodeShare(slot, min(found.workers[worker].weight, WEIGHT_MAX))
        for slot, worker in enumerate(receivers.values())
    ]
    if targets:
        rearrange(targets, Counter(targets), shares, 1)
    result = dict(zip(places, targets, strict=True))
    # A partition counts for the worker that gave it up, which would otherwise get others instead.
    kept = {part: owner for part, owner in given_up.items() if result[part] == owners[part]}
    _give_to_others(result, kept, shares)
    return {part: names[slot] for part, slot in result.items()}


def _give_to_others(
    targets: dict[int, int], given_up: dict[int, int | None], shares: Sequence[NodeShare]
) -> None:
    """Replace the workers that gave partitions up by the present owners, or by other workers."""
    loads = Counter(targets[part] for part in targets.keys() - given_up.keys())
    loads.update(owner for owner in given_up.values() if owner is not None)
    for part, owner in given_up.items():
        if owner is not None:
            targets[part] = owner
            continue
        others = [each for each in shares if each.slot != targets[part]] or shares
        targets[part] = min(others, key=lambda each: loads[each.slot] / each.weight).slot
        loads[targets[part]] += 1


def failed_on(owned: Owned, now: float) -> int:
    """Return the worker that gave the partition up because its work failed, 0 if there is none.

    After some time, this worker gets partitions again, because the reason may have been temporary.
    """
    present = owned.ownership
    if present.released and present.failed and present.next is None:
        return owned.worker
    return present.failed_on if now < present.failed_at + FAILED_SECONDS else 0


@define
class _Changes:
    """The operations that bring the owners nearer to the targets."""

    found: Partitions
    receivers: dict[str, int]
    targets: dict[int, str]
    now: int
    is_unfinished: bool = field(default=False, init=False)
    """Whether the next transaction must create a key again that this one deletes."""

    def stops(self) -> Iterator[Op]:
        """Tell running owners to stop their work, unless they keep the partition."""
        for each in self.found.owned:
            if not self.found.is_served(each):
                continue
            name, present = self.targets[each.number], each.ownership
            keeps = self.receivers[name] == each.worker and present.count == self.found.count
            if not keeps and present.next != name:
                yield _stop(self.found, each, name, self.now)

    def moves(self) -> Iterator[Op]:
        """Give the partitions without a running owner to their targets."""
        assigned: set[int] = set()
        for each in self.found.owned:
            parts = self.found.parts(each)
            assigned.update(parts)
            if self.found.is_served(each) or each.number not in self.targets:
                continue
            # The old key is deleted first, because CHANGES_MAX may end the transaction here.
            yield DeleteRange(self.found.key("owners", each.worker, each.number))
            for part in parts:
                if part == each.number and self._receiver(part) == each.worker:
                    self.is_unfinished = True  # a transaction can change each key only once
                else:
                    yield self._give(part, failed_on(each, self.now))
        yield from (self._give(part) for part in self.targets if part not in assigned)

    def _receiver(self, part: int) -> int:
        return self.receivers[self.targets[part]]

    def _give(self, part: int, failed: int = 0) -> Put:
        worker, ownership = self._receiver(part), Ownership(self.found.count, assigned_at=self.now)
        if failed not in (0, worker):
            ownership = replace(ownership, failed_on=failed, failed_at=self.now)
        return Put(self.found.key("owners", worker, part), _ENCODE(ownership))


def _grouped(ops: Sequence[Op]) -> Iterator[Txn]:
    """Yield nested transactions, because each level can have only so many operations."""
    for start in range(0, len(ops), GROUP_MAX):
        yield Txn((), tuple(ops[start : start + GROUP_MAX]))
