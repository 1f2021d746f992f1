"""Placement of partitions whose loads differ.

The *fullness* of a worker is its load per weight, relative to the best that is possible: the mean,
or the heaviest partition on the strongest worker if that is more.  All methods are greedy, and
prefer one heavy partition to many light ones, because each move interrupts work.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Collection, Iterable, Mapping, Sequence

GOAL = 1.05
"""The fullness to which a worker is relieved."""
FILLED = 0.95
"""The part of the mean with which a new worker has enough."""
EXCHANGE_ABOVE = 1.12
"""The fullness above which partitions are exchanged if no single move helps."""
EXCHANGE_GAIN = 0.03
EXCHANGES_TRIED = 8
"""The number of partitions, and of other workers, that are tried for an exchange."""


def best_level(loads: Collection[float], weights: Collection[int]) -> float:
    """Return the load per weight that the fullest worker has at least."""
    return max(sum(loads) / sum(weights), max(loads, default=0.0) / max(weights))


class Distribution:
    """The partitions of workers, which are numbered from 0.  Its methods change ``owners``."""

    def __init__(
        self,
        loads: Mapping[int, float],
        owners: dict[int, int],
        weights: Sequence[int],
        pinned: Collection[int] = (),
        accepts: Mapping[int, float] | None = None,
    ) -> None:
        """``loads`` are positive, and include the partitions that have no owner yet.

        Partitions that are ``pinned`` do not move.  For some workers, ``accepts`` has the highest
        load of a partition that may move there from another worker.
        """
        self.owners = owners
        self._loads = loads
        self._weights = weights
        self._accepts = accepts or {}
        self._workers = range(len(weights))
        self._mean = sum(loads.values()) / sum(weights)
        self._best = best_level(loads.values(), weights)
        self._levels = [0.0] * len(weights)
        """The load per weight of each worker."""
        self._movable: list[list[tuple[float, int]]] = [[] for _ in weights]
        """The loads and numbers of each worker's partitions, the lightest first."""
        self._origins: dict[int, int] = {}
        """The former owner of each partition that has moved."""
        for part, worker in owners.items():
            self._levels[worker] += loads[part] / weights[worker]
            if part not in pinned:
                self._movable[worker].append((loads[part], part))
        for each in self._movable:
            each.sort()

    def imbalance(self) -> float:
        """Return the fullness of the fullest worker."""
        return max(self._levels) / self._best

    def place(self, parts: Iterable[int]) -> None:
        """Give partitions without an owner to the workers with the most room, heavy ones first."""
        levels = self._levels
        weights = self._weights
        takers = [each for each in self._workers if self._accepts.get(each) != 0] or self._workers
        for part in sorted(parts, key=self._loads.__getitem__, reverse=True):
            load = self._loads[part]
            level, worker = min([(levels[each] + load / weights[each], each) for each in takers])
            self.owners[part] = worker
            levels[worker] = level

    def fill(self, newcomers: Iterable[int]) -> None:
        """Move partitions from the fullest workers to new ones, until these have their shares."""
        levels = self._levels
        takers = list(newcomers)
        givers = [each for each in self._workers if each not in takers]
        while takers and givers:
            taker = min(takers, key=levels.__getitem__)
            giver = max(givers, key=levels.__getitem__)
            if levels[taker] >= FILLED * min(self._mean, levels[giver]):
                return
            part = self._choose(giver, taker, self._mean, self._mean)
            if part is not None:
                self._move(part, taker)
            elif taker in self._accepts and len(takers) > 1:
                takers.remove(taker)
            else:
                givers.remove(giver)

    def relieve(self, above: float, moves_max: int) -> None:
        """Relieve the workers whose fullness is ``above``, by moving up to ``moves_max``."""
        levels = self._levels
        goal = GOAL * self._best
        givers = {each: None for each in self._workers if levels[each] > above * self._best}
        self._origins.clear()
        for _ in range(4 * moves_max):  # a partition that moves again counts only once
            left = moves_max - len(self._origins)
            if not givers or left <= 0:
                return
            giver = max(givers, key=levels.__getitem__)
            taker = None if levels[giver] <= goal else self._relieve_once(giver, left)
            if taker is None:
                del givers[giver]
            elif levels[taker] > max(above, EXCHANGE_ABOVE) * self._best:
                givers[taker] = None

    def _relieve_once(self, giver: int, moves_max: int) -> int | None:
        """Make one move or exchange, and return the other worker; None if nothing helps."""
        levels = self._levels
        others = sorted(self._workers, key=lambda each: self._room(each, self._best), reverse=True)
        takers = [each for each in others if levels[each] < levels[giver]]
        takers = [each for each in takers if self._accepts.get(each) != 0][:EXCHANGES_TRIED]
        for taker in takers:
            part = self._choose(giver, taker, self._best, GOAL * self._best)
            if part is not None:
                self._move(part, taker)
                return taker
        if levels[giver] <= EXCHANGE_ABOVE * self._best:
            return None
        exchanges = (
            (*self._exchange(part, taker, moves_max - 1), part, taker)
            for load, part in self._movable[giver][-EXCHANGES_TRIED:]
            for taker in takers
            if load <= self._accepts.get(taker, load)
        )
        enough = levels[giver] - EXCHANGE_GAIN * self._best
        useful = [each for each in exchanges if each[0] <= enough]
        if not useful:
            return None
        _, returned, part, taker = min(useful, key=lambda each: (each[0], len(each[1])))
        self._move(part, taker)
        for each in returned:
            self._move(each, giver)
        return taker

    def _room(self, worker: int, level: float) -> float:
        """Return the load that brings a worker up to ``level``; negative if it is above."""
        return (level - self._levels[worker]) * self._weights[worker]

    def _choose(self, giver: int, taker: int, down_to: float, up_to: float) -> int | None:
        """Return the partition that brings two workers nearest to these levels, if any helps."""
        levels = self._levels
        weights = self._weights
        movable = self._movable[giver]
        excess = -self._room(giver, down_to)
        room = self._room(taker, up_to)
        evens = (levels[giver] - levels[taker]) / (1 / weights[giver] + 1 / weights[taker])
        wanted = min(each for each in (excess, room, evens) if each > 0)
        end = bisect_left(movable, (self._accepts.get(taker, float("inf")),))
        place = min(end, bisect_left(movable, (wanted,)))

        def gain(load: float) -> float:
            """Return by how much the fuller one of both gets less full, as a load of the giver."""
            return min(
                load, (levels[giver] - levels[taker] - load / weights[taker]) * weights[giver]
            )

        def worth(candidate: tuple[float, int]) -> float:
            load = candidate[0]
            return gain(load) if load <= room else gain(load) / 2  # the taker may need relief

        best = max(movable[max(0, place - 1) : min(end, place + 1)], key=worth, default=None)
        # Partitions that carry almost nothing would all move, and change nothing.
        is_useful = best is not None and gain(best[0]) > wanted / (2 * len(movable) + 8)
        return best[1] if best and is_useful else None

    def _exchange(self, part: int, taker: int, returned_max: int) -> tuple[float, list[int]]:
        """Return the higher level after ``taker`` gets ``part``, and what it returns for that."""
        giver = self.owners[part]
        weights = self._weights
        goal = GOAL * self._best
        low = self._levels[giver] - self._loads[part] / weights[giver]
        high = self._levels[taker] + self._loads[part] / weights[taker]
        returned: list[int] = []
        for load, other in reversed(self._movable[taker]):
            if high <= max(low, goal) or len(returned) >= returned_max:
                break
            raised = low + load / weights[giver]
            fits = raised <= max(goal, high - load / weights[taker] + EXCHANGE_GAIN * self._best)
            if fits and load <= self._accepts.get(giver, load):
                returned.append(other)
                low = raised
                high -= load / weights[taker]
        return max(low, high, goal), returned

    def _move(self, part: int, taker: int) -> None:
        giver = self.owners[part]
        load = self._loads[part]
        del self._movable[giver][bisect_left(self._movable[giver], (load, part))]
        insort(self._movable[taker], (load, part))
        self._levels[giver] -= load / self._weights[giver]
        self._levels[taker] += load / self._weights[taker]
        self.owners[part] = taker
        if self._origins.setdefault(part, giver) == taker:
            del self._origins[part]
