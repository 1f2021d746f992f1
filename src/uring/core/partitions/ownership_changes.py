"""Computes the transaction that brings the owners of partitions nearer to their targets.

:func:`assign` is a pure function from the keys that were read to the next transaction of the
keeper.  A partition that a running worker owns is never taken from it: the worker is told to stop
its work, and the partition moves when the worker has confirmed this, or when its lease has ended.

If others have changed the keys so that a partition has several owners, all of them must stop.  The
partition is then assigned anew, so that its owner has the greatest token.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence, Set
from itertools import chain

import msgspec
from attrs import define, evolve, field, frozen
from msgspec.structs import replace

from uring.core.keyspace.commands import ASSIGNMENT, Compare, DeleteRange, Op, Put, Txn
from uring.core.partitions.balancing import Targets, failed_on
from uring.core.partitions.loads import Loads, Noted, next_sample, read_loads
from uring.core.partitions.model import Owned, Ownership, Partitions, stored
from uring.core.partitions.move_history import MoveLog, Reason
from uring.core.partitions.probation import Crashes
from uring.utils.batching import batched

CHANGES_MAX = 2000
"""The most owners that a transaction changes, so that nodes apply it in some ten milliseconds."""
GROUP_MAX = 100
"""Operations of one nested transaction.  etcd counts those of all levels together, up to 128."""
FAILED_CHECK_SECONDS = 60.0
"""The interval of checks whether a worker on which work has failed can get partitions again."""
_ENCODE = msgspec.json.encode


@frozen
class Assignment:
    """The next steps of the keeper."""

    txn: Txn | None
    """None if nothing has to change."""
    is_last: bool
    """False if another transaction must follow at once."""
    waits: list[float]
    """The seconds after which the result changes although no key does."""
    moves: Counter[str]
    """The number of partitions that the transaction moves, by reason."""
    crashes: Crashes
    loads: Loads | None
    needs_round: bool
    """Whether balancing must go on, even if no worker reports anything new."""


def assign(
    found: Partitions, too_new: Collection[int] = (), now: float = 0.0, is_round: bool = False
) -> Assignment:
    """Return the next step for partitions that exist.

    The workers in ``too_new`` get no partitions yet, so that several workers that start together
    share them at once.  ``now`` is the wall clock.  With ``is_round``, loads are balanced.
    """
    crashes = Crashes(found, now)
    loads = read_loads(found, now)
    crashes.review()
    probation = crashes.probation()
    conflicts = found.conflicts()
    receivers = _receivers(found, too_new, probation)
    blocked = {part for each in conflicts for part in found.parts(each)}
    withheld = found.paused | set(crashes.suspects.with_state("aside"))
    regular = found
    if conflicts:
        regular = evolve(found, owned=[each for each in found.owned if each not in conflicts])
    targets = Targets(regular, receivers, crashes.suspects, now)
    if receivers:
        targets.compute(blocked | withheld, loads, is_round)
    changes = _Changes(regular, receivers, targets, withheld, crashes, loads, now)
    repairs = list(_resolve(found, conflicts, int(now))) if receivers else []
    ops = [*repairs, *changes.operations(CHANGES_MAX - len(repairs))][:CHANGES_MAX]
    notes = [*crashes.puts(), *changes.log.puts(found, now)]
    waits = [*crashes.suspects.waits, *probation.values()]
    if any(failed_on(each, now) for each in found.owned):
        waits.append(FAILED_CHECK_SECONDS)
    if loads is not None and is_round:
        notes += _note_loads(found, loads, targets.is_very_uneven, now)
    if loads is not None and not ops:
        sample = next_sample(found, loads.by_worker(found.served()), now)
        notes += [sample] if isinstance(sample, Put) else []
        waits += [sample] if isinstance(sample, float) else []
    return Assignment(
        _transaction(found, crashes, ops, notes),
        not changes.is_unfinished and not repairs,
        waits,
        changes.log.counts(),
        crashes,
        loads,
        loads is not None and (bool(ops) or not loads.is_complete),
    )


def _transaction(
    found: Partitions, crashes: Crashes, ops: Sequence[Op], notes: Sequence[Put]
) -> Txn | None:
    if not ops and not notes:
        return None
    unchanged = (
        Compare(stored(found.keys.count), "mod", "=", found.revision),
        Compare(stored(found.keys.paused), "mod", "=", found.paused_revision),
        crashes.unchanged(),
    )
    last = [Put(stored(found.keys.count), None)] if ops else []
    return Txn(unchanged, (*_grouped(ops), *notes, *last), label=ASSIGNMENT)


def _note_loads(found: Partitions, loads: Loads, is_very_uneven: bool, now: float) -> list[Put]:
    if not is_very_uneven and not loads.has_changed():
        return []
    unsettled_at = round(now, 3) if is_very_uneven else loads.noted.unsettled_at
    return [found.put_note("loads", Noted(loads.measured, unsettled_at))]


def _resolve(found: Partitions, conflicts: Set[Owned], now: int) -> Iterator[Op]:
    """Tell all owners that conflict to stop; when they know it, delete those that have stopped."""
    owners = [each for each in found.owned if each in conflicts]
    running = [each for each in owners if found.is_served(each) and not each.ownership.next]
    for each in running:
        yield _stop(found, each, found.worker_name(each.worker), now)
    for each in () if running else owners:
        if not found.is_served(each):
            yield DeleteRange(found.owner_key(each.worker, each.number))


def _stop(found: Partitions, owned: Owned, next_: str | None, now: int) -> Txn:
    """Tell an owner to stop its work, unless it has released the partition meanwhile."""
    key = found.owner_key(owned.worker, owned.number)
    value = replace(owned.ownership, next=next_, told_at=now, failed_on=0, failed_at=0)
    return Txn((Compare(key, "mod", "=", owned.revision),), (Put(key, _ENCODE(value)),))


def _receivers(
    found: Partitions, too_new: Collection[int], probation: Collection[int]
) -> dict[str, int]:
    """Return the workers that get partitions now, by name.

    A worker is not too new if it replaces another one with the same name.
    """
    known = {each.ownership.next for each in found.owned}
    known |= {found.worker_name(each) for each in {each.worker for each in found.owned}}
    return {
        name: worker
        for name, worker in found.candidates().items()
        if worker not in probation and (worker not in too_new or name in known)
    }


@define
class _Changes:
    """The operations that bring the owners nearer to the targets."""

    found: Partitions
    receivers: Mapping[str, int]
    targets: Targets
    withheld: Set[int]
    """The partitions that nobody may work on."""
    crashes: Crashes
    loads: Loads | None
    now: float
    log: MoveLog = field(factory=MoveLog, init=False)
    is_unfinished: bool = field(default=False, init=False)
    """Whether the next transaction must continue this one."""

    def operations(self, limit: int) -> Iterator[Op]:
        for number, op in enumerate(chain(self._stops(), self._moves()), 1):
            yield op
            if number >= limit:
                self.is_unfinished = True
                return

    def _stops(self) -> Iterator[Op]:
        """Tell running owners to stop their work, unless they keep the partition."""
        found = self.found
        targets = self.targets.names
        for each in found.owned:
            if not found.is_served(each):
                continue
            name = targets.get(each.number)
            present = each.ownership
            if name is not None:
                keeps = self.receivers[name] == each.worker and present.count == found.count
                if not keeps and present.next != name:
                    if present.next is None:
                        reason = self._why_stopped(each, name)
                        self.log.add(reason, each.number, found.worker_name(each.worker), name)
                    yield _stop(found, each, name, int(self.now))
            elif present.next is None and not self.withheld.isdisjoint(found.parts(each)):
                # Workers of all releases stop when there is a next owner, even if they are that.
                name = found.worker_name(each.worker)
                self.log.add("pause", each.number, name, None)
                yield _stop(found, each, name, int(self.now))

    def _moves(self) -> Iterator[Op]:
        """Give the partitions without a running owner to their targets."""
        found = self.found
        targets = self.targets.names
        assigned = set[int]()
        waiting = self.withheld | self.targets.untried
        for each in found.owned:
            parts = found.parts(each)
            assigned.update(parts)
            if found.is_served(each) or not (each.number in targets or each.number in waiting):
                continue
            if each.worker in found.stopped and len(parts) > 1 and targets.keys().isdisjoint(parts):
                continue  # the others of these partitions wait for this worker
            # The old key is deleted first, because CHANGES_MAX may end the transaction here.
            yield DeleteRange(found.owner_key(each.worker, each.number))
            for part in parts:
                if part not in targets:
                    continue
                if part == each.number and self.receivers[targets[part]] == each.worker:
                    self.is_unfinished = True  # a transaction can change each key only once
                else:
                    self._log_take_over(each, part)
                    yield self._give(part, failed_on(each, self.now))
        reason: Reason = "resume" if found.paused_revision > found.revision else "start"
        for part in (part for part in targets if part not in assigned):
            self.log.add(self._trial_of(part) or reason, part, None, targets[part])
            yield self._give(part)

    def _give(self, part: int, failed: int = 0) -> Put:
        worker = self.receivers[self.targets.names[part]]
        seconds, milliseconds = divmod(int(self.now * 1000), 1000)
        load = None if self.loads is None else self.loads.measured[part]
        value = Ownership(
            self.found.count, assigned_at=seconds, assigned_ms=milliseconds, load=load
        )
        if failed not in (0, worker):
            value = replace(value, failed_on=failed, failed_at=seconds)
        return Put(self.found.owner_key(worker, part), _ENCODE(value))

    # -- reasons ---------------------------------------------------------------------------------

    def _why_stopped(self, owned: Owned, next_: str) -> Reason:
        owner = self.found.workers[owned.worker]
        if owned.ownership.count != self.found.count:
            return "resize"
        if owner.weight <= 0:
            return "drain" if owner.drained else "leave"
        if owner.name == next_:
            return "restart"
        return "join" if next_ in self.targets.newcomers else "balance"

    def _log_take_over(self, owned: Owned, part: int) -> None:
        present = owned.ownership
        next_ = self.targets.names[part]
        if present.next is not None and present.released:
            return  # this move was logged when the owner was told to stop
        name = self.found.worker_name(owned.worker) or self.crashes.new.get(owned.worker)
        # The crash may have been noted earlier, when no worker could take the partition.
        has_crashed = owned.worker in self.crashes.new or part in self.crashes.suspects.parts
        reason: Reason = "leave"
        if present.failed:
            reason = "failure"
        elif owned.worker in self.found.stopped:
            reason = "restart"
        elif not present.released and self.found.has_rejoined(owned.worker):
            reason = "rejoin"
        elif not present.released and has_crashed:
            reason = self._trial_of(part) or "crash"
        self.log.add(reason, part, name or str(owned.worker), next_)

    def _trial_of(self, part: int) -> Reason | None:
        if not self.crashes.suspects.is_on_trial(part):
            return None
        return "retry" if self.crashes.suspects.parts[part].asides else "trial"


def _grouped(ops: Sequence[Op]) -> Iterator[Txn]:
    """Yield nested transactions, because each level can have only so many operations."""
    for group in batched(ops, GROUP_MAX):
        yield Txn((), tuple(group))
