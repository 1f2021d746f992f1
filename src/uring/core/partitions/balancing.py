"""Picks a target worker for each partition, balancing either partition counts or loads.

A *receiver* is a worker that is currently eligible for partitions.  A worker's *fullness* is its
load divided by its fair share, so 1.0 is perfectly balanced.
:mod:`uring.core.partitions.crash_isolation` explains suspects and trials.
"""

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
from uring.core.recipes.assignments import holds_items
from uring.core.recipes.partitions import WEIGHT_MAX

FAILED_SECONDS = 600
"""After a worker gives up a failing partition, balancing counts the partition as that worker's for
this long, so that the worker does not receive another in its place."""
ROUND_PERCENT = 9
"""The maximum percentage of the partitions that one round of load balancing may move.

A round may always move one partition, however small the set is.
"""
UNEVEN = 1.15
"""Partitions move off a worker whose load exceeds its fair share by this factor."""
VERY_UNEVEN = 1.3
"""If a worker's load exceeds its fair share by this factor, balancing becomes stricter for a while
(a *settling period*)."""
SETTLING_SECONDS = 30.0
"""The length of a settling period, in which SETTLING_UNEVEN replaces UNEVEN."""
SETTLING_UNEVEN = 1.07
"""The stricter threshold for moving partitions after a large change in the loads.

Balancing to well below UNEVEN keeps normal fluctuation from causing more moves afterwards.
"""


def failed_on(owned: Owned, now: float) -> int:
    """Return the ID of the worker that gave up the partition after repeated failures, or 0.

    The result reverts to 0 after ``FAILED_SECONDS``.  The cause may have been temporary, so the
    worker should eventually receive partitions again.
    """
    present = owned.ownership
    if present.released and present.failed and present.next is None:
        return owned.worker
    return present.failed_on if now < present.failed_at + FAILED_SECONDS else 0


@define(eq=False)
class Targets:
    """Computes the target worker of each partition.

    Internally, a worker is identified by its *slot*: its index in ``_receivers``.
    """

    _found: Partitions
    _receivers: Mapping[str, int]
    """The IDs of the workers that are eligible for partitions, by name."""
    _suspects: Suspects
    _now: float
    names: dict[int, str] = field(factory=dict, init=False)
    """The result: the target worker's name for each partition that should have an owner."""
    untried: set[int] = field(factory=set, init=False)
    """The partitions that are suspected of crashing workers and must wait for a trial run."""
    newcomers: set[str] = field(factory=set, init=False)
    """The names of the eligible workers that had no partitions before this assignment."""
    is_very_uneven: bool = field(default=False, init=False)
    _weights: list[int] = field(init=False)
    _owners: dict[int, int] = field(factory=dict, init=False)
    """Maps each partition to the index of the worker that balancing treats as its owner."""
    _given_up: dict[int, int | None] = field(factory=dict, init=False)
    """Maps each partition that a worker gave up after repeated failures to its new owner.

    The value is a worker's index, or None if there is no new owner yet.  ``_owners`` still lists
    the partition under the worker that gave it up.
    """

    def __attrs_post_init__(self) -> None:
        workers = self._found.workers
        self._weights = [min(workers[each].weight, WEIGHT_MAX) for each in self._receivers.values()]

    def compute(self, left_out: Set[int], loads: Loads | None, is_round: bool) -> None:
        """Compute each partition's target worker, and start the crash trials that are due.

        At least one worker must be eligible.  A partition gets no target if it is in ``left_out``,
        is reserved for a restarting worker, or is waiting for its trial.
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
            if holds_items(self._found.name) and (
                self.newcomers or len(self._owners) < len(places)
            ):
                # Empty partitions have almost no load, so they could all end up on one worker,
                # which would then get most new items.  Moving them interrupts no work.
                result |= self._by_count([n for n in places if loads.measured[n] == 0], tried)
        # If a worker gave up a partition after repeated failures, the balancing above still counted
        # the partition as that worker's.  Otherwise the worker would look underloaded and receive
        # more partitions.  Now choose the actual owners of such partitions.
        kept = {n: it for n, it in self._given_up.items() if result[n] == self._owners[n]}
        _give_to_others(result, kept, self._weights)
        self._start_trials(result, {result[part] for part in tried})
        self.names = {part: names[slot] for part, slot in result.items()}

    def _read_owners(self, left_out: Set[int]) -> list[int]:
        """Record the current owners, and return the partitions that need a target."""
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
        # rearrange() takes partitions from the end of an overloaded worker's list.  Put those that
        # are in a crash trial first, because moving them would invalidate the trial.
        if tried:
            places = sorted(places, key=lambda part: part not in tried)
        targets = array("H", (self._owners.get(part, nobody) for part in places))
        shares = [NodeShare(slot, weight) for slot, weight in enumerate(self._weights)]
        rearrange(targets, Counter(targets), shares, 1)
        result = dict(zip(places, targets, strict=True))
        crashes = {n: it.crashes for n, it in self._suspects.parts.items() if it.crashes > 1}
        orphans = [part for part in places if part not in self._owners] if crashes else []
        if not crashes.keys().isdisjoint(orphans):
            # Spread the partitions that are suspected of causing crashes over different workers.
            # If they stayed together, the next crash would not narrow down which one is the cause.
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
        """Return the load of the heaviest partition that each worker may receive.

        The result is keyed by the worker's slot.  Workers without a limit are omitted.
        """
        accepts = {}
        counted = Counter(self._owners.values())
        given_up = Counter(self._owners[part] for part in self._given_up)
        for slot, worker in enumerate(self._receivers.values()):
            if 2 * given_up[slot] > counted[slot]:
                accepts[slot] = 0.0  # most of this worker's partitions fail, so give it no more
            elif self._found.workers[worker].balance != "load":
                # This worker does not report loads, so every partition on it counts as average.
                # Don't give it one above 1.5 times the mean, because the excess would go unnoticed.
                accepts[slot] = 1.5 + IDLE_SHARE
        return accepts

    def _start_trials(self, result: dict[int, int], busy: Set[int]) -> None:
        """Start the crash trials that are due.

        Suspect partitions that must keep waiting are removed from ``result``, so they get no owner.
        """
        suspects = self._suspects
        waiting = {n: result.pop(n) for n in sorted(suspects.with_state("waiting")) if n in result}
        if not waiting:
            return
        # A suspect's first trial runs on the worker that balancing chose for it, so that nothing
        # has to move if the trial succeeds.  Suspects with more crashes are spread round-robin over
        # the workers instead, so that the next crash narrows down the cause.
        counts = Counter(result.values())
        slots = sorted(range(len(self._weights)), key=lambda slot: (slot in busy, counts[slot]))
        likely = (part for part in waiting if suspects.parts[part].crashes > 2 + suspects.tolerance)
        waiting.update(zip(list(likely), cycle(slots), strict=False))
        result.update((part, waiting[part]) for part in suspects.start_trials(waiting, busy))
        self.untried = waiting.keys() - result.keys()


def _give_to_others(
    targets: dict[int, int], given_up: dict[int, int | None], weights: Sequence[int]
) -> None:
    """Redirect each partition in ``given_up`` away from the worker on which it failed.

    The partition stays with its current owner if it has one, and otherwise goes to the other worker
    with the fewest partitions for its weight.
    """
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
