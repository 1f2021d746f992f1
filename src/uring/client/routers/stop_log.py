"""Logs how long a worker's stop may take, and then which keys it saved and which calls it cut off.

Servers show a library's messages only from the warning level up.  So a stop that has had to wait,
or has lost anything, logs warnings.  A quick and clean one logs at the info level.
"""

import math
from collections import Counter
from collections.abc import Hashable, Iterable

from uring.client.routers.endings import LASTING_SECONDS, LISTENERS
from uring.client.routers.uses import UseKind
from uring.utils.runtime.base import Runtime

MARGIN_SECONDS = 10.0
"""The time that a stop needs after ``shutdown_timeout``, to cancel calls and exit lifespans."""

_NOUNS: dict[UseKind, str] = {
    "read": "request",
    "request": "request",
    "upload": "request",
    "download": "stream",
    "events": "stream",
    "socket": "socket",
    "background": "task",
    "task": "task",
}


class StopLog:
    """Counts the calls that a worker's stop interrupts and the keys that it saves, for the log."""

    def __init__(self, runtime: Runtime, subject: str, shutdown_timeout: float) -> None:
        self.drain = 0.0
        """The longest that the worker drains before its stop, in seconds."""
        self._runtime = runtime
        self._subject = subject
        self._timeout = shutdown_timeout
        self._began = math.inf
        self._has_waited = False
        self._drained_for: float | None = None
        self._cut: dict[Hashable, UseKind] = {}
        """The calls that the stop has interrupted, each with its kind."""
        self._is_overdue = False
        self._open_lifespans = 0
        self._saved = 0
        self._failed = 0

    @property
    def grace_period(self) -> int:
        """How many seconds a supervisor must allow between SIGTERM and a kill."""
        return math.ceil(self.drain + self._timeout + MARGIN_SECONDS)

    def begin(self) -> None:
        self._began = min(self._began, self._runtime.seconds())

    def note_unfinished_drain(self, seconds: float) -> None:
        self._drained_for = seconds

    def note_cut(self, call: Hashable, kind: UseKind) -> None:
        if self._began < math.inf and call not in self._cut:
            self._cut[call] = kind
            self._is_overdue |= self._runtime.seconds() >= self._began + self._timeout

    def note_lifespan_start(self) -> None:
        self._open_lifespans += 1

    def note_lifespan_exit(self, has_saved: bool) -> None:
        self._open_lifespans -= 1
        if self._began < math.inf:
            self._saved += has_saved
            self._failed += not has_saved

    @property
    def is_wait_unannounced(self) -> bool:
        return not self._has_waited and self._runtime.seconds() >= self._began + LASTING_SECONDS

    def announce_wait(self, running: Iterable[UseKind]) -> None:
        """Log what the stop is waiting for and how long that may take, if there is anything."""
        nouns = [_NOUNS[kind] for kind in running] or ["lifespan"] * self._open_lifespans
        if nouns:
            self._has_waited = True
            self._runtime.log.warn(
                "{subject} is stopping, and waits for {what}. That can take {stop:g} seconds "
                "with shutdown_timeout={timeout:g}, and an earlier kill loses unsaved state. Let "
                "its supervisor wait, as with `docker stop -t {total}`",
                subject=self._subject,
                what=_counted(nouns),
                stop=self._timeout + MARGIN_SECONDS,
                total=self.grace_period,
                timeout=self._timeout,
            )

    def close(self) -> None:
        parts = [f"has stopped after {self._runtime.seconds() - self._began:.1f} s"]
        if self._drained_for is not None:
            parts.append(
                f"it was still in use when its drain ended after {self._drained_for:.0f} s"
            )
        if self._saved:
            parts.append(f"it saved {_counted(['key'] * self._saved)}")
        if unsaved := self._failed + self._open_lifespans:
            keys = _counted(["key"] * unsaved)
            parts.append(
                f"it may not have saved {keys}, whose lifespan failed, hung or had no lease"
            )
        parts.append(self._describe_cuts())
        has_lost = unsaved or not LISTENERS.issuperset(self._cut.values())
        is_notable = has_lost or self._has_waited or self._drained_for is not None
        write = self._runtime.log.warn if is_notable else self._runtime.log.info
        write("{subject} {outcome}", subject=self._subject, outcome="; ".join(parts))

    def _describe_cuts(self) -> str:
        if not self._cut:
            return "it cut nothing"
        if self._is_overdue:
            reason = f"because shutdown_timeout={self._timeout:g} ran out"
        elif LISTENERS.issuperset(self._cut.values()):
            reason = "whose clients must reconnect"
        else:
            reason = "because a key had to end early"
        return f"it cut {_counted(_NOUNS[kind] for kind in self._cut.values())}, {reason}"


def _counted(nouns: Iterable[str]) -> str:
    counts = sorted(Counter(nouns).items())
    return ", ".join(f"{count} {noun}{'s' * (count != 1)}" for noun, count in counts)
