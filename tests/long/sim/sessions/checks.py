"""Compares what one process does with what it has been able to observe."""

import math
from contextlib import contextmanager
from typing import NamedTuple

from tests.long.sim.actors import violated
from uring.client.routers import known_processes
from uring.client.routers.refusal import UNREACHABLE
from uring.client.routers.session_owners import HERE


class Arrival(NamedTuple):
    """The situation in which a request has reached its entry."""

    at: float
    owner: object
    """The process that its tag names, or None."""
    is_known: bool
    leases: list
    """The leases under which the cluster lists the owner."""
    running: list
    """The workers that the entry takes for neither draining nor stopping."""


class Checks:
    def __init__(self, process):
        self.leases = []
        """All leases under which the process has joined."""
        self._process = process
        self._world = process.world
        self._arrivals = {}
        self._known = set()
        self._written_off_at = {}
        self._outage_at = -math.inf
        self._first_list_at = math.inf
        self._failed_read_at = -math.inf
        self._calls = 0
        self._used_at = -math.inf
        self._drain_until = math.inf
        self._successor_at = math.inf

    def require(self, holds, name, text):
        if not holds:
            violated(self._world, f"{name}: {self._process.name} {text}")

    # -- observations ------------------------------------------------------------------------------

    def _listed(self):
        return {each.tag for each in self._process.membership.workers.values()}

    def _running(self):
        workers = self._process.membership.workers.values()
        found = [self._world.processes[each.address] for each in workers if not each.is_stopping]
        return [each for each in found if each is not self._process]

    def look(self):
        process = self._process
        membership = process.membership
        now = self._world.now
        self._known |= self._listed()
        if membership._followed.is_filled:
            self._first_list_at = min(self._first_list_at, now)
        if membership.held is None:
            if self.leases and now >= process.paused_until:
                self._outage_at = now
        elif membership.held not in self.leases:
            self.leases.append(membership.held)

    async def observe_read(self, read):
        try:
            return await read()
        except Exception:
            self._failed_read_at = self._world.now
            raise

    def missed(self, target):
        """Note that ``target`` could not be reached, which may allow ending its sessions."""
        now = self._world.now
        patience = self._process.ttl - known_processes.REVIEW_SECONDS
        if target.tag not in self._listed() and now >= self._outage_at + patience:
            self._known.discard(target.tag)
            self._written_off_at[target] = now

    # -- requests ----------------------------------------------------------------------------------

    def arrived(self, request):
        world = self._world
        tag = request.key.partition(".")[0]
        owner = next((each for each in world.processes.values() if each.tag == tag), None)
        holders = world.view._leases_by_holder.items()
        leases = [lease for (address, _), lease in holders if world.processes[address] is owner]
        is_known = tag in self._known or owner is self._process
        self._arrivals[request] = Arrival(world.now, owner, is_known, leases, self._running())

    @contextmanager
    def executing(self, request):
        process = self._process
        process.note(f"executes {request.key!r} for {request.entry.name}")
        self.require(not (request.executor or request.refusal), "once", "executes a request again")
        request.entry.checks._check_executor(request, process)
        self._calls += 1
        yield
        self._calls -= 1
        self._used_at = self._world.now

    def _check_executor(self, request, executor):
        arrival = self._arrivals[request]
        if executor is arrival.owner:
            self._world.operations["continued"] += 1
            return
        self._world.operations["started again" if arrival.owner else "started"] += 1
        if arrival.owner is not None:
            text = f"has moved a session from {arrival.owner.name} to {executor.name}"
            self.require(self._may_start_again(arrival), "stay", text)
        if executor is not self._process:
            defers = executor.is_stopping or (executor.is_draining and executor.checks._running())
            self.require(not defers, "new", f"has given a session to the leaving {executor.name}")
            self.require(request.key != HERE or self._process.is_leaving, "new", "forwards a probe")
        elif executor.is_leaving:
            running = set(arrival.running) & set(self._running())
            self.require(running <= request.refusals.keys(), "new", "passes over a running worker")

    def _may_start_again(self, arrival):
        owner = arrival.owner
        if owner.has_ended or owner.is_finishing or owner.owners.stopping.is_closed_for_good:
            return True
        if self._written_off_at.get(owner, -math.inf) >= arrival.at:
            return True
        if arrival.is_known or not self._process.client._context.transport.has_reached_cluster:
            return False
        return self._failed_read_at >= arrival.at or not any(it.exists for it in arrival.leases)

    def refused(self, request):
        arrival = self._arrivals[request]
        owner = arrival.owner
        self._world.operations["refused"] += 1
        self.require(request.executor is None, "once", "refuses an executed request")
        is_new = arrival.at < self._first_list_at + known_processes.REJOIN_SECONDS
        excuses = (
            self._process.is_stopping,
            owner is not None and owner.is_stopping,
            request.refusals.get(owner) == UNREACHABLE,
            is_new and request.key.partition(".")[0] and not arrival.is_known,
        )
        self.require(any(excuses), "serve", f"refuses {request.key!r}: {request.refusal.text}")

    # -- a drain -----------------------------------------------------------------------------------

    def drain_begins(self, seconds):
        self._drain_until = self._world.now + seconds
        self._successor_at = self._world.now

    def drain_reviewed(self, is_over):
        now = self._world.now
        if self._running():
            self._successor_at = now
        ends = {
            "idle": not self._calls and self._used_at <= now - self._process.options.idle,
            "overdue": now >= self._drain_until,
            "alone": now >= self._successor_at + self._process.options.successor_timeout,
            "interrupted": self._process.is_stopping,
        }
        reasons = [f"drain {name}" for name, holds in ends.items() if holds]
        self._world.operations.update(reasons)
        self.require(is_over == bool(reasons), "drain", f"has {is_over=} with {reasons=}")
