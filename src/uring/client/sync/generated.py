"""The blocking classes.  Do not edit: run ``python -m tests.client.generate_sync``."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, BinaryIO, Literal, Self, overload

from uring.client.argument_checks import CONCURRENCY, TTL_SECONDS
from uring.client.sync.facade import Facade, JobResult
from uring.client.values import Decoded

if TYPE_CHECKING:
    from collections.abc import Callable, ItemsView, KeysView, Sequence, ValuesView
    from datetime import datetime, timedelta
    from zoneinfo import ZoneInfo

    from uring.client.assignments.assignment import Assignment as CoreAssignment
    from uring.client.assignments.assignments import AssignmentInfo
    from uring.client.assignments.assignments import Assignments as CoreAssignments
    from uring.client.base import BaseClient as CoreBaseClient
    from uring.client.base import Hook
    from uring.client.fencing import P
    from uring.client.groups import Group as CoreGroup
    from uring.client.groups import Member as CoreMember
    from uring.client.health import Health
    from uring.client.jobs.backoff import Backoff
    from uring.client.jobs.past_run import PastRun
    from uring.client.jobs.run import Run as CoreRun
    from uring.client.jobs.schedules.schedule import Schedule as CoreSchedule
    from uring.client.jobs.timers.records import Timer, TimerArguments
    from uring.client.jobs.timers.timers import Timers as CoreTimers
    from uring.client.live_settings import Settings as CoreSettings
    from uring.client.locks.elections import Election as CoreElection
    from uring.client.locks.elections import Leader
    from uring.client.locks.elections import Leadership as CoreLeadership
    from uring.client.locks.lock import Lock as CoreLock
    from uring.client.partitions.owner_lookup import Owner
    from uring.client.partitions.partition import Partition as CorePartition
    from uring.client.partitions.partitions import Partitions as CorePartitions
    from uring.client.rate_limits.rate_limit import RateLimit as CoreRateLimit
    from uring.client.results import Item, Page, Reply, RingNode, Swap, TxnResult
    from uring.client.values import Value
    from uring.client.watches.subscription import T
    from uring.client.watches.watch import News
    from uring.client.watches.watch import Watch as CoreWatch


class Watch(Facade, core="uring.client.watches.watch.Watch"):
    """An iterator over changes; see :meth:`Client.watch`."""

    _core: CoreWatch

    @property
    def channel(self) -> str:
        return self._get(lambda: self._core.channel)

    def __iter__(self) -> Self:
        return self._call(self._core.__aiter__)

    def __next__(self) -> News:
        return self._wait(self._core.__anext__)

    @property
    def prefix(self) -> str:
        return self._get(lambda: self._core.prefix)

    @property
    def next(self) -> int | None:
        """The revision after the last change read.  Pass it as ``start`` to resume the watch."""
        return self._get(lambda: self._core.next)

    @property
    def is_connected(self) -> bool:
        """Whether the watch is currently connected to a node."""
        return self._get(lambda: self._core.is_connected)

    def __enter__(self) -> Self:
        """Start; wait until a node has fixed the first revision, so that it is not a later one."""
        return self._wait(self._core.__aenter__)

    def __exit__(self, *raised: object) -> None:
        self._wait(self._core.__aexit__, *raised)

    def read(self, timeout: float | None = None) -> News | None:
        """Wait for the next change or snapshot, and return it.

        Returns None after ``timeout`` seconds, or if the watch is closed.
        """
        return self._wait(self._core.read, timeout)

    def start(self) -> None:
        """Start connecting to a node.  Iterating over the watch calls this automatically."""
        self._call(self._core.start)

    def close(self) -> None:
        """Close the watch.  Changes that were already received can still be read."""
        self._wait(self._core.close)


class Lock(Facade, core="uring.client.locks.lock.Lock"):
    """A distributed lock, returned by :meth:`Client.lock`.

    The ``with`` block acquires and releases the lock, and raises LockLost on exit if the lock
    was lost.  Use each Lock object only once.
    """

    _core: CoreLock

    @property
    def token(self) -> int:
        """The fencing token, which is greater than any previous holder's, or 0 if not held."""
        return self._get(lambda: self._core.token)

    @property
    def is_held(self) -> bool:
        """Whether this process still holds the lock.

        This turns False before another process can acquire the lock.  It is safe to read from any
        thread.
        """
        return self._get_held(lambda: self._core.is_held, in_child=False)

    @property
    def key(self) -> str:
        """The key that represents this holder or waiter, or an empty string if it has none yet."""
        return self._get(lambda: self._core.key)

    @property
    def title(self) -> str:
        """The lock's name, as shown in messages."""
        return self._get(lambda: self._core.title)

    @property
    def fence(self) -> dict[str, Any]:
        """A comparison that makes a transaction fail unless this process is still the holder."""
        return self._get(lambda: self._core.fence)

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait up to ``timeout`` seconds for the lock, partition or run to be lost or released.

        Returns True if this process no longer holds it, in which case the work must stop.
        """
        return self._wait(self._core.wait_lost, timeout)

    def txn(
        self, compare: Sequence[Mapping[str, Any]] = (), then: Sequence[Mapping[str, Any]] = ()
    ) -> TxnResult:
        """Run the operations in ``then`` if all comparisons in ``compare`` succeed.

        Raises LockLost and changes nothing if this process is no longer the holder.  For a
        transaction with an else branch, pass :attr:`fence` to the client's ``txn``.
        """
        return self._wait(self._core.txn, compare, then)

    def put(self, key: str, value: Value) -> int:
        """Store ``value`` under ``key``, and return the new revision.

        Raises LockLost and stores nothing if this process is no longer the holder.
        """
        return self._wait(self._core.put, key, value)

    def to_thread(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Call blocking code in a separate thread, and return its result.

        Threads cannot be cancelled, so this always waits for the thread to finish.  The blocking
        code should check :attr:`is_held` regularly.  Raises LockLost if this process is no longer
        the holder.
        """
        return self._wait(self._core.to_thread, function, *args, **kwargs)

    @property
    def name(self) -> str:
        return self._get(lambda: self._core.name)

    @property
    def ttl(self) -> float:
        return self._get(lambda: self._core.ttl)

    @property
    def wait(self) -> float | None:
        return self._get(lambda: self._core.wait)

    @property
    def value(self) -> Value:
        return self._get(lambda: self._core.value)

    @property
    def witness(self) -> bool:
        return self._get(lambda: self._core.witness)

    @property
    def limit(self) -> float:
        """The maximum number of concurrent holders, which is infinite for a shared lock."""
        return self._get(lambda: self._core.limit)

    @property
    def lease(self) -> int:
        """The lock's lease, or 0 if it has none.  Keys attached to it are deleted with the lock."""
        return self._get(lambda: self._core.lease)

    def __enter__(self) -> Self:
        return self._wait(self._core.__aenter__)

    def __exit__(self, kind: Any, *raised: object) -> None:
        self._wait(self._core.__aexit__, kind, *raised)

    def acquire(self) -> int:
        """Wait for the lock, and return its fencing token.

        Raises LockTimeout after ``wait`` seconds, or its subclass LockUnavailable if no node
        responded.  Raises another Unavailable error if the cluster is unavailable for the client's
        timeout or a third of ``ttl``, whichever is longer.  If an error or a cancellation leaves a
        key behind, that key expires within ``ttl`` seconds.

        Raises SelfDeadlock immediately if an enclosing block already holds the lock.
        """
        return self._wait(self._core.acquire)

    def release(self) -> None:
        """Release the lock within a few seconds, even if this call is cancelled.

        This never raises.  If no node is reachable, the client retries in the background.
        """
        self._wait(self._core.release)


class Leadership(Lock, core="uring.client.locks.elections.Leadership"):
    """A candidacy in an election: a :class:`uring.client.Lock` that can publish values."""

    _core: CoreLeadership

    def proclaim(self, value: Value) -> int:
        """Publish a new ``value`` as the leader, and return its revision.

        Raises LockLost if this process is not the leader.
        """
        return self._wait(self._core.proclaim, value)

    def resign(self) -> None:
        """An alias for :meth:`release`."""
        self._wait(self._core.resign)


class Election(Facade, core="uring.client.locks.elections.Election"):
    """A leader election, returned by :meth:`Client.election`.

    ``ttl`` and ``witness`` work as they do for a lock.
    """

    _core: CoreElection

    @property
    def name(self) -> str:
        return self._get(lambda: self._core.name)

    @property
    def ttl(self) -> float:
        return self._get(lambda: self._core.ttl)

    @property
    def witness(self) -> bool | None:
        return self._get(lambda: self._core.witness)

    def campaign(self, value: Value, wait: float | None = None) -> Leadership:
        """Return a context manager that waits until this process is elected.

        Use it as ``with election.campaign("me") as leadership``.  The leader publishes
        ``value``.  ``wait`` is the timeout in seconds, and None waits forever.
        """
        return self._call(self._core.campaign, value, wait)

    def run(self, lead: Callable[[Leadership], Any], value: Value | None = None) -> None:
        """Call ``lead(leadership)`` whenever this process is elected, until SIGTERM.

        The leader publishes ``value``, which defaults to the host and process.  If leadership is
        lost, ``lead`` is told to stop, and the process campaigns again.  SIGTERM and :meth:`stop`
        also tell ``lead`` to stop, and then resign.  If ``lead`` returns or raises while it is the
        leader, the process resigns, and this method returns that result or raises that exception.
        While no node is reachable, the client keeps reconnecting.
        """
        self._wait(self._core.run, lead, value)

    def stop(self) -> None:
        """Make :meth:`run` resign and return."""
        self._call(self._core.stop)

    def leader(self) -> Leader | None:
        """Return the current leader, or None if there is none."""
        return self._wait(self._core.leader)

    def observe(self) -> Iterator[Leader | None]:
        """Yield the leader whenever it or its value changes, or None while there is no leader."""
        return self._iterate(self._core.observe)


class Partition(Facade, core="uring.client.partitions.partition.Partition"):
    """A partition that this worker owns.

    ``run``, ``put``, ``txn`` and ``fence`` work as they do on a lock.  The partition moves to
    another worker only after the work in :meth:`run` finishes or the lease expires.
    """

    _core: CorePartition

    @property
    def token(self) -> int:
        """The fencing token, greater than any previous owner's."""
        return self._get(lambda: self._core.token)

    @property
    def is_held(self) -> bool:
        """Whether this worker still owns the partition.

        This turns False before another worker can own the partition.
        """
        return self._get_held(lambda: self._core.is_held, in_child=False)

    @property
    def key(self) -> str:
        return self._get(lambda: self._core.key)

    @property
    def title(self) -> str:
        """The partition's name, as shown in messages."""
        return self._get(lambda: self._core.title)

    @property
    def fence(self) -> dict[str, Any]:
        """A comparison that makes a transaction fail unless this process is still the holder."""
        return self._get(lambda: self._core.fence)

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait up to ``timeout`` seconds for the lock, partition or run to be lost or released.

        Returns True if this process no longer holds it, in which case the work must stop.
        """
        return self._wait(self._core.wait_lost, timeout)

    def txn(
        self, compare: Sequence[Mapping[str, Any]] = (), then: Sequence[Mapping[str, Any]] = ()
    ) -> TxnResult:
        """Run the operations in ``then`` if all comparisons in ``compare`` succeed.

        Raises LockLost and changes nothing if this process is no longer the holder.  For a
        transaction with an else branch, pass :attr:`fence` to the client's ``txn``.
        """
        return self._wait(self._core.txn, compare, then)

    def put(self, key: str, value: Value) -> int:
        """Store ``value`` under ``key``, and return the new revision.

        Raises LockLost and stores nothing if this process is no longer the holder.
        """
        return self._wait(self._core.put, key, value)

    def to_thread(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Call blocking code in a separate thread, and return its result.

        Threads cannot be cancelled, so this always waits for the thread to finish.  The blocking
        code should check :attr:`is_held` regularly.  Raises LockLost if this process is no longer
        the holder.
        """
        return self._wait(self._core.to_thread, function, *args, **kwargs)

    @property
    def number(self) -> int:
        return self._get(lambda: self._core.number)

    @property
    def count(self) -> int:
        """The total number of partitions in the set."""
        return self._get(lambda: self._core.count)

    @property
    def was_offered(self) -> bool:
        """Whether the previous owner gave the partition up because its work failed."""
        return self._get(lambda: self._core.was_offered)

    @property
    def stop_within(self) -> float | None:
        """Seconds after which this process is killed if cancelled work has not stopped."""
        return self._get(lambda: self._core.stop_within)

    @property
    def next(self) -> str | None:
        """The name of the partition's next owner, if known."""
        return self._get(lambda: self._core.next)

    def add_load(self, amount: float = 1) -> None:
        """Report an ``amount`` of completed work, such as a number of jobs, bytes or seconds.

        All workers must use the same unit.  With ``balance="load"``, partitions are balanced by
        their load per second.  Otherwise, the load has no effect.  This method sends no request,
        and is thread-safe.  Raises ValueError or TypeError unless ``amount`` is a finite,
        non-negative number.
        """
        self._call(self._core.add_load, amount)

    def give_up(self) -> None:
        """Offer the partition to another worker, because its work keeps failing on this one."""
        self._call(self._core.give_up)


class Partitions(Facade, core="uring.client.partitions.partitions.Partitions"):
    """A set of partitions that workers share; see :meth:`Client.partitions`.

    The ``with`` block joins the set as a worker.  ``for`` then yields each partition
    assigned to this worker, until :meth:`stop` is called.
    """

    _core: CorePartitions

    @property
    def name(self) -> str:
        return self._get(lambda: self._core.name)

    @property
    def grace(self) -> float:
        return self._get(lambda: self._core.grace)

    @property
    def keep_on(self) -> bool:
        return self._get(lambda: self._core.keep_on)

    @property
    def now(self) -> list[Partition]:
        """The partitions that this worker currently owns."""
        return self._get_held(lambda: self._core.now, in_child=())

    @property
    def count(self) -> int:
        """The current number of partitions.

        In asyncio and Twisted, the count is available in a worker, or after :meth:`read_count` or
        :meth:`owner`.  The blocking client fetches it on first use.
        """
        self._load()
        return self._get(lambda: self._core.count)

    def read_count(self) -> int:
        """Fetch the number of partitions, and keep :attr:`count` and :meth:`number` up to date.

        If the set does not exist yet, this creates it as the first worker would, or raises NotFound
        if no count was given.
        """
        return self._wait(self._core.read_count)

    def number(self, key: str) -> int:
        """Return the number of the partition that ``key`` belongs to; see :attr:`count`."""
        self._load()
        return self._call(self._core.number, key)

    def owner(self, key: str) -> Owner | None:
        """Return the worker that owns the partition for ``key``, or None if it has no owner.

        Only the first call sends a request.  After that, a watch keeps the result up to date.
        Raises NotFound if the partition set does not exist.
        """
        return self._wait(self._core.owner, key)

    def resize(self, count: int) -> None:
        """Change the number of partitions to ``count``, a multiple of the current number.

        With N partitions, partition p splits into p, p + N, p + 2N and so on, once its owner has
        stopped working on it.
        """
        self._wait(self._core.resize, count)

    def __enter__(self) -> Self:
        return self._wait(self._core.__aenter__)

    def __exit__(self, kind: Any, *raised: object) -> None:
        self._wait(self._core.__aexit__, kind, *raised)

    def __iter__(self) -> Self:
        return self._call(self._core.__aiter__)

    def __next__(self) -> Partition:
        return self._wait(self._core.__anext__)

    def stop(self) -> None:
        """Stop this worker: iteration ends, and :meth:`run` hands over its work and returns."""
        self._call(self._core.stop)

    def drain(self, timeout: float | None = None) -> bool:
        """Hand this worker's partitions over to others, and accept none until :meth:`undrain`.

        Waits up to ``timeout`` seconds, and returns whether the handover is complete.  Work
        continues here until another worker can take it.  When calling this from the work itself,
        pass ``timeout=0``, because the handover waits for that work to finish.  Raises RuntimeError
        if this worker is not running, and UringError if the request fails.
        """
        return self._wait(self._core.drain, timeout)

    def undrain(self) -> None:
        """Accept partitions again after :meth:`drain` or ``uring partitions drain``."""
        self._wait(self._core.undrain)

    @property
    def is_drained(self) -> bool:
        """Whether this worker has been drained, by its own code or by an operator."""
        return self._get(lambda: self._core.is_drained)

    def run(self, work: Callable[[Partition], Any], stop_within: float | None = None) -> None:
        """Run ``work(partition)`` for each partition that this worker owns, until SIGTERM.

        Before a partition moves to another worker, its work is told to stop.  If stopping takes
        longer than ``stop_within`` seconds, this process is killed.  Work that returns or raises is
        restarted with backoff.
        """
        self._wait(self._core.run, work, stop_within)


class Assignment(Facade, core="uring.client.assignments.assignment.Assignment"):
    """An item that is assigned to this worker.

    ``is_held``, ``wait_lost`` and ``txn`` work as they do on a lock.  The worker loses the item
    when the item is removed, gets new data, or moves to another worker.
    """

    _core: CoreAssignment

    @property
    def token(self) -> int:
        """The fencing token, which is greater than any previous holder's, or 0 if not held."""
        return self._get(lambda: self._core.token)

    @property
    def is_held(self) -> bool:
        """Whether this worker still owns the item.

        This turns False before another worker can own the item.  The worker notices a removal or a
        change after a short delay, but :meth:`txn` fails immediately.
        """
        return self._get_held(lambda: self._core.is_held, in_child=False)

    @property
    def key(self) -> str:
        """The item's key."""
        return self._get(lambda: self._core.key)

    @property
    def title(self) -> str:
        """The item's name, as shown in messages."""
        return self._get(lambda: self._core.title)

    @property
    def fence(self) -> dict[str, Any]:
        """Raise AttributeError, because an item needs two comparisons.  Use :attr:`fences`."""
        return self._get(lambda: self._core.fence)

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait up to ``timeout`` seconds for the lock, partition or run to be lost or released.

        Returns True if this process no longer holds it, in which case the work must stop.
        """
        return self._wait(self._core.wait_lost, timeout)

    def txn(
        self, compare: Sequence[Mapping[str, Any]] = (), then: Sequence[Mapping[str, Any]] = ()
    ) -> TxnResult:
        """Run the operations in ``then`` if all comparisons in ``compare`` succeed.

        Raises LockLost and changes nothing if this process is no longer the holder.  For a
        transaction with an else branch, pass :attr:`fence` to the client's ``txn``.
        """
        return self._wait(self._core.txn, compare, then)

    def put(self, key: str, value: Value) -> int:
        """Store ``value`` under ``key``, and return the new revision.

        Raises LockLost and stores nothing if this process is no longer the holder.
        """
        return self._wait(self._core.put, key, value)

    def to_thread(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Call blocking code in a separate thread, and return its result.

        Threads cannot be cancelled, so this always waits for the thread to finish.  The blocking
        code should check :attr:`is_held` regularly.  Raises LockLost if this process is no longer
        the holder.
        """
        return self._wait(self._core.to_thread, function, *args, **kwargs)

    @property
    def name(self) -> str:
        return self._core.name

    @property
    def data(self) -> Any:
        """The JSON data with which the item was added."""
        return self._core.data

    @property
    def fences(self) -> list[dict[str, Any]]:
        """Comparisons that make a transaction fail unless this worker still holds the item."""
        return self._get(lambda: self._core.fences)


class Assignments(Facade, core="uring.client.assignments.assignments.Assignments"):
    """A set of items that workers share; see :meth:`Client.assignments`."""

    _core: CoreAssignments
    _can_fork = True

    @property
    def name(self) -> str:
        return self._get(lambda: self._core.name)

    @property
    def partitions(self) -> Partitions:
        """The underlying partition set, whose ``drain``, ``number`` and ``resize`` you can call."""
        return self._get(lambda: self._core.partitions)

    def add(self, name: str, data: Any = None) -> bool:
        """Add the item ``name``, or replace its ``data``, which restarts its work.

        Returns False, and leaves the work running, if the item already exists with the same data.
        ``data`` is JSON of a limited size (docs/reference/limits.md).  Raises ValueError or
        TypeError for an invalid argument.
        """
        return self._wait(self._core.add, name, data)

    def remove(self, name: str) -> bool:
        """Remove the item ``name``, and return whether there was one.

        This does not wait for its work to stop, but the work's ``txn`` fails from now on.
        """
        return self._wait(self._core.remove, name)

    def get(self, name: str) -> AssignmentInfo | None:
        """Return the item ``name``, or None if it does not exist."""
        return self._wait(self._core.get, name)

    def list(self, prefix: str = "", *, failing: bool = False) -> list[AssignmentInfo]:
        """Return the items whose names start with ``prefix``, sorted by name.

        With ``failing``, return only those that have an error.
        """
        return self._wait(self._core.list, prefix, failing=failing)

    def owner(self, name: str) -> Owner | None:
        """Return the owner of the item ``name``, or None if the item is unowned or missing."""
        return self._wait(self._core.owner, name)

    def run(
        self,
        work: Callable[[Assignment], Any],
        stop_within: float | None = None,
        *,
        max_items: int | None = None,
    ) -> None:
        """Run ``work(item)`` for each item that this worker owns, until SIGTERM or :meth:`stop`.

        Work that returns or raises is restarted with backoff.  When an item is removed, changed or
        moved, its work is told to stop.  If stopping takes longer than ``stop_within`` seconds,
        this process is killed.  Items beyond ``max_items`` get an error, and wait until there is
        room.  See docs/reference/limits.md for the default of ``max_items``.
        """
        self._wait(self._core.run, work, stop_within, max_items=max_items)

    def stop(self) -> None:
        """Make :meth:`run` stop all work, hand the items over to other workers, and return."""
        self._call(self._core.stop)


class Member(Facade, core="uring.client.groups.Member"):
    """This process's membership in a group, returned by :meth:`Group.join`.

    The ``with`` block joins and leaves the group.  If the member's lease expires, it rejoins.
    """

    _core: CoreMember

    @property
    def key(self) -> str:
        """This member's current key, or an empty string if it has none."""
        return self._get(lambda: self._core.key)

    @property
    def is_current(self) -> bool:
        """Whether this process is in the group now, as far as it knows."""
        return self._get_held(lambda: self._core.is_current, in_child=False)

    def __enter__(self) -> Self:
        return self._wait(self._core.__aenter__)

    def __exit__(self, kind: Any, *raised: object) -> None:
        self._wait(self._core.__aexit__, kind, *raised)

    def start(self) -> Self:
        """Join the group, and stay in it until :meth:`close`.  Raises UringError on failure."""
        return self._wait(self._core.start)

    def close(self) -> None:
        """Leave the group.  If no node is reachable, the client retries in the background."""
        self._wait(self._core.close)


class Group(Facade, core="uring.client.groups.Group"):
    """A group of processes for service discovery; see :meth:`Client.group`."""

    _core: CoreGroup

    @property
    def name(self) -> str:
        return self._get(lambda: self._core.name)

    def join(self, value: Value) -> Member:
        """Return a context manager that makes this process a member and publishes ``value``.

        Use it as ``with group.join("10.0.0.7:9000")``.
        """
        return self._call(self._core.join, value)

    def members(self) -> list[Value]:
        """Return the members' values, in the order in which they joined."""
        return self._wait(self._core.members)

    def observe(self) -> Iterator[list[Value]]:
        """Yield the current result of :meth:`members`, and a new one after each change."""
        return self._iterate(self._core.observe)


class Run(Facade, core="uring.client.jobs.run.Run"):
    """One attempt to run a job.

    ``token``, ``put``, ``txn`` and ``wait_lost`` work as they do on a lock.
    """

    _core: CoreRun

    @property
    def token(self) -> int:
        """The fencing token, which increases with each attempt or run that has the same key."""
        return self._core.token

    @property
    def is_held(self) -> bool:
        """Whether this process still holds the run.

        This turns False before another attempt can start.  It is safe to read from any thread.
        """
        return self._get_held(lambda: self._core.is_held, in_child=False)

    @property
    def key(self) -> str:
        """The key that marks this attempt as running."""
        return self._get(lambda: self._core.key)

    @property
    def title(self) -> str:
        """The run's name, as shown in messages."""
        return self._get(lambda: self._core.title)

    @property
    def fence(self) -> dict[str, Any]:
        """A comparison that makes a transaction fail unless this process is still the holder."""
        return self._get(lambda: self._core.fence)

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait up to ``timeout`` seconds for the lock, partition or run to be lost or released.

        Returns True if this process no longer holds it, in which case the work must stop.
        """
        return self._wait(self._core.wait_lost, timeout)

    def txn(
        self, compare: Sequence[Mapping[str, Any]] = (), then: Sequence[Mapping[str, Any]] = ()
    ) -> TxnResult:
        """Run the operations in ``then`` if all comparisons succeed and the run is still held.

        Raises LockLost and changes nothing if the run is not held.
        """
        return self._wait(self._core.txn, compare, then)

    def put(self, key: str, value: Value) -> int:
        """Store ``value`` under ``key``, and return the new revision.

        Raises LockLost and stores nothing if this process is no longer the holder.
        """
        return self._wait(self._core.put, key, value)

    def to_thread(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Call blocking code in a separate thread, and return its result.

        Threads cannot be cancelled, so this always waits for the thread to finish.  The blocking
        code should check :attr:`is_held` regularly.  Raises LockLost if this process is no longer
        the holder.
        """
        return self._wait(self._core.to_thread, function, *args, **kwargs)

    @property
    def name(self) -> str:
        """The name of the schedule, or of the set of timers."""
        return self._core.name

    @property
    def id(self) -> str:
        """The run's unique ID, which all its attempts share.  Use it as an idempotency key."""
        return self._core.id

    @property
    def due(self) -> datetime:
        """The time the run was scheduled for, which is the same for all of its attempts."""
        return self._core.due

    @property
    def attempt(self) -> int:
        """The attempt number, which starts at 1 and grows after each failure or interruption."""
        return self._core.attempt

    @property
    def timer(self) -> str | None:
        """The name of the timer, or None if the run belongs to a schedule."""
        return self._core.timer

    @property
    def data(self) -> Any:
        """The timer's data."""
        return self._core.data

    @property
    def is_last_attempt(self) -> bool:
        """Whether a failure will be final, because no retry is left."""
        return self._core.is_last_attempt


class Schedule(Facade, core="uring.client.jobs.schedules.schedule.Schedule"):
    """A recurring job, returned by :meth:`Client.schedule`."""

    _core: CoreSchedule

    @property
    def name(self) -> str:
        return self._get(lambda: self._core.name)

    @property
    def is_stopping(self) -> bool:
        """Whether this process is waiting for its job to finish so that it can shut down.

        A long job can check this to finish early.
        """
        return self._get(lambda: self._core.is_stopping)

    def stop(self) -> None:
        """Stop starting new runs in this process."""
        self._call(self._core.stop)

    def run(self, job: Callable[[Run], JobResult]) -> None:
        """Call ``job(run)`` for each run that this process claims, until SIGTERM or :meth:`stop`.

        SIGTERM and :meth:`stop` let a running job finish.  Cancellation or Ctrl-C tells the job to
        stop, and another process retries the run.  While no node is reachable, the client keeps
        reconnecting.
        """
        self._wait(self._core.run, job)

    def start(self, job: Callable[[Run], JobResult]) -> None:
        """Start :meth:`run` in the background, until :meth:`stop` or ``client.close()``."""
        self._call(self._core.start, job)

    def local_run(
        self, due: datetime | None = None, token: int = 1, *, is_last_attempt: bool = True
    ) -> Run:
        """Return a run that a test can pass to the job, without a cluster.

        The arguments set the run's attributes, and its ``is_held`` is always true.
        """
        return self._call(self._core.local_run, due, token, is_last_attempt=is_last_attempt)

    def history(self) -> list[PastRun]:
        """Return the most recent finished attempts, newest first.

        Raises NotFound if the schedule does not exist.
        """
        return self._wait(self._core.history)

    def pause(self) -> None:
        """Stop all processes from starting runs until :meth:`resume`.

        Raises NotFound if the schedule does not exist.
        """
        self._wait(self._core.pause)

    def resume(self) -> None:
        """Resume a paused schedule, skipping the runs that were due during the pause.

        Raises NotFound if the schedule does not exist.
        """
        self._wait(self._core.resume)

    def trigger(self) -> None:
        """Request an extra run, even if the schedule is paused.

        Raises NotFound if the schedule does not exist.
        """
        self._wait(self._core.trigger)

    def remove(self) -> None:
        """Delete the schedule's state and history.

        Any process that still runs the schedule will recreate it.  Raises NotFound if the schedule
        does not exist, or Conflict during a run.
        """
        self._wait(self._core.remove)


class Timers(Facade, core="uring.client.jobs.timers.timers.Timers"):
    """A named set of timers, returned by :meth:`Client.timers`."""

    _core: CoreTimers

    @property
    def name(self) -> str:
        return self._get(lambda: self._core.name)

    @property
    def is_stopping(self) -> bool:
        """Whether this process is waiting for its job to finish so that it can shut down.

        A long job can check this to finish early.
        """
        return self._get(lambda: self._core.is_stopping)

    def stop(self) -> None:
        """Stop starting new runs in this process."""
        self._call(self._core.stop)

    def set(
        self,
        name: str,
        *,
        after: float | timedelta | None = None,
        at: datetime | None = None,
        cron: str | None = None,
        every: float | timedelta | None = None,
        zone: str | ZoneInfo = "UTC",
        missed: Literal["all", "last"] = "last",
        data: Any = None,
        replace: bool = True,
    ) -> Timer:
        """Set the timer ``name``, replacing any existing one, and return it.

        The timer fires once, ``after`` a number of seconds or ``at`` a given time, or recurs like a
        schedule.  Setting a recurring timer again with the same ``cron`` or ``every`` keeps its due
        time and retries.  The job receives ``data``, which is JSON of limited size
        (docs/reference/limits.md).  With ``replace=False``, an existing timer is left unchanged.
        Raises ValueError or TypeError for an invalid argument.
        """
        return self._wait(
            self._core.set,
            name,
            after=after,
            at=at,
            cron=cron,
            every=every,
            zone=zone,
            missed=missed,
            data=data,
            replace=replace,
        )

    def set_many(self, timers: Mapping[str, TimerArguments], *, replace: bool = True) -> None:
        """Set any number of timers, each with the arguments of :meth:`set`.

        All arguments are checked before anything is sent.  The timers are then stored in batches,
        so some may already be set when UringError is raised.  It is safe to repeat the call.
        """
        self._wait(self._core.set_many, timers, replace=replace)

    def check(self, name: str, **arguments: Any) -> None:
        """Validate arguments as :meth:`set` does, without sending a request."""
        self._call(self._core.check, name, **arguments)

    def cancel(self, name: str) -> bool:
        """Delete the timer ``name``, and return whether it existed.  A running job continues."""
        return self._wait(self._core.cancel, name)

    def retry(self, name: str) -> bool:
        """Retry the timer ``name`` now, or return False if it has no failed run.

        The run keeps its ``due`` and ``id``.  If it was given up, its retry count is reset.
        """
        return self._wait(self._core.retry, name)

    def retry_failed(self, prefix: str = "") -> int:
        """Retry all failed timers whose names start with ``prefix``, and return how many."""
        return self._wait(self._core.retry_failed, prefix)

    def history(self, name: str) -> list[PastRun]:
        """Return the recent attempts and cancellations of the timer ``name``, the newest first.

        The list is empty unless the set's ``keep`` option turns the history on.
        """
        return self._wait(self._core.history, name)

    def get(self, name: str) -> Timer | None:
        """Return the timer ``name``, or None if it does not exist."""
        return self._wait(self._core.get, name)

    def list(self, prefix: str = "", *, limit: int | None = None) -> list[Timer]:
        """Return up to ``limit`` timers whose names start with ``prefix``, sorted by name."""
        return self._wait(self._core.list, prefix, limit=limit)

    def run(
        self,
        job: Callable[[Run], JobResult],
        *,
        concurrency: int = CONCURRENCY,
        retries: int = 0,
        max_attempts: int | None = None,
        time_limit: float | None = None,
        on_stuck: Literal["kill"] | None = None,
        backoff: Backoff = None,
    ) -> None:
        """Call ``job(run)`` for each timer this process claims, until SIGTERM or :meth:`stop`.

        Up to ``concurrency`` jobs run at a time.  The other options and the shutdown behavior are
        the same as for a schedule.
        """
        self._wait(
            self._core.run,
            job,
            concurrency=concurrency,
            retries=retries,
            max_attempts=max_attempts,
            time_limit=time_limit,
            on_stuck=on_stuck,
            backoff=backoff,
        )

    def start(
        self,
        job: Callable[[Run], JobResult],
        *,
        concurrency: int = CONCURRENCY,
        retries: int = 0,
        max_attempts: int | None = None,
        time_limit: float | None = None,
        on_stuck: Literal["kill"] | None = None,
        backoff: Backoff = None,
    ) -> None:
        """Start :meth:`run` in the background, until :meth:`stop` or ``client.close()``."""
        self._call(
            self._core.start,
            job,
            concurrency=concurrency,
            retries=retries,
            max_attempts=max_attempts,
            time_limit=time_limit,
            on_stuck=on_stuck,
            backoff=backoff,
        )

    def local_run(
        self,
        name: str,
        data: Any = None,
        due: datetime | None = None,
        token: int = 1,
        *,
        is_last_attempt: bool = True,
    ) -> Run:
        """Return a run that a test can pass to the job, without a cluster.

        The arguments set the run's attributes, and its ``is_held`` is always true.
        """
        return self._call(
            self._core.local_run, name, data, due, token, is_last_attempt=is_last_attempt
        )


class RateLimit(Facade, core="uring.client.rate_limits.rate_limit.RateLimit"):
    """A rate limit shared by all processes; see :meth:`Client.rate_limit`."""

    _core: CoreRateLimit
    _can_fork = True

    @property
    def name(self) -> str:
        return self._get(lambda: self._core.name)

    def acquire(self, cost: int = 1, *, wait: float | timedelta | None = None) -> None:
        """Wait until the rate limit allows ``cost`` calls, and count them against it.

        Raises RateLimited, and reserves nothing, if that would take longer than ``wait`` seconds.
        ``wait=None`` waits forever.  Raises UringError if no node responds.
        """
        self._wait(self._core.acquire, cost, wait=wait)

    def pause(self, seconds: float | timedelta) -> None:
        """Block calls from all processes for ``seconds``, for example after an HTTP 429."""
        self._wait(self._core.pause, seconds)


class Settings(Facade, Mapping[str, Decoded], core="uring.client.live_settings.Settings"):
    """A live mapping of the keys under a prefix; see :meth:`Client.settings`.

    The ``with`` block loads the values and keeps them up to date, so reading one sends no
    request.  Names do not include the prefix.
    """

    _core: CoreSettings
    _can_fork = True

    def __getitem__(self, name: str) -> Decoded:
        self._load()
        return self._call(self._core.__getitem__, name)

    def __iter__(self) -> Iterator[str]:
        self._load()
        return self._call(self._core.__iter__)

    def __len__(self) -> int:
        self._load()
        return self._call(self._core.__len__)

    def keys(self) -> KeysView[str]:
        """Return the names of all settings, from one :meth:`snapshot`."""
        self._load()
        return self._call(self._core.keys)

    def values(self) -> ValuesView[Decoded]:
        """Return the values of all settings, from one :meth:`snapshot`."""
        self._load()
        return self._call(self._core.values)

    def items(self) -> ItemsView[str, Decoded]:
        """Return the (name, value) pairs of all settings, from one :meth:`snapshot`."""
        self._load()
        return self._call(self._core.items)

    def snapshot(self) -> Mapping[str, Decoded]:
        """Return an immutable mapping of all values, as of a single revision."""
        self._load()
        return self._call(self._core.snapshot)

    @property
    def revision(self) -> int:
        """The revision that the current values reflect."""
        self._load()
        return self._get(lambda: self._core.revision)

    @property
    def is_current(self) -> bool:
        """Whether all values are up to date and valid, and the watch is connected."""
        return self._get_held(lambda: self._core.is_current, in_child=False)

    @property
    def invalid(self) -> frozenset[str]:
        """The names whose stored value cannot be decoded.  They keep any previous value."""
        return self._get(lambda: self._core.invalid)

    def changes(self) -> Iterator[set[str]]:
        """Yield each set of names that changed, until the settings are closed.

        The first set holds the names that changed since the values were last read.  If you iterate
        slowly, several transactions are merged into one set.
        """
        self._load()
        return self._iterate(self._core.changes)

    def __enter__(self) -> Self:
        return self._wait(self._core.__aenter__)

    def __exit__(self, *raised: object) -> None:
        self._wait(self._core.__aexit__, *raised)

    def start(self) -> Self:
        """Load the values, and keep them up to date until :meth:`close`.

        Raises UringError if they cannot be loaded.
        """
        return self._wait(self._core.start)

    def close(self) -> None:
        """Stop watching for changes.  The last values remain readable."""
        self._wait(self._core.close)


class BaseClient(Facade, core="uring.client.base.BaseClient"):
    """A client that sends each call to any available node of a cluster.

    A failed call is retried, on other nodes too, for ``timeout`` seconds.  It then raises a
    UringError: Unavailable if the call had no effect, or OutcomeUnknown if a write may have taken
    effect.
    """

    _core: CoreBaseClient

    def batch(
        self, commands: Sequence[tuple[str, Mapping[str, Any]]], *, stale: bool = False
    ) -> list[Reply]:
        """Send several key-value commands in one request, up to the ``batch_commands`` limit.

        ``commands`` are (name, fields) pairs, such as ("Put", {"key": "k", "store": "v"}), where
        the name is Get, Put, Delete or Cas.  Returns the replies in the same order.  Any reply may
        be an error.  A batch is not a transaction.  If its outcome is unknown, it is retried only
        if every command is a Get.
        """
        return self._wait(self._core.batch, commands, stale=stale)

    def status(self) -> dict[str, Any]:
        """Return the node's status, including its id, role, term, leader and members."""
        return self._wait(self._core.status)

    def timeline(self, last: int = 86400) -> dict[str, Any]:
        """Return the events that the node has seen in the past ``last`` seconds."""
        return self._wait(self._core.timeline, last)

    def warnings(self, last: int = 86400) -> dict[str, Any]:
        """Return the warnings that the node has logged in the past ``last`` seconds."""
        return self._wait(self._core.warnings, last)

    def findings(self) -> dict[str, Any]:
        """Return the cluster problems that the node has detected."""
        return self._wait(self._core.findings)

    def cluster(self) -> list[dict[str, Any]]:
        """Return every member with its status, which is about a second old."""
        return self._wait(self._core.cluster)

    def checks(self) -> str:
        """Return the results of the /readyz health checks, one per line.  No token is needed."""
        return self._wait(self._core.checks)

    def probe_disk(self) -> list[float]:
        """Time a few synced writes to the node's disk, and return the durations in milliseconds."""
        return self._wait(self._core.probe_disk)

    def version(self) -> str:
        return self._wait(self._core.version)

    def members(self) -> dict[int, str]:
        """Return a mapping of member IDs to addresses, as known to the connected node."""
        return self._wait(self._core.members)

    def is_member(self, node_id: int) -> bool:
        return self._wait(self._core.is_member, node_id)

    def add_member(self, node_id: int, address: str | None = None) -> None:
        """Add a member, and wait until it becomes a voter.

        ``address`` is required if the new node has not connected to the cluster yet.  If this
        raises StillLearning, the member becomes a voter automatically once it has caught up.
        """
        self._wait(self._core.add_member, node_id, address)

    def remove_member(self, node_id: int, force: bool = False) -> None:
        """Remove a member.  Pass ``force`` if the cluster would lose its quorum as a result."""
        self._wait(self._core.remove_member, node_id, force)

    def transfer(self, node_id: int) -> None:
        """Make ``node_id`` the leader."""
        self._wait(self._core.transfer, node_id)

    def add_token(
        self, role: str, name: str = "", prefixes: Sequence[str] = (), certificate: bool = False
    ) -> dict[str, Any]:
        """Create a token and return its fields, including the secret, which is shown only once.

        The secret is in the ``token`` field.  ``role`` is read, write or admin, and ``prefixes``
        restricts the token to certain keys.  Raises Conflict if the first token is not an admin
        token.  After OutcomeUnknown, the secret is lost: find the token by name and remove it.

        With ``certificate``, there is no secret: the role goes to clients whose certificate has the
        common name ``name``.
        """
        return self._wait(self._core.add_token, role, name, prefixes, certificate)

    def tokens(self) -> list[dict[str, Any]]:
        """Return all tokens, without their secrets."""
        return self._wait(self._core.tokens)

    def remove_token(self, token_id: str) -> None:
        """Remove the access token with the ID ``token_id``.

        Raises NotFound if it does not exist, or Conflict if it is the last admin token.
        """
        self._wait(self._core.remove_token, token_id)

    def ring_size(self) -> int | None:
        """Return the number of vnodes, or None if it has not been set."""
        return self._wait(self._core.ring_size)

    def set_ring_size(self, size: int, hold: bool | None = None) -> None:
        """Set the ring's number of vnodes, or raise Conflict if it already has another size.

        With ``hold``, the vnodes of a worker that has exited wait for it to return.  Otherwise,
        they move to other workers without their data.  ``hold`` can be changed later.
        """
        self._wait(self._core.set_ring_size, size, hold)

    def ring_nodes(self) -> list[RingNode]:
        return self._wait(self._core.ring_nodes)

    def add_ring_node(self, node: str) -> list[RingNode]:
        """Add a worker to the ring, and return the ring's nodes.

        Raises PreconditionFailed if the ring has no size yet.
        """
        return self._wait(self._core.add_ring_node, node)

    def remove_ring_node(self, node: str) -> list[RingNode]:
        """Remove a worker from the ring, and return the remaining nodes.

        Raises NotFound if the ring has no such node.
        """
        return self._wait(self._core.remove_ring_node, node)

    def plan_ring(
        self,
        add: Sequence[str | dict[str, Any]] = (),
        remove: Sequence[str] = (),
        weights: Mapping[str, int] | None = None,
        zones: Mapping[str, str] | None = None,
    ) -> dict[str, Any]:
        """Preview adding or removing ring nodes, or changing their weights or zones.

        To apply the change, pass the result's "plan" field to :meth:`commit_ring`.
        """
        return self._wait(self._core.plan_ring, add, remove, weights, zones)

    def commit_ring(self, plan: dict[str, Any]) -> list[RingNode]:
        """Apply a ``plan`` from :meth:`plan_ring`, and return the ring's nodes.

        Raises Conflict if the plan is outdated.
        """
        return self._wait(self._core.commit_ring, plan)

    def ring_vnode(self, vnode: int) -> dict[str, Any]:
        """Return the owner, target, state and replicas of a vnode."""
        return self._wait(self._core.ring_vnode, vnode)

    def ring_handoffs(self, start: int = 0) -> dict[str, Any]:
        """Return the handoff limits, the participating nodes, and the pending handoffs.

        The list of handoffs begins at the vnode number ``start``.
        """
        return self._wait(self._core.ring_handoffs, start)

    def abandon_ring_node(self, node: str) -> int:
        """Reassign the vnodes of a worker that is gone for good, and return how many moved."""
        return self._wait(self._core.abandon_ring_node, node)

    def all_locks(self, prefix: str = "", stale: bool = False) -> list[dict[str, Any]]:
        """Return all held locks and elections by name, with their holders and waiters."""
        return self._wait(self._core.all_locks, prefix, stale)

    def lock_queue(self, name: str) -> dict[str, Any] | None:
        """Return the holders and waiters of a lock or election, or None if it is free."""
        return self._wait(self._core.lock_queue, name)

    def break_lock(self, name: str, token: int | None = None) -> dict[str, Any]:
        """Remove all holders of a lock, or only the holder or waiter with this fencing token.

        Returns the holders and waiters that were removed.  Their leases are revoked, which deletes
        all attached keys.  Raises NotFound if there is nobody to remove.
        """
        return self._wait(self._core.break_lock, name, token)

    def all_leases(self, stale: bool = False) -> list[dict[str, Any]]:
        """Return all leases, each with its purpose and its first keys."""
        return self._wait(self._core.all_leases, stale)

    def all_schedules(self, stale: bool = False) -> list[dict[str, Any]]:
        """Return a list of all schedules, with their last and next runs."""
        return self._wait(self._core.all_schedules, stale)

    def all_timers(self, stale: bool = False) -> list[dict[str, Any]]:
        """Return all timer sets by name, with counts of waiting, late and failed timers."""
        return self._wait(self._core.all_timers, stale)

    def all_assignments(self, stale: bool = False) -> list[dict[str, Any]]:
        """Return all item sets by name, with counts of items, errors and workers."""
        return self._wait(self._core.all_assignments, stale)

    def all_partitions(self, stale: bool = False) -> list[dict[str, Any]]:
        """Return all partition sets by name, with their workers and unserved partitions."""
        return self._wait(self._core.all_partitions, stale)

    @overload
    def get(
        self, key: str, *, stale: bool = False, revision: int = 0, detail: Literal[False] = False
    ) -> Value | None: ...

    @overload
    def get(
        self, key: str, *, stale: bool = False, revision: int = 0, detail: Literal[True]
    ) -> Item | None: ...

    def get(
        self, key: str, *, stale: bool = False, revision: int = 0, detail: bool = False
    ) -> Value | Item | None:
        """Return the value of ``key``, or None if the key does not exist.

        A value that is not valid UTF-8 is returned as bytes.  With ``detail``, return an
        :class:`Item`, which includes the revisions and the lease.  With ``stale``, the node answers
        immediately from its own copy, which may be out of date.  With ``revision``, return the
        value at that revision, or raise Compacted if it is too old.
        """
        return self._wait(self._core.get, key, stale=stale, revision=revision, detail=detail)

    def put(
        self,
        key: str,
        value: Value,
        *,
        revision: int | None = None,
        absent: bool = False,
        lease: int = 0,
    ) -> int:
        """Store ``value``, a string or bytes, under ``key``, and return the new revision.

        Raises PreconditionFailed if the key is not at ``revision``, or if it exists and ``absent``
        is set.  The key is deleted when ``lease`` expires or is revoked.
        """
        return self._wait(self._core.put, key, value, revision=revision, absent=absent, lease=lease)

    def delete(self, key: str, *, revision: int | None = None) -> Value | None:
        """Delete ``key``, and return its previous value, or None if it did not exist.

        Raises PreconditionFailed if the key is not at ``revision``.
        """
        return self._wait(self._core.delete, key, revision=revision)

    def cas(self, key: str, check: Value | None, store: Value) -> Swap:
        """Compare and swap: set ``key`` to ``store`` if its current value is ``check``.

        With ``check=None``, the key is set only if it does not exist.
        """
        return self._wait(self._core.cas, key, check, store)

    def look(self, key: str, *, stale: bool = False, revision: int = 0) -> Item | None:
        """An alias for :meth:`get` with ``detail=True``."""
        return self._wait(self._core.look, key, stale=stale, revision=revision)

    def store(
        self,
        key: str,
        value: Value,
        *,
        revision: int | None = None,
        absent: bool = False,
        lease: int = 0,
    ) -> int:
        """An alias for :meth:`put`."""
        return self._wait(
            self._core.store, key, value, revision=revision, absent=absent, lease=lease
        )

    def remove(self, key: str, *, revision: int | None = None) -> Value | None:
        """An alias for :meth:`delete`."""
        return self._wait(self._core.remove, key, revision=revision)

    def page(
        self, prefix: str = "", cursor: str | None = None, limit: int = 100, revision: int = 0
    ) -> Page:
        """Return up to ``limit`` keys that start with ``prefix``, in order.

        With ``revision``, return the keys as of that revision.  See docs/reference/limits.md for
        the maximum page size.
        """
        return self._wait(self._core.page, prefix, cursor, limit, revision)

    def keys(self, prefix: str = "", *, revision: int = 0) -> Iterator[Item]:
        """Iterate over all keys that begin with ``prefix``, in order, page by page.

        With ``revision``, all pages show the same state.
        """
        return self._iterate(self._core.keys, prefix, revision=revision)

    def txn(
        self,
        compare: Sequence[Mapping[str, Any]] = (),
        then: Sequence[Mapping[str, Any]] = (),
        otherwise: Sequence[Mapping[str, Any]] = (),
        *,
        repeatable: bool | None = None,
    ) -> TxnResult:
        """Run the operations in ``then`` if all comparisons succeed, or else ``otherwise``.

        Build the comparisons with :func:`compare`.  Pass ``repeatable`` if the transaction is
        idempotent.  That option only matters when the data is stored in etcd, where a large
        transaction leaves no room for the marker that detects duplicates.
        """
        return self._wait(self._core.txn, compare, then, otherwise, repeatable=repeatable)

    def grant(self, ttl: float) -> int:
        """Create a lease that lasts ``ttl`` seconds (at least 1), and return its ID."""
        return self._wait(self._core.grant, ttl)

    def keep_alive(self, lease: int) -> float:
        """Renew ``lease`` and return its TTL in seconds, or raise NotFound if it has expired."""
        return self._wait(self._core.keep_alive, lease)

    def revoke(self, lease: int) -> None:
        """Revoke ``lease`` and delete its keys, or raise NotFound if the lease is gone."""
        self._wait(self._core.revoke, lease)

    def lease_keys(self, lease: int) -> list[str]:
        """Return the keys attached to ``lease``, or raise NotFound if the lease has expired."""
        return self._wait(self._core.lease_keys, lease)

    def lease_ttl(self, lease: int) -> float:
        """Return the TTL of ``lease`` in seconds, or raise NotFound if the lease has expired."""
        return self._wait(self._core.lease_ttl, lease)

    @property
    def timeout(self) -> float:
        """The timeout of each call, in seconds."""
        return self._get(lambda: self._core.timeout)

    @property
    def address(self) -> str:
        """The host:port of the node that gets the next request."""
        return self._get(lambda: self._core.address)

    def __enter__(self) -> Self:
        return self._wait(self._core.__aenter__)

    def __exit__(self, kind: Any, *raised: object) -> None:
        self._wait(self._core.__aexit__, kind, *raised)

    def close(self) -> None:
        """Stop all partitions, schedules and elections, and close watches and connections.

        Waits, up to the client's timeout, until other workers can take over the partitions.

        Lock holders get LockLost.  Their locks become free once they release them or their leases
        expire.
        """
        self._wait(self._core.close)

    def follow_test_node(self) -> Self:
        """Use the test node, whenever one is running, instead of the configured endpoints.

        A client without endpoints always does this.  Returns the client.
        """
        return self._call(self._core.follow_test_node)

    def move_on(self) -> None:
        """Switch to the next endpoint."""
        self._call(self._core.move_on)

    def backup(self, file: BinaryIO, progress: Callable[[int], None] | None = None) -> None:
        """Write a backup of the cluster to ``file``.

        ``progress`` is called with the size in bytes of each chunk that is written.  If this method
        raises Unavailable, the file is incomplete and cannot be restored.
        """
        self._wait(self._core.backup, file, progress)

    def watch(
        self,
        channel: str = "kv",
        *,
        prefix: str = "",
        start: int | None = None,
        snapshot: bool = False,
    ) -> Watch:
        """Watch ``channel`` ("kv", "mring" or "uring") for changes to keys with ``prefix``.

        The watch begins at revision ``start``, or with the next change if ``start`` is None.  To
        resume another watch, pass its ``next`` attribute as ``start``.  With ``snapshot``, the
        current keys are delivered first.  If the connection is lost, the watch fails over to the
        next endpoint.
        """
        return self._call(self._core.watch, channel, prefix=prefix, start=start, snapshot=snapshot)

    def lock(
        self,
        name: str,
        ttl: float = TTL_SECONDS,
        *,
        wait: float | None = None,
        value: Value | None = None,
        witness: bool = False,
        limit: int | None = None,
        shared: bool = False,
    ) -> Lock:
        """Return the lock ``name``.  To acquire it, use ``with client.lock("jobs")``.

        If the holder dies, the lock is released after ``ttl`` seconds.  ``wait`` is the timeout for
        acquiring it, and None waits forever.  ``value`` is stored in the lock's key, and defaults
        to the host and process.  With ``witness``, a small helper process releases the lock as soon
        as this process dies, and renews it while this process is blocked.  Raises ValueError or
        TypeError for an invalid argument.

        With ``limit``, the lock is a semaphore for that many holders.  With ``shared``, it is a
        read lock: any number of readers can hold it, but not together with an exclusive holder.
        Waiters always get the lock in order of arrival.
        """
        return self._call(
            self._core.lock,
            name,
            ttl,
            wait=wait,
            value=value,
            witness=witness,
            limit=limit,
            shared=shared,
        )

    def locked(
        self,
        name: str,
        ttl: float = TTL_SECONDS,
        *,
        wait: float | None = None,
        value: Value | None = None,
        witness: bool = False,
        limit: int | None = None,
        shared: bool = False,
    ) -> Callable[[Callable[P, T]], Callable[P, T]]:
        """Return a decorator that holds a lock during each call of the function.

        Fields in ``name``, as in "customer/{customer}", are filled in from the call's arguments.
        Takes the same options as :meth:`lock`.  Raises ValueError or TypeError for an invalid
        argument.  The decorator raises them if ``name`` has an unknown field, or if it is applied
        to the wrong kind of function.
        """
        from uring.client.locks.decorator import decorator

        return decorator(
            name,
            partial(
                self.lock,
                ttl=ttl,
                wait=wait,
                value=value,
                witness=witness,
                limit=limit,
                shared=shared,
            ),
            is_blocking=True,
        )

    def election(
        self, name: str, ttl: float = TTL_SECONDS, *, witness: bool | None = None
    ) -> Election:
        """Return the leader election ``name``.  Takes the same options as :meth:`lock`.

        By default, :meth:`Election.run` uses the witness, and :meth:`Election.campaign` does not.
        """
        return self._call(self._core.election, name, ttl, witness=witness)

    def schedule(
        self,
        name: str,
        cron: str | None = None,
        *,
        every: float | timedelta | None = None,
        zone: str | ZoneInfo = "UTC",
        missed: Literal["all", "last", "none"] = "last",
        retries: int = 0,
        ttl: float = TTL_SECONDS,
        max_attempts: int | None = None,
        time_limit: float | None = None,
        on_stuck: Literal["kill"] | None = None,
        backoff: Backoff = None,
    ) -> Schedule:
        """Return the schedule ``name``: a recurring job that runs in one process each time.

        The job is due according to the ``cron`` expression in the time ``zone``, or at intervals of
        ``every`` seconds.  ``missed`` controls which missed runs still happen after downtime.  A
        job that raises is retried up to ``retries`` times.  ``backoff=(5, 3600)`` waits 5, 10, 20
        and at most 3600 seconds between attempts.  ``backoff`` can also be a function of the number
        of failures.  If a machine fails, its runs are retried after ``ttl`` seconds.  You only need
        the name to pause, resume, trigger or remove a schedule.

        A run that keeps crashing its process is given up after ``max_attempts``.  A run fails when
        it exceeds ``time_limit`` seconds.  With ``on_stuck="kill"``, the process is killed if the
        job still does not stop.  Raises ValueError or TypeError for an invalid argument.
        """
        return self._call(
            self._core.schedule,
            name,
            cron,
            every=every,
            zone=zone,
            missed=missed,
            retries=retries,
            ttl=ttl,
            max_attempts=max_attempts,
            time_limit=time_limit,
            on_stuck=on_stuck,
            backoff=backoff,
        )

    def timers(
        self, name: str, *, ttl: float = TTL_SECONDS, keep: float | timedelta | None = None
    ) -> Timers:
        """Return the timer set ``name``, whose timers any process can set, cancel and run.

        If a machine fails, its runs are retried after ``ttl`` seconds.  Attempts and cancellations
        stay in the history for ``keep`` seconds.  ``keep`` is stored with the set: None leaves it
        unchanged, and 0 turns the history off.
        """
        return self._call(self._core.timers, name, ttl=ttl, keep=keep)

    def run_schedules(self) -> None:
        """Wait for all schedules and timers that were started with ``start``.

        Signals and cancellation have the same effect as in :meth:`Schedule.run`.
        """
        self._wait(self._core.run_schedules)

    def around_jobs(self, hook: Hook) -> Hook:
        """Run each attempt of a schedule or timer within the context manager ``hook(run)``.

        Use this as a decorator.  The hook runs in the job's own thread or task, and sees its
        exception, but cannot suppress it.  Hooks nest in the order in which they were added.
        """
        return self._call(self._core.around_jobs, hook)

    def health(self) -> Health:
        """Return the problems that this client has noticed, for a health check.

        This makes no request, and returns immediately.
        """
        return self._call(self._core.health)

    def rate_limit(
        self, name: str, rate: float, per: float | timedelta = 1, *, burst: int = 1
    ) -> RateLimit:
        """Return the rate limit ``name``, which all processes share.

        It allows ``rate`` calls every ``per`` seconds, and bursts of up to ``burst`` calls after an
        idle period.  Raises ValueError or TypeError for an invalid argument.
        """
        return self._call(self._core.rate_limit, name, rate, per, burst=burst)

    def settings(
        self, prefix: str, *, decode: Callable[[Any], Decoded] | None = None, lazy: bool = False
    ) -> Settings[Decoded]:
        """Return a live mapping of the keys under ``prefix`` to their values.

        Use it as ``with client.settings("config/") as config``.  ``decode``, such as
        ``json.loads``, converts each value.  If it raises, the setting keeps its previous value.
        In the blocking client, ``lazy`` settings need not be started.  Their first read connects,
        and raises Unavailable if no node answers.  In the other clients, ``lazy`` settings start
        even if the cluster is down, and reads raise Unavailable until the values are loaded.
        """
        return self._call(self._core.settings, prefix, decode=decode, lazy=lazy)

    def group(self, name: str, ttl: float = TTL_SECONDS, *, witness: bool = True) -> Group:
        """Return the group ``name``, for service discovery.  Takes the same options as a lock."""
        return self._call(self._core.group, name, ttl, witness=witness)

    def assignments(
        self,
        assignments: str,
        /,
        count: int = 256,
        *,
        name: str | None = None,
        grace: float = 30.0,
        ttl: float = TTL_SECONDS,
        weight: int = 1,
        zone: str = "",
        value: str = "",
        silent_for: float | None = None,
        on_stuck: Literal["kill"] | None = None,
    ) -> Assignments:
        """Return the item set named ``assignments``, which gives each item to one worker.

        The items are spread over ``count`` partitions, rounded up to a power of two.  The other
        options describe this worker, as in :meth:`partitions`.  Raises ValueError or TypeError for
        an invalid argument.
        """
        return self._call(
            self._core.assignments,
            assignments,
            count,
            name=name,
            grace=grace,
            ttl=ttl,
            weight=weight,
            zone=zone,
            value=value,
            silent_for=silent_for,
            on_stuck=on_stuck,
        )

    def partitions(
        self,
        partitions: str,
        /,
        count: int | None = None,
        *,
        name: str | None = None,
        grace: float = 30.0,
        ttl: float = TTL_SECONDS,
        weight: int = 1,
        zone: str = "",
        value: str = "",
        keep_on: bool = False,
        silent_for: float | None = None,
        on_stuck: Literal["kill"] | None = None,
        balance: Literal["count", "load"] = "count",
    ) -> Partitions:
        """Return the partition set named ``partitions``, which divides work among workers.

        The first worker sets the ``count``.  After a graceful stop, a worker with a ``name`` has
        ``grace`` seconds to return before its partitions move.  If its machine fails, other workers
        take over after ``ttl`` seconds.  Each worker's share is proportional to its ``weight``.
        With ``balance="load"``, shares are measured in the load reported to
        :meth:`Partition.add_load`.  Other clients can read ``value`` and ``zone`` with
        :meth:`Partitions.owner`.  With ``keep_on``, work continues while no node is reachable.  See
        docs/reference/partitions.md for ``silent_for`` and ``on_stuck``.  Raises ValueError or
        TypeError for an invalid argument.
        """
        return self._call(
            self._core.partitions,
            partitions,
            count,
            name=name,
            grace=grace,
            ttl=ttl,
            weight=weight,
            zone=zone,
            value=value,
            keep_on=keep_on,
            silent_for=silent_for,
            on_stuck=on_stuck,
            balance=balance,
        )
