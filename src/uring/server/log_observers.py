"""Log observers that stop the node after a fatal error and collect recent warnings."""

from collections import deque
from collections.abc import Callable
from typing import Any

from attrs import define, field
from twisted.logger import ILogObserver, LogEvent, LogLevel, formatEvent
from twisted.python.failure import Failure
from zope.interface import implementer

WARNINGS_MAX = 500
TEXT_MAX = 500
"""The maximum length of a stored warning, in characters."""


@implementer(ILogObserver)
@define(eq=False)
class UnhandledErrors:
    """Stops the node when an unhandled exception has a true ``stops_node`` attribute.

    When an exception escapes from a protocol, a timer, ``callFromThread`` or a Deferred, Twisted
    logs it and carries on.  That is fine if only one request is affected.  But the node must stop
    if storage or consensus has failed, or if one of its periodic timers has died.  The code for
    those components uses :func:`uring.errors.stops_node_on_error` to set ``stops_node`` on its
    exceptions.
    """

    fail_stop: Callable[[str], None]
    """The callback that stops the node.  It is called once, with the reason, from any thread."""
    _stopped: bool = field(default=False, init=False)

    def __call__(self, event: LogEvent) -> None:
        failure: Any = event.get("log_failure")
        if self._stopped or not isinstance(failure, Failure):
            return
        # A failure logged by one of uring's own loggers has already been handled.
        is_handled = str(event.get("log_namespace")).startswith("uring")
        if not is_handled and getattr(failure.value, "stops_node", False):
            self._stopped = True
            self.fail_stop(f"unhandled error: {failure.getErrorMessage()}")


@implementer(ILogObserver)
@define(eq=False)
class RecentWarnings:
    """Keeps the most recent warnings and errors for ``uring incident``."""

    seconds: Callable[[], float]
    """Returns the current monotonic time in seconds."""
    namespace: str = ""
    """Only events whose logger namespace starts with this prefix are kept."""
    _complete_since: float = field(init=False)
    """``_warnings`` contains every warning logged since this time.  Earlier warnings may have been
    discarded."""
    _warnings: deque[tuple[float, dict[str, Any]]] = field(factory=deque, init=False)
    """The stored warnings as (time, fields) pairs, oldest first."""

    def __attrs_post_init__(self) -> None:
        self._complete_since = self.seconds()

    def __call__(self, event: LogEvent) -> None:
        """Record ``event`` if it is a warning or worse.  May be called from any thread."""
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
        """Return the warnings from the past ``last`` seconds, oldest first, as a JSON-ready dict.

        Each warning's ``ago`` is its age in seconds.  ``since`` is the number of seconds that the
        list covers.  It is less than ``last`` if the node started recently or has discarded old
        warnings.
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
