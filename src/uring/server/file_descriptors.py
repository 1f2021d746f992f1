"""Keeps client connections from using up the process's file descriptors.

The process exits if LevelDB can't open a file, so some descriptors are reserved.

The connection limits alone aren't enough, because they don't count connections that are queued or
closing.  :class:`Reserve` therefore also checks each socket as it is accepted.
"""

import math
from typing import Any

from attrs import define, evolve, field
from twisted.internet.error import ConnectionAborted
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.protocols.policies import ProtocolWrapper
from twisted.python.failure import Failure

from uring.server.api.http.refused_connections import WARNING_SECONDS
from uring.server.limit_options import AllLimits
from uring.utils.system.open_files import present_limit

RESERVED = 256
"""The number of file descriptors reserved for storage, peers and logging.  If the process's limit
on open files is low, only half of that limit is reserved."""
NEVER_ACCEPTED = 3 / 4
"""The fraction of the RESERVED descriptors that incoming connections may never use.  The rest of
the reserve may be used to accept peers, and to send an error to clients that exceed the connection
limit."""
PORTS = 3
"""The maximum number of listening ports.  It is used to set aside descriptors for each port's new
connections, which haven't yet sent enough data to identify their protocol."""
SELECT_MAX = 1024
"""``select``, which Twisted uses on macOS, only accepts descriptors below this number."""

_log = Logger(namespace="uring")


def usable_descriptors(reactor: object) -> int:
    """Return how many descriptors this process may open, and ``reactor`` can watch."""
    # Look for the method, because the reactor may be behind a proxy.
    uses_select = hasattr(reactor, "doSelect")
    return min(present_limit(), SELECT_MAX) if uses_select else present_limit()


def _is_selects_limit(descriptors: int) -> bool:
    return descriptors == SELECT_MAX < present_limit()


def _cause(descriptors: int) -> str:
    if _is_selects_limit(descriptors):
        return "the most that Twisted's select reactor can watch"
    return "ulimit -n, or systemd's LimitNOFILE"


def _reserved(descriptors: int) -> int:
    return min(RESERVED, descriptors // 2)


def fit_limits(limits: AllLimits, descriptors: int) -> AllLimits:
    """Return ``limits`` with the connection limits reduced to fit ``descriptors`` open files."""
    wanted = limits.clients.connections
    undecided = min(limits.peers.undecided, max(1, descriptors // 16))
    left = max(1, descriptors - _reserved(descriptors) - PORTS * undecided)
    if left < wanted:
        # Do not warn at every start about a limit that ulimit cannot raise.
        log = _log.info if _is_selects_limit(descriptors) else _log.warn
        log(
            "client connections are limited to {left} instead of {wanted}: this process may open "
            "no more than {descriptors} files ({cause})",
            cause=_cause(descriptors),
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
    """Closes incoming connections that would use a reserved file descriptor.

    The kernel always assigns the lowest free descriptor number, so a high number on a new socket
    means that few descriptors are left.
    """

    _descriptors: int
    _clock: IReactorTime
    _warned: float = field(default=-math.inf, init=False)

    def admit(self, transport: Any) -> bool:
        """Return True if the new connection is accepted.  Otherwise, close it and return False."""
        while isinstance(transport, ProtocolWrapper):
            transport = transport.transport
        if transport.fileno() < self._descriptors - NEVER_ACCEPTED * _reserved(self._descriptors):
            return True
        # Call connectionLost() directly to free the descriptor immediately.  With
        # abortConnection(), the descriptor would stay open until Twisted had accepted every other
        # pending connection.
        transport.connectionLost(Failure(ConnectionAborted()))
        if self._clock.seconds() - self._warned >= WARNING_SECONDS:
            self._warned = self._clock.seconds()
            _log.warn(
                "closing new connections: this process is near its limit of {descriptors} open "
                "files ({cause})",
                cause=_cause(self._descriptors),
                descriptors=self._descriptors,
            )
        return False
