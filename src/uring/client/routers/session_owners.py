"""Finds owners for ``SessionRouter``: a session belongs to the process that its tag names.

Nothing is stored for a session, in the cluster or here.  Instead, the calls of all sessions count
as uses of a single ``LiveKey``, which needs no lease.  A stop can then treat them like any others.
"""

import math
from collections.abc import Callable
from functools import partial

from uring.client.context import Context, process_name
from uring.client.routers import endings
from uring.client.routers.key_table import KeyTable
from uring.client.routers.known_processes import KnownProcesses
from uring.client.routers.live_key import LiveKey
from uring.client.routers.member_owners import MemberOwners
from uring.client.routers.membership import Membership, host_id
from uring.client.routers.options import KeyOptions
from uring.client.routers.owners import CONTACT_SECONDS, Attempt, Forwarding, Identity
from uring.client.routers.records import NOT_JOINED
from uring.client.routers.refusal import EXITED, NO_CLUSTER, STOPPING, Refusal
from uring.client.routers.search import PAUSE_SECONDS, PAUSE_SECONDS_MAX, rendezvous_score
from uring.client.routers.stages import Stage
from uring.client.routers.stopping import Stopping
from uring.client.routers.tags import create_tag, number_of, tag_of
from uring.client.routers.uses import Use
from uring.client.workers.channel import Hello
from uring.client.workers.errors import SessionEnded, StepFailed
from uring.client.workers.port import WRONG_ADDRESS
from uring.client.workers.port_options import PortOptions
from uring.core.recipes.routers import Worker
from uring.utils.backoff import backoff_delay

HERE = ""
"""The placeholder key of a request that has no session yet, which the entry tries to serve."""
SILENT_SECONDS = 60.0
"""How long a worker stays registered in the cluster while its event loop is blocked."""
NOT_REACHED = Refusal("unavailable", "the session's worker cannot be reached")


class _NoLease:
    seconds_left = math.inf


class SessionOwners(MemberOwners):
    """Finds the process that has a session for a ``SessionRouter``, or starts a new session."""

    _processes: KnownProcesses

    def __init__(
        self, context: Context, name: str, options: KeyOptions, port: PortOptions, ttl: float
    ) -> None:
        super().__init__(context, name, port, ttl)
        self.tag = create_tag(context.runtime)
        self.table = KeyTable(context, self.subject, options, STOPPING)
        self.stopping = Stopping(self.table, is_only_owner=True, listeners=endings.SOCKETS)
        self.patience = ttl + SILENT_SECONDS
        self.on_restart: Callable[[str], None] = lambda key: None
        """Called with a session's key when this worker replaces the session's dead process."""
        self._runtime = context.runtime
        self._sessions = LiveKey(self.table.shared, self.tag)

    @property
    def identity(self) -> Identity | None:
        secret = self._membership.secret
        return Identity(self._name, process_name(), number_of(self.tag), secret) if secret else None

    def knows(self, tag: str) -> bool:
        return tag == self.tag or tag in self._processes.by_tag

    # -- joining -----------------------------------------------------------------------------------

    async def start(self, forwarding: Forwarding) -> None:
        context = self._context
        address = await self._port.open()
        record = Worker(
            address, process_name(), host_id(), 0, sockets=forwarding.sockets, tag=self.tag
        )
        self._forwarding = forwarding
        self._membership = Membership(
            context, self._name, record, self._ttl, SILENT_SECONDS, self._lease_ended
        )
        self._processes = KnownProcesses(context, self._membership, forwarding)
        self._membership.on_change = self._processes.update
        self._membership.start(self._processes.keep_probing(), self._processes.keep_reading())
        try:
            await self._open_sessions()
            await self._wait_until_listed()
        except self._runtime.Cancelled:
            self._sessions.close("stop")
            await self.close()
            raise

    async def _open_sessions(self) -> None:
        sessions = self._sessions
        sessions.is_wanted = True
        self.table.start(sessions, lambda live: live.serve(_NoLease(), 0))
        await sessions.changed.until(lambda: sessions.stage is Stage.LIVE)
        sessions.idle_since = -math.inf

    async def _wait_until_listed(self) -> None:
        """Wait until this worker is registered, so that others do not take it for dead."""
        membership = self._membership
        wait = partial(membership.changed.until, lambda: membership.held or membership.obstacle)
        await wait(CONTACT_SECONDS)
        if self._context.transport.has_reached_cluster:
            await wait(self.table.shared.options.timeout)

    def _lease_ended(self, lease: int, is_own: bool) -> None:
        if is_own:
            self._processes.note_outage()

    def _check_hello(self, hello: Hello) -> None:
        if (hello.ring, hello.parties.receiver_lease) != (self._name, number_of(self.tag)):
            raise StepFailed(WRONG_ADDRESS)
        if not self._membership.secret:
            raise SessionEnded

    # -- requests ----------------------------------------------------------------------------------

    async def route(self, key: str, attempt: Attempt, deadline: float) -> Refusal | None:
        tag = tag_of(key)
        if tag:
            refusal = await self._continue_session(tag, attempt, deadline)
            if refusal != EXITED:
                return refusal
        return await self._start_session(key, attempt)

    async def _continue_session(
        self, tag: str, attempt: Attempt, deadline: float
    ) -> Refusal | None:
        """Offer a request to the process with ``tag``.  Return EXITED if that is gone."""
        processes = self._processes
        if tag == self.tag:
            return await attempt(None, False)
        if tag not in processes.by_tag and not await processes.look_up(tag, deadline):
            return NOT_JOINED if self._membership.obstacle else NO_CLUSTER
        retries = 0
        while (process := processes.by_tag.get(tag)) is not None:
            refusal = await attempt(process.peer, False)
            if refusal is None:
                return None
            if processes.is_gone(tag, refusal):
                return EXITED
            if self.identity is None and self._membership.obstacle:
                return NOT_JOINED
            pause = backoff_delay(retries, PAUSE_SECONDS, PAUSE_SECONDS_MAX)
            if self._runtime.seconds() + pause >= deadline:
                return NOT_REACHED
            await self._runtime.sleep(pause)
            retries += 1
        return EXITED

    async def _start_session(self, key: str, attempt: Attempt) -> Refusal | None:
        if key == HERE and await attempt(None, True) is None:
            return None
        known = self._processes.by_tag
        seed = key.encode() or self._runtime.random_bytes(8)
        ranked = sorted([self.tag, *known], key=partial(self._rank, seed))
        # Nothing would close the connections to a process that was forgotten in the meantime.
        for tag in filter(self.knows, ranked):
            if await attempt(None if tag == self.tag else known[tag].peer, True) is None:
                return None
        # During an outage, each draining worker can take another one for its successor.
        return await attempt(None, False) and STOPPING

    def _rank(self, seed: bytes, tag: str) -> tuple[bool, bool, bytes]:
        """Return a sort key by which all entries choose the same worker for a new session."""
        score = rendezvous_score(seed, number_of(tag))
        if tag == self.tag:
            return self._membership.record.is_stopping, False, score
        # Workers that join later would take the tag of an unlisted process for gone.
        return self._processes.by_tag[tag].is_stopping, self._processes.is_unlisted(tag), score

    async def acquire(
        self, key: str, use: Use, may_claim: bool, deadline: float
    ) -> LiveKey | Refusal:
        """Admit a call of any session.  ``may_claim`` means that it would start a new session."""
        sessions = self._sessions
        if may_claim and (self.table.shared.is_stopping or self._membership.defers_to_successors):
            return STOPPING
        while not sessions.admit(use):
            if sessions.stage is not Stage.LIVE or self.stopping.is_closed_for_good:
                return EXITED
            if self._runtime.seconds() >= deadline:
                return STOPPING
            await sessions.changed.wait(endings.POLL_SECONDS)  # a stop can reopen the key
        if may_claim and tag_of(key):
            self.on_restart(key)
        return sessions

    # -- stopping ----------------------------------------------------------------------------------

    async def close(self) -> None:
        self._port.close()
        await self._membership.close()
