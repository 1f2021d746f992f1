"""Adds the rules for a ``RingRouter``'s moves and stops to ``ending_checks.py``.

- "interrupt": A move interrupts no download, upload or task before it has waited for
  ``shutdown_timeout``, unless a lifespan has made an attempt fail.  It interrupts a long poll only
  after a failed attempt, and never a POST or background work.  A stop interrupts sockets and event
  streams only once the server and all other uses are done, or in its last seconds.
- "admit": Until then, a stopping worker admits requests while its server runs or a use is lasting.
- "restart": A key starts again in a process only after its previous uses have returned.
"""

from collections import defaultdict

from tests.long.sim.routers.ending_checks import EndingChecks


class RingEndingChecks(EndingChecks):
    """:param moving: Returns the vnodes for which the process knows of a target."""

    listeners = ("socket", "events")
    lost_seconds = 1.0
    """The ring's world shortens this, so that more uses outlast it."""

    def __init__(self, process, options, moving):
        super().__init__(process, options)
        self.is_server_running = True
        self._moving = moving
        self._settled_at = defaultdict(float)
        """When each vnode was last seen without a target.  No wait can have begun earlier."""
        self._troubled = set()
        """The vnodes in which a lifespan may have made an attempt fail."""

    def lifespan_resists(self, live):
        self._troubled.add(live.vnode)

    def _is_gone(self, key):
        return not (key.has_lifespan or key.uses)

    def _is_awaited(self, key):
        return self.is_server_running or any(use.kind not in self.listeners for use in self.uses)

    def _may_interrupt(self, use):
        return super()._may_interrupt(use) or self._may_move_interrupt(use)

    def _may_move_interrupt(self, use):
        vnode = use.key.live.vnode
        if use.kind in ("request", "background"):
            return False
        if use.kind in self.listeners or vnode in self._troubled:
            return True
        wait = self.options.shutdown_timeout
        if use.kind == "read":  # only after an attempt has failed
            wait = self.options.timeout
        return self.has_come(self._settled_at[vnode] + wait)

    def turned_away(self, key):
        """Check a request that has to wait, or is refused, because of the stop."""
        is_needed = self.is_server_running or any(map(self._is_lasting, self.uses))
        may_close = self.has_come(self.close_at) or not is_needed
        self.require(may_close, "admit", f"a request for {key}", "is turned away early")

    def _is_lasting(self, use):
        since = use.started_at + (0.0 if use.is_task else 1.0)
        return use.kind not in self.listeners and self.is_overdue(max(since, use.changed_at))

    def _look(self):
        super()._look()
        for vnode in set(range(self.world.ring_size)) - self._moving():
            self._settled_at[vnode] = self.world.now
