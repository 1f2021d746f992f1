"""A node that runs inside another Twisted program without changing process-wide state."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from twisted.application.service import IService, IServiceCollection, Service
from twisted.internet.defer import Deferred, DeferredLock, succeed
from twisted.internet.task import deferLater
from twisted.logger import globalLogPublisher
from zope.interface import implementer

from uring.core.engine.interface import Engine
from uring.errors import Unavailable
from uring.raft_node.store.failures import DirectoryError, StoreFailed
from uring.server.api_service import ApiService
from uring.server.child_services import ChildServices
from uring.server.log_observers import UnhandledErrors
from uring.server.monotonic_clock import MonotonicReactor
from uring.server.options import Options
from uring.server.service import NodeService

__all__ = ["EmbeddedNode", "StartFailed"]

_POLL_SECONDS = 0.005


class StartFailed(Exception):
    """The node cannot start, for example because its port or its data directory is in use."""


@implementer(IServiceCollection)
class EmbeddedNode(Service):
    """A node as a Twisted service.  ``arguments`` are the options of ``twist uring``.

    It doesn't modify the reactor, logging, signal handlers, the garbage collector or resource
    limits, and it never exits the process.  It can be restarted after it has stopped.

    A service that uses the node can be its child: ``service.setServiceParent(node)``.  The children
    start in order once the node serves, and stop in reverse order before the node does.

    After a fatal error, such as a failed disk write or a child's failed start, the node stops and
    then calls ``on_failure`` with the reason.  By default, the program continues without it.
    Invalid arguments raise ``twisted.python.usage.UsageError``.

    A child's ``startService`` and ``stopService`` can be coroutines, or return Deferreds.  The node
    waits for each before it turns to the next child.  Stopping the node cancels a start that is
    still under way.  ``stopService`` is called for every child whose start has begun, even if that
    has failed.  A ``MultiService`` does not await the starts of its own children.

    The node emits ``twisted.logger`` events, and its ``/warnings`` shows only uring's own.  It uses
    monotonic timers of its own.  The program's open file limit caps the number of clients.

    Children start after ``twistd --uid`` has changed the user, so a server on a privileged port
    must be a sibling.  After a fatal error of the node itself, it stops first, so its children's
    last calls fail unless they reach another member.
    """

    def __init__(
        self,
        *arguments: str,
        reactor: Any = None,
        on_failure: Callable[[str], object] = lambda reason: None,
    ) -> None:
        options = Options()
        options.parseOptions(arguments)
        self.settings = options.settings
        self._reactor = reactor
        self._on_failure = on_failure
        self._service: ApiService | None = None
        self._stopping = DeferredLock()
        self._children = ChildServices(self.wait_until_ready, self._child_failed)

    @property
    def engine(self) -> Engine:
        return self._running_service().engine

    def startService(self) -> None:
        """Open the data directory and listen.  Raises :exc:`StartFailed` if either step fails."""
        if self._service is not None:
            raise StartFailed("the node is running, or has not stopped yet")
        if self._reactor is None:
            from twisted.internet import reactor

            self._reactor = reactor
        service = self._service = self._create(MonotonicReactor(self._reactor))
        service.reactor.start()
        service.on_failure = partial(self._reactor.callFromThread, self._failed, service)
        self._unhandled = UnhandledErrors(partial(self._reactor.callFromThread, service.fail_stop))
        globalLogPublisher.addObserver(self._unhandled)
        try:
            service.startService()
        except BaseException as problem:
            self.stopService()
            if isinstance(problem, DirectoryError | StoreFailed | ValueError):
                raise StartFailed(str(problem)) from problem
            raise
        super().startService()
        self._children.start()

    def _create(self, reactor: MonotonicReactor) -> ApiService:
        if self.settings.engine is None:
            return NodeService(self.settings, reactor)
        from uring.server.etcd_service import EtcdService

        return EtcdService(self.settings, reactor)

    async def wait_until_ready(self) -> None:
        """Wait until the node can serve clients.  Raises ``Unavailable`` if it isn't running."""
        # Polling needs its own monotonic clock.  The reactor's clock won't do, because a test may
        # have frozen the wall clock.  The node's clock won't do either, because its timers never
        # fire once the node has stopped.
        clock: Any = MonotonicReactor(self._reactor)
        clock.start()
        try:
            while True:
                engine = self.engine
                try:
                    await engine.catch_up()
                    return
                except Unavailable:  # there is no leader yet
                    await deferLater(clock, _POLL_SECONDS)
        finally:
            clock.stop()

    def reload_certificates(self) -> None:
        """Reload the certificates, as a standalone node does on SIGHUP."""
        self._running_service().reload_certificates()

    def stopService(self) -> Deferred[None]:
        """Stop the children, and then the node.

        The Deferred fires once the node's ports and data directory are released.
        """
        return self._begin_stop(is_broken=False)

    def _begin_stop(self, is_broken: bool) -> Deferred[None]:
        super().stopService()
        if self._service is None:
            return succeed(None)
        return self._stopping.run(self._stop, self._service, is_broken)

    async def _stop(self, service: ApiService, is_broken: bool) -> None:
        if service is not self._service:  # An earlier call has already stopped this service.
            return
        # A broken node must not keep serving while its children take their time.
        node_stopping = service.stopService() if is_broken else None
        try:
            await self._children.stop()
            await (service.stopService() if node_stopping is None else node_stopping)
        finally:
            globalLogPublisher.removeObserver(self._unhandled)
            service.reactor.stop()
            self._service = None

    def _running_service(self) -> ApiService:
        if self._service is None or not self.running:
            raise Unavailable("the node is not running")
        return self._service

    def _failed(self, service: ApiService, reason: str) -> None:
        if service is self._service and self.running:
            self._begin_stop(is_broken=True).addBoth(lambda result: self._on_failure(reason))

    def _child_failed(self, reason: str) -> None:
        self.stopService().addBoth(lambda result: self._on_failure(reason))

    # -- IServiceCollection ----------------------------------------------------------------------

    def __iter__(self) -> Iterator[IService]:
        return iter(self._children)

    def getServiceNamed(self, name: str) -> IService:
        return self._children.getServiceNamed(name)

    def addService(self, service: IService) -> None:
        self._children.addService(service)

    def removeService(self, service: IService) -> Deferred[None]:
        return self._children.removeService(service)
