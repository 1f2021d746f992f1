"""Starts, wakes and retries a worker's background tasks.

A vnode has one task at a time, such as opening, sending or dropping it, because a task must first
claim its vnodes.  Tasks wait for :class:`Changes` instead of polling, and work that keeps failing
is retried with backoff, and reported.
"""

import math
from collections.abc import Awaitable, Callable, Collection, Hashable, Iterable, Iterator, Mapping

from attrs import define

from uring.client.problems import ProblemGroup
from uring.client.workers.errors import SessionEnded, StepFailed
from uring.errors import UringError
from uring.utils.backoff import backoff_delay
from uring.utils.runtime.base import Condition, Runtime

# -- waking tasks ----------------------------------------------------------------------------------


class Changes(Condition):
    """A condition variable that wakes a worker's tasks when the ring or their own state changes."""

    __slots__ = ("_touched", "count")

    def __init__(self, runtime: Runtime) -> None:
        super().__init__(runtime)
        self.count = 0
        self._touched: set[int] = set()

    def notify(self) -> None:
        self.count += 1
        super().notify()

    def wake(self) -> None:
        """Wake the tasks that wait for a change, without causing a review by the main loop."""
        super().notify()

    def touch(self, vnodes: Iterable[int]) -> None:
        """Make the next review decide again what to do with these vnodes."""
        self._touched.update(vnodes)
        self.notify()

    @property
    def has_touched(self) -> bool:
        return bool(self._touched)

    def take_touched(self) -> set[int]:
        touched = self._touched
        self._touched = set()
        return touched


# -- retrying them ---------------------------------------------------------------------------------

BACKOFF_SECONDS = 0.1
BACKOFF_SECONDS_MAX = 5.0
FAILURES_REPORTED = 2
"""How often a task must fail in a row to be reported.  Once is normal when another worker dies."""
_PATIENCE_FACTOR_MAX = 64


@define
class _Failures:
    count: int = 0
    retry_at: float = 0.0


class Retries:
    """Counts the consecutive failures of each piece of work, such as the handoff of a vnode."""

    def __init__(self, runtime: Runtime, problems: ProblemGroup) -> None:
        self._runtime = runtime
        self._problems = problems
        self._failures: dict[Hashable, _Failures] = {}

    def has_failed(self, work: Hashable) -> bool:
        return work in self._failures

    def failed(self) -> list[Hashable]:
        return list(self._failures)

    def is_due(self, work: Hashable) -> bool:
        failures = self._failures.get(work)
        return failures is None or failures.retry_at <= self._runtime.seconds()

    def patience(self, work: Hashable, seconds: float) -> float:
        """Return the timeout for ``work``: ``seconds``, doubled for each consecutive failure."""
        failures = self._failures.get(work, _Failures())
        return backoff_delay(failures.count, seconds, _PATIENCE_FACTOR_MAX * seconds)

    def next_retry(self, after: float) -> float:
        """Return the time of the first retry that becomes due after the time ``after``."""
        times = (each.retry_at for each in self._failures.values() if each.retry_at > after)
        return min(times, default=math.inf)

    def fail(self, work: Hashable, text: str, is_certain: bool = False, pause: float = 0.0) -> None:
        """Count a failure of ``work``, and delay its retry by the backoff plus ``pause`` seconds.

        ``text`` is reported as a problem after repeated failures, or with ``is_certain`` right now.
        """
        if not self._note_failure(work, text, is_certain, pause):
            self._log_retry(text)

    def fail_together(self, texts: Mapping[Hashable, str]) -> None:
        """Count a failure for each piece of work in ``texts``, but log only one line for all."""
        unreported = [text for work, text in texts.items() if not self._note_failure(work, text)]
        if unreported:
            others = len(unreported) - 1
            self._log_retry(unreported[0] + (f" (and {others} more)" if others else ""))

    def _note_failure(
        self, work: Hashable, text: str, is_certain: bool = False, pause: float = 0.0
    ) -> bool:
        """Count a failure, and schedule the retry.  Return whether it was reported as a problem."""
        failures = self._failures.setdefault(work, _Failures())
        delay = pause + backoff_delay(failures.count, BACKOFF_SECONDS, BACKOFF_SECONDS_MAX)
        failures.count += 1
        failures.retry_at = self._runtime.seconds() + delay
        if is_certain or failures.count >= FAILURES_REPORTED:
            self._problems.report(work, text)
            return True
        return False

    def _log_retry(self, text: str) -> None:
        self._runtime.log.info("a ring's worker will retry: {text}", text=text)

    def forget(self, work: Hashable) -> None:
        if self._failures.pop(work, None) is not None:
            self._problems.resolve(work)

    def clear(self) -> None:
        for work in list(self._failures):
            self.forget(work)


# -- starting them ---------------------------------------------------------------------------------


class VnodeTasks:
    """Runs a worker's background tasks.  ``vnode in tasks`` is true while one has claimed it."""

    def __init__(self, runtime: Runtime, changes: Changes) -> None:
        self._runtime = runtime
        self._changes = changes
        self._claimed: set[int] = set()
        self._arriving: set[int] = set()
        self._tasks = 0

    def __contains__(self, vnode: int) -> bool:
        return vnode in self._claimed

    def __iter__(self) -> Iterator[int]:
        return iter(self._claimed)

    def __len__(self) -> int:
        return len(self._claimed)

    @property
    def has_tasks(self) -> bool:
        """Whether any task is running, even one that has claimed no vnode."""
        return bool(self._tasks)

    def claim(self, vnodes: Collection[int]) -> None:
        self._claimed.update(vnodes)
        self._tasks += 1

    def release(self, vnodes: Collection[int]) -> None:
        self._claimed.difference_update(vnodes)
        self._arriving.difference_update(vnodes)
        self._tasks -= 1
        self._changes.touch(vnodes)

    def start(self, vnodes: Collection[int], work: Callable[[], Awaitable[None]]) -> None:
        async def run() -> None:
            try:
                # Twisted would start the work inside its caller, and could finish it there.
                await self._runtime.sleep(0)
                await work()
            except SessionEnded:
                pass
            finally:
                self.release(vnodes)

        self.claim(vnodes)
        self._runtime.spawn(run())

    def is_arriving(self, vnode: int) -> bool:
        """Return whether the vnode is claimed by a transfer that may make this worker its owner."""
        return vnode in self._arriving

    def expect(self, vnodes: Iterable[int]) -> None:
        self._arriving.update(vnodes)

    def stop_expecting(self, vnodes: Iterable[int]) -> None:
        self._arriving.difference_update(vnodes)
        self._changes.notify()


class WorkerTasks:
    """Runs a worker's tasks that claim no vnode, such as announcing its progress, with backoff."""

    def __init__(self, vnode_tasks: VnodeTasks, retries: Retries) -> None:
        self._vnode_tasks = vnode_tasks
        self._retries = retries
        self._running: set[str] = set()

    def start_if_due(
        self, title: str, is_needed: bool, work: Callable[[], Awaitable[None]]
    ) -> None:
        """Start the task ``title`` if ``is_needed``, unless it is running or waiting to retry."""

        async def run() -> None:
            try:
                await work()
                self._retries.forget(title)
            except (StepFailed, UringError) as error:
                self._retries.fail(title, f"{title} cannot be stored: {error}")
            finally:
                self._running.discard(title)

        if title in self._running:
            return
        if not is_needed:
            self._retries.forget(title)
        elif self._retries.is_due(title):
            self._running.add(title)
            self._vnode_tasks.start((), run)
