"""Finds the rate limit for a concurrency key by calling the user's ``rate_limit`` function."""

import inspect
from collections.abc import Callable
from functools import partial
from typing import Any

from uring.client.context import Context
from uring.client.jobs.timers.limits import check_rate_limit
from uring.client.problems import LapsingProblem, Problem
from uring.client.rate_limits.rate_limit import RateLimit
from uring.client.workers.error_text import describe_error
from uring.utils.runtime.thread_pool import InThread

SLOW_SECONDS = 10.0
"""A ``rate_limit`` function that takes longer than this is reported as a notice."""


class LookupFailed(Exception):
    """The user's ``rate_limit`` function failed for a key, so that key's timers must wait.

    The failure has already been reported as a notice.
    """


class LimitLookup:
    def __init__(
        self,
        context: Context,
        title: str,
        function: Callable[[str | None], Any],
        in_thread: InThread,
    ) -> None:
        self.cached: dict[str | None, RateLimit | None] = {}
        self.pending: set[str | None] = set()
        """The concurrency keys for which a call to the ``rate_limit`` function is in progress."""
        self._context = context
        self._runtime = context.runtime
        self._subject = f"the rate_limit function of {title}"
        self._function = function
        self._in_thread = in_thread
        self._failure = LapsingProblem(context, self._subject, fails_health=False)

    async def load(self, key: str | None) -> None:
        """Look up the current rate limit for ``key``, and cache it.

        Raises LookupFailed if the user's function raises an exception or returns an invalid value.
        """
        runtime = self._runtime
        function = self._function
        delay = Problem(self._context, self._subject, fails_health=False)
        report_delay = partial(delay.report, f"does not return for the key {key!r}")
        timer = runtime.call_later(SLOW_SECONDS, report_delay)
        self.pending.add(key)
        try:
            if runtime.has_blocking_work:
                result = await runtime.to_thread(partial(function, key), self._in_thread)
            elif inspect.isawaitable(result := function(key)):
                result = await result
            self.cached[key] = check_rate_limit(runtime, "it must return None, or", result)
        except runtime.Cancelled:
            raise
        except (Exception, SystemExit) as error:
            self._failure.report(f"has failed for the key {key!r}: {describe_error(error)}")
            raise LookupFailed from error
        finally:
            self.pending.discard(key)
            timer.cancel()
            delay.resolve()

    def close(self) -> None:
        self._failure.resolve()
