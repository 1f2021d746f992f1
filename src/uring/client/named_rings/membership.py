"""Keeps a worker in its ring: joins, joins again after a lost lease, and leaves."""

from __future__ import annotations

import math
from contextlib import suppress
from functools import partial

from uring.client.errors import RETRY_SECONDS, field, is_transient
from uring.client.lease_renewal import HeldLease
from uring.client.named_rings.custodian import Custodian
from uring.client.named_rings.errors import SessionEnded, StepFailed
from uring.client.named_rings.hanging_calls import HangingCalls
from uring.client.named_rings.resources import Resources
from uring.client.named_rings.session import Session
from uring.client.partitions.worker_problems import GRACE_SECONDS
from uring.client.problems import Problem
from uring.core.recipes.problems import STUCK_HANDOFF
from uring.core.recipes.rings import Memory, RingState, ring_command
from uring.errors import Conflict, NotFound, Unavailable, UringError

REFUSED_SECONDS = 2.0
"""The delay before a worker tries to join again after the ring has refused it."""
EXPIRY_SECONDS = 1.5
"""How long after its TTL a lease that nobody renews has certainly been revoked."""
TAKEOVER_SECONDS = 2.0
"""In a ring without ``hold``, how long a dead worker has to restart before it is abandoned."""


class Membership:
    def __init__(self, resources: Resources, address: str) -> None:
        self.custodian = Custodian(resources)
        self.is_leaving = False
        self.has_left = False
        self._resources = resources
        self._runtime = resources.runtime
        self._address = address
        self._joining = Problem(resources.context, resources.subject, GRACE_SECONDS, kind="cluster")
        self._suspension = Problem(resources.context, resources.subject, fails_health=False)
        self._hanging = HangingCalls(resources.problems(STUCK_HANDOFF))
        self._dead_since: dict[str, float] = {}

    # -- joining -----------------------------------------------------------------------------------

    async def wait_for_previous_process(self) -> None:
        """Wait until the lease of this worker's name has ended.  Raises Conflict if it does not."""
        follower = self._resources.follower
        name = self._resources.name
        term = None
        deadline = 0.0
        with suppress(NotFound):  # a worker with a used directory creates the ring again
            while name in (state := await follower.read()).processes:
                if state.term != term:  # a new leader resets each lease to its full TTL
                    term = state.term
                    deadline = self._runtime.seconds() + state.members[name].ttl + EXPIRY_SECONDS
                left = deadline - self._runtime.seconds()
                if left <= 0:
                    raise Conflict(
                        f"another process runs as {name!r}; stop it, or use another name"
                    )
                await follower.until_changed(state, left)

    async def join(self) -> None:
        """Start a session.  No task may be running, because the request describes the marks."""
        resources = self._resources
        ttl = resources.options.ttl
        lease = HeldLease(resources.context.lease_calls(ttl), self._runtime, ttl, self.end_session)
        try:
            await lease.begin()
            secret = await self._send_join(lease)
            state = await resources.follower.read()
            await self._remember(lease, state)
            state = self._require_lease(lease, resources.follower.state)
        except BaseException:
            lease.discard()
            raise
        slot = state.members[resources.name].slot
        resources.session = Session(lease, secret, slot, state, resources.follower)
        resources.directory.remember(state)
        resources.touch(range(len(state.vnodes)))

    async def _send_join(self, lease: HeldLease) -> bytes:
        resources = self._resources
        directory = resources.directory
        reply = await resources.calls.change(
            "JoinRing",
            worker=resources.name,
            instance=directory.instance,
            lease=lease.id,
            ttl=lease.ttl,
            weight=0 if self.is_leaving else resources.options.weight,
            address=self._address,
            value=resources.options.value,
            memory=directory.memory,
            held=[number for number, mark in enumerate(directory.marks) if mark.kind == "held"],
        )
        return bytes.fromhex(field(reply, "secret"))

    async def _remember(self, lease: HeldLease, state: RingState) -> None:
        """Store the ring's origin before any mark, so that a later cluster is recognized."""
        directory = self._resources.directory
        directory.remember(self._require_lease(lease, state, is_new=True))
        try:
            await directory.sync()
        except StepFailed as error:
            raise Unavailable(str(error)) from error

    def _require_lease(
        self, lease: HeldLease, state: RingState | None, is_new: bool = False
    ) -> RingState:
        if state is None or not lease.seconds_left or not self._has_lease(lease, state, is_new):
            raise Unavailable("the worker has lost its lease while it was joining")
        return state

    def _has_lease(self, lease: HeldLease, state: RingState, is_new: bool = False) -> bool:
        memory: Memory | None = self._resources.directory.memory
        is_same_history = is_new or (memory is not None and memory.leads_to(state))
        return is_same_history and state.has_lease(self._resources.name, lease.id)

    async def _join_again(self) -> None:
        resources = self._resources
        await resources.changed.until(lambda: not resources.tasks)
        while resources.session is None:
            try:
                await self.join()
                self._joining.resolve()
            except UringError as error:
                self._joining.report(f"cannot join: {error}")
                is_final = isinstance(error, Conflict) or not is_transient(error)
                await self._runtime.sleep(REFUSED_SECONDS if is_final else RETRY_SECONDS)

    # -- the session -------------------------------------------------------------------------------

    def observe(self) -> None:
        """Handle a change of the follower's state."""
        resources = self._resources
        session = resources.session
        state = resources.follower.state
        if session is None:
            resources.notify()
        elif state is None or not self._has_lease(session.lease, state):
            self.end_session("" if self.is_leaving else "the ring no longer has its lease")
        else:
            self.custodian.observe(session, state)
            for callback in list(resources.on_new_state):
                callback()

    def end_session(self, reason: str) -> None:
        """Stop serving, and revoke the lease in the background."""
        resources = self._resources
        session = resources.session
        if session is None:
            return
        if reason:
            text = "{subject} has stopped serving, and joins again: {reason}"
            self._runtime.log.warn(text, subject=resources.subject, reason=reason)
        resources.session = None
        session.is_active = False
        resources.gates.revoke_all()
        resources.received.clear()
        session.lease.discard()
        for callback in list(resources.on_new_state):
            callback()
        resources.notify()

    async def run(self) -> None:
        """Look after the vnodes until the worker has left."""
        resources = self._resources
        while not self.has_left:
            seen = resources.changes
            session = resources.session
            if session is None:
                await self._join_again()
                continue
            override = session.state.members[resources.name].override
            if override is not None and not override.weight and not self.is_leaving:
                text = "{subject} is leaving, because an operator has removed it"
                self._runtime.log.warn(text, subject=resources.subject)
                self.is_leaving = True
            self._report_suspension(session.state)
            wake_at = min(
                self.custodian.review(session),
                self._take_over(session.state),
                self._report_hanging_calls(),
            )
            if self._may_depart(session):
                await self._depart(session)
                continue
            await self._wait_for_change(seen, wake_at)
        self._runtime.log.info("{subject} has left", subject=resources.subject)
        self.withdraw_problems()
        resources.notify()

    async def _wait_for_change(self, seen: int, deadline: float) -> None:
        resources = self._resources
        timeout = None if deadline == math.inf else max(0.0, deadline - self._runtime.seconds())
        await resources.changed.until(lambda: resources.changes != seen, timeout)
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
        unclaimed = {number: method for number, method in calls if number not in resources.claimed}
        return self._hanging.review(unclaimed, self._runtime.seconds())

    def withdraw_problems(self) -> None:
        self._hanging.clear()
        self._joining.withdraw()
        self._suspension.withdraw()
        self.custodian.withdraw_problems()

    def _take_over(self, state: RingState) -> float:
        """Without ``hold``, abandon the dead workers.  Return when the next one is due."""
        now = self._runtime.seconds()
        dead = [] if state.record.hold else state.absent
        self._dead_since = {name: self._dead_since.get(name, now) for name in dead}
        for name in dead:
            if now >= self._dead_since[name] + TAKEOVER_SECONDS:
                self._dead_since[name] = now
                self._resources.start((), partial(self._abandon, name))
        return min(self._dead_since.values(), default=math.inf) + TAKEOVER_SECONDS

    async def _abandon(self, name: str) -> None:
        with suppress(UringError):  # it has returned, or another worker was faster
            await self._resources.calls.abandon(name)

    # -- leaving -----------------------------------------------------------------------------------

    async def begin_leaving(self) -> None:
        if not self.is_leaving:
            await self._send_leave(0)
            with suppress(UringError):
                await self._resources.follower.read()
            self.is_leaving = True
            self._resources.notify()

    async def _send_leave(self, lease: int) -> bool:
        resources = self._resources
        instance = resources.directory.instance
        reply = await resources.calls.change(
            "LeaveRing", worker=resources.name, instance=instance, lease=lease
        )
        return bool(field(reply, "left"))

    def _may_depart(self, session: Session) -> bool:
        resources = self._resources
        state = session.state
        if not self.is_leaving:
            return False
        if state.members[resources.name].weight:  # a join may have overtaken the request to leave
            return True
        is_reported = not state.suspended or resources.name in state.reported
        marks = resources.directory.marks
        has_dropped = all(marks[number].kind == "received" for number in self.custodian.waiting)
        is_done = not (resources.claimed or state.count_owned(resources.name))
        return is_reported and has_dropped and is_done

    async def _depart(self, session: Session) -> None:
        """Take the next step out of the ring."""
        is_placed = session.state.members[self._resources.name].weight > 0
        if self.custodian.waiting and not is_placed:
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
            await self._runtime.sleep(REFUSED_SECONDS / 2)


def recovery_advice(state: RingState) -> str:
    return (
        f"{state.suspended} vnodes are suspended, because the cluster was restored or replaced; "
        f"start all workers, and run: {ring_command('recover', state.name)}"
    )
