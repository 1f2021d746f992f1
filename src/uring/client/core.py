"""The part of a client that recipes build on: its connections, its witness, and its end."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import TYPE_CHECKING, Any, Protocol, Self, TypeVar
from weakref import WeakKeyDictionary

from uring.client.configuration import TIMEOUT_SECONDS, Configuration
from uring.client.rest import RestClient
from uring.client.runtime.base import Runtime
from uring.client.shared_transport import SharedTransport

if TYPE_CHECKING:
    from uring.client.etcd import EtcdNetwork
    from uring.client.websocket import WebSocketSession
    from uring.client.witness import Witness

T = TypeVar("T")


class Worker(Protocol):
    """Runs the user's work, which :meth:`CoreClient.close` stops first, and waits for."""

    def stop(self) -> None: ...
    async def _until_stopped(self) -> None: ...


class Resource(Protocol):
    """Uses the connection in the background, until :meth:`CoreClient.close` ends that."""

    async def _abandon(self) -> None: ...


class LoopState:
    """Everything that a client has in one event loop, or in one process if it blocks."""

    def __init__(self, transport: SharedTransport, runtime: Runtime) -> None:
        self.transport = transport
        self.witness: Witness | None = None
        self.workers: WeakKeyDictionary[Worker, None] = WeakKeyDictionary()
        self.resources: WeakKeyDictionary[Resource, None] = WeakKeyDictionary()
        self._shared: dict[type, dict[Hashable, Any]] = {}
        self._closes_connections = runtime.at_end(transport.close)

    def shared(self, kind: type[T]) -> dict[Hashable, T]:
        """Return the objects of one class that recipes share, by keys of their choice."""
        return self._shared.setdefault(kind, {})


class CoreClient(RestClient):
    """The calls of a client, and what it keeps for each event loop."""

    timeout: float = TIMEOUT_SECONDS
    """The seconds that a call may take."""

    def __init__(self, runtime: Runtime, configuration: Configuration) -> None:
        self._runtime, self._configuration = runtime, configuration
        self._open_etcd: Callable[[], Any] | None = None
        if configuration.etcd is not None:
            from uring.client.etcd import load_engine

            self._open_etcd = load_engine(runtime, configuration)
        self._limits = configuration.limits
        self.timeout, self._token = configuration.timeout, configuration.token
        self._uses_witness = True
        self._states: dict[Hashable, LoopState] = {}

    @property
    def _state(self) -> LoopState:
        loop = self._runtime.current_loop()
        return self._states.get(loop) or self._new_state(loop)

    def _new_state(self, loop: Hashable) -> LoopState:
        runtime, given = self._runtime, self._configuration
        self._forget_ended_loops()
        if self._open_etcd is None:
            endpoints, network = given.endpoints, runtime.network(given.ca, given.certificate)
        else:
            network = self._open_etcd()
            endpoints = (network.endpoint,)
        transport = SharedTransport(endpoints, given.limits, given.token, runtime, network)
        return self._states.setdefault(loop, LoopState(transport, runtime))

    def _forget_ended_loops(self) -> None:
        for loop in list(self._states):
            if self._runtime.has_ended(loop):
                self._states.pop(loop, None)

    @property
    def _transport(self) -> SharedTransport:  # type: ignore[override]
        return self._state.transport

    @property
    def _etcd(self) -> EtcdNetwork | None:
        """The way to the engine in this loop, if the data is in etcd."""
        return self._open_etcd and self._transport.network  # type: ignore[return-value]

    def _lease_calls(self, ttl: float) -> RestClient:
        """Return calls that can be repeated before a lease of this TTL ends."""
        transport = self._transport
        return RestClient(transport, transport.lease_limits(ttl))

    @property
    def address(self) -> str:
        """The node that is asked next, as host:port."""
        return self._transport.endpoint

    @property
    def witness(self) -> Witness | None:
        """Starts with the first lease that uses it; None if time is only simulated.

        Set it to None to do without a witness.
        """
        if not self._uses_witness:
            return None
        state, given = self._state, self._configuration
        if state.witness is None and self._etcd is not None:
            state.witness = self._etcd.witness
        elif state.witness is None and self._runtime.has_processes:
            from uring.client.witness import Witness

            state.witness = Witness(
                self._runtime,
                state.transport.in_order,
                given.ca,
                given.token,
                certificate=given.certificate,
            )
        return state.witness

    @witness.setter
    def witness(self, witness: None) -> None:
        self._uses_witness = witness is not None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: Any, *raised: object) -> None:
        if kind is not GeneratorExit:  # after which nothing can be awaited
            await self.close()

    async def close(self) -> None:
        """Stop partitions, schedules and elections, and end all watches and connections.

        This waits until other workers can get the partitions, but at most for the time-out.
        The holders of locks get LockLost.  Others get these locks when the holders have released
        them, or when the leases have ended.
        """
        runtime, state = self._runtime, self._state
        workers = list(state.workers)
        for worker in workers:
            worker.stop()
        stopped = runtime.start(_until_stopped(workers))
        try:
            await stopped.wait(self.timeout)
        except runtime.Cancelled:  # for example by a worker whose work has called this
            if runtime.is_cancelling():
                raise
        finally:
            stopped.cancel()
            await runtime.start(self._close(state)).finish()

    async def _close(self, state: LoopState) -> None:
        for ending in [self._runtime.start(each._abandon()) for each in list(state.resources)]:
            await ending.join()
        await state.transport.close()
        if state.witness is not None:
            await state.witness.close()
        self._states.pop(self._runtime.current_loop(), None)  # the client can be used again
        self._forget_ended_loops()

    def move_on(self) -> None:
        """Ask the next endpoint from now on."""
        self._transport.move_on()

    async def connect_websocket(self) -> WebSocketSession:
        """Open another WebSocket to the same node; raises Unavailable if that fails."""
        from uring.client.websocket import connect

        return await connect(self._runtime, self._transport, self.timeout)


async def _until_stopped(workers: list[Worker]) -> None:
    for worker in workers:
        await worker._until_stopped()
