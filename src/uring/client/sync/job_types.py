"""The type of a blocking timer job.  Only type checkers import this."""

from collections.abc import Callable
from typing import TypeAlias

from uring.client.jobs.timers import timer_run
from uring.client.sync.facade import JobResult
from uring.client.sync.generated import TimerRun
from uring.client.values import Data


class AnyTimerRun(TimerRun[Data], timer_run.TimerRun[Data]):  # type: ignore[misc, override]
    """Lets a blocking job use the TimerRun of either ``uring.client.sync`` or ``uring.client``."""


TimerJob: TypeAlias = Callable[[AnyTimerRun[Data]], JobResult]
