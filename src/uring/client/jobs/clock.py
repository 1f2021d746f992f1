"""The clock that a worker uses to decide when jobs are due."""

from collections.abc import Callable

from uring.client.calls.cluster_time import TRUST_VARIABLE, read_origin, trusts_own_clock
from uring.client.context import Context
from uring.client.jobs.time_travel import job_time
from uring.errors import UringError
from uring.utils.runtime.base import Condition

AHEAD_SECONDS_MAX = 60
CHECK_SECONDS = 3600
"""How often the local clock is normally compared with the cluster's clock."""
RECHECK_SECONDS = 10
"""How often the clocks are compared while they disagree."""
RETRY_SECONDS = 1
"""How soon a failed comparison of the clocks is retried."""


class JobClock:
    """The local wall clock, replaced by the cluster's time while the local clock is far ahead.

    The cluster's time is extrapolated from the monotonic clock, so a jump in the wall clock is
    detected without a request.  ``on_change`` is called whenever :attr:`ahead` changes.
    """

    def __init__(self, context: Context, on_change: Callable[[], None]) -> None:
        self.ahead = 0
        """How many seconds the wall clock is ahead, or 0 if it is within the tolerance."""
        self._context = context
        self._runtime = context.runtime
        self._on_change = on_change
        self._origin: float | None = None
        """The cluster's time when the monotonic clock was zero."""
        self._was_compared = False
        self._is_wanted = False
        self._changed = Condition(self._runtime)

    def is_wrong(self) -> bool:
        is_wrong = self._excess() > 0
        if is_wrong != bool(self.ahead):
            self._request_comparison()
        return is_wrong

    def now_ms(self) -> int:
        now = job_time(self._context)  # read before the check, in case the clock jumps in between
        if self._origin is not None and self.is_wrong():
            now = self._origin + self._runtime.seconds()
        return int(now * 1000)

    async def compare(self, timeout: float) -> None:
        """Start comparing the local clock with the cluster's, and wait until a result is known.

        The wait is limited to ``timeout`` seconds, because the request may never get through a
        proxy that allows only the WebSocket.
        """
        self._request_comparison()
        await self._changed.until(lambda: self._was_compared, timeout)

    async def follow(self) -> None:
        """Compare the local clock with the cluster's periodically, until cancelled."""
        await self._changed.until(lambda: self._is_wanted)
        while True:
            try:
                self._origin = await read_origin(self._context)
            except UringError:
                await self._runtime.sleep(RETRY_SECONDS)
                continue
            self._report(round(self._excess()))
            self._was_compared = True
            self._is_wanted = False
            self._changed.notify()
            wait = RECHECK_SECONDS if self.ahead else CHECK_SECONDS
            await self._changed.until(lambda: self._is_wanted, wait)

    def _request_comparison(self) -> None:
        self._is_wanted = True
        self._runtime.call_soon(self._changed.notify)

    def _excess(self) -> float:
        if self._origin is None:
            return 0
        ahead = self._runtime.wall_time() - (self._origin + self._runtime.seconds())
        return ahead if ahead > AHEAD_SECONDS_MAX and not trusts_own_clock(self._context) else 0

    def _report(self, ahead: int) -> None:
        if bool(ahead) == bool(self.ahead):
            return
        self.ahead = ahead
        if ahead:
            self._runtime.log.error(
                "this machine's clock is {seconds} s ahead of the cluster's, so no job starts "
                "before the cluster's time; correct the clock, or set {variable}=1 if the nodes' "
                "clocks are wrong",
                seconds=ahead,
                variable=TRUST_VARIABLE,
            )
        else:
            self._runtime.log.info("this machine's clock agrees with the cluster's again")
        self._on_change()
