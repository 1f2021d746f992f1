"""The keeper: the controller that reassigns partitions as workers join, leave and crash.

Every node has a keeper, but only the leader's is active.  It watches the keys of all partition
sets.  When a set changes, the keeper reads all of the set's keys and commits the transaction that
:func:`assign` computes from them.  The transaction is conditional, so it has no effect if another
keeper committed first.

Load reports do not trigger an assignment immediately.  They are handled in the next *round*, a
rebalancing pass that runs at most every ``ROUND_SECONDS``.
"""

import time
from collections.abc import Callable, Sequence
from functools import partial
from math import inf
from typing import Any

from attrs import define, field
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall
from twisted.logger import Logger

from uring.core.engine.interface import Engine
from uring.core.engine.requests import compute, read, write
from uring.core.keyspace.changes import Change
from uring.core.keyspace.commands import ASSIGNMENT, Range
from uring.core.keyspace.keys import after
from uring.core.partitions.model import (
    PREFIX,
    Partitions,
    is_report,
    load,
    name_of,
    partitions_range,
)
from uring.core.partitions.ownership_changes import Assignment, assign
from uring.core.watch import Notification, Sink, Subscription, Watch
from uring.errors import DiskFull, Unavailable, UringError

SETTLE_SECONDS = 0.5
"""New workers receive partitions once no further worker has joined for this long.

Workers that start together therefore get their partitions together.
"""
SETTLE_SECONDS_MAX = 5.0
"""The longest time that a new worker waits for further workers to join."""
TICK_SECONDS = 0.1
RETRY_SECONDS = 1.0
RECHECK_SECONDS = 1.0
"""How long after an assignment the keeper rereads the keys.  Its watch ignores its own writes."""
ROUND_SECONDS = 5.0
"""The minimum interval between two rounds of load balancing."""
LARGE_KEYS = 500
"""If a set has more keys or partitions than this, its assignment is computed in a thread."""


@define
class _Rounds:
    """Rate-limits the rounds of load balancing for one partition set."""

    next_at: float
    is_needed: bool = True
    """Whether anything has changed since the last round."""

    def begin(self, now: float) -> bool:
        """Start a round if the minimum interval has passed.  Return whether a round was started."""
        if now < self.next_at:
            return False
        self.next_at = now + ROUND_SECONDS
        self.is_needed = False
        return True


@define(eq=False)
class Keeper(Sink):
    _engine: Engine
    _clock: Any
    _is_leader: Callable[[], bool]
    _wall_time: Callable[[], float] = time.time
    _log: Logger = field(factory=lambda: Logger(namespace="uring.keeper"))
    _subscription: Subscription | None = field(default=None, init=False)
    """The watch on all partition keys; None while this node is not the leader."""
    _changed: dict[str, None] = field(factory=dict, init=False)
    """The partition sets whose assignment must be recomputed, as an ordered set of names."""
    _later: dict[str, float] = field(factory=dict, init=False)
    """For each partition set, the time at which its assignment must be recomputed."""
    _settled: dict[str, frozenset[int]] = field(factory=dict, init=False)
    """For each partition set, the workers that have finished waiting for others to join."""
    _joining: dict[str, tuple[int, float, float]] = field(factory=dict, init=False)
    """For each partition set: (number of new workers waiting, first join time, last join time)."""
    _rounds: dict[str, _Rounds] = field(factory=dict, init=False)
    """The timing of the load balancing rounds, for each partition set that is balanced by load."""
    _refusals: dict[str, str] = field(factory=dict, init=False)
    """The logged reason for each partition set whose last assignment was refused for space."""
    _is_working: bool = field(default=False, init=False)
    _tick_call: IDelayedCall | None = field(default=None, init=False)

    def start(self) -> None:
        self._tick()

    def stop(self) -> None:
        if self._tick_call is not None and self._tick_call.active():
            self._tick_call.cancel()
        self._unfollow()

    def _tick(self) -> None:
        self._tick_call = self._clock.callLater(TICK_SECONDS, self._tick)
        if not self._is_leader():
            self._unfollow()
        elif self._subscription is None:
            self._follow()
        now = self._clock.seconds()
        for name in [name for name, due in self._later.items() if due <= now]:
            del self._later[name]
            self._changed[name] = None
        self._work()

    def _follow(self) -> None:
        """On becoming the leader, watch the partition keys and check every set once."""
        try:
            self._subscription = self._engine.watch(Watch(prefix=PREFIX), self)
        except Unavailable:
            return
        Deferred.fromCoroutine(self._find_all()).addErrback(self._failed)

    def _unfollow(self) -> None:
        subscription, self._subscription = self._subscription, None
        if subscription is not None:
            subscription.close()
        self._changed.clear()
        self._later.clear()
        for each in self._by_name():
            each.clear()

    def _by_name(self) -> tuple[dict[str, Any], ...]:
        """Return the per-set dictionaries that must be cleared when this node stops leading."""
        return self._settled, self._joining, self._rounds, self._refusals

    def _forget(self, name: str) -> None:
        """Drop all state of a deleted partition set, including its move and crash counters."""
        measures = self._engine.measures
        for each in (*self._by_name(), measures.partition_crashes):
            each.pop(name, None)
        for labels in [labels for labels in measures.partition_moves if labels[0] == name]:
            del measures.partition_moves[labels]

    async def _find_all(self) -> None:
        level = Range(PREFIX, after(PREFIX), delimiter=b"/", prefix=len(PREFIX))
        (found,) = await read(self._engine, level, stale=True)
        self._changed.update((name_of(folder), None) for folder in found.folders)
        self._work()

    def _failed(self, failure: Any) -> None:
        if not failure.check(UringError):
            self._log.failure("failed to list the partition sets", failure=failure)
        self._unfollow()  # the next tick subscribes again

    # -- assignments -----------------------------------------------------------------------------

    def _work(self) -> None:
        if self._changed and not self._is_working:
            self._is_working = True
            Deferred.fromCoroutine(self._assign_all())

    async def _assign_all(self) -> None:
        while self._changed:
            name = next(iter(self._changed))
            del self._changed[name]
            try:
                await self._assign(name)
            except DiskFull as error:
                # Newer releases of etcd refuse assignments until an operator frees space.
                if self._refusals.get(name) != str(error):
                    self._refusals[name] = str(error)
                    text = "cannot assign the partitions of {name}: {error}"
                    self._log.warn(text, name=name, error=error)
                self._later[name] = self._clock.seconds() + RETRY_SECONDS
            except UringError as error:
                self._log.debug("will retry assigning {name}: {error}", name=name, error=error)
                self._later[name] = 0.0
            except Exception:
                self._log.failure("failed to assign the partitions of {name}", name=name)
                self._later[name] = self._clock.seconds() + RETRY_SECONDS
        self._is_working = False

    async def _assign(self, name: str) -> None:
        """Compute and commit the next ownership changes of one partition set, if any."""
        self._later.pop(name, None)  # this run replaces any scheduled one
        is_round = name in self._rounds and self._rounds[name].begin(self._clock.seconds())
        (keys,) = await read(self._engine, partitions_range(name), stale=True)
        # If the read was truncated, give up.  Any worker that is missing from the result would be
        # treated as dead.
        if keys.more:
            self._log.warn(
                "cannot assign the partitions of {name}: the keys below partitions/{name}/"
                " are too large to read; move any other data out of that prefix",
                name=name,
            )
            return
        is_large = len(keys.items) > LARGE_KEYS
        found = await compute(self._engine, lambda: load(name, keys.items), is_large)
        if not found.count:  # the set was deleted, or never existed
            self._forget(name)
            return
        plan = partial(assign, found, self._too_new(found), self._wall_time(), is_round)
        is_large = is_large or found.count > LARGE_KEYS
        next_ = await compute(self._engine, plan, is_large, is_plan=True)
        if not self._is_leader():
            return
        if next_.txn is not None:
            (result,) = await write(self._engine, next_.txn)
            self._refusals.pop(name, None)
            if result.succeeded:
                self._count(name, next_)
            if not (result.succeeded and next_.is_last):
                self._changed[name] = None
            self._check_in(name, RECHECK_SECONDS)
        for seconds in next_.waits:
            self._check_in(name, seconds)
        self._plan_round(found, next_, is_round)

    def _check_in(self, name: str, seconds: float) -> None:
        self._later[name] = min(self._later.get(name, inf), self._clock.seconds() + seconds)

    def _plan_round(self, found: Partitions, last: Assignment, was_round: bool) -> None:
        if not found.is_by_load:
            self._rounds.pop(found.name, None)
            return
        # Delay the first round of load balancing, because the previous leader may have just run
        # one.
        rounds = self._rounds.setdefault(found.name, _Rounds(self._clock.seconds() + ROUND_SECONDS))
        rounds.is_needed |= last.needs_round or not was_round
        if rounds.is_needed:
            self._check_in(found.name, rounds.next_at - self._clock.seconds())

    # -- metrics and the log ---------------------------------------------------------------------

    def _count(self, name: str, done: Assignment) -> None:
        measures = self._engine.measures
        measures.partition_moves.update({(name, why): n for why, n in done.moves.items()})
        measures.partition_crashes[name] += len(done.crashes.new)
        for part in done.crashes.suspects.new_aside:
            self._log.warn(
                "partition {part} of {name} is set aside because it keeps crashing its workers",
                part=part,
                name=name,
            )

    def _too_new(self, found: Partitions) -> frozenset[int]:
        """Return the new workers that get no partitions yet, because more may be about to join."""
        name = found.name
        now = self._clock.seconds()
        workers = frozenset(found.workers)
        # If the set already has owners when this node becomes the leader, its workers are not new,
        # so none of them has to wait.
        settled = self._settled.get(name, workers if found.owned else frozenset())
        new = workers - settled
        count, first, last = self._joining.pop(name, (0, now, now))
        last = now if len(new) > count else last
        due = min(last + SETTLE_SECONDS, first + SETTLE_SECONDS_MAX)
        if new and now < due:
            self._joining[name] = len(new), first, last
            self._settled[name] = settled & workers
            self._later[name] = due
            return new
        self._settled[name] = workers
        return frozenset()

    # -- the watch (see uring.core.watch.Sink) ---------------------------------------------------

    full = False

    def on_events(self, batch: Sequence[Notification]) -> None:
        for notification in batch:
            for event in notification.events:
                if not isinstance(event, Change) or event.label == ASSIGNMENT:
                    continue
                name = name_of(event.name)
                if not is_report(event.name):
                    self._changed[name] = None
                elif rounds := self._rounds.get(name):
                    rounds.is_needed = True
                    self._check_in(name, rounds.next_at - self._clock.seconds())
        self._work()

    def ended(self, error: UringError, resume: int | None) -> None:
        self._subscription = None

    def subscribed(self, revision: int) -> None:
        # On etcd, the watch starts after the initial read, so workers that joined in between would
        # be missed.  Read again now that the watch is active.
        if self._subscription is not None:
            Deferred.fromCoroutine(self._find_all()).addErrback(self._failed)
