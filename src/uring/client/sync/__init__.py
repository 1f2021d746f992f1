"""The client for blocking code, including gevent; see docs/guides/client.md.

For example::

    client = Client("10.0.0.1:8081,10.0.0.2:8081")
    with client.lock("account-7", wait=5) as lock:
        charge(fencing_token=lock.token)

Start with ``generated.py``, in which each method wraps its asynchronous counterpart in
:mod:`uring.client`.  ``facade.py`` runs the wrapped method on a background event loop and waits for
the result.
"""

from copy import copy
from datetime import timedelta
from typing import TYPE_CHECKING, Any

import uring.client
from uring.client import base
from uring.client.configuration import configure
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
from uring.client.sync.generated import Ring as Ring
from uring.client.sync.generated import RingWorker as RingWorker
from uring.client.sync.generated import Run as Run
from uring.client.sync.generated import Schedule as Schedule
from uring.client.sync.generated import Settings as Settings
from uring.client.sync.generated import TimerRun as TimerRun
from uring.client.sync.generated import Timers as Timers
from uring.client.sync.generated import Watch as Watch
from uring.utils.runtime.threaded import ThreadedRuntime

if TYPE_CHECKING:
    from uring.client.exports.shared_names import *  # noqa: F403
    from uring.client.ring_files.folders.storage import FolderStorage as FolderStorage

if not TYPE_CHECKING:  # with __getattr__, a type checker would accept misspelt names
    # FolderStorage is left out, so that `import *` does not load the code for files.
    __all__ = sorted({*uring.client.__all__} - {"Subscription", "WebSocketSession"})

    def __getattr__(name: str) -> object:
        """Import a public name on first use, because most programs need only a few names."""
        if name == "FolderStorage":
            from uring.client.ring_files.folders.storage import FolderStorage

            return FolderStorage
        if name in __all__:
            return getattr(uring.client, name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


class Client(BaseClient):
    """A blocking uring client.

    You can create the client at import time, share it between threads, and use it after a fork.  A
    forked child reconnects, and does not inherit its parent's locks or leases.  The client renews
    leases in a background thread.

    A failed call is retried, on other nodes if necessary, until ``timeout`` expires.  The client
    then raises Unavailable if the call had no effect, or OutcomeUnknown if a write may have been
    applied.  An invalid argument raises ValueError or TypeError.

    A pickled or copied client has the same configuration and token, but its own connections.  Locks
    and other objects that are in use cannot be copied.

    ``atexit`` handlers can use the client normally.  Later in the interpreter's shutdown,
    ``__del__`` methods and generators' cleanup code can use it for three seconds in total.  After
    that, calls raise RuntimeError, and leases expire.  Calls during shutdown also fail under
    gevent, or if a daemon thread was stopped during a call.  If the garbage collector runs a
    ``__del__`` method inside the client's own code, its blocking calls raise RuntimeError.
    Releasing and closing still work, but finish in the background.

    Calls, watches and lease renewals share one WebSocket, or use REST if a proxy blocks WebSockets.
    The client fails over if a node stops answering pings for 1.2 seconds during a call, or for 4.2
    seconds during a watch or a wait for a lock.  It sends no pings to etcd.  Large transfers do not
    cause a failover, but may need a longer ``timeout``.

    The client remembers the addresses of up to 16 members.  It learns none over REST or from etcd.
    Many programs use the port 8080, so the client sends its token to that default address
    only after the server has named itself as uring.

    Under gevent without patched threads, the witness process cannot be started, and the features
    that use it log a warning.  Under freezegun or time-machine, schedules and timers follow the
    fake clock, while leases and timeouts use real time.

    :param endpoints: The nodes' addresses, as separate arguments or one comma-separated string.
        Each address is ``https://host:port``, ``http://host:port`` or ``host:port``.  The last form
        uses TLS with a CA or certificate, and except on loopback, also with a token.  A DNS
        name can resolve to several nodes.  Pass ``etcd://host:port,host:port`` to use an etcd
        cluster instead of uring nodes, which needs the full uring package.  Defaults to
        ``URING_ENDPOINTS``, then the node in ``URING_NODE_DIR``, then the local ``uring up``
        cluster, then 127.0.0.1:8080.
    :param timeout: The time limit for each call in seconds, including retries.  Defaults to
        ``URING_TIMEOUT``, or 10.
    :param attempt_timeout: How many seconds to wait for one node before trying another.  Defaults
        to two thirds of ``timeout``.  The client fails over sooner if the node stops answering
        pings.
    :param retry: If False, each call tries each endpoint at most once, and no other member of the
        cluster.  It never resends a write whose outcome is unknown.
    :param wait_for_ready: If False, a call fails immediately when no node is reachable.
    :param ca: The path of the CA file used to verify the nodes' certificates, if the system does
        not trust them.  Defaults to ``URING_CA``.
    :param cert: The path of the client certificate, if the nodes require one.  Defaults to
        ``URING_CERT``.
    :param key: The path of the client certificate's private key.  Defaults to ``URING_KEY``.
    :param token: The access token.  Defaults to the contents of ``URING_TOKEN_FILE``, then to
        ``URING_TOKEN``.  The file is read again when a node rejects the token.
    """

    _can_fork = True

    def __init__(
        self,
        *endpoints: str,
        timeout: float | timedelta | None = None,
        attempt_timeout: float | timedelta | None = None,
        retry: bool = True,
        wait_for_ready: bool = True,
        ca: str | None = None,
        cert: str | None = None,
        key: str | None = None,
        token: str | None = None,
    ) -> None:
        """Configure the client without connecting.  The class docstring describes the arguments."""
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
        self._attach(Context(ThreadedRuntime(present), given))

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), "_core": copy(self._core)}

    def _attach(self, context: Context) -> None:
        self._core = base.BaseClient(context)
        Facade._instances[id(self._core)] = self
