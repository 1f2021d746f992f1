"""Keeps a worker in its ring: joins, joins again after a lost lease, and leaves."""

from __future__ import annotations

import math
from contextlib import suppress
from functools import partial

from uring.client.named_rings.copies.reconciler import Reconciler
from uring.client.named_rings.errors import JoinRefused
from uring.client.named_rings.membership.joining import Joining
from uring.client.named_rings.membership.session import Session
from uring.client.named_rings.resources import Resources
from uring.client.named_rings.storage.storage import HangingCalls
from uring.client.problems import Problem
from uring.client.workers.errors import SessionEnded
from uring.client.workers.joining import JoinLoop
from uring.core.recipes.problems import STUCK_HANDOFF
from uring.core.recipes.rings import RingState, ring_command
from uring.errors import UringError

LEAVE_SECONDS = 2.0
"""The delay before a worker repeats its request to leave."""
ANNOUNCE_SECONDS = 10.0
"""How long a departure waits until the cluster knows the worker's replaced files."""
TAKEOVER_SECONDS = 2.0
"""In a ring without ``hold``, how long a dead worker has to restart before it is abandoned."""


class Membership:
    def __init__(self, resources: Resources, address: str) -> None:
        self.reconciler = Reconciler(resources)
        self.session: Session | None = None
        self.is_leaving = False
        self.has_left = False
        self._resources = resources
        self._runtime = resources.runtime
        self._joining = Joining(resources, address)
        self._refusal = Problem(resources.context, resources.subject, kind="cluster")
        self._join_loop = JoinLoop(
            resources.context, resources.subject, self._refusal, is_server=True, final=JoinRefused
        )
        self._suspension = Problem(resources.context, resources.subject, fails_health=False)
        self._hanging = HangingCalls(resources.problems(STUCK_HANDOFF, "stuck"))
        self._unanswered_leaves = 0
        self._dead_since: dict[str, float] = {}
        self._redirect_at = 0.0
        self._announce_by = math.inf

    # -- joining -----------------------------------------------------------------------------------

    async def start(self) -> None:
        await self._joining.wait_for_previous_process()
        await self._join()

    def has_opened(self) -> bool:
        return self.session is None or self.reconciler.has_opened()

    async def _join(self) -> None:
        weight = 0 if self.is_leaving else self._resources.options.weight
        self.session = await self._joining.join(weight, self.end_session)
        self._resources.changes.touch(range(len(self.session.state.vnodes)))

    # -- the session -------------------------------------------------------------------------------

    def observe(self) -> None:
        """Handle a change of the follower's state."""
        session = self.session
        state = self._resources.follower.state
        if session is None:
            self._resources.changes.notify()
        elif state is None or not self._continues(session, state):
            self.end_session("" if self.is_leaving else "the ring no longer has its lease")
        else:
            self.reconciler.observe(session, state)

    def _continues(self, session: Session, state: RingState) -> bool:
        if not self._joining.is_current(session.lease, state):
            return False
        return state.members[self._resources.name].slot == session.slot

    def end_session(self, reason: str) -> None:
        """Stop serving, and revoke the lease in the background."""
        resources = self._resources
        session = self.session
        if session is None:
            return
        if reason:
            text = "{subject} has stopped serving, and joins again: {reason}"
            self._runtime.log.warn(text, subject=resources.subject, reason=reason)
        self.session = None
        resources.gates.revoke_all()
        session.end()
        session.lease.discard()
        resources.changes.notify()

    async def run(self) -> None:
        """Look after the vnodes until the worker has left."""
        resources = self._resources
        while not self.has_left:
            seen = resources.changes.count
            session = self.session
            if session is None:
                await resources.changes.until(lambda: not resources.claims.has_tasks)
                await self._join_loop.run(self._join)
                continue
            override = session.state.members[resources.name].override
            if override is not None and not override.weight and not self.is_leaving:
                text = "{subject} is leaving, because an operator has removed it"
                self._runtime.log.warn(text, subject=resources.subject)
                self.is_leaving = True
            if self._has_unwanted_departure(session.state):
                self.end_session("an earlier request to leave has taken its weight away")
                continue
            self._report_suspension(session.state)
            is_unrecorded = self._joining.is_unrecorded(session.state)
            record = partial(self._joining.record, session)
            self.reconciler.worker_tasks.start_if_due("its join", is_unrecorded, record)
            wake_at = min(
                self.reconciler.review(session),
                self._take_over(session.state),
                self._redirect_departure(session),
                self._report_hanging_calls(),
            )
            if self._may_depart(session):
                if not self._awaits_announcement(session.state):
                    await self._depart(session)
                    continue
                wake_at = min(wake_at, self._announce_by)
            await self._wait_for_change(seen, wake_at)
        self._runtime.log.info("{subject} has left", subject=resources.subject)
        self.withdraw_problems()
        resources.changes.notify()

    async def _wait_for_change(self, seen: int, deadline: float) -> None:
        resources = self._resources
        timeout = None if deadline == math.inf else max(0.0, deadline - self._runtime.seconds())
        await resources.changes.until(lambda: resources.changes.count != seen, timeout)
        # In Twisted, this resumes inside the code that has made the change.  Let that finish first.
        await self._runtime.sleep(0)

    def _report_suspension(self, state: RingState) -> None:
        if state.suspended:
            self._suspension.report(f"waits for a recovery: {recovery_advice(state)}")
        else:
            self._suspension.resolve()

    def _report_hanging_calls(self) -> float:
        resources = self._resources
        calls = resources.storage.busy.items()
        unclaimed = {number: method for number, method in calls if number not in resources.claims}
        return self._hanging.review(unclaimed, self._runtime.seconds())

    def withdraw_problems(self) -> None:
        self._hanging.clear()
        self._refusal.withdraw()
        self._suspension.withdraw()
        self.reconciler.withdraw_problems()

    def _take_over(self, state: RingState) -> float:
        """Without ``hold``, abandon the dead workers.  Return when the next one is due."""
        now = self._runtime.seconds()
        dead = [] if state.record.hold else state.absent
        self._dead_since = {name: self._dead_since.get(name, now) for name in dead}
        for name in dead:
            if now >= self._dead_since[name] + TAKEOVER_SECONDS:
                self._dead_since[name] = now
                self._resources.claims.start((), partial(self._abandon_peer, name))
        return min(self._dead_since.values(), default=math.inf) + TAKEOVER_SECONDS

    async def _abandon_peer(self, name: str) -> None:
        with suppress(UringError):  # it has returned, or another worker was faster
            await self._resources.calls.abandon(name)

    # -- leaving -----------------------------------------------------------------------------------

    async def begin_leaving(self) -> None:
        if self.is_leaving:
            return
        self._unanswered_leaves += 1
        try:
            await self._send_leave(0)
            with suppress(UringError):
                await self._resources.follower.read()
            self.is_leaving = True
        finally:
            self._unanswered_leaves -= 1
            self._resources.changes.notify()

    def _has_unwanted_departure(self, state: RingState) -> bool:
        """A request to leave can take effect after it has failed, or after its process has died."""
        is_wanted = self.is_leaving or self._unanswered_leaves
        return not (is_wanted or state.members[self._resources.name].weight)

    async def _send_leave(self, lease: int) -> bool:
        resources = self._resources
        return await resources.calls.leave(resources.name, resources.directory.instance, lease)

    def _redirect_departure(self, session: Session) -> float:
        """Ask for other targets if one has died during the departure.  Return when to retry."""
        state = session.state
        if not self.is_leaving:
            return math.inf
        running = {state.members[it].slot for it in state.processes if state.members[it].weight}
        targets = {it.target for _, it in state.record.runs if it.owner == session.slot}
        if not running or targets <= running:
            return math.inf
        if self._runtime.seconds() >= self._redirect_at:
            self._redirect_at = self._runtime.seconds() + LEAVE_SECONDS
            self._resources.claims.start((), self._repeat_leave)
        return self._redirect_at

    async def _repeat_leave(self) -> None:
        with suppress(UringError):
            await self._send_leave(0)

    def _may_depart(self, session: Session) -> bool:
        resources = self._resources
        state = session.state
        if not self.is_leaving:
            return False
        if state.members[resources.name].weight:  # a join may have overtaken the request to leave
            return True
        is_reported = not state.suspended or resources.name in state.reported
        marks = resources.directory.marks
        has_dropped = all(marks[number].kind == "received" for number in self.reconciler.waiting)
        is_done = not (resources.claims or state.count_owned(resources.name))
        copies = (vnode.copy_of(session.slot) for _, vnode in state.record.runs)
        has_leftovers = any(each is not None and each.status != "kept" for each in copies)
        return is_reported and has_dropped and is_done and not has_leftovers

    async def _depart(self, session: Session) -> None:
        """Take the next step out of the ring."""
        is_placed = session.state.members[self._resources.name].weight > 0
        if self.reconciler.waiting and not is_placed:
            # A received copy is kept while its sender could commit it.  A new lease rules that out.
            self.end_session("")
            return
        with suppress(UringError, SessionEnded):
            self.has_left = await self._send_leave(0 if is_placed else session.lease.id)
            if not self.has_left:
                before = session.state
                if await session.read() is not before:
                    return
        if self.has_left:
            self.end_session("")
        else:
            await self._runtime.sleep(LEAVE_SECONDS / 2)

    def _awaits_announcement(self, state: RingState) -> bool:
        """The ring forgets a worker that leaves, unless it knows of files that the worker keeps."""
        name = self._resources.name
        is_announced = self.reconciler.loads.replaced.is_announced(state.processes[name])
        if is_announced or state.members[name].weight or not state.knows_orders:
            return False
        now = self._runtime.seconds()
        self._announce_by = min(self._announce_by, now + ANNOUNCE_SECONDS)
        return now < self._announce_by


def recovery_advice(state: RingState) -> str:
    cause = state.record.cause or "the cluster was restored or replaced"
    options = ["--dry-run"] if state.disputed else []
    return (
        f"{state.suspended} vnodes are suspended, because {cause}; start all workers, and run: "
        f"{ring_command('recover', state.name, *options)}"
    )
