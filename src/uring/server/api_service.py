"""The base service that serves the APIs, whether the data is stored locally or in etcd."""

import time
from collections.abc import Callable
from functools import partial
from typing import Any

from twisted.application.service import MultiService, Service
from twisted.internet.defer import Deferred, DeferredList, maybeDeferred
from twisted.internet.interfaces import IListeningPort
from twisted.internet.protocol import Factory
from twisted.internet.task import LoopingCall, deferLater
from twisted.logger import Logger, globalLogPublisher
from twisted.python.failure import Failure

import uring
from uring.core.engine.interface import Engine
from uring.core.mring.rings import Rings
from uring.errors import UringError
from uring.raft_node.peers.address import advertised
from uring.server.api.site import ProbesFactory, UringSite, make_site
from uring.server.certificate_checks import objections
from uring.server.file_descriptors import Reserve, fit_limits, usable_descriptors
from uring.server.first_token import protected_mode
from uring.server.log_observers import RecentWarnings
from uring.server.options import Settings
from uring.server.security import check_inherited_socket, secure
from uring.server.shared_port import HttpsFactory, PeerOrHttpFactory
from uring.server.startup_checks import listen
from uring.utils.inputs.addresses import canonical
from uring.utils.reactor.fair_share import FairShare

RELOAD_SECONDS = 24 * 3600.0
"""How often certificates are reloaded even if their files haven't changed, so that any expiry
warnings are logged again."""
RENEWAL_SECONDS = 1.0
"""The interval for checking whether certificate files have changed, or clients' have expired."""


class Component(Service):
    """A service built from ``start`` and ``stop`` callbacks.  ``stop`` may return a Deferred."""

    def __init__(
        self, start: Callable[[], object] | None = None, stop: Callable[[], Any] | None = None
    ) -> None:
        self._start = start
        self._stop = stop
        # A component without a start callback wraps a resource that is already open.  Mark the
        # component as running, so that ``stop`` is called even if the node fails to start.
        self.running = start is None

    def startService(self) -> None:
        super().startService()
        if self._start is not None:
            self._start()

    def stopService(self) -> Any:
        super().stopService()
        return None if self._stop is None else self._stop()


class ApiService(MultiService):
    """Starts its components in order, and stops them one at a time in reverse order."""

    log_namespace = "uring"
    """The only log namespace whose warnings are shown to clients.  The restriction keeps an
    embedded node from exposing its host program's log."""

    def __init__(self, settings: Settings, reactor: Any) -> None:
        super().__init__()
        self.settings = settings
        self.reactor = reactor
        self.log = Logger(namespace="uring")
        self._turns = FairShare(reactor)
        self._ports: list[IListeningPort] = []
        self._https: list[HttpsFactory] = []
        self._warnings = RecentWarnings(reactor.seconds, self.log_namespace)
        self.on_failure: Callable[[str], object] = lambda reason: self.stopService()
        """Called with the reason after a fatal error.  By default, it stops the service."""

    # -- starting --------------------------------------------------------------------------------

    def startService(self) -> None:
        """Create and start all components.

        Raises StoreFailed or DirectoryError if the data directory is unusable, and ValueError for
        other problems, such as a bad certificate or a port that is in use.
        """
        self._started_at = self.reactor.seconds()
        globalLogPublisher.addObserver(self._warnings)
        self._limits = fit_limits(self.settings.limits, usable_descriptors(self.reactor))
        self._open()
        self._create()
        if self.security.has_files:
            self._add_timer(RELOAD_SECONDS, self.reload_certificates, now=False)
            self._add_timer(RENEWAL_SECONDS, partial(self.reload_certificates, only_changed=True))
        if self.settings.client_ca is not None:
            self._add_timer(RENEWAL_SECONDS, self._close_expired_clients)
        super().startService()

    def _open(self) -> None:
        """Load the certificates, and warn about any that clients or peers would reject."""
        self.security = secure(self.settings, self.reactor)
        self._address = advertised(self.settings.advertise or self.settings.endpoint)
        for objection in objections(self.settings, self.security):
            self.log.warn("{text}", text=objection.text)

    def reload_certificates(self, only_changed: bool = False) -> None:
        """Reload the certificates, and add any new host names in them to the allowed hosts."""
        self.security.reload(only_changed)
        self._site.allowed_hosts |= self.security.names()
        self.engine.measures.certificates = self.security.expiries()

    def _close_expired_clients(self) -> None:
        for factory in self._https:
            factory.close_expired(time.time())

    def _create(self) -> None:
        """Create the components and add them in startup order."""
        raise NotImplementedError

    def release_caches(self) -> None:
        """Drop caches to free memory after a period of high load."""

    def _add(
        self, start: Callable[[], object] | None = None, stop: Callable[[], Any] | None = None
    ) -> None:
        self.addService(Component(start, stop))

    def _add_timer(self, seconds: float, work: Callable[[], object], now: bool = True) -> None:
        """Call ``work`` every ``seconds`` while the service is running.

        Twisted's TimerService isn't suitable, because stopping it waits for the Deferred that
        ``work`` returned.  If the cluster has no quorum, that wait could exceed the shutdown
        timeout.
        """
        timer = LoopingCall(work)
        timer.clock = self.reactor

        def stop() -> None:
            if timer.running:
                timer.stop()

        self._add(partial(timer.start, seconds, now=now), stop)

    def _create_site(self, engine: Engine) -> UringSite:
        settings = self.settings
        self.engine = engine
        engine.measures.certificates = self.security.expiries()
        own_host = canonical(self._address.rpartition(":")[0])
        self._site = make_site(
            engine=engine,
            limits=self._limits.clients,
            allowed_hosts=self.security.names() | {own_host, *settings.allow_hosts},
            reactor=self.reactor,
            version=uring.__version__,
            allowed_origins=frozenset(settings.allow_origins),
            bounds=self._limits.listed(),
            turns=self._turns,
            protected_mode=protected_mode(settings, self.security),
        )
        return self._site

    def _listen(self, site: UringSite, peers: Any = None) -> None:
        """Listen on all endpoints.  Raises ValueError if an endpoint can't be bound.

        ``peers`` is the protocol factory for connections from other nodes.  Only the main endpoint
        accepts those connections.
        """
        settings = self.settings
        reactor = self.reactor
        served: list[tuple[str | None, Any, Any]] = [
            (settings.endpoint, peers, site),
            (settings.http, None, ProbesFactory(site) if settings.client_ca else site),
        ]
        if settings.etcd is not None:
            # Imported here, so that a node without this port starts faster.
            from uring.server.api.etcd.server import EtcdFactory

            etcd = EtcdFactory(site, settings.etcd_progress_ms / 1000)
            served.append((settings.etcd, None, etcd))
        reserve = Reserve(usable_descriptors(self.reactor), reactor)
        for endpoint, others, clients in served:
            if endpoint is not None:
                https = self.security.https.get(endpoint)
                limits = self._limits.peers
                factory = PeerOrHttpFactory(
                    others, clients, reactor, https, limits, self._turns, site.overflow, reserve
                )
                self._ports.append(self._listen_on(endpoint, factory))
                check_inherited_socket(settings, endpoint, self._ports[-1])
                if factory.https is not None:
                    self._https.append(factory.https)

    def _listen_on(self, endpoint: str, factory: Factory) -> IListeningPort:
        return listen(self.reactor, endpoint, factory)

    def _stop_listening(self) -> Deferred[Any]:
        return DeferredList([maybeDeferred(port.stopListening) for port in self._ports])

    def _create_ring(self, engine: Engine, size: int) -> None:
        """Create the hash ring if it doesn't exist, retrying until the cluster has a leader."""

        def failed(failure: Failure) -> None:
            failure.trap(UringError)
            self.reactor.callLater(0.1, self._create_ring, engine, size)

        if self.running:
            creating = Deferred.fromCoroutine(Rings(engine).create(size, "continuous", 1))
            creating.addErrback(failed)

    # -- stopping --------------------------------------------------------------------------------

    def stopService(self) -> Deferred[None]:
        """Stop the components.  The service can't be restarted."""
        Service.stopService(self)
        globalLogPublisher.removeObserver(self._warnings)
        return Deferred.fromCoroutine(self._stop_components())

    async def _stop_components(self) -> None:
        for service in reversed(list(self)):
            if service.running:  # After a failed startup, some components were never started.
                await maybeDeferred(service.stopService)

    async def _close_site(self, site: UringSite) -> None:
        site.close()
        await deferLater(self.reactor, 0.01)  # Give the reactor time to send the final responses.

    def fail_stop(self, reason: str) -> None:
        """Stop the node after a fatal error."""
        self.log.critical("uring stops: {reason}", reason=reason)
        self.on_failure(reason)
