"""Reads that are answered only as fast as the client takes the replies.

A result that arrives while earlier replies still wait is dropped, and read again later, so that a
slow client needs little memory.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, TypeAlias

from attrs import define, field

from uring.core.engine.callbacks import Done

Ask: TypeAlias = Callable[[Done], None]
"""Passes some reads to the engine."""


@define(eq=False)
class PacedReads:
    _full: Callable[[], bool]
    _postponed: deque[tuple[Ask, Done]] = field(factory=deque, init=False)
    _is_repeating: bool = field(default=False, init=False)
    """Whether the engine has a postponed read."""
    _is_resuming: bool = field(default=False, init=False)

    def ask(self, ask: Ask, done: Done) -> None:
        """Read; ``done`` gets the results at a moment when there is room for the replies."""
        ask(partial(self._answered, ask, done))

    def resume(self) -> None:
        """Repeat the postponed reads, one request after the other, while there is room."""
        if self._is_resuming:  # the engine may answer at once
            return
        self._is_resuming = True
        try:
            while self._postponed and not self._is_repeating and not self._full():
                self._is_repeating = True
                ask, done = self._postponed.popleft()
                ask(partial(self._answered_again, done))
        finally:
            self._is_resuming = False

    def close(self) -> None:
        self._postponed.clear()

    def _answered(self, ask: Ask, done: Done, results: Sequence[Any]) -> None:
        if self._full():
            self._postponed.append((ask, done))
        else:
            done(results)

    def _answered_again(self, done: Done, results: Sequence[Any]) -> None:
        self._is_repeating = False
        done(results)  # even if there is no room again, or this read might never end
        self.resume()
