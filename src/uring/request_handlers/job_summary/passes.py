"""Decides when to summarize all jobs, and shares each summary among those who ask.

Only requests start a pass, so nothing runs while nobody asks.  At most one pass runs at a time.

Metrics, the doctor and the dashboard all use this summary.  A pass reads every set without a token,
in short slices (``pacing.py``).  Each request then filters the result by its token's prefixes
(``all_jobs.py``).
"""

import time
from typing import Any

from attrs import define, evolve, field
from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from uring.core.engine.interface import Engine
from uring.errors import Unavailable, UringError
from uring.request_handlers.job_summary.summary import KINDS, Summary, SummaryKind, summarize
from uring.request_handlers.pacing import Pace

WAIT_SECONDS = 1.0
"""How long a request that can be repeated waits for a pass."""
QUICK_SECONDS = 0.25
"""If a pass takes less time than this, every request gets a new summary."""
REST_FACTOR = 3
"""After a longer pass, polling starts no other pass for this many times its duration."""
REST_SECONDS_MAX = 10.0
AGE_SECONDS_MAX = 300.0
"""A summary is discarded this long after its pass finished, because it would mislead."""

_log = Logger(namespace="uring.jobs")


@define(eq=False)
class _Pass:
    is_stale: bool = True
    began_at: float = 0.0
    """The Unix time at which the pass began.  The other times are those of the reactor's clock."""
    began: float = 0.0
    finished: float = 0.0
    result: Summary | UringError | None = None
    waiters: list[Deferred[None]] = field(factory=list)


@define(eq=False)
class JobPasses:
    """Keeps the summary of all jobs.  It sees everything, so callers must check the token."""

    _engine: Engine
    _clock: Any
    kinds: tuple[SummaryKind, ...] = KINDS
    _of_partitions: JobPasses | None = field(default=None, init=False)
    _last: _Pass | None = field(default=None, init=False)
    _running: _Pass | None = field(default=None, init=False)
    _next: _Pass | None = field(default=None, init=False)
    _work: Deferred[Summary] | None = field(default=None, init=False)

    @property
    def of_partitions(self) -> JobPasses:
        """Separate passes, which only the metrics need, so that no other request waits for them."""
        if self._of_partitions is None:
            self._of_partitions = JobPasses(self._engine, self._clock, ("partitions",))
        return self._of_partitions

    async def recent(self) -> Summary | None:
        """Return the newest summary without a long wait, or None if there is none yet.

        Raises UringError if the last pass failed.
        """
        now = self._clock.seconds()
        last = self._last
        if last is None or now - last.finished > AGE_SECONDS_MAX:
            self._last = None
            return await self._wait(self._running or self._request(), WAIT_SECONDS)
        duration = last.finished - last.began
        if duration < QUICK_SECONDS:
            return await self._wait(self._request(), WAIT_SECONDS) or self._outcome(last)
        rest = min(REST_FACTOR * duration, REST_SECONDS_MAX)
        if self._running is None and now - last.finished >= rest:
            self._request()
        return self._outcome(self._last or last)

    async def fresh(
        self, is_stale: bool, seconds: float = WAIT_SECONDS, since: float | None = None
    ) -> Summary | None:
        """Return the summary of a pass that began after this call, or None after ``seconds``.

        To continue waiting, call again with the Unix time of the first call as ``since``.  Raises
        UringError if the pass fails.
        """
        # A node needs to catch up only once.  Reads from etcd may each reach a different member.
        reads_stale = is_stale or not self._engine.is_remote
        if not is_stale:
            await self._engine.catch_up()
        for each in (self._last, self._running):
            if each is None or since is None or isinstance(each.result, UringError):
                continue
            if each.began_at > since and (reads_stale or not each.is_stale):
                return await self._wait(each, seconds)
        return await self._wait(self._request(reads_stale), seconds)

    def stop(self) -> None:
        """Abandon the current pass, and fail the requests that wait."""
        if self._of_partitions is not None:
            self._of_partitions.stop()
        waiting, self._next = self._next, None
        if waiting is not None:
            self._settle(waiting, _stopping())
        if self._work is not None:
            self._work.cancel()

    def _request(self, is_stale: bool = True) -> _Pass:
        """Return the next pass, which starts as soon as no other pass is running."""
        wanted = self._next = self._next or _Pass()
        wanted.is_stale &= is_stale
        self._start_next()
        return wanted

    def _start_next(self) -> None:
        if self._running is not None or self._next is None:
            return
        started = self._running = self._next
        self._next = None
        started.began_at = time.time()
        started.began = self._clock.seconds()
        work = summarize(self._engine, Pace(self._clock), started.is_stale, self.kinds)
        self._work = Deferred.fromCoroutine(work)
        self._work.addErrback(_as_error).addCallback(self._finish, started)

    def _finish(self, result: Summary | UringError, finished: _Pass) -> None:
        finished.finished = self._clock.seconds()
        self._last = finished
        self._running = None
        self._work = None
        self._settle(finished, result)
        self._start_next()

    def _settle(self, settled: _Pass, result: Summary | UringError) -> None:
        settled.result = result
        for waiter in list(settled.waiters):
            waiter.callback(None)

    async def _wait(self, wanted: _Pass, seconds: float) -> Summary | None:
        if wanted.result is None:
            waiter: Deferred[None] = Deferred()
            wanted.waiters.append(waiter)
            timeout = self._clock.callLater(seconds, waiter.callback, None)
            try:
                await waiter
            finally:
                wanted.waiters.remove(waiter)
                if timeout.active():
                    timeout.cancel()
        return self._outcome(wanted)

    def _outcome(self, found: _Pass) -> Summary | None:
        if isinstance(found.result, UringError):
            raise found.result.with_traceback(None)
        if found.result is None:
            return None
        return evolve(found.result, age=round(self._clock.seconds() - found.began, 3))


def _stopping() -> UringError:
    return Unavailable("the summary of jobs was interrupted by a shutdown")


def _as_error(failure: Failure) -> UringError:
    if isinstance(failure.value, UringError):
        return failure.value
    if failure.check(CancelledError):
        return _stopping()
    _log.failure("cannot summarize the jobs", failure)
    return Unavailable("the jobs could not be summarized; see the node's log")
