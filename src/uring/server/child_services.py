"""The services that depend on an embedded node."""

from collections.abc import Awaitable, Callable, Iterator
from typing import Any

from twisted.application.service import IService, MultiService
from twisted.internet.defer import Deferred, DeferredLock, maybeDeferred
from twisted.logger import Logger

_log = Logger(namespace="uring")


class ChildServices:
    """Starts its services one at a time once they can work, and stops them in reverse order.

    A MultiService would start them at once, and stop them together.  Here, both methods of a
    service can be asynchronous.  ``stopService`` is called whenever ``startService`` has been, so
    that a start which has failed halfway can release what it holds.
    """

    def __init__(
        self, wait_until_ready: Callable[[], Awaitable[None]], on_failure: Callable[[str], None]
    ) -> None:
        self._wait_until_ready = wait_until_ready
        self._on_failure = on_failure
        self._services: Any = MultiService()
        """It never runs, and only keeps the services' order and names."""
        self._begun: list[IService] = []
        self._is_running = False
        self._turn = DeferredLock()
        self._starting: Deferred[Any] | None = None

    def __iter__(self) -> Iterator[IService]:
        return iter(self._services)

    def getServiceNamed(self, name: str) -> IService:
        return self._services.namedServices[name]  # type: ignore[no-any-return]

    def addService(self, service: Any) -> None:
        self._services.addService(service)
        if self._is_running:
            self._turn.run(self._start, service)

    def removeService(self, service: IService) -> Deferred[None]:
        self._services.removeService(service)
        return self._turn.run(self._stop, service)

    def start(self) -> None:
        self._is_running = True
        for service in list(self):
            self._turn.run(self._start, service)

    async def stop(self) -> None:
        """Cancel a start that is under way, and return once all services have stopped."""
        self._is_running = False
        if self._starting is not None:
            self._starting.cancel()
        async with self._turn:
            while self._begun:
                await self._stop(self._begun[-1])

    async def _start(self, service: Any) -> None:
        try:
            if self._is_due(service):
                await self._cancellable(self._wait_until_ready)
            if self._is_due(service):
                self._begun.append(service)
                service.privilegedStartService()  # a TCPServer already serves after this
                await self._cancellable(service.startService)
        except Exception as error:
            if self._is_running:  # otherwise, the stop has cancelled it
                _log.failure("the service {name} has failed to start", name=_name_of(service))
                self._on_failure(f"the service {_name_of(service)} has failed to start: {error!r}")

    def _is_due(self, service: IService) -> bool:
        return self._is_running and service in self._services and service not in self._begun

    async def _cancellable(self, function: Callable[[], Any]) -> None:
        self._starting = maybeDeferred(function)
        try:
            await self._starting
        finally:
            self._starting = None

    async def _stop(self, service: Any) -> None:
        if service in self._begun:
            self._begun.remove(service)
            try:
                await maybeDeferred(service.stopService)
            except Exception:
                _log.failure("the service {name} has failed to stop", name=_name_of(service))


def _name_of(service: Any) -> str:
    return str(service.name or type(service).__name__)
