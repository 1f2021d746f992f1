"""Measures the disk's sync latency on demand, because an idle node has no recent writes to time.

The probe writes to a temporary file in the data directory.
"""

import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from attrs import define, field
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from uring.core.diagnosis.disks import UNWRITABLE
from uring.errors import Unavailable
from uring.utils.system.durable_files import sync_data

NAME = "PROBE"
WRITES = 5
BYTES = 4096
SECONDS_MAX = 1.0
"""The probe stops early once its writes have taken this many seconds in total."""
KEPT_SECONDS = 1.0
"""How long a result is cached, in seconds."""


def measure(directory: str | os.PathLike[str], clock: Callable[[], float]) -> list[float]:
    """Make a few synced writes in ``directory``, and return their durations in seconds."""
    path = Path(directory) / NAME
    found: list[float] = []
    handle = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    try:
        while len(found) < WRITES and sum(found) < SECONDS_MAX:
            before = clock()
            os.pwrite(handle, bytes(BYTES), len(found) * BYTES)
            sync_data(handle)
            found.append(clock() - before)
    finally:
        os.close(handle)
        path.unlink(missing_ok=True)
    return found


@define(eq=False)
class DiskProbe:
    """Measures one node's disk latency.  Concurrent requests share a single measurement."""

    directory: Path
    submit: Callable[[Callable[[], Any], Callable[[Any], None]], None]
    """``submit(work, done)`` runs ``work`` in a thread, and passes the outcome to ``done``."""
    seconds: Callable[[], float]
    clock: Callable[[], float] = time.perf_counter
    _waiting: list[Deferred[dict[str, Any]]] = field(factory=list, init=False)
    _last: dict[str, Any] = field(factory=dict, init=False)
    _at: float = field(default=float("-inf"), init=False)

    def ask(self) -> Deferred[dict[str, Any]]:
        """Measure the disk, and return a Deferred that fires with ``{"writes_ms": [...]}``.

        The Deferred fails with Unavailable if a write fails.
        """
        answer: Deferred[dict[str, Any]] = Deferred()
        if self.seconds() - self._at < KEPT_SECONDS:
            answer.callback(self._last)
            return answer
        self._waiting.append(answer)
        if len(self._waiting) == 1:
            self.submit(lambda: measure(self.directory, self.clock), self._measured)
        return answer

    def _measured(self, found: list[float] | Failure) -> None:
        waiting, self._waiting = self._waiting, []
        if isinstance(found, Failure):
            why = f"{UNWRITABLE} {self.directory}: {found.getErrorMessage()}"
            for answer in waiting:
                answer.errback(Unavailable(why))
            return
        self._last = {"writes_ms": [round(each * 1000, 3) for each in found]}
        self._at = self.seconds()
        for answer in waiting:
            answer.callback(self._last)
