"""Runs staggered concurrent attempts and takes the first success (Happy Eyeballs, RFC 8305)."""

from collections.abc import Awaitable, Callable, Sequence

from uring.errors import Unavailable, UringError
from uring.utils.backoff import backoff_delay
from uring.utils.runtime.base import Condition, Runtime, Task
from uring.utils.runtime.errors import most_informative
from uring.utils.runtime.step_timer import StepTimer

DELAY_SECONDS = 0.25
"""The delay before the next attempt starts, as recommended by RFC 8305."""
HEDGE_SECONDS_MAX = 2.0
STEP_SECONDS = 0.05
"""The tick length of the :class:`StepTimer` that measures the delays between attempts.

Ticks arrive late when the event loop lags, so the delays grow.  That is intended: an overloaded
process may not have read its responses yet, and further attempts would only add to its load.
"""


async def race[T](
    runtime: Runtime,
    attempts: Sequence[Callable[[], Awaitable[T]]],
    delay: float = DELAY_SECONDS,
    *,
    discard: Callable[[T], object] = lambda result: None,
    repeat: bool = False,
) -> T:
    """Return the first successful attempt's result, and cancel the other attempts.

    Each attempt starts when the previous one has raised Unavailable or has run for ``delay``
    seconds.  Any other exception is raised immediately.  Once every attempt has failed, the most
    informative error is raised.

    If ``repeat`` is true, a failed attempt is restarted after ``delay`` while the race goes on.  If
    a losing attempt succeeds too, its result is passed to ``discard``.
    """
    if len(attempts) == 1:
        return await attempts[0]()
    running = _Attempts(runtime, discard)
    errors: dict[int, UringError] = {}
    newest = -1
    running.schedule(0, 0)
    try:
        while True:
            if (ended := running.pop_ended()) is not None:
                index, task = ended
                if not isinstance(task.error, Unavailable):
                    return task.result()
                errors[index] = task.error
                if repeat:
                    running.schedule(index, delay)
                if index == newest < len(attempts) - 1:
                    running.schedule(index + 1, 0)
            elif len(errors) == len(attempts):
                raise most_informative(errors.values())
            elif (due := running.pop_due()) is None:
                await running.changed.wait()
            else:
                if newest < due < len(attempts) - 1:
                    running.schedule(due + 1, delay)
                newest = max(newest, due)
                running.start(due, attempts[due]())
    finally:
        running.cancel()


async def hedge[T](
    runtime: Runtime,
    attempt: Callable[[], Awaitable[T]],
    delay: float,
    discard: Callable[[T], object],
) -> T:
    """Await ``attempt()``, starting backup attempts while it hangs, and return the first result.

    The first backup starts after ``delay`` seconds.  If the backup hangs too, it is replaced by a
    new one, and the delay doubles each time up to HEDGE_SECONDS_MAX.  If a backup raises
    Unavailable, the error is ignored.
    """
    running = _Attempts(runtime, discard)
    try:
        running.schedule(1, min(delay, HEDGE_SECONDS_MAX))
        running.start(0, attempt())
        while True:
            if (ended := running.pop_ended()) is not None:
                index, task = ended
                if index == 0 or not (task.is_cancelled or isinstance(task.error, Unavailable)):
                    return task.result()
            elif (due := running.pop_due()) is None:
                await running.changed.wait()
            else:
                if due > 1:
                    running.cancel_one(due - 1)
                running.schedule(due + 1, backoff_delay(due, delay, HEDGE_SECONDS_MAX))
                running.start(due, attempt())
    finally:
        running.cancel()


class _Attempts[T]:
    """Tracks attempts that are scheduled, running, or finished but not yet collected."""

    def __init__(self, runtime: Runtime, discard: Callable[[T], object]) -> None:
        self.changed = Condition(runtime)
        self._runtime = runtime
        self._discard = discard
        self._tasks: dict[int, Task[T]] = {}
        self._is_cancelled = False
        self._timers: dict[int, StepTimer] = {}
        self._due: dict[int, int] = {}

    def schedule(self, index: int, delay: float) -> None:
        """Make an attempt due after ``delay`` seconds, replacing its previous schedule."""

        def become_due() -> None:
            self._timers.pop(index, None)
            self._due[index] = index
            self.changed.notify()

        if index in self._timers:
            self._timers[index].cancel()
        if delay:
            self._timers[index] = StepTimer(self._runtime, delay, STEP_SECONDS, become_due)
        else:
            become_due()

    def pop_due(self) -> int | None:
        return self._due.pop(next(iter(self._due))) if self._due else None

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
        for timer in self._timers.values():
            timer.cancel()
        for task in list(self._tasks.values()):
            task.cancel()
        self._ended()

    def _ended(self) -> None:
        self.changed.notify()
        while self._is_cancelled and (ended := self.pop_ended()) is not None:
            if ended[1].error is None:
                self._discard(ended[1].result())
