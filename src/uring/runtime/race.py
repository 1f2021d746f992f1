"""Attempts that begin one after the other, and of which the first success counts (RFC 8305)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Generic, TypeVar

from uring.errors import Unavailable, UringError
from uring.runtime.base import Condition, Runtime, Task
from uring.runtime.errors import most_informative

T = TypeVar("T")

DELAY_SECONDS = 0.25
"""The time after which the next attempt begins, as RFC 8305 recommends."""
HEDGE_SECONDS_MAX = 2.0
STEP_SECONDS = 0.05
"""Delays are counted in steps, so that a pause of this process is only one of them."""


async def race(
    runtime: Runtime,
    attempts: Sequence[Callable[[], Awaitable[T]]],
    delay: float = DELAY_SECONDS,
    *,
    discard: Callable[[T], object] = lambda result: None,
    repeat: bool = False,
) -> T:
    """Return the first result, and cancel the other attempts; ``discard`` gets further results.

    Each attempt begins when the one before it has raised Unavailable, or has taken ``delay``
    seconds.  Any other error ends the race, and so does a failure of all attempts.  Until then,
    ``repeat`` lets a failed attempt begin again after ``delay``.
    """
    if len(attempts) == 1:
        return await attempts[0]()
    running = _Attempts(runtime, discard)
    errors: dict[int, UringError] = {}
    due, newest = {0: running.now}, -1
    try:
        while True:
            now = running.now
            if (ended := running.pop_ended()) is not None:
                index, task = ended
                if not isinstance(task.error, Unavailable):
                    return task.result()
                errors[index] = task.error
                if repeat:
                    due[index] = now + delay
                if index == newest and index + 1 in due:
                    due[index + 1] = now
            elif len(errors) == len(attempts):
                raise most_informative(errors.values())
            elif (first := min(due, key=due.__getitem__, default=None)) is None:
                await running.changed.wait()
            elif due[first] > now:
                await running.wait_until(due[first])
            else:
                del due[first]
                if newest < first < len(attempts) - 1:
                    due[first + 1] = now + delay
                newest = max(newest, first)
                running.start(first, attempts[first]())
    finally:
        running.cancel()


async def hedge(
    runtime: Runtime,
    attempt: Callable[[], Awaitable[T]],
    delay: float,
    discard: Callable[[T], object],
) -> T:
    """Await ``attempt()``.  While that hangs, make further attempts, and return the first result.

    The first further one begins after ``delay`` seconds, and each replaces the one before it.  The
    delay doubles up to HEDGE_SECONDS_MAX.  Their Unavailable is ignored.
    """
    running = _Attempts(runtime, discard)
    due, newest = running.now + min(delay, HEDGE_SECONDS_MAX), 0
    try:
        running.start(0, attempt())
        while True:
            now = running.now
            if (ended := running.pop_ended()) is not None:
                index, task = ended
                if index == 0 or not (task.is_cancelled or isinstance(task.error, Unavailable)):
                    return task.result()
            elif due > now:
                await running.wait_until(due)
            else:
                if newest:
                    running.cancel_one(newest)
                delay = min(2 * delay, HEDGE_SECONDS_MAX)
                due, newest = now + delay, newest + 1
                running.start(newest, attempt())
    finally:
        running.cancel()


class _Attempts(Generic[T]):
    """The attempts that have begun, and whose outcome nobody has taken."""

    def __init__(self, runtime: Runtime, discard: Callable[[T], object]) -> None:
        self.changed = Condition(runtime)
        self._runtime, self._discard = runtime, discard
        self._tasks: dict[int, Task[T]] = {}
        self._is_cancelled = False
        self.now = 0.0
        """The time that was spent in :meth:`wait_until`, without the pauses of this process."""

    async def wait_until(self, due: float) -> None:
        """Wait for one step towards ``due``, or until an attempt ends.

        A process that is behind with its work has not read the answers yet.  Further attempts
        would only add to that work.
        """
        step_end, began = min(due, self.now + STEP_SECONDS), self._runtime.seconds()
        await self.changed.wait(step_end - self.now)
        if any(task.is_done for task in self._tasks.values()):
            step_end = min(step_end, self.now + self._runtime.seconds() - began)
        self.now = step_end

    def start(self, index: int, attempt: Awaitable[T]) -> None:
        self._tasks[index] = self._runtime.start(attempt, self._ended)

    def pop_ended(self) -> tuple[int, Task[T]] | None:
        index = next((index for index, task in self._tasks.items() if task.is_done), None)
        return None if index is None else (index, self._tasks.pop(index))

    def cancel_one(self, index: int) -> None:
        if index in self._tasks:
            self._tasks[index].cancel()

    def cancel(self) -> None:
        self._is_cancelled = True
        for task in list(self._tasks.values()):
            task.cancel()
        self._ended()

    def _ended(self) -> None:
        self.changed.notify()
        while self._is_cancelled and (ended := self.pop_ended()) is not None:
            if ended[1].error is None:
                self._discard(ended[1].result())
