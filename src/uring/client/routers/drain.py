"""Decides when a draining worker is ready to stop."""

from __future__ import annotations

import math
from collections.abc import Iterable

from uring.client.routers.key_table import KeyTable
from uring.client.routers.live_key import Stage
from uring.client.routers.membership import Membership
from uring.core.recipes.routers import Worker

ANNOUNCING_SECONDS = 1.0
"""How long workers that were signalled together may still look like each other's successors."""
UNATTENDED_SECONDS = 2.0
"""How long nobody may seem to accept connections.  A successor that joins again looks like that."""


class Drain:
    """A draining worker serves its own keys or sessions, but leaves new ones to its successors."""

    def __init__(self, membership: Membership, table: KeyTable, seconds: float) -> None:
        self._membership = membership
        self._table = table
        self._seconds = membership.runtime.seconds
        self._announced_at = math.inf
        self._deadline = self._seconds() + seconds
        self._successor_seen_at = self._seconds()
        self._sockets = membership.record.sockets
        self._has_left_sockets = False
        self._acceptor_seen_at = self._seconds()
        membership.announce_drain(seconds)

    def must_end(self) -> bool:
        """Return whether the worker stops now, even if it is in use.  Call this regularly."""
        now = self._seconds()
        if self._membership.successors:
            self._successor_seen_at = now
        if not self._has_left_sockets or self._is_shared_with(self._membership.acceptors):
            self._acceptor_seen_at = now
        timeout = self._table.shared.options.successor_timeout
        if now >= self._successor_seen_at + timeout and not self._membership.successors:
            self._warn(f"it has had no successor for {timeout:g} s; see successor_timeout")
            return True
        # gunicorn replaces no worker, not even one at its request limit, until this one has exited.
        if now >= self._acceptor_seen_at + UNATTENDED_SECONDS:
            self._warn("no worker accepts its server's connections any longer")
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
        return self._is_shared_with(self._membership.successors)

    def note_closed(self, for_successor: bool) -> None:
        """Tell the other workers that this one's server has closed its listeners."""
        self._has_left_sockets = for_successor
        self._membership.announce_closed()

    def _is_shared_with(self, workers: Iterable[Worker]) -> bool:
        own = self._membership.record.host, self._sockets
        return bool(self._sockets) and any((each.host, each.sockets) == own for each in workers)

    def _warn(self, reason: str) -> None:
        text = "{subject} ends its drain, because {reason}"
        self._membership.runtime.log.warn(text, subject=self._table.shared.subject, reason=reason)
