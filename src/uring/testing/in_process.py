"""Runs a uring node inside the test process; see :mod:`uring.testing`."""

import os
import socket
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from tempfile import TemporaryDirectory
from threading import Thread
from typing import Any

from attrs import define, field
from twisted.internet.defer import Deferred, maybeDeferred, succeed
from twisted.internet.threads import blockingCallFromThread

from uring.client.endpoint_override import redirected_to
from uring.core.engine.interface import Engine
from uring.server.embedded import EmbeddedNode
from uring.server.recovery.empty_start import is_clock_set
from uring.utils.reactor.second_reactor import SecondReactor

_HOST = "127.0.0.1"
_MEMORY = "/dev/shm"
"""A directory that is backed by memory (tmpfs) on Linux."""


@define(eq=False)
class TestingNode:
    """A node that runs in the test process, from :func:`start_node` or :func:`running_node`.

    :ivar endpoint: The ``host:port`` for uring clients and the dashboard.
    :ivar etcd: The ``host:port`` for etcd clients.
    """

    endpoint: str
    etcd: str
    _service: EmbeddedNode
    _directory: TemporaryDirectory[str]
    _ports: ExitStack = field(factory=ExitStack)
    _redirection: ExitStack = field(factory=ExitStack, init=False)
    _own_reactor: Any = field(default=None, init=False)
    """The node's reactor, unless that is the global one."""

    __test__ = False
    """Keeps pytest from collecting this class, whose name starts with "Test"."""

    @property
    def engine(self) -> Engine:
        """The node's storage engine, for tests of uring itself."""
        return self._service.engine

    async def suspend(self) -> None:
        """Stop the node until :meth:`resume` is called, keeping its data."""
        await self._call(self._service.stopService)

    async def resume(self) -> None:
        """Restart a suspended node at the same addresses, and wait until it is ready."""
        await self._call(self._service.startService)
        await self._call(self._service.wait_until_ready)

    async def stop(self) -> None:
        """Stop the node, and delete its data."""
        self._redirection.close()
        await self._call(self._service.stopService)
        self._ports.close()
        self._directory.cleanup()

    def _call(self, function: Callable[[], Any]) -> Deferred[Any]:
        if self._own_reactor is None:
            return maybeDeferred(function)
        return succeed(_call_in(self._own_reactor, function))


async def start_node(*options: str) -> TestingNode:
    """Start an empty node in the running Twisted reactor, and return it once it is ready.

    ``options`` are extra command-line options for the node.  A ``Client()`` without endpoints uses
    this node until you call :meth:`TestingNode.stop`.
    """
    node = await _start(options)
    node._redirection.enter_context(redirected_to(node.endpoint))
    return node


async def _start(options: tuple[str, ...], reactor: Any = None) -> TestingNode:
    directory = TemporaryDirectory(
        prefix="uring-", dir=_MEMORY if os.access(_MEMORY, os.W_OK) else None
    )
    with ExitStack() as ports:
        endpoint = _reserve_address(ports)
        etcd = _reserve_address(ports)
        if sys.platform != "linux":  # only Linux lets the node bind a port that is still reserved
            ports.close()
        service = EmbeddedNode(
            "--bootstrap",
            f"--endpoint={endpoint}",
            f"--etcd={etcd}",
            f"--data-dir={directory.name}/data",
            "--journal-mb=16",
            "--disk-reserve-mb=0",
            # A test may have frozen the clock at a date that a real node would refuse.
            *([] if is_clock_set() else ["--no-initial-from-clock"]),
            *options,
            reactor=reactor,
        )
        service.startService()
        await service.wait_until_ready()
        return TestingNode(endpoint, etcd, service, directory, ports.pop_all())


def _reserve_address(ports: ExitStack) -> str:
    """Return a free address, and keep its port reserved until ``ports`` is closed.

    Otherwise, a test in another process could take the port before the node listens on it, or while
    the node is suspended.
    """
    reserved = ports.enter_context(socket.socket())
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind((_HOST, 0))
    return f"{_HOST}:{reserved.getsockname()[1]}"


@contextmanager
def running_node(*options: str) -> Iterator[TestingNode]:
    """Run an empty node in a background thread for the duration of a ``with`` block.

    Yields a :class:`TestingNode`.  Inside the block, a ``Client()`` without endpoints uses that
    node.  ``options`` are extra command-line options for the node.

    Twisted's reactor keeps running in that thread until the process exits.  Under trial, which runs
    the reactor itself, the node gets a second one.
    """
    is_under_trial = "twisted.trial.unittest" in sys.modules
    with _second_reactor() if is_under_trial else nullcontext(_global_reactor()) as reactor:
        node = _call_in(reactor, partial(_start, options, reactor))
        node._own_reactor = reactor if is_under_trial else None
        try:
            # Redirect the clients from this thread, not from the reactor thread.  Redirecting a
            # blocking client can wait for a response from the node, which needs the reactor.
            with redirected_to(node.endpoint):
                yield node
        finally:
            node._own_reactor = None
            _call_in(reactor, node.stop)


def _call_in(reactor: Any, function: Callable[[], Any]) -> Any:
    """Block until ``function`` has run in the reactor's thread, and its result is there."""
    return blockingCallFromThread(reactor, function)


def _global_reactor() -> Any:
    from twisted.internet import reactor as imported

    reactor: Any = imported
    if not reactor.running:
        _run_in_thread(reactor)
    return reactor


@contextmanager
def _second_reactor() -> Iterator[Any]:
    reactor = SecondReactor()
    thread = _run_in_thread(reactor)
    try:
        yield reactor
    finally:
        reactor.callFromThread(reactor.stop)
        thread.join()
        reactor.close()


def _run_in_thread(reactor: Any) -> Thread:
    # Give the reactor a clock that freezegun does not patch.  Under freezegun, time.time() returns
    # frozen or real time depending on the caller, so some of the reactor's timers would never fire.
    reactor.seconds = partial(time.clock_gettime, time.CLOCK_REALTIME)
    thread = Thread(target=reactor.run, args=(False,), name="uring-reactor", daemon=True)
    thread.start()
    return thread
