"""A timer for timeouts that must not expire just because this process was paused or busy."""

import math
from collections.abc import Callable

from uring.utils.runtime.base import Runtime


class StepTimer:
    """Calls ``function`` after ``seconds``, not counting most of the time the process is paused.

    The timer waits in steps of at most ``step`` seconds, and a pause of any length counts as one
    step.  A resumed process can therefore read the responses that have arrived, instead of timing
    out.
    """

    def __init__(
        self, runtime: Runtime, seconds: float, step: float, function: Callable[[], object]
    ) -> None:
        self._runtime = runtime
        self._function = function
        self._left = max(1, math.ceil(round(seconds / step, 6)))
        self._step = seconds / self._left
        self._timer = runtime.call_later(self._step, self._advance)

    def cancel(self) -> None:
        self._timer.cancel()

    def _advance(self) -> None:
        self._left -= 1
        if self._left:
            self._timer = self._runtime.call_later(self._step, self._advance)
        else:
            self._function()
