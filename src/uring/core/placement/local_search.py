"""Reduces replica clashes by tabu search, without adding moves or violating load limits.

Each step picks a clashing vnode, and applies the best *exchange* of the following kinds:

- Two vnodes swap owners, provided that the total number of moves stays the same.
- A vnode that is moving anyway goes to a different node, if the load limits allow it.
- A moving vnode stays where it was and another node's vnode moves instead, or the reverse, if the
  load limits allow it.

To escape local minima, the search applies the best exchange even if it adds clashes.  The exchanged
vnodes are then *tabu* for a few steps, so that the exchange is not immediately undone.  At the end,
the search restores the best placement it has seen.  In small rings, it then tries augmenting paths
on any remaining clashes.

Clashes are often unavoidable, as when one of two zones has most of the nodes.  So the search stops
when it reaches a lower bound of their cost, or when it no longer makes progress.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, islice
from math import inf

from attrs import define, field, frozen

from uring.core.placement.augmenting_paths import PathFinder, Steps
from uring.core.placement.pseudorandom import Sequence64
from uring.core.placement.replica_conflicts import PlacementState
from uring.core.placement.shares import NOBODY, Moves, Owners, owned

_PARTNERS_MAX = 600
"""The maximum number of other vnodes to consider for an exchange with a clashing vnode."""
_FULL_CHECK_SIZE_MAX = 1 << 16
"""The maximum size, in vnodes, of a ring that is scanned completely for clashes.  In a larger ring,
only the area around moved vnodes is checked."""
_PATHS_SIZE_MAX = 1 << 13
"""The search for augmenting paths is skipped in rings with more vnodes than this."""
_PATHS_NODES_MAX = 24
"""The search for augmenting paths is skipped in rings with more nodes than this, because such rings
rarely need it."""
_TABU_STEPS = 8
"""The minimum number of steps before an exchanged vnode may be exchanged again."""


@frozen
class Budget:
    """Limits on the effort that one search may spend."""

    idle_steps: int
    """The search stops after this many consecutive steps without an improvement."""
    exchanges: int
    """The maximum number of candidate exchanges to evaluate."""
    idle_exchanges: float = inf
    """The search also stops after evaluating this many exchanges without an improvement."""
    path_moves: float = inf
    """The maximum number of candidate moves to evaluate for all augmenting paths together."""
    slack_percent: int = 0
    """How far above their lower bound the mild clashes may stay.  Rounding often puts the bound
    itself out of reach."""
    skips_stuck: bool = False
    """Whether to try no exchanges for a vnode that cannot move, or that gains nothing by moving.
    In a small ring, they are cheap, and moving it can make room for another vnode."""


def reduce_clashes(
    state: PlacementState,
    moves: Moves,
    before: Owners | None,
    limits: Mapping[int, tuple[int, int]],
    budget: Budget | None = None,
) -> None:
    """Reduce clashes by updating ``state.owners`` and ``moves`` in place.

    :param moves: The moves so far, which must already be applied to ``state.owners``.
    :param before: The owners before the rebalance, or None for a new ring.
    :param limits: Maps each remaining node's slot to its (minimum, maximum) number of vnodes.
    """
    if budget is None:
        effort = max(1, state.replicas // 3)  # each evaluation looks at all of a vnode's replicas
        # With zones, give up sooner: few vnodes may move, so their bound is often out of reach.
        budget = Budget(
            idle_steps=300 if state.zones else 1000,
            exchanges=400_000 // effort,
            idle_exchanges=(2400 if state.zones else 60_000) // effort,
            path_moves=(8000 if state.zones else 200_000) // effort,
            slack_percent=2,
            skips_stuck=state.size > _PARTNERS_MAX,
        )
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
    """Maps each clashing vnode to the cost of its clashes."""
    _total: int = field(default=0, init=False)
    _best: int = field(default=0, init=False)
    """The lowest total cost so far."""
    _unavoidable: int = field(default=0, init=False)
    """A lower bound of the total cost."""
    _gains: defaultdict[int, dict[int, int]] = field(factory=lambda: defaultdict(dict), init=False)
    """A cache of the gain from reassigning a single vnode, by vnode and slot."""
    _since_best: list[tuple[int, int]] = field(factory=list, init=False)
    """An undo log of (vnode, previous owner), for returning to the best placement so far."""
    _loads: Counter[int] = field(factory=Counter, init=False)
    _givers: set[int] = field(factory=set, init=False)
    """The slots whose vnodes can move, because they had more than their minimum."""
    _random: Sequence64 = field(factory=lambda: Sequence64(1), init=False)
    _tabu: dict[int, int] = field(factory=dict, init=False)
    """Maps each recently exchanged vnode to the last step at which it is tabu, meaning that it must
    not be exchanged again."""
    _evaluated: int = field(default=0, init=False)
    _sorted_moves: list[int] | None = field(default=None, init=False)

    def find_clashes(self) -> None:
        """Compute the initial costs.  In a large ring, check only the area around moved vnodes."""
        state = self.state
        owners = self.state.owners
        if self.before is None or state.size <= _FULL_CHECK_SIZE_MAX:
            suspects = state.clashing()
            self._unavoidable = state.unavoidable_cost(self.limits, self.budget.slack_percent)
        else:
            suspects = self._near(v for v in self.moves if state.cost(v, owners[v]))
        self._update_costs(suspects)
        self._best = self._total

    def run(self) -> None:
        """Search until only unavoidable clashes remain, or the budget is exhausted."""
        self._loads = Counter(self.state.owners)
        loads = Counter(self.before) if self.before else {NOBODY: self.state.size}
        self._givers = {slot for slot in loads if loads[slot] > self.limits.get(slot, (0, 0))[0]}
        self._exchange()
        if self.state.size <= _PATHS_SIZE_MAX and len(self.limits) <= _PATHS_NODES_MAX:
            budget = self.budget.path_moves
            paths = PathFinder(self.state, self._owner_before, self._may_own, self.limits, budget)
            while self._may_improve() and self._use_path(paths):
                self._exchange()

    def _may_improve(self) -> bool:
        return self._total > self._unavoidable and self._evaluated < self.budget.exchanges

    def _use_path(self, paths: PathFinder) -> bool:
        """Apply the first augmenting path that lowers the cost.  Return False if none does."""
        for vnode in sorted(self.costs):
            steps = paths.find(vnode)
            if steps is not None:
                self._apply(steps)
                if self._is_best():
                    return True
                self._restore_best()
        return False

    def _exchange(self) -> None:
        """Run the tabu search, then restore the best placement that it found."""
        step = 0
        idle = 0
        budget = self.budget
        self._tabu.clear()
        give_up_at = self._evaluated + budget.idle_exchanges
        while self._may_improve() and idle < budget.idle_steps and self._evaluated < give_up_at:
            step += 1
            idle += 1
            exchange = self._best_exchange(step)
            if exchange:
                self._apply(exchange)
                for vnode, _ in exchange:
                    self._tabu[vnode] = step + _TABU_STEPS + self._random.below(4)
                if self._is_best():
                    idle = 0
                    give_up_at = self._evaluated + budget.idle_exchanges
        self._restore_best()

    def _is_best(self) -> bool:
        """Return whether the total cost is the lowest so far.

        If so, the current placement becomes the one that :meth:`_restore_best` returns to.
        """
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
        """Pick a random clashing vnode, and return the best exchange found for it.

        Recently exchanged (tabu) vnodes are skipped.  Return an empty tuple if no exchange is
        possible.
        """
        start = self._random.below(len(self.costs))
        rotated = chain(islice(self.costs, start, None), islice(self.costs, start))
        vnode = next((each for each in rotated if self._tabu.get(each, 0) < step), None)
        best: Steps = ()
        if vnode is None or (self.budget.skips_stuck and self._is_stuck(vnode)):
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
                    # This exchange is good enough: it saves the whole cost of the vnode's clashes.
                    break
        return best

    # -- possible exchanges ----------------------------------------------------------------------

    def _owner_before(self, vnode: int) -> int:
        return NOBODY if self.before is None else self.before[vnode]

    def _is_stuck(self, vnode: int) -> bool:
        if self._owner_before(vnode) not in self._givers:
            return True
        return all(self.state.cost(vnode, slot) >= self.costs[vnode] for slot in self.limits)

    def _may_own(self, slot: int, more: int) -> bool:
        """Return whether a node stays within its limits if its vnode count changes by ``more``."""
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
                    # The vnode is moving anyway, so send it to a different node.
                    yield ((vnode, slot),)
        may_stay = moves and self._may_own(origin, 1)
        may_leave = not moves and self._may_own(owner, -1)
        for other in self._partners(vnode):
            taker = owners[other]
            if taker == owner:
                continue
            giver = NOBODY if before is None else before[other]
            unmoved = (owner == origin) + (taker == giver)
            if (taker == origin) + (owner == giver) == unmoved:
                # Swap the two vnodes' owners.  The condition checks that as many vnodes are on
                # their original node after the swap as before, so the swap adds no moves.
                yield (vnode, taker), (other, owner)
            elif may_stay and taker == giver and self._may_own(taker, -1):
                # Cancel this vnode's move, and move the other vnode instead.
                yield (vnode, origin), (other, owner)
            elif may_leave and taker != giver and self._may_own(giver, 1):
                # Cancel the other vnode's move, and move this vnode instead.
                yield (vnode, taker), (other, giver)

    def _partners(self, vnode: int) -> Iterable[int]:
        """Return the vnodes to try exchanging with ``vnode``.

        In a small ring these are all vnodes, and in a large ring they are a sample.
        """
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
        """Return how much an exchange would lower the cost of its vnodes, without applying it."""
        state = self.state
        owners = self.state.owners
        gain = 0
        distance = abs(exchange[0][0] - exchange[-1][0])
        if state.replicas <= distance <= state.size - state.replicas:  # they cannot clash
            for vnode, slot in exchange:
                known = self._gains[vnode]
                if slot not in known:
                    known[slot] = state.cost(vnode, owners[vnode]) - state.cost(vnode, slot)
                gain += known[slot]
            return gain
        previous = [owners[vnode] for vnode, _ in exchange]
        # Reassign the vnodes one at a time, so that a clash between them is counted only once.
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
        """Return ``vnodes`` and all vnodes close enough to clash with them, in ascending order."""
        steps = range(1 - self.state.replicas, self.state.replicas)
        size = self.state.size
        return sorted({(vnode + step) % size for vnode in vnodes for step in steps})

    def _update_costs(self, vnodes: Iterable[int]) -> None:
        for vnode in vnodes:
            self._gains.pop(vnode, None)
            self._total -= self.costs.pop(vnode, 0)
            cost = self.state.cost(vnode, self.state.owners[vnode])
            if cost:
                self.costs[vnode] = cost
                self._total += cost
