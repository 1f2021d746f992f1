"""The replies of reads, sent only as fast as the client takes them.

Other replies, such as that of a renewal, overtake them.  A result that arrives while the socket is
full is dropped, and read again later, so that a slow client needs little memory.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, TypeAlias

from attrs import define, field

from uring.engine.callbacks import Done

Ask: TypeAlias = Callable[[Done], None]
"""Passes some reads to the engine."""


@define(eq=False)
class PacedReads:
    _send: Callable[[bytes], None]
    _full: Callable[[], bool]
    _replies: deque[bytes] = field(factory=deque, init=False)
    _postponed: deque[tuple[Ask, Done]] = field(factory=deque, init=False)
    _is_repeating: bool = field(default=False, init=False)
    """Whether the engine has a postponed read."""
    _is_resuming: bool = field(default=False, init=False)

    def ask(self, ask: Ask, done: Done) -> None:
        """Read; ``done`` gets the results at a moment when there is room for the replies."""
        ask(partial(self._answered, ask, done))

    def send(self, replies: Sequence[bytes]) -> None:
        self._replies.extend(replies)
        self.resume()

    def resume(self) -> None:
        """Send replies until the socket is full, and repeat a postponed read if none are left."""
        if self._is_resuming:  # the engine may answer at once
            return
        self._is_resuming = True
        try:
            while not self._full():
                if self._replies:
                    self._send(self._replies.popleft())
                elif self._postponed and not self._is_repeating:
                    self._is_repeating = True
                    ask, done = self._postponed.popleft()
                    ask(partial(self._answered_again, ask, done))
                else:
                    break
        finally:
            self._is_resuming = False

    def close(self) -> None:
        self._replies.clear()
        self._postponed.clear()

    def _answered(self, ask: Ask, done: Done, results: Sequence[Any]) -> None:
        if self._replies or self._full():
            self._postponed.append((ask, done))
        else:
            done(results)

    def _answered_again(self, ask: Ask, done: Done, results: Sequence[Any]) -> None:
        self._is_repeating = False
        if self._replies:
            self._postponed.appendleft((ask, done))
        else:
            done(results)  # even if the socket is full again, or this read might never end
        self.resume()
