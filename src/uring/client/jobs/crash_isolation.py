"""Isolates jobs that keep crashing their process, so that they do not take other jobs down too."""

from collections.abc import Awaitable, Callable

from uring.client.context import Context
from uring.core.recipes.jobs.retry_and_crash_rules import SUSPECT_CRASHES
from uring.utils.runtime.base import Cancellable, Condition, Runtime

type Mark = Callable[[bool], Awaitable[object]]
"""A callback that stores in the cluster whether a job is the only one running in its client."""
DRAIN_SECONDS = 10.0
"""The maximum time that a job which must run alone waits for other running jobs to finish."""


class CrashIsolation:
    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._has_suspect = False
        self._isolated: tuple[object, Cancellable] | None = None
        """The run in isolation, which keeps other jobs from starting, and its timeout call."""
        self._waiting: dict[Callable[[], None], None] = {}
        self._runs: dict[object, Mark | None] = {}
        self._marked: object = None
        self._is_marking = False
        self._changed = Condition(runtime)

    @classmethod
    def of(cls, context: Context) -> CrashIsolation:
        return context.state.shared(cls).setdefault(None, cls(context.runtime))

    # -- before a claim; after False, ``wake`` is called when it is worth asking again ------------

    def is_open(self, wake: Callable[[], None]) -> bool:
        """Return whether jobs may be claimed now.  If not, ``wake`` is called when that changes."""
        if self._isolated is not None:
            self._waiting[wake] = None
        return self._isolated is None

    def acquire(self, crashes: int, wake: Callable[[], None]) -> bool:
        """Return whether a job that has crashed ``crashes`` times may be claimed now.

        After a True result, call :meth:`release` once the attempt is over.  After a False result,
        ``wake`` is called when it is worth asking again.
        """
        if crashes < SUSPECT_CRASHES:
            return True
        if self._has_suspect:
            self._waiting[wake] = None
            return False
        self._has_suspect = True
        return True

    def release(self, crashes: int) -> None:
        if crashes >= SUSPECT_CRASHES:
            self._has_suspect = False
            self._wake_waiting()

    def _wake_waiting(self) -> None:
        waiting, self._waiting = self._waiting, {}
        for wake in waiting:
            wake()

    # -- during an attempt -----------------------------------------------------------------------

    def enter_immediately(self, run: object) -> bool:
        """Register ``run`` as running without waiting, and return whether that was possible.

        Returns False if another job is marked as running alone, or such a mark is being updated.
        The caller must then use :meth:`enter`, which removes the mark first.
        """
        if self._is_marking or self._marked is not None:
            return False
        self._runs[run] = None
        return True

    async def enter(self, run: object, mark: Mark | None, isolation_seconds: float) -> None:
        """Wait until ``run`` may start, and register it as running.

        Pass the ``mark`` callback if one more crash would make the run fail for good.  A nonzero
        ``isolation_seconds`` keeps other jobs from starting for up to that long.
        """
        if isolation_seconds:
            self._end_isolation()
            self._isolated = run, self._runtime.call_later(isolation_seconds, self._end_isolation)
            await self._changed.until(lambda: not self._runs, DRAIN_SECONDS)
        self._runs[run] = mark
        if self._is_marking or self._marked is not self._alone():
            await self._update_marks()

    def keep(self, run: object) -> None:
        """Keep counting a stuck job as running, although its attempt has been recorded as ended."""
        self._runs[run] = None

    def leave(self, run: object) -> None:
        self._runs.pop(run, None)
        if self._marked is run:
            self._marked = None
        if self._alone() is not None:
            self._runtime.spawn(self._update_marks())
        if self._isolated is not None and self._isolated[0] is run:
            self._end_isolation()
        self._changed.notify()

    def _end_isolation(self) -> None:
        isolated, self._isolated = self._isolated, None
        if isolated is not None:
            isolated[1].cancel()
            self._runtime.call_soon(self._wake_waiting)

    def _alone(self) -> object:
        """Return the only running job if it has a ``mark`` callback, and otherwise None."""
        if len(self._runs) != 1:
            return None
        ((run, mark),) = self._runs.items()
        return None if mark is None else run

    async def _update_marks(self) -> None:
        await self._changed.until(lambda: not self._is_marking)
        self._is_marking = True
        try:
            while self._marked is not (alone := self._alone()):
                is_alone = self._marked is None
                run = alone if is_alone else self._marked
                self._marked = alone if is_alone else None
                if (mark := self._runs[run]) is not None:
                    await mark(is_alone)
        finally:
            self._is_marking = False
            self._changed.notify()
