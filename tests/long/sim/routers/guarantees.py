"""Checks what a router guarantees.  The package's docstring lists the properties."""

import math
from functools import partial

from attrs import Factory, define

from tests.long.sim.actors import violated
from tests.long.sim.routers.cluster_view import Lease, Record
from uring.client.leases.renewal import HeldLease
from uring.client.routers.endings import POLL_SECONDS
from uring.client.routers.live_key import LiveKey
from uring.client.routers.stages import Stage

RELEASE_SECONDS = POLL_SECONDS + 0.01
"""How long a key may stay after its time is up."""
ROUNDING = 1e-6


@define(eq=False, repr=False)
class Ownership:
    """What the application has done with a key.  Only ``live`` is the router's opinion."""

    process: object
    live: LiveKey
    held: HeldLease
    lease: Lease
    has_lifespan: bool = False
    is_started: bool = False
    is_ending: bool = False
    is_wanted: bool = False
    is_claimed: bool = False
    is_stalled: bool = False
    """Whether it was rightly evicted, because its calls were waiting for their clients."""
    has_claimer: bool = False
    uses: list = Factory(list)
    used_at: float = 0.0
    released_at: float = math.inf

    def __repr__(self):
        return f"{self.live.key} on {self.process.name} with the token {self.live.token}"

    @property
    def is_running(self):
        is_active = self.has_lifespan or self.live.stage is Stage.LIVE or self.is_used
        return is_active and not self.process.has_ended

    @property
    def is_kept_by_claimer(self):
        return self.has_claimer and self.released_at == math.inf

    @property
    def is_used(self):
        return not all(map(self.process.checks.may_abandon, self.uses))


class Guarantees:
    def __init__(self, world):
        self.world = world
        self._view = world.view
        self._running = []
        self._tokens = {}

    def _require(self, holds, rule, subject, text):
        if not holds:
            violated(self.world, f"{rule}: {subject} {text}")

    def forget_tokens(self):
        """An empty cluster counts from the beginning."""
        self._tokens.clear()

    # -- what the application reports --------------------------------------------------------------

    def ownership_of(self, process, live):
        if live.handle is None:
            held = live._lease
            live.handle = Ownership(process, live, held, self._view.lease_of(process, held.id))
            self._begin(live.handle)
        return live.handle

    def _begin(self, owned):
        live = owned.live
        process = owned.process
        self.world.note(None, f"{owned} begins")
        self.world.operations["ownerships"] += 1
        self._require(live.is_held, "held", owned, "begins after its lease")
        self._require(not process.is_stopping, "limit", owned, "begins on a stopping worker")
        others = sum(it.process is process and bool(it.is_running) for it in self._running)
        self._require(others < process.options.max_keys, "limit", owned, "exceeds max_keys")
        if self._is_entitled(owned):
            last = self._tokens.get(live.key, 0)
            self._require(live.token > last, "tokens", owned, f"follows the token {last}")
            self._tokens[live.key] = live.token
        self._running.append(owned)
        if process.options.lifespan is None:
            self.started(owned)

    def started(self, owned):
        owned.is_started = True
        owned.used_at = self.world.now

    def use_begins(self, owned, use):
        is_open = owned.live.is_held and not owned.is_ending
        self._require(is_open, "held", owned, f"admits a {use.kind} after its end")
        is_ready = owned.is_started or use.kind == "task"
        self._require(is_ready, "held", owned, "admits a request before its lifespan has started")
        owned.uses.append(use)

    def use_ends(self, owned, use):
        owned.uses.remove(use)
        owned.used_at = self.world.now

    def release(self, owned):
        owned.released_at = min(owned.released_at, self.world.now)
        owned.live.release()

    def release_all(self):
        for owned in self._running:
            owned.process.schedule(0.0, partial(self.release, owned))

    def drained(self, process):
        self.world.operations["drained"] += 1
        for owned in self._running:
            if owned.process is process and owned.live.stage is Stage.LIVE:
                self._require(self._is_long_idle(owned), "drain", owned, "is still in use")

    def _is_long_idle(self, owned):
        is_recent = self.world.now < owned.used_at + owned.process.options.idle - ROUNDING
        return not (owned.uses or is_recent or owned.is_kept_by_claimer)

    def _is_evicted(self, owned):
        process = owned.process
        if owned.is_stalled:
            return True
        may_evict = process.options.keeps_idle_keys and self.world.now <= process.may_evict_until
        return may_evict and self._is_long_idle(owned)

    def lifespan_ends(self, owned):
        self._ends(owned)

    def _ends(self, owned):
        if owned.is_ending:
            return
        owned.is_ending = True
        self.world.note(None, f"{owned} is ending")
        if not (owned.process.is_stopping or self._is_lost(owned)):
            is_due = not owned.uses and self.world.now >= self._due(owned) - ROUNDING
            self._require(is_due or self._is_evicted(owned), "stay", owned, "ends early")

    def executed(self, request):
        request.executions += 1
        self._require(request.executions == 1, "once", request, "is executed twice")
        self._require(request.refusal is None, "once", request, "is executed after its refusal")

    def refused(self, request):
        self._require(not request.executions, "once", request, "is refused after its execution")

    def claimed(self, owned):
        self._require(not owned.is_claimed, "once", owned, "is claimed twice")
        owned.is_claimed = True
        owned.is_wanted = True
        owned.used_at = self.world.now

    def claimer_comes(self, owned):
        self.claimed(owned)
        owned.has_claimer = True

    def claimer_goes(self, owned):
        owned.has_claimer = False
        owned.used_at = self.world.now

    # -- after every step --------------------------------------------------------------------------

    def look(self):
        for owned in self._running:
            if owned.is_running:
                self._check(owned)
            elif owned.is_started and not owned.process.has_ended:
                self._ends(owned)
        self._running = [each for each in self._running if each.is_running]

    def _check(self, owned):
        live = owned.live
        lease = owned.lease
        now = self.world.now
        if self._is_entitled(owned):
            record = self._view.records.get(live.key)
            if record != Record(lease.id, live.token):
                self._require(False, "one owner", owned, f"runs, but the key has {record}")
        elif live.is_held and not lease.exists:
            is_excused = lease.was_taken_away and now < lease.ended_at + owned.held.ttl
            self._require(is_excused, "held", owned, "is held after its lease has ended")
        if not live.is_held and any(use.told_at == now for use in owned.uses):
            self._require(self._is_lost(owned), "stay", owned, "is given up without a loss")
        if live.stage is Stage.LIVE and not owned.uses:
            latest = max(self._due(owned), owned.process.paused_until) + RELEASE_SECONDS
            self._require(now <= latest, "release", owned, "stays although nothing needs it")

    def _due(self, owned):
        process = owned.process
        due = owned.used_at + (process.options.idle if owned.is_wanted else 0.0)
        if owned.has_claimer or (owned.is_wanted and process.options.keeps_idle_keys):
            due = math.inf
        return min(due, max(owned.used_at, min(process.stopping_since, owned.released_at)))

    def _is_deleted(self, owned):
        return (owned.live.key, owned.live.token) in self._view.deleted

    def _is_entitled(self, owned):
        return owned.lease.exists and not self._is_deleted(owned)

    def _is_lost(self, owned):
        return not owned.held.seconds_left or self._is_deleted(owned)
