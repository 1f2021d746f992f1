"""A timer for timeouts that must not expire just because this process was paused or busy."""

from __future__ import annotations

import math
from collections.abc import Callable

from uring.utils.runtime.base import Runtime


class StepTimer:
    """Calls ``function`` after ``seconds``, counted in steps of at most ``step`` seconds.

    If the process is paused, for however long, the pause counts as only one step.  After the pause,
    the process can therefore read the responses that arrived meanwhile, instead of timing out.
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
