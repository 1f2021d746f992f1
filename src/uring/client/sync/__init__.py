"""The client for blocking code, also under gevent; see docs/CLIENT.md::

    client = Client("10.0.0.1:8081,10.0.0.2:8081")
    with client.lock("account-7", wait=5) as lock:
        charge(fencing_token=lock.token)

Start with ``facade.py``: the classes in ``generated.py`` use it to pass their calls on to those of
:mod:`uring.client`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Self

import uring.client
from uring.client import base
from uring.client.configuration import Configuration, configure
from uring.client.context import Context
from uring.client.sync.facade import Facade, present
from uring.client.sync.generated import (
    BaseClient,
    Election,
    Group,
    Leadership,
    Lock,
    Member,
    Partition,
    Partitions,
    Run,
    Schedule,
    Settings,
    Watch,
)
from uring.runtime.threaded import ThreadedRuntime

if TYPE_CHECKING:
    from uring.client import (
        Change,
        Item,
        Leader,
        LockLost,
        LockTimeout,
        Owner,
        Page,
        PastRun,
        Reply,
        RingNode,
        Snapshot,
        Swap,
        TxnResult,
        compare,
        delete_op,
        get_op,
        put_op,
    )

__all__ = [
    "Change",
    "Client",
    "Election",
    "Group",
    "Item",
    "Leader",
    "Leadership",
    "Lock",
    "LockLost",
    "LockTimeout",
    "Member",
    "Owner",
    "Page",
    "Partition",
    "Partitions",
    "PastRun",
    "Reply",
    "RingNode",
    "Run",
    "Schedule",
    "Settings",
    "Snapshot",
    "Swap",
    "TxnResult",
    "Watch",
    "compare",
    "delete_op",
    "get_op",
    "put_op",
]

if not TYPE_CHECKING:  # which would take every name for a valid one

    def __getattr__(name: str) -> object:
        """Import a name when it is first used: most programs need few of them."""
        if name in __all__:
            return getattr(uring.client, name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


class Client(BaseClient):
    """A client of a cluster, whose calls block.

    It can be created at import time, shared by threads, and used after a fork: the child connects
    again, and holds nothing of its parent.  A background thread renews the leases.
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

    def _configure(self, configuration: Configuration) -> None:
        self._core = base.BaseClient(Context(ThreadedRuntime(present), configuration))
        Facade._instances[id(self._core)] = self
