"""Computes the transaction that moves partitions toward their target workers.

:func:`assign` is a pure function from a snapshot of the keys to the keeper's next transaction.  A
partition is never taken from a running worker directly.  The worker is told to stop, and the
partition moves only after the worker has confirmed that it stopped, or its lease has expired.

If another client has edited the keys so that a partition has several owners, all of them must stop.
The partition is then reassigned, so that its new owner has the highest fencing token.
"""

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
from uring.utils.batching import slices

CHANGES_MAX = 2000
"""The maximum number of ownership changes per transaction.

With this limit, a node can apply the transaction within tens of milliseconds.
"""
GROUP_MAX = 100
"""The maximum number of operations in one nested transaction.

It stays below etcd's limit of 128, toward which the enclosing transaction's operations also count.
"""
FAILED_CHECK_SECONDS = 60.0
"""The interval between checks on a worker that gave up a failing partition, to see whether it may
receive partitions again."""
_ENCODE = msgspec.json.encode


@frozen
class Assignment:
    """The result of :func:`assign`: the transaction to commit, and when to check again."""

    txn: Txn | None
    """The transaction to commit, or None if nothing has to change."""
    is_last: bool
    """False if the changes are incomplete, so that another transaction must follow immediately."""
    waits: list[float]
    """Delays, in seconds, after which the assignment must be recomputed even if no key changes."""
    moves: Counter[str]
    """The number of partitions that the transaction moves, by reason."""
    crashes: Crashes
    needs_round: bool
    """Whether another round of load balancing is needed even without new load reports."""


def assign(
    found: Partitions, too_new: Collection[int] = (), now: float = 0.0, is_round: bool = False
) -> Assignment:
    """Compute the next ownership changes for an existing partition set.

    The workers in ``too_new`` receive no partitions yet, so that workers that start together get
    their shares in a single step.  ``now`` is the wall-clock time.  If ``is_round`` is true,
    partitions may also move to even out the load.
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
    """Yield the next operations to repair partitions whose ownership keys conflict.

    The repair takes two transactions.  The first tells every running owner to stop.  The second,
    after the owners have stopped, deletes their ownership keys.
    """
    owners = [each for each in found.owned if each in conflicts]
    running = [each for each in owners if found.is_served(each) and not each.ownership.next]
    for each in running:
        yield _stop(found, each, found.worker_name(each.worker), now)
    for each in () if running else owners:
        if not found.is_served(each):
            yield DeleteRange(found.owner_key(each.worker, each.number))


def _stop(found: Partitions, owned: Owned, next_: str | None, now: int) -> Txn:
    """Return a transaction that tells an owner to stop working on a partition.

    The transaction has no effect if the ownership key has changed since it was read, for example
    because the owner has released the partition.
    """
    key = found.owner_key(owned.worker, owned.number)
    value = replace(owned.ownership, next=next_, told_at=now, failed_on=0, failed_at=0)
    return Txn((Compare(key, "mod", "=", owned.revision),), (Put(key, _ENCODE(value)),))


def _receivers(
    found: Partitions, too_new: Collection[int], probation: Collection[int]
) -> dict[str, int]:
    """Return the IDs of the workers that may receive partitions now, by name.

    A worker in ``too_new`` is still eligible if it replaces a worker with the same name.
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
    """Generates the operations that move partitions from their owners to their targets."""

    found: Partitions
    receivers: Mapping[str, int]
    targets: Targets
    withheld: Set[int]
    """The partitions that no worker may run: paused ones, and those set aside after crashes."""
    crashes: Crashes
    loads: Loads | None
    now: float
    log: MoveLog = field(factory=MoveLog, init=False)
    is_unfinished: bool = field(default=False, init=False)
    """Whether changes are left over for the next transaction."""

    def operations(self, limit: int) -> Iterator[Op]:
        for number, op in enumerate(chain(self._stops(), self._moves()), 1):
            yield op
            if number >= limit:
                self.is_unfinished = True
                return

    def _stops(self) -> Iterator[Op]:
        """Yield operations that tell running owners to stop the partitions that they will lose."""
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
                # The partition is paused or set aside, so its owner must stop.  Workers of every
                # release stop when ``next`` is set.  There is no next owner, so use the owner's own
                # name.
                name = found.worker_name(each.worker)
                self.log.add("pause", each.number, name, None)
                yield _stop(found, each, name, int(self.now))

    def _moves(self) -> Iterator[Op]:
        """Yield operations that assign partitions without a running owner to their targets."""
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
                continue  # keep the key, which reserves partitions for a restarting worker
            # Delete the old key before creating new ones.  CHANGES_MAX may cut the transaction off
            # at any point, and a partition must never have two owners.
            yield DeleteRange(found.owner_key(each.worker, each.number))
            for part in parts:
                if part not in targets:
                    continue
                if part == each.number and self.receivers[targets[part]] == each.worker:
                    # The partition returns to the same worker, so its new key is the one that was
                    # just deleted.  A transaction can change a key only once, so leave the creation
                    # to the next transaction.
                    self.is_unfinished = True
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
        # ``crashes.new`` has only the crashes that were just detected.  If no worker could take the
        # partition at the time of the crash, the partition's suspect record shows that crash.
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
    """Split ``ops`` into nested transactions, to stay within the operation limit per level."""
    for group in slices(ops, GROUP_MAX):
        yield Txn((), tuple(group))
