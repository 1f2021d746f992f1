"""Sends etcd API calls to whichever member can serve them, with failover and retries."""

from collections.abc import Callable
from copy import copy
from functools import partial
from typing import Any

from google.protobuf.message import Message

from uring.core.etcd_protocol import messages as m
from uring.core.recipes.known_cluster import REPLACED, KnownCluster
from uring.errors import OutcomeUnknown, Unavailable, UringError
from uring.etcd_engine.address import EtcdAddress
from uring.etcd_engine.grpc import errors
from uring.etcd_engine.grpc.connection import ClientCall, Dialer, GrpcConnection
from uring.etcd_engine.grpc.errors import CallFailed, Kind, Refusal
from uring.etcd_engine.grpc.identity import IdentityCheck
from uring.etcd_engine.grpc.login import Authenticator
from uring.etcd_engine.grpc.methods import AUTHENTICATE, Method
from uring.utils.backoff import backoff_delay
from uring.utils.runtime.base import Runtime, Task
from uring.utils.runtime.errors import TlsFailed, Unreachable, etcd_unreachable, is_about_etcd
from uring.utils.runtime.network import Network

TIMEOUT_SECONDS = 5.0
ATTEMPT_SECONDS = 2.0
PAUSE_SECONDS = 0.05
PAUSE_SECONDS_MAX = 0.4
LOGINS_MAX = 3
"""The maximum number of logins during one attempt at a call.

Several may be needed, because a lagging member can reject even a new auth token.
"""


class Channel:
    """A client for a whole etcd cluster, which uses one member at a time and fails over.

    The constructor raises ValueError if a certificate or password file in the address is unusable.
    If ``wait_for_ready`` is False, a call fails immediately when no member accepts connections.
    """

    def __init__(
        self,
        address: EtcdAddress,
        runtime: Runtime,
        network: Network,
        timeout: float = TIMEOUT_SECONDS,
        wait_for_ready: bool = True,
        cluster: KnownCluster | None = None,
    ) -> None:
        self.endpoints = list(dict.fromkeys(address.endpoints))
        self.cluster = cluster or KnownCluster(runtime, len(self.endpoints))
        self._identity = IdentityCheck(self.cluster, address)
        self.dialer = Dialer(network, address.ca, address.certificate)
        self._runtime = runtime
        self._timeout = timeout
        self._wait_for_ready = wait_for_ready
        self._current = 0
        self._moves = 0
        self._connections: dict[str, list[GrpcConnection]] = {each: [] for each in self.endpoints}
        self._openings: dict[str, Task[None]] = {}
        self._is_closed = False
        self._login = Authenticator(address.login, runtime, partial(self.call, AUTHENTICATE))

    @property
    def endpoint(self) -> str:
        return self.endpoints[self._current]

    def in_order(self) -> list[str]:
        """Return the endpoints in failover order, starting with the current one."""
        return self.endpoints[self._current :] + self.endpoints[: self._current]

    def no_answer(self) -> Unreachable:
        """Return an Unreachable error that says, for each member, why it has not responded."""
        reasons = []
        for endpoint in self.endpoints:
            opening = self._openings.get(endpoint)
            error = opening.error if opening is not None and opening.is_done else None
            is_known = isinstance(error, Unreachable)
            reasons.append(str(error) if is_known else f"{endpoint} (no answer)")
        return etcd_unreachable(", ".join(reasons))

    async def close(self) -> None:
        """Close all connections, failing the calls in flight."""
        self._is_closed = True
        await self._login.close()
        for task in list(self._openings.values()):
            task.cancel()
            await task.wait()
        for connection in [each for found in self._connections.values() for each in found]:
            connection.close()
            await connection.until_closed()

    # -- calls -----------------------------------------------------------------------------------

    async def call[R: m.Response](
        self,
        method: Method[R],
        request: Message,
        *,
        repeatable: bool = False,
        attempt_seconds: float = ATTEMPT_SECONDS,
    ) -> R:
        """Send ``request``, failing over between members, and return the response.

        Raises Refusal if etcd rejects the call, and UringError if no member could serve it in time.
        A write that may already have taken effect is retried only if it is ``repeatable``.
        """
        data = request.SerializeToString()
        seconds = self._runtime.seconds
        deadline = seconds() + self._timeout
        retries = 0
        repeatable = repeatable or method.is_read
        is_in_doubt = False
        failures: dict[str, Exception] = {}
        # A stale read must work without a leader, and so cannot wait for the proof.
        needs_proof = method is not AUTHENTICATE and not getattr(request, "serializable", False)
        generation = self.cluster.generation if needs_proof else None
        while True:
            for _ in self.endpoints:
                endpoint = self.endpoint
                moves = self._moves
                began = seconds()
                limit = max(PAUSE_SECONDS, min(attempt_seconds, deadline - began))
                try:
                    return await self._attempt(
                        endpoint, method, data, limit, repeatable, generation
                    )
                except CallFailed as failure:
                    if failure.kind is Kind.REFUSED:
                        raise Refusal(str(failure), is_in_doubt) from None
                    is_in_doubt |= failure.kind is Kind.IN_DOUBT and not method.is_read
                    failures[endpoint] = failure
                except Unreachable as failure:
                    failures[endpoint] = failure
                # The login has failed, the channel is closed, or the cluster was replaced, so do
                # not try another member.
                except Unavailable as failure:
                    raise _in_doubt(failure) if is_in_doubt else failure from None
                if moves == self._moves:
                    self._move_on()
                if (is_in_doubt and not repeatable) or seconds() >= deadline:
                    raise _summary(failures, is_in_doubt)
                # If the attempt timed out, give the next attempt more time, because all members may
                # be slow.
                if seconds() - began >= limit:
                    attempt_seconds *= 2
            pause = backoff_delay(retries, PAUSE_SECONDS, PAUSE_SECONDS_MAX)
            if deadline - seconds() <= pause or not self._is_worth_another_round(failures):
                raise _summary(failures, is_in_doubt)
            await self._runtime.sleep(pause)
            retries += 1

    async def call_at[R: m.Response](self, endpoint: str, method: Method[R], request: Message) -> R:
        """Send ``request`` to one member, without failover.

        Raise Refusal if etcd rejects the call, and Unavailable if the member cannot serve it.
        """
        try:
            return await self._attempt(
                endpoint, method, request.SerializeToString(), ATTEMPT_SECONDS, can_move=False
            )
        except CallFailed as failure:
            kind = Refusal if failure.kind is Kind.REFUSED else Unavailable
            raise kind(str(failure)) from None

    async def open_stream(
        self, method: Method[Any], request: Message, call: ClientCall
    ) -> tuple[GrpcConnection, Callable[[], None]]:
        """Start a long-lived streaming call on the current endpoint.

        Return the call's connection, and a function to call if etcd rejects the auth token.  That
        function discards the token.  Raise Unavailable if connecting or logging in fails.  The call
        is aborted when the channel fails over to another member.
        """
        token = await self._login.valid_token(ATTEMPT_SECONDS + PAUSE_SECONDS_MAX)
        endpoint = self.endpoint
        connection = await self._connect(endpoint, ATTEMPT_SECONDS)
        if failure := await self._identity.verify(connection, endpoint, token, ATTEMPT_SECONDS):
            if failure.kind is Kind.NEEDS_LOGIN:
                self._login.forget(token)
            raise Unavailable(f"{endpoint} ({failure})")
        if endpoint != self.endpoint:
            raise Unavailable(f"{endpoint} is not used any more")
        connection.start(call, method.name, token, request.SerializeToString(), is_last=False)
        return connection, partial(self._login.forget, token)

    def _is_worth_another_round(self, failures: dict[str, Exception]) -> bool:
        hopeless = TlsFailed if self._wait_for_ready else Unreachable
        return not (self._is_closed or all(isinstance(it, hopeless) for it in failures.values()))

    def _move_on(self) -> None:
        left = self.endpoint
        self._current = (self._current + 1) % len(self.endpoints)
        self._moves += 1
        if not self._current:
            # Every endpoint has been tried.  A host name may resolve to several members, so use
            # each name's next IP address in the next round.
            self.dialer.network.rotate()
        for connection in list(self._connections[left]):
            if len(self.endpoints) == 1:
                connection.retire()
            connection.interrupt("another call has failed there")

    async def _attempt[R: m.Response](
        self,
        endpoint: str,
        method: Method[R],
        data: bytes,
        limit: float,
        can_move: bool,
        generation: int | None = None,
    ) -> R:
        """Call one member, logging in again if needed.

        If ``generation`` is given, the call is sent only to that generation of the cluster.
        Raise CallFailed if the call fails, and Unavailable if connecting or logging in fails.
        """
        for _ in range(LOGINS_MAX):
            token = "" if method is AUTHENTICATE else self._login.token
            if token is None:
                token = await self._login.valid_token(self._timeout + PAUSE_SECONDS_MAX)
            connection = self._usable(endpoint) or await self._connect(endpoint, limit)
            failure = None
            if generation is not None:
                failure = await self._identity.verify(connection, endpoint, token, limit)
                if generation != self.cluster.generation:
                    raise Unavailable(REPLACED)
            if failure is None:
                known = self.cluster.revision
                messages, failure = await connection.exchange(method, token, data, limit, can_move)
            if failure is None:
                response = method.parse(messages)
                if generation == self.cluster.generation and response.HasField("header"):
                    self._identity.note(connection, response.header, known)
                return response
            if not self._login.would_help(failure, token, method):
                raise failure
            self._login.forget(token)
        raise CallFailed(f"it does not accept a new token ({failure})", Kind.NOT_STARTED)

    # -- connections -----------------------------------------------------------------------------

    def _usable(self, endpoint: str) -> GrpcConnection | None:
        for connection in self._connections[endpoint]:
            if connection.has_room:
                return connection
        return None

    async def _connect(self, endpoint: str, limit: float) -> GrpcConnection:
        """Return a connection that can take another call, opening one if needed.

        Raise Unavailable if no connection is ready within ``limit`` seconds.
        """
        deadline = self._runtime.seconds() + limit
        while (connection := self._usable(endpoint)) is None:
            self._require_open()
            opening = self._openings.get(endpoint)
            if opening is None or opening.is_done:
                opening = self._openings[endpoint] = self._runtime.start(self._open(endpoint))
            left = deadline - self._runtime.seconds()
            # A timeout here does not cancel the connection attempt, which other calls may share.
            if left <= 0 or not await opening.wait(left):
                raise Unreachable(f"{endpoint} (no answer)")
            self._require_open()
            errors.raise_shared_error(opening)
        return connection

    async def _open(self, endpoint: str) -> None:
        connection = GrpcConnection(self._runtime, endpoint)
        await connection.open(self.dialer, self._timeout)
        others = [each for each in self._connections[endpoint] if each.is_connected]
        self._connections[endpoint] = [*others, connection]

    def _require_open(self) -> None:
        if self._is_closed:
            raise Unavailable(errors.CLOSED)


def _in_doubt(problem: object) -> OutcomeUnknown:
    return OutcomeUnknown(f"{problem}; the request may still take effect")


def _summary(failures: dict[str, Exception], is_in_doubt: bool) -> UringError:
    """Combine the members' failures into one error, for a call that none of them served."""
    found = failures.values()
    if not is_in_doubt and (logins := list(filter(is_about_etcd, found))):
        # If a login could not reach etcd, its error already lists every member's failure, so reuse
        # that error.
        return Unreachable(str(logins[-1]))
    reasons = ", ".join(
        f"{endpoint} ({failure})" if isinstance(failure, CallFailed) else str(failure)
        for endpoint, failure in failures.items()
        if not is_about_etcd(failure)
    )
    if is_in_doubt:
        return _in_doubt(f"etcd has not answered: {reasons or next(iter(found))}")
    if all(isinstance(each, TlsFailed) for each in found):
        return copy(next(iter(found)))  # type: ignore[return-value]
    if all(isinstance(each, Unreachable) for each in found):
        return etcd_unreachable(reasons)
    return Unavailable(f"no member of etcd can serve: {reasons}")
