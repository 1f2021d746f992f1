"""Interrupts uses, and cancels the calls that go on regardless."""

import math
from collections.abc import Callable

from uring.client.routers import endings
from uring.client.routers.stop_log import StopLog
from uring.client.routers.uses import Use
from uring.utils.runtime.base import Runtime


class Interruptions:
    """Tracks a worker's interrupted uses, and cancels those that do not return in time."""

    def __init__(
        self, runtime: Runtime, get_stop: Callable[[], endings.Stop], stop_log: StopLog
    ) -> None:
        self.calls = 0
        """How many calls have been interrupted so far."""
        self._runtime = runtime
        self._get_stop = get_stop
        self._stop_log = stop_log
        self._uses: dict[Use, None] = {}
        self._is_watching = False

    def interrupt(self, use: Use) -> None:
        if use.interrupted_at < math.inf:
            return
        use.interrupted_at = self._runtime.seconds()
        self._uses[use] = None
        if use.kind != "task":
            self.calls += 1
        self._stop_log.note_cut(use, use.kind)
        self._watch()
        use.interrupt()

    def forget(self, use: Use) -> None:
        self._uses.pop(use, None)

    def _watch(self) -> None:
        if self._uses and not self._is_watching:
            self._is_watching = True
            self._runtime.call_later(endings.POLL_SECONDS, self._cancel_overdue)

    def _cancel_overdue(self) -> None:
        self._is_watching = False
        now = self._runtime.seconds()
        stop = self._get_stop()
        for use in list(self._uses):
            if endings.must_cancel(use, now, stop):
                self.forget(use)  # a second cancellation would interrupt its cleanup
                use.cancel()
        self._watch()
