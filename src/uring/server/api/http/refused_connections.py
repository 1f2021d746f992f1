"""Handles connections that exceed the limits: requests get an error, but health probes work.

If these connections were simply closed, a node with too many clients would fail its liveness probes
and be restarted.
"""

import math
from typing import Any

from twisted.internet.interfaces import IAddress
from twisted.internet.protocol import Factory, connectionDone
from twisted.logger import Logger
from twisted.python.failure import Failure

from uring.errors import Overloaded
from uring.server.api.http.connection import UringChannel

CONNECTIONS_MAX = 32
"""The maximum number of over-limit connections that are kept open.  When another one arrives, the
oldest is closed.  The number is small because they use the node's reserved file descriptors."""
WARNING_SECONDS = 60.0

_log = Logger(namespace="uring.http")


class _OverflowChannel(UringChannel):
    """An over-limit connection, which is closed after one request."""

    def checkPersistence(self, request: Any, version: bytes) -> bool:
        request.responseHeaders.setRawHeaders(b"Connection", [b"close"])
        return False

    def _serve_plain(self, data: bytes) -> bytes:
        return data  # Skip the fast parser, which would serve the request instead of refusing it.

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.site.overflow.channels.pop(self, None)
        super().connectionLost(reason)


class OverflowFactory(Factory):
    """Builds the connections that exceed the site's limit or the per-address limit."""

    noisy = False

    def __init__(self, site: Any) -> None:
        self._site = site
        self._warned = -math.inf
        self.channels: dict[_OverflowChannel, None] = {}
        """The open over-limit connections, oldest first."""

    def buildProtocol(self, addr: IAddress | None) -> UringChannel:
        site = self._site
        if site.is_full:
            reason = (
                f"this node has reached its limit of connections ({site.limits.connections}); "
                "close some, or raise --max-connections and the limit of open files"
            )
        else:
            reason = (
                f"{getattr(addr, 'host', 'this address')} has reached its limit of connections to "
                "this node; close some, or raise --limit peer_clients_per_address"
            )
        if site.now - self._warned >= WARNING_SECONDS:
            self._warned = site.now
            _log.warn("refusing clients: {reason}", reason=reason)
        if len(self.channels) >= CONNECTIONS_MAX:
            oldest = next(iter(self.channels))
            del self.channels[oldest]
            site.channels.discard(oldest)
            oldest.forceAbortClient()
        channel = _OverflowChannel()
        channel.factory = channel.site = site
        channel.refusal = Overloaded(reason)
        self.channels[channel] = None
        return channel
