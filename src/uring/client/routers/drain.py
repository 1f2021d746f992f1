"""Decides when a draining worker is ready to stop."""

from __future__ import annotations

import math

from uring.client.routers.key_table import KeyTable
from uring.client.routers.live_key import Stage
from uring.client.routers.membership import Membership

NO_SUCCESSOR_SECONDS = 30.0
"""After this long without a worker that takes new keys, the whole service is probably stopping."""
ANNOUNCING_SECONDS = 1.0
"""How long workers that were signalled together may still look like each other's successors."""


class Drain:
    """A draining worker serves its own keys or sessions, but leaves new ones to its successors."""

    def __init__(self, membership: Membership, table: KeyTable, seconds: float) -> None:
        self._membership = membership
        self._table = table
        self._seconds = membership.runtime.seconds
        self._announced_at = math.inf
        self._deadline = self._seconds() + seconds
        self._successor_seen_at = self._seconds()
        membership.announce_drain(seconds)

    def must_end(self) -> bool:
        """Return whether the worker stops now, even if it is in use.  Call this regularly."""
        now = self._seconds()
        if self._membership.successors:
            self._successor_seen_at = now
        if now >= self._successor_seen_at + NO_SUCCESSOR_SECONDS:
            text = "{subject} ends its drain, because it has had no successor for {seconds:g} s"
            subject = self._table.shared.subject
            self._membership.runtime.log.warn(text, subject=subject, seconds=NO_SUCCESSOR_SECONDS)
            return True
        return now >= self._deadline or self._table.shared.is_stopping

    @property
    def is_idle(self) -> bool:
        """Whether no key or session has been in use for ``idle``."""
        unused_since = self._seconds() - self._table.shared.options.idle
        return all(
            live.is_idle and live.idle_since <= unused_since
            for live in self._table.keys.values()
            if live.stage in (Stage.STARTING, Stage.LIVE)
        )

    def is_replaced(self) -> bool:
        """Return whether a successor shares this server's sockets.  Call this regularly."""
        own = self._membership.record
        if own in self._membership.workers.values():
            self._announced_at = min(self._announced_at, self._seconds())
        if self._seconds() < self._announced_at + ANNOUNCING_SECONDS:
            return False
        return bool(own.sockets) and any(
            (each.host, each.sockets) == (own.host, own.sockets)
            for each in self._membership.successors
        )
