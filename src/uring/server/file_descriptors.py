"""The limit of open files, and the part of it that clients may use.

If LevelDB cannot open a file, the process ends.  So some descriptors are reserved.
"""

from __future__ import annotations

import resource

from attrs import evolve
from twisted.logger import Logger

from uring.server.limit_options import AllLimits

RESERVED = 256
"""For the store, other nodes and the log; at most half of all descriptors."""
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


def fit_limits(limits: AllLimits, descriptors: int) -> AllLimits:
    """Return the limits with no more connections than the descriptors allow."""
    wanted = limits.clients.connections
    undecided = min(limits.peers.undecided, max(1, descriptors // 16))
    left = max(1, descriptors - min(RESERVED, descriptors // 2) - PORTS * undecided)
    if left < wanted:
        _log.warn(
            "clients may have {left} connections, not {wanted}: this process may open no more than "
            "{descriptors} files (ulimit -n, or LimitNOFILE of systemd)",
            left=left,
            wanted=wanted,
            descriptors=descriptors,
        )
    return evolve(
        limits,
        clients=evolve(limits.clients, connections=min(left, wanted)),
        peers=evolve(limits.peers, undecided=undecided),
    )
