"""Runs a coroutine under Twisted so that cancelling it always raises CancelledError in it.

Twisted only cancels the Deferred that a coroutine awaits, and passes on whatever that fires with.
treq's fail with ResponseNeverReceived, which a retry loop swallows, and a DeferredList succeeds.
If the coroutine is running at the time, Twisted drops the cancellation.
"""

import inspect
from collections.abc import Awaitable, Generator
from typing import Any

from twisted.internet.defer import CancelledError, Deferred
from twisted.python.failure import Failure

from uring.utils.runtime.base import Ended

_executing: list[CancellableWork] = []
"""The work whose code is on the reactor thread's stack, with the innermost last."""


def is_cancelling() -> bool:
    """Return whether a cancellation has been raised in the work that calls this function."""
    return bool(_executing) and _executing[-1].was_cancelled


class CancellableWork:
    """Starts ``work``, and calls ``ended`` when it finishes."""

    __slots__ = (
        "_coroutine",
        "_ended",
        "_is_collected",
        "_is_pending",
        "_running",
        "was_cancelled",
    )

    def __init__(self, work: Awaitable[Any], ended: Ended) -> None:
        self._coroutine = _awaited(work)
        self._ended = ended
        self._is_collected = False
        self.was_cancelled = False
        self._is_pending = False
        """Whether a cancellation has yet to be raised in the work."""
        self._running: Deferred[Any] = Deferred.fromCoroutine(self._relay(work))
        self._running.addBoth(self._finished)

    def cancel(self) -> None:
        """Raise CancelledError in the work once, so that its cleanup can still await."""
        # The garbage collector can close a child before its parent's ``finally`` cancels it.
        self._is_collected = _is_closed(self._coroutine)
        self._is_pending = True
        self._running.cancel()

    def _relay(self, work: object) -> Generator[Deferred[Any], Any, Any]:
        """Like ``yield from``, but replace the outcome of an await that has been cancelled."""
        coroutine = self._coroutine
        resume: Any = coroutine.send
        outcome: Any = None
        while True:
            _executing.append(self)
            try:
                awaited = resume(outcome)
            except StopIteration as stop:
                return stop.value
            finally:
                _executing.pop()
                outcome = None  # an exception's traceback refers to this frame
            if self._is_pending:  # the work was running when it was cancelled
                awaited.cancel()
            try:
                resume, outcome = coroutine.send, (yield awaited)
            except GeneratorExit:
                coroutine.close()
                raise
            except BaseException as error:
                resume, outcome = coroutine.throw, error
            # If the work is only this Deferred, its result counts: it may be a connection to close.
            if self._is_pending and (awaited is not work or isinstance(outcome, BaseException)):
                self._is_pending, self.was_cancelled = False, True
                resume, outcome = coroutine.throw, _as_cancellation(outcome)

    def _finished(self, result: Any) -> None:
        if isinstance(result, Failure):
            self._ended(None, CancelledError() if self._is_collected else result.value)
        else:
            self._ended(result, None)


def _as_cancellation(outcome: object) -> BaseException:
    if isinstance(outcome, CancelledError | SystemExit | KeyboardInterrupt):
        return outcome
    cancellation = CancelledError()
    if isinstance(outcome, BaseException):
        cancellation.__cause__ = outcome
    return cancellation


async def _awaited[T](work: Awaitable[T]) -> T:
    return await work


def _is_closed(work: object) -> bool:
    """Return whether a coroutine, or one that it awaits, has been closed."""
    while inspect.iscoroutine(work) and work.cr_suspended:
        work = work.cr_await
    return inspect.iscoroutine(work) and not work.cr_running
