"""The transport for ``etcd://`` addresses, which sends calls to an in-process engine."""

from collections.abc import Callable, Coroutine, Sequence
from copy import copy
from functools import partial
from typing import Any

from uring.client.configuration import Configuration
from uring.client.etcd.connection import Conversation, DirectConnection
from uring.client.etcd.engine import EngineHost
from uring.client.transport import failover
from uring.client.transport.commands import Command
from uring.client.transport.node_transport import COMMAND_BYTES_MAX
from uring.client.transport.requests import Answer, Sendable
from uring.client.transport.rest_operations import Operation
from uring.core.keyspace.limits import VALUE_BYTES_MAX
from uring.core.recipes.known_cluster import REPLACED, KnownCluster
from uring.core.recipes.values import from_json, value_bytes
from uring.errors import TooLarge, Unavailable, UringError
from uring.etcd_engine.address import EtcdAddress, parse
from uring.etcd_engine.engine import WithoutMembers
from uring.etcd_engine.reactor_adapter import await_in
from uring.request_handlers.client_limits import Limits
from uring.utils.runtime.base import Runtime, Task
from uring.utils.runtime.tls_contexts import authorities


def prepare(runtime: Runtime, given: Configuration) -> Callable[[], EtcdTransport]:
    """Return a factory that creates a transport for each event loop.

    Raises ValueError if the etcd address is invalid.
    """
    address = address_of(given)
    if address.ca or address.certificate:
        authorities(address.ca, address.certificate)
    if address.login is not None:
        address.login.read_password()
    return partial(EtcdTransport, runtime, address, given)


def address_of(given: Configuration) -> EtcdAddress:
    assert given.etcd is not None
    return parse(given.etcd).with_defaults(given.ca, given.certificate)


class EtcdTransport(failover.Transport):
    """A transport that retries calls as usual, but lets the engine choose the etcd member."""

    def __init__(self, host: Runtime, address: EtcdAddress, given: Configuration) -> None:
        cluster = KnownCluster(host, len(set(address.endpoints)))
        super().__init__(host, address.endpoints[:1], given.limits, given.token_source, cluster)
        if given.token is None and address.login is not None and address.login.password_file:
            self._rereads_credentials = True
        self._engines = engines = EngineHost(host, address, given, cluster)
        self.witness = engines.witness
        self.start_keepers = engines.start_keepers
        self._shared: DirectConnection | None = None
        self._opening: Task[None] | None = None
        self._connections: set[DirectConnection] = set()
        self._own: set[Conversation] = set()
        """The dedicated engine sessions created by :meth:`open_websocket`."""
        self._is_closed = False
        self._address = address

    @property
    def cluster_endpoints(self) -> Sequence[str]:
        return self._address.endpoints

    def ask_once(
        self, request: Sendable, limits: failover.Limits, read_stamp: Sendable
    ) -> Coroutine[Any, Any, Answer]:
        return self.ask(request, limits)  # etcd does not use stamps to detect duplicates

    def move_on(self) -> None:
        super().move_on()
        self._retire()

    def cluster_replaced(self) -> None:
        super().cluster_replaced()
        # A session remembers revisions, such as those of the locks that it waits for.
        for conversation in [*self._own, *(each.socket for each in self._connections)]:
            conversation.discard(REPLACED)

    def _note_success(self, request: Sendable, answer: Answer) -> None:
        """Note only leases.  The engine reports what it sees of the cluster by itself."""
        if isinstance(request, Command):
            self.leases.note(request, answer)

    def note_failure(self, endpoint: str, error: UringError, generation: int) -> None:
        """Do nothing, because the error comes from the engine, not from a member of etcd."""

    async def close(self) -> None:
        self._is_closed = True
        if self._opening is not None:
            self._opening.cancel()
            await self._opening.wait()
        self._retire()
        for conversation in self._own:
            conversation.close()
        for conversation in [*self._own, *(each.socket for each in self._connections)]:
            if not conversation.is_open:
                await conversation.until_closed()
        await self._engines.close()

    async def fetch(self, path: str, write: object, limit: float | None = None) -> None:
        """Raise NotSupported.  This method downloads backups, which are not available on etcd."""
        WithoutMembers().begin_backup()

    async def connection(self) -> DirectConnection:
        return await self._connect(self.attempt_seconds)

    async def open_websocket(
        self, on_text: Callable[[bytes], None], on_close: Callable[[str], None], timeout: float
    ) -> Conversation:
        conversation = Conversation(self._engines, on_text, on_close)
        await conversation.open(is_shared=False)
        self._own = {each for each in self._own if each.is_connected} | {conversation}
        return conversation

    async def _deliver(self, request: Sendable, endpoint: str, limit: float) -> Answer:
        assert isinstance(request, Command)
        if len(request.text) > COMMAND_BYTES_MAX and _is_too_large(request):
            raise TooLarge(
                f"the request is too large; a value can have up to {VALUE_BYTES_MAX} bytes"
            )
        if isinstance(request, Operation):
            return await self._operate(request, limit)
        connection = self._shared
        if connection is None or not connection.socket.is_open:
            began = self.seconds()
            connection = await self._connect(limit)
            limit = max(limit / 4, limit - (self.seconds() - began))
        connection.closes_when_idle |= self._is_closed
        return await connection.call(request, request.fields, limit)

    async def _operate(self, operation: Operation, limit: float) -> Answer:
        from uring.client.etcd.operations import carry_out  # lazy: most programs never need it

        host = self._runtime
        user = object()
        work = carry_out(self._engines.enter(user), operation)
        try:
            answer = await host.timeout(limit, await_in(host, work))
        except TimeoutError:
            raise operation.unanswered(f"no answer from etcd in {limit:.3g} s") from None
        finally:
            self._engines.leave(user)
        if self._is_closed:
            await self._engines.close()
        return answer

    async def _connect(self, limit: float) -> DirectConnection:
        """Return the shared connection, opening it first if necessary.

        Raises UringError if etcd rejects the client or does not respond within ``limit`` seconds.
        """
        if self._shared is not None and self._shared.socket.is_open:
            return self._shared
        if self._opening is None or self._opening.is_done:
            self._opening = self._runtime.start(self._open())
        opening = self._opening  # shared by all callers, and keeps running if this one times out
        if not await opening.wait(limit):
            raise self._engines.running.engine.channel.no_answer()
        if isinstance(opening.error, UringError):
            # Copy the error, so that each caller gets its own traceback.
            raise copy(opening.error) from opening.error.__cause__
        if not opening.is_cancelled:
            opening.result()
        if self._shared is None or not self._shared.socket.is_open:
            raise Unavailable(f"the connection to {self.endpoint} was closed")
        return self._shared

    async def _open(self) -> None:
        connection = DirectConnection(self._engines, self.endpoint, self._connections.discard)
        await connection.socket.open(is_shared=True)
        self._connections.add(connection)
        self._shared = connection

    def _retire(self) -> None:
        """Retire the shared connection, so that the next call rechecks etcd and the token."""
        shared, self._shared = self._shared, None
        if shared is not None:
            shared.retire()


def _is_too_large(command: Command) -> bool:
    """Return whether ``command`` exceeds the size limits that a node applies to REST requests."""
    if command.name != "Put":
        return len(command.text) > Limits().body_bytes
    value = from_json(command.fields["store"])
    return len(value_bytes(value)) > VALUE_BYTES_MAX
