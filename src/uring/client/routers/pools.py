"""An entry's connections to the other workers, and whether those respond."""

import asyncio
import math
from contextlib import suppress
from functools import partial

from uring.client.context import Context
from uring.client.problems import Problem, ProblemGroup
from uring.client.routers.links import Frame, Goodbye, Link, Ping
from uring.client.routers.owners import Owners, Peer
from uring.client.routers.refusal import EXITED, UNREACHABLE, Refusal
from uring.client.workers.channel import HANDSHAKE_SECONDS, Channel
from uring.client.workers.errors import StepFailed, StepTimedOut
from uring.client.workers.handshake import FORWARDING, connect
from uring.client.workers.joining import GRACE_SECONDS
from uring.client.workers.port import WRONG_ADDRESS
from uring.core.recipes.rings.state import Parties
from uring.utils.runtime.base import Cancellable
from uring.utils.runtime.endpoints import host_and_port

HANDSHAKES_MAX = 16
"""The most connections to one worker that can be in their handshake at the same time."""
IDLE_MAX = 256
IDLE_SECONDS = 30.0
CHECK_SECONDS = 1.0


def _shows_exit(error: StepFailed) -> bool:
    """Return whether a failure to connect to a worker proves that its process has exited."""
    cause = error.__cause__ and error.__cause__.__cause__
    return isinstance(cause, ConnectionRefusedError) or str(error) == WRONG_ADDRESS


async def _accepts_connections(address: str) -> bool:
    """Return whether a TCP connection succeeds, as it does even if the process is blocked."""
    loop = asyncio.get_running_loop()
    try:
        async with asyncio.timeout(CHECK_SECONDS):
            transport, _ = await loop.create_connection(asyncio.Protocol, *host_and_port(address))
    except OSError, ValueError:
        return False
    transport.abort()
    return True


class Pool:
    """The connections from this worker to one other worker, which are reused across requests."""

    def __init__(
        self, context: Context, owners: Owners, peer: Peer, problems: ProblemGroup
    ) -> None:
        self.failing_since = math.inf
        """Since when the worker has not responded, or infinity if it does."""
        self.refusal = UNREACHABLE
        """The refusal that says why the last attempt to connect to the worker has failed."""
        self.is_silent = False
        """Whether the worker accepts connections, but has not answered for a while."""
        self.peer = peer
        self._context = context
        self._failure = ""
        self._has_timed_out = False
        self._runtime = context.runtime
        self._owners = owners
        self._problems = problems
        self._idle: dict[Link, float] = {}
        self._active: set[Link] = set()
        self._retired: set[Link] = set()
        """The busy connections that the other worker has asked not to reuse."""
        self._handshakes = asyncio.Semaphore(HANDSHAKES_MAX)
        self._has_ended = False
        self._is_doubted = False
        """Whether a request has timed out while connecting.  If so, the worker is pinged soon."""
        self._monitor: Cancellable = self._runtime.spawn(self._keep_checking())

    def take_idle(self) -> Link | None:
        if not self._idle:
            return None
        link, _ = self._idle.popitem()
        self._active.add(link)
        return link

    async def open(self, seconds: float) -> Link | None:
        """Return a connection, or None if the worker cannot be reached within ``seconds``."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds), self._handshakes:
                return self.take_idle() or await self._connect()
        self._is_doubted = True
        self.refusal = UNREACHABLE
        return None

    def put_back(self, link: Link, is_reusable: bool) -> None:
        self._active.discard(link)
        link.discard_queued()
        if self._has_ended or link in self._retired or len(self._idle) >= IDLE_MAX:
            is_reusable = False
        if is_reusable and not link.is_closed:
            self._idle[link] = self._runtime.seconds()
        else:
            link.close()

    def end(self) -> None:
        """Close all connections to the worker, once the replies that it has sent are read."""
        self._has_ended = True
        self._monitor.cancel()
        self._problems.resolve(self.peer)
        self._close_idle(math.inf)
        for link in list(self._active):
            link.abort_when_silent()

    async def _connect(self) -> Link | None:
        owners = self._owners
        peer = self.peer
        identity = owners.identity
        if identity is None or self._has_ended:
            return None
        owners.network.trust(self._context.ca)
        channel = Channel(self._runtime, owners.kind)
        try:
            await connect(
                self._runtime,
                owners.network,
                peer.address,
                channel,
                secret=identity.secret,
                ring=identity.group,
                parties=Parties(identity.name, identity.lease, peer.name, peer.lease),
                purpose=FORWARDING,
            )
            if self._has_ended:
                return None
            link = Link(channel, owners.patience)
        except StepFailed as error:
            self._note_failure(error)
            return None
        finally:
            channel.abort()
        link.on_frame = partial(self._on_frame, link)
        link.on_close = partial(self._forget, link)
        self._active.add(link)
        self._note_success()
        return link

    def _on_frame(self, link: Link, frame: Frame) -> bool:
        if link in self._idle:
            link.close()
            return False
        if type(frame) is Goodbye:
            self._retired.add(link)
        return True

    def _forget(self, link: Link) -> None:
        self._idle.pop(link, None)
        self._retired.discard(link)

    def _close_idle(self, before: float) -> None:
        for link in [link for link, since in self._idle.items() if since < before]:
            link.close()

    # -- monitoring --------------------------------------------------------------------------------

    async def _keep_checking(self) -> None:
        """Ping a worker that has gone quiet, to tell a slow application from a broken network."""
        seconds = self._runtime.seconds
        while True:
            await asyncio.sleep(CHECK_SECONDS)
            self._close_idle(seconds() - IDLE_SECONDS)
            is_quiet = bool(self._active) and not any(link.has_heard for link in self._active)
            for link in self._active:
                link.has_heard = False
            if is_quiet or self._is_doubted or self.failing_since < math.inf:
                self._is_doubted = False
                await self.ping()
            if seconds() >= self.failing_since + self._owners.patience:
                for link in list(self._active):
                    link.abort_when_silent()
            if seconds() >= self.failing_since + GRACE_SECONDS:
                await self._report_failure()

    async def _report_failure(self) -> None:
        peer = self.peer
        # Ask only once, because a blocked worker's backlog of connections soon fills up.
        is_accepting = self._has_timed_out and (
            self.is_silent or await _accepts_connections(peer.address)
        )
        if self.failing_since == math.inf:
            return
        self.is_silent = is_accepting
        if is_accepting:
            self._problems.resolve(peer)
        else:
            self._problems.report(peer, f"{peer.name!r} at {peer.address}: {self._failure}")

    async def ping(self) -> Refusal | None:
        """Return why the worker does not respond, or None if it does."""
        link = self.take_idle() or await self._connect()
        if link is None:
            return self.refusal
        reply = None
        try:
            link.send(Ping())
            async with asyncio.timeout(HANDSHAKE_SECONDS):
                while (reply := link.take()) is None and not link.is_closed:
                    await link.changed()
        except TimeoutError:
            self._note_failure(StepTimedOut(f"it has not responded for {HANDSHAKE_SECONDS:g} s"))
            return UNREACHABLE
        finally:
            self.put_back(link, type(reply) is Ping)
        if reply is not None:
            self._note_success()
        return None

    def _note_failure(self, error: StepFailed) -> None:
        self._failure = str(error)
        self._has_timed_out = isinstance(error, StepTimedOut)
        self.refusal = EXITED if _shows_exit(error) else UNREACHABLE
        self.failing_since = min(self.failing_since, self._runtime.seconds())
        # A request on an open connection would have an unknown outcome.  A new one fails safely.
        self._close_idle(math.inf)

    def _note_success(self) -> None:
        self.failing_since = math.inf
        self.is_silent = False
        self._problems.resolve(self.peer)


class Pools:
    def __init__(self, context: Context, owners: Owners) -> None:
        self._context = context
        self._owners = owners
        self._pools: dict[int, Pool] = {}
        problem = Problem(context, owners.subject, fails_health=False)
        self._problems = ProblemGroup(problem, "cannot reach another worker")

    def of(self, peer: Peer) -> Pool:
        pool = self._pools.get(peer.lease)
        if pool is None:
            pool = Pool(self._context, self._owners, peer, self._problems)
            self._pools[peer.lease] = pool
        return pool

    def silent_peers(self) -> list[str]:
        return [pool.peer.name for pool in self._pools.values() if pool.is_silent]

    def cut(self, lease: int) -> None:
        if (pool := self._pools.pop(lease, None)) is not None:
            pool.end()

    def close(self) -> None:
        for lease in list(self._pools):
            self.cut(lease)
