"""The state that a client shares with its recipes (locks, schedules and so on).

It includes the runtime, the transport and the witness, a helper process that guards leases.
"""

import os
import socket
from collections.abc import Callable, Hashable
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol, cast
from weakref import WeakKeyDictionary

from uring.client import endpoint_override
from uring.client.calls.keys import KeyCalls
from uring.client.configuration import Configuration
from uring.client.leases.abandoned import FormerLeases, LeaseCalls
from uring.client.transport.failover import Transport
from uring.client.transport.node_transport import NodeTransport
from uring.utils.runtime import descendants  # noqa: F401 (it must precede any process pool)
from uring.utils.runtime.base import Runtime
from uring.utils.runtime.network import Http

if TYPE_CHECKING:
    from uring.client.etcd.transport import EtcdTransport
    from uring.client.websocket_session import WebSocketSession
    from uring.client.witness.launcher import Witness


class Stoppable(Protocol):
    """A worker that runs user code.  :meth:`Context.close` stops all workers first."""

    def stop(self) -> None: ...
    async def _until_stopped(self) -> None: ...


class Resource(Protocol):
    """Something that uses the connection in the background, such as a watch or a lock.

    :meth:`Context.close` shuts down all resources.
    """

    async def _dispose(self) -> None: ...


class LoopState:
    """A client's state in one event loop, or in one process for the blocking client."""

    def __init__(self, transport: Transport, runtime: Runtime) -> None:
        self.transport = transport
        self.calls = KeyCalls(transport)
        self.witness: Witness | None = None
        self.workers: WeakKeyDictionary[Stoppable, None] = WeakKeyDictionary()
        self.resources: WeakKeyDictionary[Resource, None] = WeakKeyDictionary()
        self.failures: dict[str, str] = {}
        """The error that stopped each failed background worker, keyed by the worker's title."""
        self.created_rings: set[str] = set()
        """The named rings for which this client has called ``create``."""
        self._shared: dict[type, dict[Hashable, Any]] = {}
        self.former_leases = FormerLeases(runtime)
        self.disconnect = partial(_disconnect, self.former_leases, transport)
        self._closes_connections = runtime.at_end(self.disconnect)

    def shared[T](self, kind: type[T]) -> dict[Hashable, T]:
        """Return the cache in which this client keeps its shared instances of class ``kind``."""
        return self._shared.setdefault(kind, {})


class Context:
    """A client's configuration and connections, shared by its locks, schedules and other recipes.

    A connection belongs to one event loop, so each loop gets its own transport and LoopState.  If
    ``http`` is given, all calls are sent through that HTTP client.
    """

    def __init__(
        self, runtime: Runtime, configuration: Configuration, http: Http | None = None
    ) -> None:
        self.runtime = runtime
        self._http = http
        self.timeout = configuration.timeout
        self.uses_witness = True
        self.reuses_threads = True
        """Whether one thread can run several blocking jobs in turn, which is faster.

        The integrations turn this off, because frameworks keep state such as the tenant by thread.
        """
        self.job_hooks: list[Callable[[Any], Any]] = []
        self.tracers: dict[str, Any] = {}
        """The installed tracers, such as "sentry", by name; see ``workers/tracing.py``."""
        self.configure(configuration)

    def configure(self, own: Configuration) -> None:
        self.own = own
        self.configuration = given = own.in_effect()
        """The configuration in effect.  It is replaced when a test node starts or stops."""
        self._open_etcd = _prepare_etcd(self.runtime, given) if given.etcd else None
        self._states: dict[Hashable, LoopState] = {}
        if own.follows_tests:
            endpoint_override.followers.add(self)

    def __reduce__(self) -> tuple[Any, ...]:
        """Copy or pickle only the configuration, not the connections."""
        changes = {"timeout": self.timeout, "uses_witness": self.uses_witness}
        return Context, (self.runtime, self.own, self._http), changes

    def follow_test_node(self) -> None:
        if not self.own.follows_tests:
            self.own = self.own._replace(follows_tests=True)
            endpoint_override.followers.add(self)
            if self.own.in_effect() != self.own:
                self.reconfigure()

    def reconfigure(self) -> None:
        """Close the client in every event loop, and switch to the configuration now in effect."""
        for loop, state in list(self._states.items()):
            if not self.runtime.has_ended(loop):
                self.runtime.run_in(loop, partial(self.close, state))
        self.configure(self.own)

    @property
    def state(self) -> LoopState:
        loop = self.runtime.current_loop()
        return self._states.get(loop) or self.new_state(loop)

    @property
    def states(self) -> list[LoopState]:
        """The client's state in each event loop that is still running."""
        return [it for loop, it in list(self._states.items()) if not self.runtime.has_ended(loop)]

    @property
    def transport(self) -> Transport:
        return self.state.transport

    @property
    def ca(self) -> str | None:
        """The file of trusted CAs.  It can change when a client finds its cluster late."""
        return self.configuration.located().ca

    @property
    def etcd(self) -> EtcdTransport | None:
        """The transport if the client uses an ``etcd://`` address, and otherwise None."""
        return None if self._open_etcd is None else cast("EtcdTransport", self.transport)

    @property
    def calls(self) -> KeyCalls:
        """The methods for keys and leases, with the client's default timeouts."""
        return self.state.calls

    def lease_calls(self, ttl: float) -> LeaseCalls:
        """Return a LeaseCalls that times out early enough to retry before the lease expires."""
        state = self.state
        return LeaseCalls(state.transport, state.transport.lease_limits(ttl), state.former_leases)

    @property
    def witness(self) -> Witness | None:
        """The helper process that guards leases, or None if it is disabled or time is simulated."""
        if not self.uses_witness:
            return None
        state = self.state
        given = self.configuration
        if state.witness is None and self.etcd is not None:
            state.witness = self.etcd.witness
        elif state.witness is None and self.runtime.has_processes:
            from uring.client.witness.launcher import Witness

            state.witness = Witness(
                self.runtime,
                state.transport.in_order,
                given.ca,
                given.token_source,
                certificate=given.certificate,
                cluster=state.transport.cluster,
                locator=given.locator,
                members=cast("NodeTransport", state.transport).members,
            )
        return state.witness

    async def connect_websocket(self) -> WebSocketSession:
        from uring.client.websocket_session import connect

        return await connect(self.runtime, self.transport, self.timeout)

    async def close(self, state: LoopState | None = None) -> None:
        """Stop the workers, then the resources, and finally the transport and the witness."""
        runtime = self.runtime
        state = state or self.state
        workers = list(state.workers)
        for worker in workers:
            worker.stop()
        stopped = runtime.start(_until_stopped(workers))
        try:
            await stopped.wait(self.timeout)
        finally:  # the wait is cancelled if close() was called by work that it just stopped
            stopped.cancel()
            await runtime.start(self._close(state)).finish()

    async def _close(self, state: LoopState) -> None:
        for ending in [self.runtime.start(each._dispose()) for each in list(state.resources)]:
            await ending.join()
        await state.disconnect()
        if state.witness is not None:
            await state.witness.close()
        loop = self.runtime.current_loop()
        if self._states.get(loop) is state:
            del self._states[loop]  # if the client is used again, it gets a new state
        self._forget_ended_loops()

    def new_state(self, loop: Hashable) -> LoopState:
        self._forget_ended_loops()
        transport = self._open_nodes() if self._open_etcd is None else self._open_etcd()
        transport.on_wait = self.configuration.on_wait
        return self._states.setdefault(loop, LoopState(transport, self.runtime))

    def check_exclusive_lock(self, lock: Any) -> None:
        """Let an integration refuse ``lock``.  It is called in the thread that wants the lock."""

    def _open_nodes(self) -> Transport:
        runtime = self.runtime
        given = self.configuration.located()
        return NodeTransport(
            runtime,
            runtime.network(given.ca, given.certificate),
            given.endpoints,
            given.limits,
            given.token_source,
            self._http,
            locator=given.locator,
            certificate=given.certificate,
            is_guess=given.is_guess,
            following=given.following,
        )

    def _forget_ended_loops(self) -> None:
        for loop in list(self._states):
            if self.runtime.has_ended(loop):
                self._states.pop(loop, None)


def _prepare_etcd(runtime: Runtime, given: Configuration) -> Callable[[], Transport]:
    """Return a function that creates an etcd transport for the current event loop.

    Raises ValueError if the address is invalid, and ImportError if only the client package is
    installed.
    """
    try:
        from uring.client.etcd.transport import prepare
    except ModuleNotFoundError as error:
        raise ImportError(
            "an etcd:// address needs the full uring package, but only the client is installed; "
            "install uring from its repository or its wheel, or use nodes that store their data "
            "in etcd (twist uring --engine etcd://...)"
        ) from error
    return prepare(runtime, given)


async def _disconnect(former_leases: FormerLeases, transport: Transport) -> None:
    await former_leases.close()
    await transport.close()


async def _until_stopped(workers: list[Stoppable]) -> None:
    for worker in workers:
        await worker._until_stopped()


def process_name() -> str:
    """Return the host name and process ID, which identify this process as a holder or worker."""
    return f"{socket.gethostname()} {os.getpid()}"
