"""Observers of the log: one stops the node after fatal errors, one keeps the latest warnings."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any

from attrs import define, field
from twisted.logger import ILogObserver, LogEvent, LogLevel, formatEvent
from twisted.python.failure import Failure
from zope.interface import implementer

WARNINGS_MAX = 500
TEXT_MAX = 500
"""Characters of one warning."""


@implementer(ILogObserver)
@define(eq=False)
class UnhandledErrors:
    """Stops the node after an unhandled exception whose attribute ``stops_node`` is true.

    Twisted logs an exception that escapes from a connection, a timer, a call from a thread or a
    Deferred, and continues.  That is right for an error within one request.  But if the store or
    consensus has failed, or a timer of the node has ended, the node must stop.
    :func:`uring.errors.stops_node_on_error` marks all errors in such work.
    """

    fail_stop: Callable[[str], None]
    """Called once with the reason, in any thread."""
    _stopped: bool = field(default=False, init=False)

    def __call__(self, event: LogEvent) -> None:
        failure: Any = event.get("log_failure")
        if self._stopped or not isinstance(failure, Failure):
            return
        # uring's own loggers report only errors that were handled.
        is_handled = str(event.get("log_namespace")).startswith("uring")
        if not is_handled and getattr(failure.value, "stops_node", False):
            self._stopped = True
            self.fail_stop(f"unhandled error: {failure.getErrorMessage()}")


@implementer(ILogObserver)
@define(eq=False)
class RecentWarnings:
    """Keeps the latest warnings and errors for ``uring incident``."""

    seconds: Callable[[], float]
    """Reads a monotonic clock."""
    namespace: str = ""
    """Only events of loggers whose namespace begins like this are kept."""
    _complete_since: float = field(init=False)
    """Older warnings may be missing."""
    _warnings: deque[tuple[float, dict[str, Any]]] = field(factory=deque, init=False)
    """The time of each warning, and its fields."""

    def __attrs_post_init__(self) -> None:
        self._complete_since = self.seconds()

    def __call__(self, event: LogEvent) -> None:
        """See ILogObserver; may be called in any thread."""
        level = event.get("log_level")
        if level is None or level < LogLevel.warn:
            return
        if not str(event.get("log_namespace")).startswith(self.namespace):
            return
        text = formatEvent(event)
        failure = event.get("log_failure")
        if isinstance(failure, Failure):
            text += f": {type(failure.value).__name__}: {failure.getErrorMessage()}"
        system = str(event.get("log_namespace") or event.get("log_system") or "-")
        warning = {"level": level.name, "system": system, "text": text[:TEXT_MAX], "count": 1}
        if self._warnings:
            _, last = self._warnings[-1]
            if {**last, "count": 1} == warning:
                warning["count"] = last["count"] + 1
                self._warnings.pop()
        if len(self._warnings) == WARNINGS_MAX:
            self._complete_since, _ = self._warnings.popleft()
        self._warnings.append((self.seconds(), warning))

    def shown(self, last: float) -> dict[str, Any]:
        """Return the warnings of the last ``last`` seconds, oldest first, for JSON.

        ``ago`` is in seconds.  The warnings are complete for the last ``since`` seconds.
        """
        now = self.seconds()
        return {
            "since": round(min(last, now - self._complete_since), 3),
            "warnings": [
                {"ago": round(now - at, 3), **warning}
                for at, warning in list(self._warnings)
                if now - at <= last
            ],
        }
