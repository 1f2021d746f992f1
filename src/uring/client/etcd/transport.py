"""The client alone: its commands go straight to an engine in its own event loop.

This takes the place of the network.  Commands are carried out by the same session as on a node,
but without a socket; ``routes.py`` does the same for the calls that only REST has.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import uring
from uring.api.authentication import Authenticator
from uring.api.client_limits import Limits
from uring.api.guard import Guard
from uring.api.rest.keys import Keys
from uring.api.websocket.order import CommandOrder
from uring.api.websocket.session import Session
from uring.client.configuration import Configuration
from uring.client.transport.connection import UNSTAMPED
from uring.client.transport.nodes import NodeTransport
from uring.client.transport.requests import Answer, Request
from uring.client.witness.launcher import WatchedLease, Witness
from uring.errors import Unauthorized
from uring.etcd_engine.address import EtcdAddress, parse
from uring.etcd_engine.engine import EtcdEngine
from uring.etcd_engine.grpc.errors import LoginFailed
from uring.etcd_engine.hosted import await_in, runtime_in
from uring.etcd_engine.keepers import TTL_MS, Keepers
from uring.etcd_engine.markers import KEEP_SECONDS
from uring.etcd_engine.members import WithoutMembers, not_supported
from uring.etcd_engine.translation import Translation
from uring.keyspace.keys import AUTH
from uring.runtime.base import Cancellable, Condition, Runtime, Task
from uring.runtime.certificates import authorities
from uring.runtime.network import Network, Receiver, Stream

UNGATHERED_MAX = 2
"""The number of unanswered commands from which on further ones are gathered."""
GATHER_SECONDS = 0.005
"""The longest time for which they wait for the answers to earlier ones."""


def prepare(runtime: Runtime, given: Configuration) -> Callable[[], EtcdTransport]:
    """Return what makes the transport of a loop.  Raises ValueError for an unusable address."""
    assert given.etcd is not None
    address = parse(given.etcd).with_defaults(given.ca, given.certificate)
    if address.ca or address.certificate:
        authorities(address.ca, address.certificate)
    if address.login is not None:
        address.login.read_password()
    return partial(EtcdTransport, runtime, address, given)


class _Running:
    """An engine, from its first request until the client is closed."""

    def __init__(self, host: Runtime, address: EtcdAddress, given: Configuration) -> None:
        runtime, limits = runtime_in(host), given.limits
        # The client repeats a write until its time-out, so the marker must last as long.
        marker_seconds = max(KEEP_SECONDS, min(limits.timeout, 86_400))
        self.engine = EtcdEngine(address, runtime, marker_seconds, limits.wait_for_ready)
        self.engine.follows_all_members = False
        self.keepers: Keepers | None = None
        self._authenticator = Authenticator(
            self.engine, Limits(), runtime.reactor, lambda engine: (Keys(engine), None)
        )
        self.engine.start()

    async def guard(self, headers: Mapping[str, str]) -> Guard:
        """Return the engine with the permissions of the client's token.  Raises UringError."""
        if not self.engine.is_current() or self.engine.access.required:
            try:
                await self.engine.catch_up()
            except LoginFailed as error:
                raise Unauthorized(str(error)) from None
        return self._authenticator.authenticate_header(headers.get("Authorization"), "").guard

    def authenticate(self, token: str) -> Guard:
        return self._authenticator.authenticate(token, "").guard

    async def stop(self) -> None:
        if self.keepers is not None:
            await self.keepers.stop()
        await self.engine.stop()


class EtcdTransport(NodeTransport):
    """Sends all calls to the engine, in one event loop."""

    def __init__(self, host: Runtime, address: EtcdAddress, given: Configuration) -> None:
        self._direct = direct = DirectNetwork(host, address, given)
        super().__init__(host, direct, (direct.endpoint,), given.limits, given.token)
        self.witness, self.start_keepers = direct.witness, direct.start_keepers

    async def close(self) -> None:
        await super().close()
        await self._direct.close()

    async def fetch(self, path: str, write: object, limit: float | None = None) -> None:
        """Only a backup is fetched, because watches have their session."""
        WithoutMembers().begin_backup()

    def _new_websocket(
        self, on_text: Callable[[bytes], None], on_close: Callable[[str], None]
    ) -> Any:
        return _Conversation(self._direct, on_text, on_close)

    def _no_answer(self, endpoint: str) -> Exception:
        running = self._direct._running
        return running.engine.channel.no_answer() if running else super()._no_answer(endpoint)

    async def _send(
        self, request: Request, endpoint: str, limit: float, write: object = None
    ) -> Answer:
        from uring.client.etcd.routes import respond  # most programs never need it

        host, user = self._runtime, object()
        running = self._direct.enter(user)
        work = respond(running.engine, partial(running.guard, self._authorization), request)
        try:
            answer = await host.timeout(limit, await_in(host, work))
        except TimeoutError:
            raise request.unanswered(f"no answer from etcd in {limit:.3g} s") from None
        finally:
            self._direct.leave(user)
        if self._is_closed:
            await self._direct.close()
        return answer


class DirectNetwork:
    """The engine of one event loop, and its users."""

    def __init__(self, host: Runtime, address: EtcdAddress, given: Configuration) -> None:
        self.endpoint = address.endpoints[0]
        self.host, self._address, self._given = host, address, given
        self.witness = Witness(
            host, self._endpoints, address.ca, None, self._about_etcd(), address.certificate
        )
        self._running: _Running | None = None
        self._stopping: Task[None] | None = None
        self._users: set[object] = set()
        self._is_closed = False
        self._keeper_lease: WatchedLease | None = None

    def _endpoints(self) -> list[str]:
        running = self._running
        return running.engine.channel.in_order() if running else list(self._address.endpoints)

    def _about_etcd(self) -> dict[str, Any]:
        """Return the order for :class:`uring.client.witness.etcd.EtcdLease`."""
        login = self._address.login
        return {
            "key": Translation(self._address.prefix).key(AUTH).hex(),
            "login": login and [login.name, login.password, login.password_file],
        }

    @property
    def running(self) -> _Running:
        if self._running is None:
            self._running = _Running(self.host, self._address, self._given)
        return self._running

    def start_keepers(self) -> None:
        running = self.running
        if running.keepers is None:
            running.keepers = Keepers(running.engine, running.engine.clock)
            running.keepers.leadership.on_grant = self._watch_keeper_lease
            running.keepers.start()

    def _watch_keeper_lease(self, lease: int) -> None:
        """Let another process take over as soon as this one has ended."""
        self._release_keeper_lease()
        about = {"lease": lease, "ttl": TTL_MS / 1000, "silent_for": None, "on_stuck": None}
        # The times are 0, because the witness must not renew the lease.
        self._keeper_lease = self.witness.watch(lambda: None, [0.0] * 3, **about)

    def _release_keeper_lease(self) -> None:
        watched, self._keeper_lease = self._keeper_lease, None
        if watched is not None:
            watched.release()

    # -- the network -----------------------------------------------------------------------------

    async def connect(self, endpoint: str, receiver: Receiver, timeout: float) -> Stream:
        raise not_supported("there is no node to connect to")

    def rotate(self) -> None:
        """The engine chooses among the members."""

    async def close(self) -> None:
        """Stop the engine when the calls have ended.  A later call starts one for itself."""
        self._is_closed = True
        for user in list(self._users):
            if isinstance(user, _Conversation) and not user.subprotocol:  # it is not shared
                user.close()
                await user.until_closed()
        self._stop_if_unused()
        if self._stopping is not None:
            await self._stopping.finish()

    def enter(self, user: object) -> _Running:
        self._users.add(user)
        return self.running

    def leave(self, user: object) -> None:
        self._users.discard(user)
        if self._is_closed:
            self._stop_if_unused()

    def _stop_if_unused(self) -> None:
        running = self._running
        if running is not None and not self._users:
            self._running, self._stopping = None, self.host.start(self._stop(running))

    async def _stop(self, running: _Running) -> None:
        try:
            await await_in(self.host, running.stop())
        finally:
            self._release_keeper_lease()
        if running.keepers is not None:
            await self.witness.close()


class _Conversation:
    """Has the methods of :class:`uring.client.transport.websocket.WebSocket`."""

    _session: Session
    _timer: Cancellable

    def __init__(
        self,
        network: DirectNetwork,
        on_text: Callable[[bytes], None],
        on_close: Callable[[str], None],
    ) -> None:
        self._network, self._on_text, self._on_close = network, on_text, on_close
        self.subprotocol = ""
        self.is_open = self.is_connected = False
        self._gathered: list[bytes] = []
        self._replies: list[bytes] = []
        self._changed = Condition(network.host)

    async def open(
        self, network: Network, endpoint: str, headers: Mapping[str, str], timeout: float
    ) -> None:
        host, running = self._network.host, self._network.enter(self)
        self.subprotocol = UNSTAMPED if "Sec-WebSocket-Protocol" in headers else ""
        try:
            guard = await await_in(host, running.guard(headers))
        except BaseException:
            self._network.leave(self)
            raise
        self._session = Session(
            guard,
            Limits(),
            uring.__version__,
            self._reply,
            lambda is_busy: None,
            hang_up=self.abort,
            authenticate=running.authenticate,
            is_multiplexed=bool(self.subprotocol),
            # The calls on the shared connection are those of independent tasks and threads.
            order=CommandOrder(is_strict=not self.subprotocol),
        )
        self.is_open = self.is_connected = True

    def send(self, *texts: bytes) -> None:
        """Carry out commands.  Behind others, they wait for more, to share a request to etcd.

        The tasks of one loop send their commands together anyway.  Threads do not.
        """
        if not self.is_open:
            return
        if not self._gathered and self._session.in_flight < UNGATHERED_MAX:
            self._session.received(*texts)
            return
        if not self._gathered:
            self._timer = self._network.host.call_later(GATHER_SECONDS, self._pass_on)
        self._gathered += texts

    def _pass_on(self) -> None:
        texts, self._gathered = self._gathered, []
        if texts:
            self._timer.cancel()
            self._session.received(*texts)

    def close(self) -> None:
        self.abort("it was closed")

    def abort(self, reason: str = "it was dropped") -> None:
        if self.is_open:
            self._pass_on()
            self.is_open = False
            self._session.close()
            self._network.host.call_soon(partial(self._closed, reason))

    async def until_closed(self) -> None:
        await self._changed.until(lambda: not self.is_connected)

    def _closed(self, reason: str) -> None:
        self.is_connected = False
        self._network.leave(self)
        self._on_close(reason)
        self._changed.notify()

    def _reply(self, text: bytes) -> None:
        """Pass a message on after the present call: the client may answer it with a command."""
        if self.is_open:
            self._replies.append(text)
            if len(self._replies) == 1:
                self._network.host.call_soon(self._deliver)

    def _deliver(self) -> None:
        replies, self._replies = self._replies, []
        for text in replies:
            self._on_text(text)
        if self._session.in_flight < UNGATHERED_MAX:
            self._pass_on()
