"""Applies backpressure to reads, so that they are answered only as fast as the client receives.

If a result arrives while the client's send buffer is full, it is discarded and the read is run
again later.  This limits the memory that a slow client can tie up.
"""

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from attrs import define, field

from uring.core.engine.callbacks import Done

type Ask = Callable[[Done], None]
"""Submits a group of reads to the engine, and passes the results to the given callback."""


@define(eq=False)
class PacedReads:
    _full: Callable[[], bool]
    _postponed: deque[tuple[Ask, Done]] = field(factory=deque, init=False)
    _is_repeating: bool = field(default=False, init=False)
    """Whether a postponed read is currently in flight."""
    _is_resuming: bool = field(default=False, init=False)

    def ask(self, ask: Ask, done: Done) -> None:
        """Run a read, and call ``done`` with the results once the send buffer has room."""
        ask(partial(self._answered, ask, done))

    def resume(self) -> None:
        """Rerun the postponed reads one at a time, as long as the send buffer has room."""
        if self._is_resuming:  # Avoid recursion if the engine answers synchronously.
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
        # Reply even if the buffer is full again.  Otherwise, this read could be postponed forever.
        done(results)
        self.resume()
