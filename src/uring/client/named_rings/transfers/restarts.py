"""Decides how long a vnode stays closed after its dump has found its files in use.

A backup tool such as Litestream writes shortly after each request.  If the vnode reopened between
two attempts, steady traffic would make all of them fail.  But the files may also be in use for
good, so a vnode that has waited in vain is then served for much longer than it was closed.
"""

from __future__ import annotations

import math

QUIET_SECONDS = 0.25
"""How long the files must be left alone before the dump starts again."""
LONG_SECONDS = 8.0
"""This leaves time for the last dump before waiting requests time out, after ten seconds."""
SHORT_SECONDS = 3.0
LONG_INTERVAL_SECONDS = 60.0
"""After a long wait has failed, a vnode gets only short ones for this time."""
SERVED_FACTOR = 3


class Restarts:
    def __init__(self) -> None:
        self._long_wait_at: dict[int, float] = {}

    def deadline(self, number: int, closed_at: float) -> float:
        """Return the time until which the vnode's dump may start again."""
        if closed_at < self._long_wait_at.get(number, -math.inf) + LONG_INTERVAL_SECONDS:
            return closed_at + SHORT_SECONDS
        return closed_at + LONG_SECONDS

    def fail(self, number: int, closed_at: float, now: float) -> float:
        """Note that a wait has failed.  Return how long to serve the vnode before the next one."""
        if now >= closed_at + LONG_SECONDS:
            self._long_wait_at[number] = now
        return SERVED_FACTOR * (now - closed_at)

    def forget(self, number: int) -> None:
        self._long_wait_at.pop(number, None)
