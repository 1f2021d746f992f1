"""The runtime, transport and witness of one client, which its calls and recipes share."""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Hashable
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol, TypeVar, cast
from weakref import WeakKeyDictionary

from uring.client import endpoint_override
from uring.client.abandoned_leases import FormerLeases, LeaseCalls
from uring.client.configuration import Configuration
from uring.client.key_calls import KeyCalls
from uring.client.transport.failover import Transport
from uring.client.transport.node_transport import NodeTransport
from uring.runtime.base import Runtime
from uring.runtime.network import Http

if TYPE_CHECKING:
    from uring.client.etcd.transport import EtcdTransport
    from uring.client.websocket_session import WebSocketSession
    from uring.client.witness.launcher import Witness

T = TypeVar("T")


class Stoppable(Protocol):
    """Runs the user's work, which :meth:`Context.close` stops first, and waits for."""

    def stop(self) -> None: ...
    async def _until_stopped(self) -> None: ...


class Resource(Protocol):
    """Uses the connection in the background, until :meth:`Context.close` ends that."""

    async def _abandon(self) -> None: ...


class LoopState:
    """Everything that a client has in one event loop, or in one process if it blocks."""

    def __init__(self, transport: Transport, runtime: Runtime) -> None:
        self.transport, self.calls = transport, KeyCalls(transport)
        self.witness: Witness | None = None
        self.workers: WeakKeyDictionary[Stoppable, None] = WeakKeyDictionary()
        self.resources: WeakKeyDictionary[Resource, None] = WeakKeyDictionary()
        self.failures: dict[str, str] = {}
        """The errors that have stopped schedules and timers, by their titles."""
        self._shared: dict[type, dict[Hashable, Any]] = {}
        self.former_leases = FormerLeases(runtime)
        self.disconnect = partial(_disconnect, self.former_leases, transport)
        self._closes_connections = runtime.at_end(self.disconnect)

    def shared(self, kind: type[T]) -> dict[Hashable, T]:
        """Return the objects of one class that recipes share, by keys of their choice."""
        return self._shared.setdefault(kind, {})


class Context:
    """Each client has one context, and passes it to its recipes.

    Connections belong to one event loop, so each loop has a transport and a state of its own.
    ``http`` replaces the HTTP client, and then carries all calls.
    """

    def __init__(
        self, runtime: Runtime, configuration: Configuration, http: Http | None = None
    ) -> None:
        self.runtime, self._http = runtime, http
        self.timeout = configuration.timeout
        self.uses_witness = True
        self.job_hooks: list[Callable[[Any], Any]] = []
        self._configure(configuration)

    def _configure(self, own: Configuration) -> None:
        self._own = own
        self.configuration = given = own.in_effect()
        """This becomes another object whenever the node of a test changes."""
        self._open_etcd = _prepare_etcd(self.runtime, given) if given.etcd else None
        self._states: dict[Hashable, LoopState] = {}
        if own.follows_tests:
            endpoint_override.followers.add(self)

    def __reduce__(self) -> tuple[Any, ...]:
        """A copy has the same configuration, and no connections."""
        changes = {"timeout": self.timeout, "uses_witness": self.uses_witness}
        return Context, (self.runtime, self._own, self._http), changes

    def follow_test_node(self) -> None:
        if not self._own.follows_tests:
            self._own = self._own._replace(follows_tests=True)
            endpoint_override.followers.add(self)
            if self._own.in_effect() != self._own:
                self.reconfigure()

    def reconfigure(self) -> None:
        """Close the client in all loops, and continue with the configuration that applies now."""
        for loop, state in list(self._states.items()):
            if not self.runtime.has_ended(loop):
                self.runtime.run_in(loop, partial(self.close, state))
        self._configure(self._own)

    @property
    def state(self) -> LoopState:
        loop = self.runtime.current_loop()
        return self._states.get(loop) or self._new_state(loop)

    @property
    def states(self) -> list[LoopState]:
        """The states of all loops that are running."""
        return [it for loop, it in list(self._states.items()) if not self.runtime.has_ended(loop)]

    @property
    def transport(self) -> Transport:
        return self.state.transport

    @property
    def etcd(self) -> EtcdTransport | None:
        """The transport, if the data is in etcd."""
        return None if self._open_etcd is None else cast("EtcdTransport", self.transport)

    @property
    def calls(self) -> KeyCalls:
        """The calls for keys, with the limits of the client."""
        return self.state.calls

    def lease_calls(self, ttl: float) -> LeaseCalls:
        """Return calls that can be repeated before a lease of this TTL ends."""
        state = self.state
        return LeaseCalls(state.transport, state.transport.lease_limits(ttl), state.former_leases)

    @property
    def witness(self) -> Witness | None:
        """The witness of the leases; None if it is turned off, or if time is only simulated."""
        if not self.uses_witness:
            return None
        state, given = self.state, self.configuration
        if state.witness is None and self.etcd is not None:
            state.witness = self.etcd.witness
        elif state.witness is None and self.runtime.has_processes:
            from uring.client.witness.launcher import Witness

            state.witness = Witness(
                self.runtime,
                state.transport.in_order,
                given.ca,
                given.token,
                certificate=given.certificate,
            )
        return state.witness

    async def connect_websocket(self) -> WebSocketSession:
        from uring.client.websocket_session import connect

        return await connect(self.runtime, self.transport, self.timeout)

    async def close(self, state: LoopState | None = None) -> None:
        """Stop the workers, then the resources, and then the transport and the witness."""
        runtime, state = self.runtime, state or self.state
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
        for ending in [self.runtime.start(each._abandon()) for each in list(state.resources)]:
            await ending.join()
        await state.disconnect()
        if state.witness is not None:
            await state.witness.close()
        loop = self.runtime.current_loop()
        if self._states.get(loop) is state:
            del self._states[loop]  # the client can be used again
        self._forget_ended_loops()

    def _new_state(self, loop: Hashable) -> LoopState:
        self._forget_ended_loops()
        transport = self._open_nodes() if self._open_etcd is None else self._open_etcd()
        transport.on_wait = self.configuration.on_wait
        return self._states.setdefault(loop, LoopState(transport, self.runtime))

    def _open_nodes(self) -> Transport:
        runtime, given = self.runtime, self.configuration
        network = runtime.network(given.ca, given.certificate)
        return NodeTransport(
            runtime, network, given.endpoints, given.limits, given.token, self._http
        )

    def _forget_ended_loops(self) -> None:
        for loop in list(self._states):
            if self.runtime.has_ended(loop):
                self._states.pop(loop, None)


def _prepare_etcd(runtime: Runtime, given: Configuration) -> Callable[[], Transport]:
    """Return a function that creates the transport of a loop.

    Raises ValueError for an unusable address, and ImportError in the wheel of the client alone.
    """
    try:
        from uring.client.etcd.transport import prepare
    except ModuleNotFoundError as error:
        raise ImportError(
            "an etcd:// address needs the whole package uring, and only the client is "
            "installed; install uring from its repository or its wheel, or use nodes that "
            "store their data in etcd (twist uring --engine etcd://...)"
        ) from error
    return prepare(runtime, given)


async def _disconnect(former_leases: FormerLeases, transport: Transport) -> None:
    await former_leases.close()
    await transport.close()


async def _until_stopped(workers: list[Stoppable]) -> None:
    for worker in workers:
        await worker._until_stopped()


def process_name() -> str:
    """Return the host and the ID of this process, which tell people who holds something."""
    return f"{socket.gethostname()} {os.getpid()}"
