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
SHORT_SECONDS = 2.0
LONG_INTERVAL_SECONDS = 120.0
"""A vnode gets one long wait in this time, and otherwise short ones."""
SERVED_FACTOR = 3


class Restarts:
    def __init__(self) -> None:
        self._long_wait_at: dict[int, float] = {}

    def begin(self, number: int, closed_at: float) -> float:
        """Return the time until which the vnode's dump may start again."""
        if closed_at < self._long_wait_at.get(number, -math.inf) + LONG_INTERVAL_SECONDS:
            return closed_at + SHORT_SECONDS
        self._long_wait_at[number] = closed_at
        return closed_at + LONG_SECONDS

    def forget(self, number: int) -> None:
        self._long_wait_at.pop(number, None)
