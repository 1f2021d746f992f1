"""Ends the keys of a ``RingRouter``'s vnode, so that the vnode can move to another worker."""

import math
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial

from uring.client.named_rings.gates import FIRST_SECONDS
from uring.client.named_rings.resources import Resources
from uring.client.routers.endings import (
    POLL_SECONDS,
    Move,
    MoveAttempt,
    Outcome,
    Phase,
    has_listeners,
)
from uring.client.routers.key_table import KeyTable
from uring.client.routers.live_key import LiveKey
from uring.client.routers.uses import Use
from uring.client.routers.vnode_keys import keys_of
from uring.core.recipes.problems import STUCK_HANDOFF
from uring.utils.runtime.base import Cancellable

REVIEW_SECONDS = 0.25
"""How often a vnode whose move is postponed is checked, because its uses may have finished."""


def _uses_of(keys: Sequence[LiveKey]) -> list[Use]:
    return [use for live in keys for use in live.uses]


class RunningAttempt:
    """Carries out one attempt to end a vnode's keys, while the ring admits no new ones for it."""

    def __init__(self, resources: Resources, number: int, move: Move) -> None:
        self.number = number
        self.keys = keys_of(resources.gates, number)
        self._resources = resources
        self._seconds = resources.runtime.seconds
        self._attempt = MoveAttempt(move, self._seconds())
        self._outcome: Outcome | None = None
        self._has_interrupted = False
        self._timer: Cancellable | None = None

    def begin(self) -> None:
        for live in self.keys:
            live.close("move")
        self._review()

    def _review(self) -> None:
        resources = self._resources
        now = self._seconds()
        if resources.gates.is_draining(self.number):
            self._outcome = self._attempt.review(_uses_of(self.keys), now)
            if self._outcome is None:
                self._timer = resources.runtime.call_later(POLL_SECONDS, self._review)
                for live in self.keys:
                    self._has_interrupted |= live.interrupt_if(
                        partial(self._attempt.must_interrupt, now=now)
                    )
                return
            resources.gates.reopen(self.number)
            resources.changes.notify()
        self._reopen_keys()

    def _reopen_keys(self) -> None:
        for live in self.keys:
            live.reopen("move")

    def conclude(self) -> Outcome:
        if self._timer is not None:
            self._timer.cancel()
        gates = self._resources.gates
        outcome = self._outcome or Outcome.CUT_SHORT
        if not (gates.is_open(self.number) or gates.is_draining(self.number)):
            outcome = Outcome.MOVED
        elif any(live.has_failed_to_end for live in self.keys):
            outcome = Outcome.FAILED
        uses = _uses_of(self.keys)
        self._attempt.move.conclude(outcome, uses, self._has_interrupted, self._seconds())
        self._reopen_keys()
        return outcome

    def describe_failure(self) -> str:
        for live in self.keys:
            if live.has_failed_to_end:
                return f"the lifespan of the key {live.key!r:.100} has failed to end"
            if live.uses:
                return f"a request or a task of the key {live.key!r:.100} has not returned"
        return "a key's lifespan has not ended in time"


class Moves:
    """Tells a ``RingRouter``'s ring when a vnode can move, and ends the vnode's keys for that."""

    def __init__(self, table: KeyTable, resources: Resources) -> None:
        self._shared = table.shared
        self._resources = resources
        self._gates = resources.gates
        self._seconds = resources.runtime.seconds
        self._problems = resources.problems(STUCK_HANDOFF, "stuck")
        self._moves: dict[int, Move] = {}

    def _move(self, number: int) -> Move:
        if number not in self._moves:
            self._moves[number] = Move(self._shared.options)
        return self._moves[number]

    def goes_alone(self, number: int) -> bool:
        if number in self._moves and self._moves[number].is_slow:
            return True
        keys = keys_of(self._gates, number)
        if not keys or self._shared.options.lifespan is not None:
            return bool(keys)
        uses = _uses_of(keys)
        is_serving = self._move(number).phase(uses, self._seconds()) is Phase.SERVING
        return is_serving or has_listeners(uses)

    def is_postponed(self, number: int) -> bool:
        keys = keys_of(self._gates, number)
        return bool(keys) and self._move(number).is_postponed(_uses_of(keys), self._seconds())

    def patience(self, number: int) -> float:
        if self.goes_alone(number):
            return MoveAttempt.seconds_max(self._shared.options)
        return FIRST_SECONDS

    @contextmanager
    def draining(self, numbers: Sequence[int]) -> Iterator[None]:
        attempts = [
            RunningAttempt(self._resources, number, self._move(number))
            for number in numbers
            if number in self._moves or not self._gates.is_idle(number)
        ]
        try:
            for attempt in attempts:
                attempt.begin()
            yield
        finally:
            for attempt in attempts:
                if attempt.conclude() is Outcome.FAILED and attempt.number in self._moves:
                    text = f"vnode {attempt.number} cannot be sent: {attempt.describe_failure()}"
                    self._problems.report(attempt.number, text)

    def forget(self, number: int) -> None:
        if self._moves.pop(number, None) is not None:
            self._problems.resolve(number)

    def clear(self) -> None:
        for number in list(self._moves):
            self.forget(number)

    def review(self, now: float) -> float:
        return now + REVIEW_SECONDS if self._moves else math.inf
