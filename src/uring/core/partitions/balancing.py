"""Decides which worker should have each partition, by their numbers or by their loads."""

from __future__ import annotations

from array import array
from collections import Counter
from collections.abc import Mapping, Sequence, Set
from itertools import cycle

from attrs import define, field

from uring.core.partitions.crash_isolation import Suspects
from uring.core.partitions.loads import IDLE_SHARE, Loads
from uring.core.partitions.model import Owned, Partitions, elapsed
from uring.core.placement.by_load import Distribution
from uring.core.placement.minimal_moves import rearrange
from uring.core.placement.shares import NodeShare, interleaved
from uring.core.recipes.partitions import WEIGHT_MAX

FAILED_SECONDS = 600
"""The time for which a partition counts for the worker that gave it up."""
ROUND_PERCENT = 9
"""The most partitions that one round of balancing moves."""
UNEVEN, VERY_UNEVEN = 1.15, 1.3
"""The fullness above which a worker is relieved, and that which shows that the loads are new."""
SETTLING_SECONDS, SETTLING_UNEVEN = 30.0, 1.07
"""For this time after the loads were new, workers are relieved above a lower fullness.  The gap up
to UNEVEN then absorbs the ordinary variation, so that partitions come to rest."""


def failed_on(owned: Owned, now: float) -> int:
    """Return the worker that gave the partition up because its work failed, 0 if there is none.

    After some time, this worker gets partitions again, because the reason may have been temporary.
    """
    present = owned.ownership
    if present.released and present.failed and present.next is None:
        return owned.worker
    return present.failed_on if now < present.failed_at + FAILED_SECONDS else 0


@define(eq=False)
class Targets:
    """The workers that the partitions should have.  Workers are numbered by their slots here."""

    _found: Partitions
    _receivers: Mapping[str, int]
    """The IDs of the workers that can get partitions, by name."""
    _suspects: Suspects
    _now: float
    names: dict[int, str] = field(factory=dict, init=False)
    """The name of the worker for each partition that should have one."""
    untried: set[int] = field(factory=set, init=False)
    """The suspects that must wait for their trials."""
    newcomers: set[str] = field(factory=set, init=False)
    """The workers that had no partitions."""
    is_very_uneven: bool = field(default=False, init=False)
    _weights: list[int] = field(init=False)
    _owners: dict[int, int] = field(factory=dict, init=False)
    """The slot that each partition counts for now."""
    _given_up: dict[int, int | None] = field(factory=dict, init=False)
    """The partitions that count for a worker that gave them up, with their real owners."""

    def __attrs_post_init__(self) -> None:
        workers = self._found.workers
        self._weights = [min(workers[each].weight, WEIGHT_MAX) for each in self._receivers.values()]

    def compute(self, left_out: Set[int], loads: Loads | None, is_round: bool) -> None:
        """Find the worker for each partition, which needs a receiver.  This also starts trials.

        Partitions that are ``left_out``, or wait for a stopped worker or a trial, have none.
        """
        names = list(self._receivers)
        suspects = self._suspects
        places = self._read_owners(left_out)
        if not places:
            return
        counted = set(self._owners.values())
        self.newcomers = {name for slot, name in enumerate(names) if slot not in counted}
        tried = set(suspects.with_state("trial")) & self._owners.keys()
        if loads is None:
            result = self._by_count(places, tried)
        else:
            result = self._by_load(places, tried, loads, is_round)
        # A partition counts for the worker that gave it up, which would otherwise get others.
        kept = {n: it for n, it in self._given_up.items() if result[n] == self._owners[n]}
        _give_to_others(result, kept, self._weights)
        self._start_trials(result, {result[part] for part in tried})
        self.names = {part: names[slot] for part, slot in result.items()}

    def _read_owners(self, left_out: Set[int]) -> list[int]:
        """Find the present owners, and return the partitions that must be placed."""
        found = self._found
        slots = {name: slot for slot, name in enumerate(self._receivers)}
        running = {worker: slot for slot, worker in enumerate(self._receivers.values())}
        awaited = found.stopped.keys() - found.workers.keys()
        waiting = set(left_out)
        for each in found.owned:
            name = found.worker_name(each.worker) or ""
            present = each.ownership
            parts = [part for part in found.parts(each) if part not in left_out]
            if present.next in slots:
                name = present.next
            elif name not in slots and each.worker in awaited:
                waiting.update(parts)
                continue
            owner = slots.get(name)
            failed = running.get(failed_on(each, self._now))
            if failed is not None:
                self._given_up.update(dict.fromkeys(parts, None if owner == failed else owner))
            counted = owner if failed is None else failed
            if counted is not None:
                self._owners.update(dict.fromkeys(parts, counted))
        return [part for part in range(found.count) if part not in waiting]

    def _by_count(self, places: Sequence[int], tried: Set[int]) -> dict[int, int]:
        nobody = len(self._weights)
        if tried:  # each worker gives its last partitions, and a move would spoil a trial
            places = sorted(places, key=lambda part: part not in tried)
        targets = array("H", (self._owners.get(part, nobody) for part in places))
        shares = [NodeShare(slot, weight) for slot, weight in enumerate(self._weights)]
        rearrange(targets, Counter(targets), shares, 1)
        result = dict(zip(places, targets, strict=True))
        crashes = {n: it.crashes for n, it in self._suspects.parts.items() if it.crashes > 1}
        orphans = [part for part in places if part not in self._owners] if crashes else []
        if not crashes.keys().isdisjoint(orphans):
            # If suspects stayed together, the next crash would tell nothing about them.
            takers = interleaved(Counter(result[part] for part in orphans))
            orphans.sort(key=lambda part: -crashes.get(part, 0))
            result.update(zip(orphans, takers, strict=True))
        return result

    def _by_load(
        self, places: Sequence[int], tried: Set[int], loads: Loads, is_round: bool
    ) -> dict[int, int]:
        found = self._found
        result = dict(self._owners)
        distribution = Distribution(
            {part: loads.for_placement(part) for part in places},
            result,
            self._weights,
            tried | self._given_up.keys(),
            self._accepts(),
        )
        distribution.place(part for part in places if part not in self._owners)
        distribution.fill(slot for slot, it in enumerate(self._receivers) if it in self.newcomers)
        if is_round and loads.is_complete:
            self.is_very_uneven = not loads.noted.unsettled_at
            is_settling = self.is_very_uneven or (
                elapsed(loads.noted.unsettled_at, self._now) < SETTLING_SECONDS
            )
            is_uneven = distribution.imbalance() > VERY_UNEVEN
            moving = sum(each.ownership.next is not None for each in found.owned)
            moves_max = max(1, found.count * ROUND_PERCENT // 100) - moving
            before = dict(result)
            distribution.relieve(SETTLING_UNEVEN if is_settling or is_uneven else UNEVEN, moves_max)
            self.is_very_uneven |= is_uneven and before != result
        return result

    def _accepts(self) -> dict[int, float]:
        """Return the highest load of a partition that some workers get from others."""
        accepts = {}
        counted = Counter(self._owners.values())
        given_up = Counter(self._owners[part] for part in self._given_up)
        for slot, worker in enumerate(self._receivers.values()):
            if 2 * given_up[slot] > counted[slot]:
                accepts[slot] = 0.0  # its load is low only because its work fails
            elif self._found.workers[worker].balance != "load":
                accepts[slot] = 1.5 + IDLE_SHARE  # there, a heavy one would count with the mean
        return accepts

    def _start_trials(self, result: dict[int, int], busy: Set[int]) -> None:
        """Remove the suspects from ``result`` that must still wait."""
        suspects = self._suspects
        waiting = {n: result.pop(n) for n in sorted(suspects.with_state("waiting")) if n in result}
        if not waiting:
            return
        # The first trials take place where the partitions can stay, so that a false alarm moves no
        # others.  After another crash, it is more important to separate the suspects.
        counts = Counter(result.values())
        slots = sorted(range(len(self._weights)), key=lambda slot: (slot in busy, counts[slot]))
        likely = (part for part in waiting if suspects.parts[part].crashes > 2 + suspects.tolerance)
        waiting.update(zip(list(likely), cycle(slots), strict=False))
        result.update((part, waiting[part]) for part in suspects.start_trials(waiting, busy))
        self.untried = waiting.keys() - result.keys()


def _give_to_others(
    targets: dict[int, int], given_up: dict[int, int | None], weights: Sequence[int]
) -> None:
    """Replace the workers that gave partitions up by the present owners, or by other workers."""
    if not given_up:
        return
    loads = Counter(targets[part] for part in targets.keys() - given_up.keys())
    loads.update(owner for owner in given_up.values() if owner is not None)
    for part, owner in given_up.items():
        if owner is not None:
            targets[part] = owner
            continue
        others = [slot for slot in range(len(weights)) if slot != targets[part]] or [0]
        targets[part] = min(others, key=lambda slot: loads[slot] / weights[slot])
        loads[targets[part]] += 1
