"""Checks how the keys of one process end.  The package's docstring lists the properties.

The rules and their times are restated here, so that a mistake in ``endings.py`` is not shared.
"""

import math

from attrs import Factory, define

from tests.long.sim.actors import violated
from tests.long.sim.routers.habits import CANCELLABLE
from uring.client.routers.live_key import LiveKey
from uring.client.routers.stages import Stage

LOOK_SECONDS = 0.03
SLACK_SECONDS = 0.12
"""How late the router may act, because it polls."""
STALLED_SECONDS = 0.2
"""Replaces the two seconds after which a key can be evicted, because runs are short."""
ROUNDING = 1e-6


@define(eq=False, repr=False)
class KeyRecord:
    """What the application has seen of one ownership."""

    live: LiveKey
    held_at: float
    """When the key was last seen to be held.  A loss cannot have come earlier."""
    lost_at: float = math.inf
    """When it was first seen to be lost.  The loss cannot have come later."""
    evicted_at: float = math.inf
    has_lifespan: bool = False
    started_at: float = math.inf
    is_exiting: bool = False
    uses: list = Factory(list)

    def __repr__(self):
        return f"{self.live.key} with the token {self.live.token}"

    @property
    def is_unsaved(self):
        return self.has_lifespan and self.started_at < math.inf and not self.is_exiting


class EndingChecks:
    listeners = ("socket",)
    """The kinds that a stop does not wait for."""
    lost_seconds = 5.0

    def __init__(self, process, options):
        self.process = process
        self.world = process.world
        self.options = options
        self.grace = min(2.0, options.timeout / 3)
        self.stop_at = math.inf
        """When ``shutdown_timeout`` has passed."""
        self._keys = {}
        self._look_at = 0.0

    @property
    def close_at(self):
        return self.stop_at - min(5.0, self.options.shutdown_timeout / 2, self.options.timeout / 2)

    @property
    def abandon_at(self):
        return self.stop_at + self.grace + 1.0

    @property
    def uses(self):
        return [use for key in self._keys.values() for use in key.uses]

    @property
    def has_lifespans(self):
        return any(key.has_lifespan for key in self._keys.values())

    def require(self, holds, rule, subject, text):
        if not holds:
            violated(self.world, f"{rule}: on {self.process.name}, {subject} {text}")

    def has_come(self, time):
        return self.world.now >= time - ROUNDING

    def is_overdue(self, time):
        return self.world.now > max(time, self.process.paused_until) + SLACK_SECONDS

    # -- keys --------------------------------------------------------------------------------------

    def record_of(self, live):
        if live not in self._keys:
            key = KeyRecord(live, self.world.now)
            if self.options.lifespan is None:
                key.started_at = self.world.now
            for earlier in self._keys.values():
                if earlier.live.key == live.key:
                    self.require(self._is_gone(earlier), "restart", key, f"overlaps {earlier}")
            self._keys[live] = key
        return self._keys[live]

    def _is_gone(self, key):
        return not key.has_lifespan and all(map(self.may_abandon, key.uses))

    def may_abandon(self, use):
        key = use.key
        if key.started_at == math.inf:  # the task of a lifespan that has failed to start
            return self.has_come(min(use.told_at + self.options.timeout, self.abandon_at))
        is_long_lost = not key.live.is_held and self.has_come(key.held_at + self.lost_seconds)
        return is_long_lost or self.has_come(
            min(self.abandon_at, key.evicted_at + self.lost_seconds)
        )

    def lifespan_begins(self, live):
        self.record_of(live).has_lifespan = True

    def lifespan_started(self, live):
        self._keys[live].started_at = self.world.now

    def exit_begins(self, live):
        key = self._keys[live]
        key.is_exiting = True
        for use in key.uses:
            self.world.operations["abandoned"] += 1
            self.require(self.may_abandon(use), "abandon", use, "is abandoned early")

    def lifespan_ends(self, live):
        self._keys[live].has_lifespan = False

    # -- uses --------------------------------------------------------------------------------------

    def use_begins(self, live, use):
        use.key = self.record_of(live)
        use.key.uses.append(use)

    def use_ends(self, use):
        use.key.uses.remove(use)

    def interrupted(self, use):
        self.process.note(f"interrupts {use}")
        self.world.operations["interrupted"] += 1
        self.require(not use.is_interrupted, "interrupt", use, "is interrupted twice")
        if use.key is not None:  # otherwise, the key has ended in the step that has admitted it
            self._note_eviction(use.key)
            self.require(self._may_interrupt(use), "interrupt", use, "is interrupted early")

    def _note_eviction(self, key):
        if key.evicted_at < math.inf or "room" not in key.live.closed_for:
            return
        owned = key.live.handle
        is_stalled = all(self.has_come(use.waiting_since + STALLED_SECONDS) for use in key.uses)
        self.require(is_stalled and not owned.is_wanted, "evict", key, "is evicted while in use")
        is_needed = self.world.now <= self.process.may_evict_until
        self.require(is_needed, "evict", key, "is evicted although another worker may have room")
        self.world.operations["evicted"] += 1
        key.evicted_at = self.world.now
        owned.is_stalled = True

    def _may_interrupt(self, use):
        key = use.key
        if key.evicted_at < math.inf:
            return True
        if not key.live.is_held or key.started_at == math.inf or self.has_come(self.stop_at):
            return True
        if self.stop_at == math.inf or use.kind not in self.listeners:
            return False
        return self.has_come(self.close_at) or not self._is_awaited(key)

    def _is_awaited(self, key):
        """Return whether a stop has a reason to keep ``key`` open."""
        return any(use.kind not in self.listeners for use in key.uses)

    def cancelled(self, use):
        self.process.note(f"cancels {use}")
        self.world.operations["cancelled"] += 1
        self.require(not use.is_cancelled, "cancel", use, "is cancelled twice")
        self.require(self.has_come(self._cancel_at(use)), "cancel", use, "is cancelled early")

    def _cancel_at(self, use):
        at_stop = max(self.stop_at + self.grace, use.told_at)
        if use.kind not in CANCELLABLE:
            return at_stop
        patience = self.options.timeout if use.has_noticed_disconnect else self.grace
        return min(at_stop, max(use.told_at + patience, use.thread_until, use.changed_at))

    # -- a stop ------------------------------------------------------------------------------------

    def stop_begins(self):
        self.stop_at = self.world.now + self.options.shutdown_timeout

    def stop_finishes(self):
        for key in self._keys.values():
            self.require(not key.is_unsaved, "save", key, "is left without its lifespan's exit")
            has_had_time = self.has_come(self.abandon_at + self.options.timeout)
            self.require(has_had_time or not key.has_lifespan, "save", key, "is left in its exit")

    # -- as time passes ----------------------------------------------------------------------------

    def look(self):
        if self.world.now < self._look_at or self.process.has_ended:
            return
        self._look_at = self.world.now + LOOK_SECONDS
        self._look()

    def _look(self):
        for key in list(self._keys.values()):
            if key.has_lifespan or key.uses or key.live.stage is not Stage.DONE:
                self._look_at_key(key)
            else:
                del self._keys[key.live]

    def _look_at_key(self, key):
        now = self.world.now
        if key.live.is_held:
            key.held_at = now
        elif now < key.lost_at + SLACK_SECONDS and now <= self.process.paused_until:
            key.lost_at = math.inf  # it notices the loss only after its pause
        else:
            key.lost_at = min(key.lost_at, now)
        if key.is_unsaved:
            due = max(key.started_at, min(self.abandon_at, key.lost_at + self.lost_seconds))
            self.require(not self.is_overdue(due), "save", key, "has not begun its exit")
        for use in key.uses:
            if not use.is_interrupted:
                is_overdue = self.is_overdue(min(self.stop_at, key.lost_at))
                self.require(not is_overdue, "interrupt", use, "is not interrupted")
            elif not use.is_cancelled:
                is_overdue = self.is_overdue(self._cancel_at(use))
                self.require(not is_overdue, "cancel", use, "is not cancelled")
