"""Finds owners for ``RingRouter``: a key belongs to the worker that has its vnode."""

from contextlib import suppress
from functools import partial

from attrs import evolve

from uring.client.context import Context
from uring.client.leases.renewal import HeldLease
from uring.client.named_rings.errors import JoinRefused
from uring.client.named_rings.follower import RingFollower
from uring.client.named_rings.membership import Membership
from uring.client.named_rings.options import JoinOptions
from uring.client.named_rings.resources import Resources
from uring.client.named_rings.serving import Admission
from uring.client.named_rings.storage import VnodeStorage
from uring.client.named_rings.worker import RingWorker
from uring.client.problems import Problem
from uring.client.routers.key_table import KeyTable
from uring.client.routers.live_key import LiveKey
from uring.client.routers.moves import Moves
from uring.client.routers.options import KeyOptions
from uring.client.routers.owners import (
    CONTACT_SECONDS,
    Attempt,
    Forwarding,
    Identity,
    Peer,
    explain,
)
from uring.client.routers.refusal import Refusal
from uring.client.routers.search import PAUSE_SECONDS, PAUSE_SECONDS_MAX
from uring.client.routers.secret_keys import reveal
from uring.client.routers.stopping import Stopping
from uring.client.routers.uses import Use
from uring.client.routers.vnode_keys import NO_LEASE, NOT_SERVED, VnodeKeys
from uring.client.workers.channel import HANDSHAKE_SECONDS, Channel, Hello
from uring.client.workers.errors import SessionEnded, StepFailed
from uring.client.workers.joining import JoinLoop
from uring.client.workers.port import WRONG_ADDRESS, ConnectionHandler
from uring.client.workers.reports import Reports
from uring.core.recipes.partitions import partition_number
from uring.core.recipes.problems import ring_worker_subject
from uring.core.recipes.routers import ring_reports_prefix
from uring.errors import Unavailable
from uring.utils.backoff import backoff_delay
from uring.utils.runtime.base import Condition, Task

NOT_JOINED = Refusal("unavailable", "the worker has not joined the ring; see its log")
CLOSED = Refusal("failed", "the worker is stopping")


class RingOwners:
    """Finds each key's owner for a ``RingRouter``, and runs this process's worker of the ring."""

    kind = "ring"
    _forwarding: Forwarding
    _follower: RingFollower
    _joining: Task[None]

    def __init__(
        self,
        context: Context,
        ring: str,
        options: KeyOptions,
        join_options: JoinOptions,
        storage: VnodeStorage,
    ) -> None:
        configuration = context.configuration
        if options.lifespan is None:
            options = evolve(options, idle=0)
        self.subject = ring_worker_subject(ring, join_options.name)
        self.table = KeyTable(context, self.subject, options, NOT_SERVED)
        self.stopping = Stopping(self.table, is_only_owner=True)
        self.network = context.runtime.network(configuration.ca, configuration.certificate)
        self.patience = join_options.ttl + options.timeout
        self.reports = Reports(context, ring_reports_prefix(ring), join_options.ttl)
        self._context = context
        self._runtime = context.runtime
        self._ring = ring
        self._name = join_options.name
        stop_seconds = options.shutdown_timeout + options.timeout
        self._join_options = evolve(join_options, stop_seconds=stop_seconds)
        self._storage = storage
        self._worker: RingWorker | None = None
        self._membership: Membership | None = None
        self._keys: VnodeKeys | None = None
        """The keys that this worker serves, or None until it has joined the ring."""
        self._secret = b""  # kept to forward even after leaving the ring
        """The secret with which the ring's workers authenticate each other."""
        self._leases: dict[int, str] = {}
        """The name of each running worker, by its lease."""
        self._is_opened = False
        self._changed = Condition(context.runtime)
        self._problem = Problem(context, self.subject, kind="cluster")
        self._join_loop = JoinLoop(
            context,
            self.subject,
            self._problem,
            is_server=True,
            final=JoinRefused,
            on_failure=self.note_opened,
        )

    @property
    def lease(self) -> HeldLease | None:
        session = None if self._membership is None else self._membership.session
        return None if session is None else session.lease

    async def has_recorded_keys(self) -> bool:
        return False  # a ring records only its vnodes' owners

    @property
    def identity(self) -> Identity | None:
        session = None if self._membership is None else self._membership.session
        if session is not None:
            self._secret = session.secret
        if not self._secret:
            return None
        lease = 0 if session is None else session.lease.id
        return Identity(self._ring, self._name, lease, self._secret)

    # -- joining -----------------------------------------------------------------------------------

    async def start(self, forwarding: Forwarding) -> None:
        """Join the ring, or raise if that is refused.  In an outage, retry in the background."""
        self._forwarding = forwarding
        self._follower = RingFollower.of(self._context, self._ring)
        self._follower.observers.append(self._observe)
        self._join_loop.is_starting = True
        joining = self._join_loop.run(self._join, retried=Exception)  # also the storage's errors
        self._joining = self._runtime.start(joining, self._changed.notify)
        try:
            await self._changed.until(lambda: self._is_opened or self._joining.is_done)
            await self._joining.wait(CONTACT_SECONDS)
            if self._context.transport.has_reached_cluster:
                # The lease of this worker's previous process may have to expire first.
                await self._joining.wait(self.patience)
            self._join_loop.is_starting = False
            if self._joining.is_done:
                self._joining.result()
        except GeneratorExit:
            raise
        except BaseException:
            await self.close()
            raise

    def note_opened(self) -> None:
        self._is_opened = True
        self._changed.notify()

    async def _join(self) -> None:
        self._worker = RingWorker(
            self._context, self._ring, self._join_options, self._storage, router_hooks=self
        )
        try:
            await self._worker.__aenter__()
        except BaseException:
            self._keys = None
            raise

    def note_joined(
        self, resources: Resources, membership: Membership, admission: Admission
    ) -> None:
        self._membership = membership
        self._keys = VnodeKeys(resources, admission, self.table, self.stopping)
        self._observe()

    def _observe(self) -> None:
        _ = self.identity  # remembers the secret
        state = self._follower.state
        processes = () if state is None else state.processes.items()
        previous = self._leases
        self._leases = {process.lease: name for name, process in processes}
        for lease, name in previous.items():
            if lease not in self._leases:
                # A worker gives up its lease to leave the ring, but it goes on forwarding.
                member = None if state is None else state.members.get(name)
                self._forwarding.cut(lease, is_still_entry=member is None or not member.weight)
        self._changed.notify()

    async def handler_for(self, hello: Hello) -> ConnectionHandler:
        async def serve(channel: Channel) -> None:
            self._forwarding.accept(channel, hello.parties)

        if (hello.ring, hello.parties.receiver) != (self._ring, self._name):
            raise StepFailed(WRONG_ADDRESS)
        # The entry may have learnt of this worker's join before the worker itself has.
        await self._changed.until(lambda: self._keys, HANDSHAKE_SECONDS / 2)
        identity = self.identity
        if identity is None or not identity.lease or identity.lease != hello.parties.receiver_lease:
            raise SessionEnded
        return ConnectionHandler(identity.secret, serve)

    # -- requests ----------------------------------------------------------------------------------

    async def route(self, key: str, attempt: Attempt, deadline: float) -> Refusal | None:
        retries = 0
        while True:
            refusal = await self._offer(key, attempt, 0)
            if refusal is not None and refusal.owner in self._leases:
                refusal = await self._offer(key, attempt, refusal.owner)
            if refusal is None or refusal.code in ("failed", "full"):
                return refusal
            has_given_up = self._keys is None and self._joining.is_done
            pause = backoff_delay(retries, PAUSE_SECONDS, PAUSE_SECONDS_MAX)
            if has_given_up or deadline - self._runtime.seconds() <= pause:
                return self._explain(refusal)
            await self._changed.wait(pause)
            retries += 1

    def _explain(self, refusal: Refusal) -> Refusal | None:
        if self._membership is None or self._keys is None or self._membership.has_left:
            return refusal
        return explain(refusal, self.lease)

    async def _offer(self, key: str, attempt: Attempt, lease: int) -> Refusal | None:
        """Offer a request to the worker with ``lease``, or to the vnode's owner if that is 0."""
        state = self._follower.state
        if self._keys is None or state is None:
            return NOT_JOINED
        vnode = partition_number(reveal(key), len(state.vnodes))
        name = state.names.get(state.vnodes[vnode].owner)
        if lease:
            name = next((it for it, each in state.processes.items() if each.lease == lease), name)
        if name == self._name:
            # Fail fast late in a stop: a waiting request delays the exit, and thus the restart.
            return CLOSED if self.stopping.is_closed_for_good else await attempt(None, True)
        if name is None or (process := state.processes.get(name)) is None:
            return NOT_SERVED
        return await attempt(Peer(name, process.lease, process.address), False)

    async def acquire(
        self, key: str, use: Use, may_claim: bool, deadline: float
    ) -> LiveKey | Refusal:
        if self._keys is None:
            return NOT_JOINED
        if self.lease is None and not may_claim:
            # Let the entry wait.  It cuts an ended lease's connections, which would cause a 502.
            return NO_LEASE
        operation = partial(self._keys.operate, deadline=deadline)
        return await self.table.acquire(key, use, operation, deadline)

    # -- moving vnodes -----------------------------------------------------------------------------

    def create_drain_policy(self, resources: Resources) -> Moves:
        return Moves(self.table, resources)

    def lose(self, vnode: int) -> None:
        if self._keys is not None:
            self._keys.lose(vnode)

    # -- stopping ----------------------------------------------------------------------------------

    async def leave(self, timeout: float | None) -> bool:
        if self._worker is None or self._keys is None:
            raise Unavailable(f"{self.subject} has not joined")
        return await self._worker.leave(timeout)

    def stop(self, deadline: float) -> None:
        self.stopping.begin(deadline)

    async def close(self) -> None:
        self._joining.cancel()
        await self._joining.wait()
        self._problem.withdraw()
        self._follower.observers.remove(self._observe)
        if self._worker is not None and self._keys is not None:
            with suppress(JoinRefused):  # the worker has logged it
                await self._worker.__aexit__(None)
