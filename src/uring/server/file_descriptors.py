"""The limit of open files, and the part of it that clients may use.

If LevelDB cannot open a file, the process ends.  So some descriptors are reserved.

The limits of connections count only those that are served.  Others wait for their turn, or are
being closed.  :class:`Reserve` therefore checks each socket when it is accepted.
"""

from __future__ import annotations

import math
import resource
from typing import Any

from attrs import define, evolve, field
from twisted.internet.error import ConnectionAborted
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.protocols.policies import ProtocolWrapper
from twisted.python.failure import Failure

from uring.server.api.http.refused_connections import WARNING_SECONDS
from uring.server.limit_options import AllLimits

RESERVED = 256
"""For the store, other nodes and the log; at most half of all descriptors."""
NEVER_ACCEPTED = 3 / 4
"""The part of the reserve that no incoming connection gets.  The rest is for those of other nodes,
and of clients that are told that there are too many."""
PORTS = 3
"""The number of listening ports; each has a limit of connections that have not sent anything."""

_log = Logger(namespace="uring")


def raise_limit() -> None:
    """Raise the limit of open files as far as possible."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != hard:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def present_limit() -> int:
    """Return how many files this process may open."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return soft if soft != resource.RLIM_INFINITY else 1 << 20


def _reserved(descriptors: int) -> int:
    return min(RESERVED, descriptors // 2)


def fit_limits(limits: AllLimits, descriptors: int) -> AllLimits:
    """Return the limits with no more connections than the descriptors allow."""
    wanted = limits.clients.connections
    undecided = min(limits.peers.undecided, max(1, descriptors // 16))
    left = max(1, descriptors - _reserved(descriptors) - PORTS * undecided)
    if left < wanted:
        _log.warn(
            "client connections are limited to {left} instead of {wanted}: this process may open "
            "no more than {descriptors} files (ulimit -n, or systemd's LimitNOFILE)",
            left=left,
            wanted=wanted,
            descriptors=descriptors,
        )
    return evolve(
        limits,
        clients=evolve(limits.clients, connections=min(left, wanted)),
        peers=evolve(limits.peers, undecided=undecided),
    )


@define(eq=False)
class Reserve:
    """Keeps incoming connections out of the highest descriptors.

    The kernel assigns the lowest free number, so a high one means that all others are in use.
    """

    _descriptors: int
    _clock: IReactorTime
    _warned: float = field(default=-math.inf, init=False)

    def admit(self, transport: Any) -> bool:
        """Return True if a new connection may stay; otherwise close it."""
        while isinstance(transport, ProtocolWrapper):
            transport = transport.transport
        if transport.fileno() < self._descriptors - NEVER_ACCEPTED * _reserved(self._descriptors):
            return True
        # abortConnection would close it only after the port has accepted all waiting connections.
        transport.connectionLost(Failure(ConnectionAborted()))
        if self._clock.seconds() - self._warned >= WARNING_SECONDS:
            self._warned = self._clock.seconds()
            _log.warn(
                "closing new connections: this process is near its limit of {descriptors} open "
                "files; raise it (ulimit -n, or systemd's LimitNOFILE)",
                descriptors=self._descriptors,
            )
        return False
