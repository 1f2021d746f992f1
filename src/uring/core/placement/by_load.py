"""Balances partitions with different loads across weighted workers.

A worker's *level* is its total load divided by its weight.  The *best level* is a lower bound for
the highest level in any assignment: the mean level, or the level that the heaviest partition alone
gives the strongest worker, whichever is higher.  A worker's *fullness* is its level divided by the
best level, so 1.0 is ideal.

A move takes a partition from a *giver* to a *taker*.  All algorithms here are greedy.  They prefer
moving one heavy partition to moving many light ones, because every move interrupts work.
"""

from bisect import bisect_left, insort
from collections.abc import Collection, Iterable, Mapping, Sequence

GOAL = 1.05
"""The target when offloading a worker: partitions are moved away until its load is at most this
multiple of the ideal load."""
FILLED = 0.95
"""A new worker stops receiving partitions when its load per weight reaches this fraction of the
mean."""
EXCHANGE_ABOVE = 1.12
"""If a worker's load exceeds this multiple of the ideal load, and moving a single partition does
not help, it swaps partitions with another worker."""
# An exchange must lower the worker's load by at least this fraction of the ideal load.
EXCHANGE_GAIN = 0.03
EXCHANGES_TRIED = 8
"""The maximum number of partitions, and of other workers, to try when offloading a worker."""


def best_level(loads: Collection[float], weights: Collection[int]) -> float:
    """Return a lower bound for the fullest worker's load per weight, in any assignment."""
    return max(sum(loads) / sum(weights), max(loads, default=0.0) / max(weights))


class Distribution:
    """An assignment of partitions to workers, which its methods improve by updating ``owners``.

    Workers are identified by their index in ``weights``.
    """

    def __init__(
        self,
        loads: Mapping[int, float],
        owners: dict[int, int],
        weights: Sequence[int],
        pinned: Collection[int] = (),
        accepts: Mapping[int, float] | None = None,
    ) -> None:
        """Start from the assignment in ``owners``, which maps partitions to workers.

        :param loads: The positive load of every partition, including partitions without an owner.
        :param pinned: Partitions that must not move.
        :param accepts: Maps a worker to the load of the heaviest partition that it may take over
            from another worker.  Workers that are not listed have no such limit.
        """
        self.owners = owners
        self._loads = loads
        self._weights = weights
        self._accepts = accepts or {}
        self._workers = range(len(weights))
        self._mean = sum(loads.values()) / sum(weights)
        self._best = best_level(loads.values(), weights)
        self._levels = [0.0] * len(weights)
        """Each worker's level: its total load divided by its weight."""
        self._movable: list[list[tuple[float, int]]] = [[] for _ in weights]
        """Each worker's unpinned partitions, as (load, partition) pairs with the lightest first."""
        self._origins: dict[int, int] = {}
        """Maps each partition that has moved to its original owner."""
        for part, worker in owners.items():
            self._levels[worker] += loads[part] / weights[worker]
            if part not in pinned:
                self._movable[worker].append((loads[part], part))
        for each in self._movable:
            each.sort()

    def imbalance(self) -> float:
        """Return the highest load per weight of any worker, divided by the best possible value."""
        return max(self._levels) / self._best

    def place(self, parts: Iterable[int]) -> None:
        """Assign unowned partitions, heaviest first, each to the worker that ends up least full."""
        levels = self._levels
        weights = self._weights
        takers = [each for each in self._workers if self._accepts.get(each) != 0] or self._workers
        for part in sorted(parts, key=self._loads.__getitem__, reverse=True):
            load = self._loads[part]
            level, worker = min([(levels[each] + load / weights[each], each) for each in takers])
            self.owners[part] = worker
            levels[worker] = level

    def fill(self, newcomers: Iterable[int]) -> None:
        """Move partitions from the fullest workers to ``newcomers`` until each has its share."""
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
        """Move at most ``moves_max`` partitions off the overloaded workers.

        A worker is overloaded if its load exceeds ``above`` times the ideal load for its weight.
        """
        levels = self._levels
        goal = GOAL * self._best
        givers = {each: None for each in self._workers if levels[each] > above * self._best}
        self._origins.clear()
        # Loop more than ``moves_max`` times, because a partition that is moved repeatedly counts as
        # only one move.
        for _ in range(4 * moves_max):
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
        """Lower the load of ``giver`` by moving one partition, or by exchanging partitions.

        Return the worker that received the partition, or None if nothing helps.
        """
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
        """Return how much load ``worker`` can add before its load per weight reaches ``level``.

        The result is negative if the worker is already above that level.
        """
        return (level - self._levels[worker]) * self._weights[worker]

    def _choose(self, giver: int, taker: int, down_to: float, up_to: float) -> int | None:
        """Return the best partition to move from ``giver`` to ``taker``, or None if no move helps.

        A worker's level is its load per weight.  The ideal load to move is the smallest of three
        amounts: the load that lowers the giver to the level ``down_to``, the load that raises the
        taker to the level ``up_to``, and the load that makes their levels equal.  The candidates
        are the giver's two partitions just below and just above the ideal load.
        """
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
            """Return how much moving ``load`` would relieve the more loaded of the two workers.

            The result is the drop in load per weight, multiplied by the giver's weight.
            """
            return min(
                load, (levels[giver] - levels[taker] - load / weights[taker]) * weights[giver]
            )

        def worth(candidate: tuple[float, int]) -> float:
            load = candidate[0]
            # A move that overfills the taker counts for only half, because the taker may then have
            # to give away partitions itself.
            return gain(load) if load <= room else gain(load) / 2

        best = max(movable[max(0, place - 1) : min(end, place + 1)], key=worth, default=None)
        # Require a minimum gain.  Otherwise all nearly idle partitions would move, without
        # improving the balance.
        is_useful = best is not None and gain(best[0]) > wanted / (2 * len(movable) + 8)
        return best[1] if best and is_useful else None

    def _exchange(self, part: int, taker: int, returned_max: int) -> tuple[float, list[int]]:
        """Evaluate giving ``part`` to ``taker`` in exchange for up to ``returned_max`` partitions.

        Return (score, partitions that the taker would give back), without moving anything.  The
        score is the higher of the two workers' resulting loads per weight, so lower is better.  All
        exchanges that reach GOAL get the same score.
        """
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
