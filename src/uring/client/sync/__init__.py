"""The client for blocking code, also under gevent; see docs/reference/python-client.md::

    client = Client("10.0.0.1:8081,10.0.0.2:8081")
    with client.lock("account-7", wait=5) as lock:
        charge(fencing_token=lock.token)

Start with ``generated.py``, where each method names the method of :mod:`uring.client` that does
the work.  ``facade.py`` runs that method in the event loop of the process, and waits for it.
"""

from __future__ import annotations

from copy import copy
from typing import TYPE_CHECKING, Any, Self

import uring.client
from uring.client import base
from uring.client.configuration import Configuration, configure
from uring.client.context import Context
from uring.client.sync.facade import Facade, present
from uring.client.sync.generated import Assignment as Assignment
from uring.client.sync.generated import Assignments as Assignments
from uring.client.sync.generated import BaseClient
from uring.client.sync.generated import Election as Election
from uring.client.sync.generated import Group as Group
from uring.client.sync.generated import Leadership as Leadership
from uring.client.sync.generated import Lock as Lock
from uring.client.sync.generated import Member as Member
from uring.client.sync.generated import Partition as Partition
from uring.client.sync.generated import Partitions as Partitions
from uring.client.sync.generated import RateLimit as RateLimit
from uring.client.sync.generated import Run as Run
from uring.client.sync.generated import Schedule as Schedule
from uring.client.sync.generated import Settings as Settings
from uring.client.sync.generated import Timers as Timers
from uring.client.sync.generated import Watch as Watch
from uring.runtime.threaded import ThreadedRuntime

if TYPE_CHECKING:
    from uring.client import AssignmentInfo as AssignmentInfo
    from uring.client import Change as Change
    from uring.client import GiveUp as GiveUp
    from uring.client import Health as Health
    from uring.client import Item as Item
    from uring.client import JobLogFilter as JobLogFilter
    from uring.client import Leader as Leader
    from uring.client import LockLost as LockLost
    from uring.client import LockTimeout as LockTimeout
    from uring.client import LockUnavailable as LockUnavailable
    from uring.client import Owner as Owner
    from uring.client import Page as Page
    from uring.client import PastRun as PastRun
    from uring.client import RateLimited as RateLimited
    from uring.client import Reply as Reply
    from uring.client import RingNode as RingNode
    from uring.client import SelfDeadlock as SelfDeadlock
    from uring.client import Snapshot as Snapshot
    from uring.client import Snooze as Snooze
    from uring.client import Swap as Swap
    from uring.client import Timer as Timer
    from uring.client import TxnResult as TxnResult
    from uring.client import compare as compare
    from uring.client import delete_op as delete_op
    from uring.client import get_op as get_op
    from uring.client import put_op as put_op

if not TYPE_CHECKING:  # which would take every name for a valid one
    __all__ = sorted({*uring.client.__all__} - {"Subscription", "WebSocketSession"})

    def __getattr__(name: str) -> object:
        """Import a name when it is first used: most programs need few of them."""
        if name in __all__:
            return getattr(uring.client, name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


class Client(BaseClient):
    """A blocking uring client.

    You can create it at import time, share it between threads, and use it after a fork: the child
    reconnects, and inherits none of its parent's locks or leases.  A background thread renews
    leases.
    """

    _can_fork = True

    def __init__(
        self,
        *endpoints: str,
        timeout: float | None = None,
        attempt_timeout: float | None = None,
        retry: bool = True,
        wait_for_ready: bool = True,
        ca: str | None = None,
        cert: str | None = None,
        key: str | None = None,
        token: str | None = None,
    ) -> None:
        """Use the nodes at ``endpoints``: "host:port,host:port", with "https://" for TLS.

        "etcd://host:port,host:port" is an etcd cluster, which the client then uses without nodes.
        The default is URING_ENDPOINTS, then the cluster that ``uring up`` runs on this machine,
        then 127.0.0.1:8080.

        A call may take ``timeout`` seconds (URING_TIMEOUT, or 10), of which one node gets
        ``attempt_timeout``.  Without ``retry``, each node is asked once.  Without
        ``wait_for_ready``, a call fails at once if no node can be reached.  ``ca`` (URING_CA) is
        the file of the trusted authorities, and ``token`` (URING_TOKEN_FILE, URING_TOKEN) the
        access token.  ``cert`` and ``key`` (URING_CERT, URING_KEY) are the files of the client's
        own certificate, for nodes that require one.  Raises ValueError or TypeError for an
        invalid argument.
        """
        given = configure(
            endpoints,
            timeout,
            attempt_timeout,
            retry,
            wait_for_ready,
            ca,
            token,
            cert=cert,
            key=key,
        )
        self._configure(given)

    @classmethod
    def _configured(cls, configuration: Configuration) -> Self:
        """Return a client that ignores the environment, for the command line."""
        client = cls.__new__(cls)
        client._configure(configuration)
        return client

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), "_core": copy(self._core)}

    def _configure(self, configuration: Configuration) -> None:
        self._core = base.BaseClient(Context(ThreadedRuntime(present), configuration))
        Facade._instances[id(self._core)] = self
