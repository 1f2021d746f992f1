"""The user's job function, and the state that all its attempts in one worker share."""

import inspect
import math
from collections.abc import Callable
from typing import Any

from uring.client.context import Context
from uring.client.jobs.crash_isolation import CrashIsolation
from uring.client.jobs.retry_options import Options
from uring.client.jobs.run import Run
from uring.client.jobs.stalls import Stalls

STUCK_MAX = 8
"""How many stuck calls (which ignore cancellation) a job may have before they block new runs."""


class Job:
    """The job of one schedule or timer set in this process.

    If the function raises SystemExit or KeyboardInterrupt, the outcome is recorded and the
    exception is passed to ``on_exit``.  ``on_free`` is called when the worker may be able to start
    more runs: after a stuck call finally returns, or after a backoff pause ends.
    """

    def __init__(
        self,
        context: Context,
        title: str,
        function: Callable[[Run], Any],
        options: Options,
        on_exit: Callable[[BaseException], None],
        on_free: Callable[[], None],
    ) -> None:
        context.runtime.check_work(function)
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError(f"{function!r} cannot be a job, because it contains `yield`")
        self.function = function
        self.options = options
        self.on_exit = on_exit
        self.on_free = on_free
        self.isolation = CrashIsolation.of(context)
        self.runs: dict[Run, None] = {}
        """The runs that have started, and whose result is not recorded yet."""
        self.stalls = Stalls(context, title, self.runs, on_free)
        self.awaits_return = False
        """Whether an interrupted run stays claimed for as long as the function keeps running."""
        self.stuck = 0
        self.is_stopping = False
        self.is_interrupted = False

    def interrupt(self) -> None:
        """Tell all running attempts to stop, including those claimed but not yet started."""
        self.is_interrupted = True
        self.lose_runs("its process is stopping")

    def hand_over(self) -> None:
        """Interrupt all attempts, and give their runs back even if the function does not return."""
        self.is_interrupted = True
        for run in self.running():
            if run._execution is not None:
                run._execution.hand_over()

    def running(self) -> list[Run]:
        """Return the runs whose job has not ended."""
        return [run for run in self.runs if run._execution and not run._execution.has_ended]

    def has_held_call(self) -> bool:
        """Return whether the function is running for an attempt that may continue."""
        return any(
            run.is_held and run._execution and run._execution.began < math.inf for run in self.runs
        )

    def lose_runs(self, reason: str) -> None:
        for run in self.running():
            run._lose(reason)
