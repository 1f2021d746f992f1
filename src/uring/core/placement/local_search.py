"""Fewer clashes, by exchanges that keep the number of moves and valid loads.

This is a tabu search.  Each step takes a vnode that clashes, and makes the best of these exchanges:

- Two vnodes swap owners, if the number of moves stays the same.
- A vnode that moves goes to another taker, if the loads permit that.
- A vnode stays and one of another giver moves instead, or the reverse, if the loads permit that.

The best exchange may add clashes for a while.  At the end, the best state is restored.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, islice

from attrs import define, field, frozen

from uring.core.placement.augmenting_paths import PathFinder, Steps
from uring.core.placement.pseudorandom import Sequence64
from uring.core.placement.replica_conflicts import PlacementState
from uring.core.placement.shares import NOBODY, Moves, Owners, owned

_PARTNERS_MAX = 600
"""Vnodes that are tried as partners of one vnode."""
_FULL_CHECK_SIZE_MAX = 1 << 16
"""Vnodes of the largest ring that is searched for clashes outside of the moves."""
_PATHS_SIZE_MAX = 1 << 13
"""Vnodes of the largest ring that is searched for augmenting paths."""
_PATHS_NODES_MAX = 24
"""Nodes of the largest ring that is searched for augmenting paths.  Larger ones rarely need any."""
_TABU_STEPS = 8
"""Steps for which an exchanged vnode is not exchanged again."""


@frozen
class Budget:
    """The limits of one search."""

    idle_steps: int = 1000
    """Steps without an improvement after which the search ends."""
    exchanges: int = 400_000
    """Exchanges that are evaluated.  The default takes about a second."""
    uses_paths: bool = True


_BUDGET = Budget()


def reduce_clashes(
    state: PlacementState,
    moves: Moves,
    before: Owners | None,
    limits: Mapping[int, tuple[int, int]],
    budget: Budget = _BUDGET,
) -> None:
    """Improve ``moves`` and the owners in ``state``, which must agree.

    ``before`` is the owners before the change, or None if the ring had none.  ``limits`` is slot ->
    (fewest, most) vnodes of every node after the change.
    """
    search = _Search(state, moves, before, limits, budget)
    search.find_clashes()
    if search.costs:
        search.run()


@define
class _Search:
    state: PlacementState
    moves: Moves
    before: Owners | None
    limits: Mapping[int, tuple[int, int]]
    budget: Budget
    costs: dict[int, int] = field(factory=dict, init=False)
    """Vnode that clashes -> the cost of its clashes."""
    _total: int = field(default=0, init=False)
    _best: int = field(default=0, init=False)
    """The lowest total cost so far."""
    _since_best: list[tuple[int, int]] = field(factory=list, init=False)
    """(vnode, previous owner) of each change since the lowest cost."""
    _loads: Counter[int] = field(factory=Counter, init=False)
    _random: Sequence64 = field(factory=lambda: Sequence64(1), init=False)
    _tabu: dict[int, int] = field(factory=dict, init=False)
    """Vnode -> the last step in which it must not be exchanged."""
    _evaluated: int = field(default=0, init=False)
    _sorted_moves: list[int] | None = field(default=None, init=False)

    def find_clashes(self) -> None:
        """Find the vnodes that clash; in a large ring, only near those that move."""
        state = self.state
        owners = self.state.owners
        if self.before is None or state.size <= _FULL_CHECK_SIZE_MAX:
            suspects = state.clashing()
        else:
            suspects = self._near(v for v in self.moves if state.cost(v, owners[v]))
        self._update_costs(suspects)
        self._best = self._total

    def run(self) -> None:
        """Search until nothing clashes or the limits are reached."""
        self._loads = Counter(self.state.owners)
        self._exchange()
        is_small = self.state.size <= _PATHS_SIZE_MAX and len(self.limits) <= _PATHS_NODES_MAX
        if is_small and self.budget.uses_paths:
            while self.costs and self._evaluated < self.budget.exchanges and self._use_path():
                self._exchange()

    def _use_path(self) -> bool:
        """Remove one clash by an augmenting path; False if none helps."""
        paths = PathFinder(self.state, self._owner_before, self._may_own, list(self.limits))
        for vnode in sorted(self.costs):
            steps = paths.find(vnode)
            if steps is not None:
                self._apply(steps)
                if self._is_best():
                    return True
                self._restore_best()
        return False

    def _exchange(self) -> None:
        """Make the best exchanges until nothing clashes or the limits are reached."""
        step = idle = 0
        budget = self.budget
        self._tabu.clear()
        while self.costs and idle < budget.idle_steps and self._evaluated < budget.exchanges:
            step += 1
            idle += 1
            exchange = self._best_exchange(step)
            if exchange:
                self._apply(exchange)
                for vnode, _ in exchange:
                    self._tabu[vnode] = step + _TABU_STEPS + self._random.below(4)
                if self._is_best():
                    idle = 0
        self._restore_best()

    def _is_best(self) -> bool:
        """Tell whether the cost is lower than ever before, and remember the state if so."""
        if self._total >= self._best:
            return False
        self._best = self._total
        self._since_best.clear()
        return True

    def _restore_best(self) -> None:
        for vnode, slot in reversed(self._since_best):
            self._set_owner(vnode, slot)
        self._since_best.clear()

    def _best_exchange(self, step: int) -> Steps:
        """Return the best exchange for some vnode that clashes; nothing if there is none."""
        clashing = list(self.costs)
        start = self._random.below(len(clashing))
        rotated = clashing[start:] + clashing[:start]
        vnode = next((each for each in rotated if self._tabu.get(each, 0) < step), None)
        best: Steps = ()
        if vnode is None:
            return best
        best_gain = -(1 << 60)
        for exchange in self._exchanges(vnode):
            self._evaluated += 1
            if len(exchange) == 2 and self._tabu.get(exchange[1][0], 0) >= step:
                continue
            gain = self._gain(exchange)
            if gain > best_gain:
                best = exchange
                best_gain = gain
                if gain >= self.costs[vnode]:
                    break  # no exchange gains more
        return best

    # -- possible exchanges ----------------------------------------------------------------------

    def _owner_before(self, vnode: int) -> int:
        return NOBODY if self.before is None else self.before[vnode]

    def _may_own(self, slot: int, more: int) -> bool:
        """Tell whether ``slot`` may own ``more`` vnodes than now."""
        low, high = self.limits.get(slot, (0, -1))
        return low <= self._loads[slot] + more <= high

    def _exchanges(self, vnode: int) -> Iterator[Steps]:
        owners = self.state.owners
        before = self.before
        origin = self._owner_before(vnode)
        owner = owners[vnode]
        moves = owner != origin
        if moves and self._may_own(owner, -1):
            for slot in self.limits:
                if slot not in (owner, origin) and self._may_own(slot, 1):
                    yield ((vnode, slot),)
        for other in self._partners(vnode):
            taker = owners[other]
            if taker == owner:
                continue
            giver = NOBODY if before is None else before[other]
            unmoved = (owner == origin) + (taker == giver)
            if (taker == origin) + (owner == giver) == unmoved:
                yield (vnode, taker), (other, owner)
            elif moves and taker == giver and self._may_own(origin, 1) and self._may_own(taker, -1):
                yield (vnode, origin), (other, owner)
            elif (
                not moves
                and taker != giver
                and self._may_own(owner, -1)
                and self._may_own(giver, 1)
            ):
                yield (vnode, taker), (other, giver)

    def _partners(self, vnode: int) -> Iterable[int]:
        """Return vnodes to exchange with: all of a small ring, some of a large one."""
        size = self.state.size
        if size > _PARTNERS_MAX:
            return self._some_partners(vnode)
        start = self._random.below(size)
        return chain(range(start, size), range(start))

    def _some_partners(self, vnode: int) -> Iterator[int]:
        size = self.state.size
        half = _PARTNERS_MAX // 2
        if self._sorted_moves is None:
            self._sorted_moves = sorted(self.moves)
        moving = self._sorted_moves
        start = self._random.below(len(moving))
        yield from islice(chain(moving[start:], moving[:start]), half)
        origin = self._owner_before(vnode)
        start = self._random.below(size)
        if origin in self.limits:
            yield from islice(owned(self.state.owners, origin, start), half)
        else:
            yield from ((start + step) % size for step in range(half))

    # -- costs -----------------------------------------------------------------------------------

    def _gain(self, exchange: Steps) -> int:
        """Return by how much an exchange lowers the cost of the vnodes in it."""
        state = self.state
        owners = self.state.owners
        previous = [owners[vnode] for vnode, _ in exchange]
        gain = 0
        # One after the other, so that a clash between the two is counted once.
        for vnode, slot in exchange:
            gain += state.cost(vnode, owners[vnode]) - state.cost(vnode, slot)
            owners[vnode] = slot
        for (vnode, _), slot in zip(exchange, previous, strict=True):
            owners[vnode] = slot
        return gain

    def _apply(self, steps: Steps) -> None:
        for vnode, slot in steps:
            self._since_best.append((vnode, self.state.owners[vnode]))
            self._set_owner(vnode, slot)

    def _set_owner(self, vnode: int, slot: int) -> None:
        owners = self.state.owners
        self._loads[owners[vnode]] -= 1
        self._loads[slot] += 1
        owners[vnode] = slot
        if slot == self._owner_before(vnode):
            self.moves.pop(vnode, None)
        else:
            self.moves[vnode] = slot
        self._sorted_moves = None
        self._update_costs(self._near([vnode]))

    def _near(self, vnodes: Iterable[int]) -> list[int]:
        """Return ``vnodes`` and all that can clash with them, ascending."""
        steps = range(1 - self.state.replicas, self.state.replicas)
        size = self.state.size
        return sorted({(vnode + step) % size for vnode in vnodes for step in steps})

    def _update_costs(self, vnodes: Iterable[int]) -> None:
        for vnode in vnodes:
            self._total -= self.costs.pop(vnode, 0)
            cost = self.state.cost(vnode, self.state.owners[vnode])
            if cost:
                self.costs[vnode] = cost
                self._total += cost
