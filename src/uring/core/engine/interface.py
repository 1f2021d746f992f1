"""The interface of a node for its APIs.  All calls are made in the reactor thread."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Protocol, TypeVar

from attrs import frozen
from twisted.internet.defer import Deferred, DeferredLock

from uring.core.auth.permissions import Permission
from uring.core.auth.tokens import Access
from uring.core.engine.callbacks import Check, Done
from uring.core.engine.metrics import Measures
from uring.core.keyspace.commands import Call, Command, Query, Range
from uring.core.keyspace.records import KeyValue
from uring.core.watch import Sink, Subscription, Watch
from uring.errors import UringError

T = TypeVar("T")


@frozen
class Position:
    """The state of a node at one moment."""

    cluster_id: bytes
    """Empty if the node is not a member."""
    node_id: int
    term: int
    revision: int
    oldest_revision: int
    """The first revision whose changes are still kept."""


class BackupSource(Protocol):
    on_abort: Callable[[], None]
    """Is called when the node gives up because the receiver reads nothing."""

    def next(self, done: Callable[[bytes | UringError], None]) -> None:
        """Pass the next piece to ``done``, and an empty one after the last."""

    def end(self, problem: UringError) -> None:
        """Pass ``problem`` to the receiver instead of the remaining pieces."""

    def close(self) -> None:
        """Release the backup, whether it was read to its end or not."""


class Engine(Protocol):
    """Everything that an API can ask of a node."""

    access: Access
    """The tokens."""

    measures: Measures
    """The node's metrics, to which the APIs add their own."""

    locks: dict[str, DeferredLock]
    """Locks of this process, by name.  Requests that would only conflict take one of them first."""

    followed_queues: dict[bytes, Any]
    """The queues of clients' locks that are watched with this engine's permissions, by folder."""

    @property
    def is_remote(self) -> bool:
        """Whether the state is in other processes, so that even a stale read takes a request."""

    @property
    def is_member(self) -> bool:
        """Whether the node belongs to the cluster, as far as it knows."""

    def position(self) -> Position:
        """Return the present term and revision of this node."""

    def is_current(self, elections: int = 1) -> bool:
        """Tell whether the node's state, tokens included, was the newest one a moment ago.

        This means: within the last ``elections`` election time-outs.
        """

    def catch_up(self) -> Deferred[None]:
        """Fire when the node has applied everything committed by now.  Errback: Unavailable."""

    def require(self, permission: Permission) -> None:
        """Raise Unauthorized or Forbidden for requests that need more than their commands do."""

    def submit(
        self,
        commands: Sequence[Command],
        done: Done,
        check: Check | None = None,
        client: object = None,
    ) -> None:
        """Propose one or more ``commands``, in this order.  They cannot be cancelled.

        ``done`` gets each command's result, or Unavailable, Overloaded, DiskFull or OutcomeUnknown.
        ``check`` is needed for commands of clients; the node's own need no token.  Commands
        with the same ``client`` keep their order, also if some take so long that those of other
        clients are let in between.  Only a request that consists of renewals keeps no order.
        """

    def query(
        self, queries: Sequence[Query], done: Done, stale: bool = False, check: Check | None = None
    ) -> None:
        """Read one or more ``queries``; linearizable unless ``stale``."""

    def stamp(self) -> int | None:
        """Return the stamp for a call that begins now, None if stamps are ignored.

        Raises Unavailable.
        """

    def is_finished(self, call: Call) -> bool:
        """Tell whether this node knows that ``call`` is finished.  Raises Unavailable."""

    def peek(self, query: Range) -> tuple[KeyValue, ...]:
        """Return a few keys from this node's own state, however old.  Raises Unavailable."""

    def compute(self, work: Callable[[], T]) -> Deferred[T]:
        """Return the result of ``work``, which runs in a thread.  Errback: its exception."""

    def status(self) -> dict[str, Any]:
        """Return what GET /status shows, JSON-ready."""

    def gauges(self) -> dict[str, float]:
        """Return the present values that only /metrics shows, by their names."""

    def cluster(self) -> list[dict[str, Any]]:
        """Return every member with its last health report, JSON-ready."""

    def history(self, last: float) -> dict[str, Any]:
        """Return the events of the cluster in the last ``last`` seconds, as this node saw them."""

    def warnings(self, last: float) -> dict[str, Any]:
        """Return the warnings and errors that this node has logged in the last ``last`` seconds."""

    def held_since(self, lease: int, lock: bytes | None) -> tuple[float, bool]:
        """Return for how many seconds ``lease`` has existed or, with ``lock``, has held that lock.

        If the second value is false, it may be longer: the node has not seen the beginning.
        Any thread can call this.
        """

    def lease_seconds_left(self, lease: int) -> Deferred[float | None]:
        """Return the remaining time of ``lease`` at the leader; None if it does not measure it.

        Errback: Unavailable.
        """

    def probe_disk(self) -> Deferred[dict[str, Any]]:
        """Measure some synced writes to this node's disk: ``{"writes_ms": [...]}``."""

    def members(self) -> dict[int, str]:
        """Return id -> advertised address ("host:port") of every member, learners included."""

    def joins(self) -> dict[int, int]:
        """Return id -> the revision at which it joined last, of present and of former members."""

    def begin_backup(self, stale: bool = False) -> BackupSource:
        """Begin to read the whole state as it is now.  Raises Unavailable.

        With ``stale``, a cluster without tokens needs no quorum for this.
        """

    def add_member(
        self, node_id: int, address: str | None, as_learner: bool = False, call: Call | None = None
    ) -> Deferred[None]:
        """Add a member as a learner, which is promoted by itself as soon as it has caught up.

        Fires when it was promoted, or with ``as_learner``, when it was added.  No change of the
        members or of the leader begins when its ``call`` is finished.
        """

    def remove_member(
        self, node_id: int, force: bool = False, call: Call | None = None
    ) -> Deferred[None]:
        """Remove a member; if too few live voters would be left, only with ``force``."""

    def transfer_leadership(self, node_id: int, call: Call | None = None) -> Deferred[None]:
        """Make ``node_id`` the leader; fires once it is."""

    def watch(self, watch: Watch, sink: Sink) -> Subscription:
        """Pass changes to ``sink`` until either side ends the watch.  Raises Unavailable."""
