"""The base class of the ``Owners`` of ``Router`` and ``SessionRouter``, which need no ring."""

from abc import ABC, abstractmethod

from uring.client.context import Context
from uring.client.leases.renewal import HeldLease
from uring.client.routers.drain import DrainStatus
from uring.client.routers.key_table import KeyTable
from uring.client.routers.membership import Membership
from uring.client.routers.owners import Forwarding
from uring.client.routers.stopping import Stopping
from uring.client.workers.channel import Channel, Hello
from uring.client.workers.handshake import FORWARDING
from uring.client.workers.port import ConnectionHandler, Port
from uring.client.workers.port_options import PortOptions
from uring.client.workers.reports import Reports
from uring.core.recipes.routers import records_prefix, reports_prefix, worker_subject


class MemberOwners(ABC):
    """The base class for a worker of ``Router`` or ``SessionRouter``: its port, drain and stop."""

    kind = "router"
    table: KeyTable
    stopping: Stopping
    _forwarding: Forwarding
    _membership: Membership

    def __init__(self, context: Context, name: str, port: PortOptions, ttl: float) -> None:
        configuration = context.configuration
        self.subject = worker_subject(name)
        self.network = context.runtime.network(configuration.ca, configuration.certificate)
        self.reports = Reports(context, reports_prefix(name), ttl)
        self._context = context
        self._name = name
        self._ttl = ttl
        self._port = Port(context.runtime, self.network, port, self.subject, self.kind)
        self._port.services[FORWARDING] = self._handler_for

    @property
    def lease(self) -> HeldLease | None:
        return self._membership.held

    async def has_recorded_keys(self) -> bool:
        page = await self._membership.calls.page(records_prefix(self._name), limit=1)
        return bool(page.items)

    @abstractmethod
    def _check_hello(self, hello: Hello) -> None:
        """Raise unless an incoming connection's first message is meant for this very worker."""

    async def _handler_for(self, hello: Hello) -> ConnectionHandler:
        async def serve(channel: Channel) -> None:
            self._forwarding.accept(channel, hello.parties)

        self._check_hello(hello)
        return ConnectionHandler(self._membership.secret, serve)

    def drain(self, seconds: float) -> None:
        """Announce that this worker drains for up to ``seconds``, so that others take new keys."""
        self._membership.announce_drain(seconds)

    def drain_status(self) -> DrainStatus:
        membership = self._membership
        own = membership.record
        sockets = self._forwarding.sockets
        sharing = [
            each
            for each in membership.others
            if sockets and (each.host, each.sockets) == (own.host, sockets)
        ]
        return DrainStatus(
            subject=self.subject,
            seconds_max=own.drain,
            successor_timeout=self.table.shared.options.successor_timeout,
            is_stopping=self.table.shared.is_stopping,
            is_idle=self.table.is_idle,
            is_announced=own in membership.workers.values(),
            has_successor=bool(membership.successors),
            successor_shares_sockets=any(not each.is_stopping for each in sharing),
            others_accept=any(each.is_draining or not each.is_stopping for each in sharing),
        )

    def announce_closed(self) -> None:
        """Tell the other workers that this one's server has closed its listening sockets."""
        self._membership.announce_closed()

    def stop(self, deadline: float) -> None:
        self._membership.announce_stop()
        self.stopping.begin(deadline)
