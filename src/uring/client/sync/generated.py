"""The blocking classes.  Do not edit: run ``python -m tests.client.generate_sync``."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, BinaryIO, Literal, Self, overload

from uring.client.arguments import CONCURRENCY, TTL_SECONDS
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
    from uring.client.jobs.past_run import PastRun
    from uring.client.jobs.retry_options import Backoff
    from uring.client.jobs.run import Run as CoreRun
    from uring.client.jobs.schedules.schedule import Schedule as CoreSchedule
    from uring.client.jobs.timers.records import Timer, TimerArguments
    from uring.client.jobs.timers.timers import Timers as CoreTimers
    from uring.client.live_settings import Settings as CoreSettings
    from uring.client.locks.elections import Election as CoreElection
    from uring.client.locks.elections import Leader
    from uring.client.locks.elections import Leadership as CoreLeadership
    from uring.client.locks.lock import Lock as CoreLock
    from uring.client.partitions.owners import Owner
    from uring.client.partitions.partition import Partition as CorePartition
    from uring.client.partitions.partitions import Partitions as CorePartitions
    from uring.client.rate_limits.rate_limit import RateLimit as CoreRateLimit
    from uring.client.results import Item, Page, Reply, RingNode, Swap, TxnResult
    from uring.client.values import Value
    from uring.client.watches.subscription import T
    from uring.client.watches.watch import News
    from uring.client.watches.watch import Watch as CoreWatch


class Watch(Facade, core="uring.client.watches.watch.Watch"):
    """An iterator over changes and snapshots, by :meth:`Client.watch`."""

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
        """The revision after the news that were read; a later watch can resume there."""
        return self._get(lambda: self._core.next)

    @property
    def is_connected(self) -> bool:
        """Whether a node sends the changes now."""
        return self._get(lambda: self._core.is_connected)

    def __enter__(self) -> Self:
        """Start; wait until a node has fixed the first revision, so that it is not a later one."""
        return self._wait(self._core.__aenter__)

    def __exit__(self, *raised: object) -> None:
        self._wait(self._core.__aexit__, *raised)

    def read(self, timeout: float | None = None) -> News | None:
        """Return the next change or snapshot; None after ``timeout`` seconds, or at the end."""
        return self._wait(self._core.read, timeout)

    def start(self) -> None:
        """Begin to connect; iterating does that by itself."""
        self._call(self._core.start)

    def close(self) -> None:
        """End the watch; news that are waiting can still be read."""
        self._wait(self._core.close)


class Lock(Facade, core="uring.client.locks.lock.Lock"):
    """One turn at the lock ``name``, by :meth:`Client.lock`; use each only once.

    ``with`` acquires and releases it; its end raises LockLost if the lock was lost meanwhile.
    """

    _core: CoreLock

    @property
    def token(self) -> int:
        """The fencing token, greater than those of all previous holders; 0 if it is not held."""
        return self._get(lambda: self._core.token)

    @property
    def is_held(self) -> bool:
        """Whether the lock is certainly held now: False before another process can have it.

        It can be read from any thread.
        """
        return self._get_held(lambda: self._core.is_held, in_child=False)

    @property
    def key(self) -> str:
        """The key of this turn; empty before it exists."""
        return self._get(lambda: self._core.key)

    @property
    def title(self) -> str:
        """The name of the lock in messages."""
        return self._get(lambda: self._core.title)

    @property
    def fence(self) -> dict[str, Any]:
        """The comparison that lets a transaction succeed only while the key is held."""
        return self._get(lambda: self._core.fence)

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait until the key is lost or released, but for at most ``timeout`` seconds.

        Return True if it is not held any more, so that the work must stop.
        """
        return self._wait(self._core.wait_lost, timeout)

    def txn(
        self, compare: Sequence[Mapping[str, Any]] = (), then: Sequence[Mapping[str, Any]] = ()
    ) -> TxnResult:
        """Run ``then`` if every comparison holds and the key is still held.

        Raises LockLost, without any effect, if the key is not held.  For a transaction with an else
        branch, use :attr:`fence`.
        """
        return self._wait(self._core.txn, compare, then)

    def put(self, key: str, value: Value) -> int:
        """Store ``value``, and return its revision.  Raises LockLost if nothing was stored."""
        return self._wait(self._core.put, key, value)

    def to_thread(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Call blocking code in a thread of its own, and return its result.

        A thread cannot be cancelled, so this returns or raises only after the thread has ended; the
        code should look at :attr:`is_held` from time to time.  Raises LockLost as :meth:`run` does.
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
        """The greatest number of holders that this one tolerates; infinite for a reader."""
        return self._get(lambda: self._core.limit)

    @property
    def lease(self) -> int:
        """The lease of the key, to attach other keys that the lock's end deletes; 0 without one."""
        return self._get(lambda: self._core.lease)

    def __enter__(self) -> Self:
        return self._wait(self._core.__aenter__)

    def __exit__(self, kind: Any, *raised: object) -> None:
        self._wait(self._core.__aexit__, kind, *raised)

    def acquire(self) -> int:
        """Wait for the lock; return its fencing token.

        Raises LockTimeout when ``wait`` is over; if no node has answered, that is a
        LockUnavailable.  Raises another Unavailable if no node could serve for the time-out of the
        client, or for a third of ``ttl`` if that is longer.  After an error or a cancellation,
        nothing remains for longer than ``ttl``.

        Raises SelfDeadlock at once within a block that would have to end first.
        """
        return self._wait(self._core.acquire)

    def release(self) -> None:
        """Release the lock, within some seconds, also if this call is cancelled.

        Never raises: if no node can be reached, the client goes on trying in the background.
        """
        self._wait(self._core.release)


class Leadership(Lock, core="uring.client.locks.elections.Leadership"):
    """One candidacy: a :class:`uring.client.Lock` that can proclaim values."""

    _core: CoreLeadership

    def proclaim(self, value: Value) -> int:
        """Publish another ``value``; return its revision.  Raises LockLost."""
        return self._wait(self._core.proclaim, value)

    def resign(self) -> None:
        """Another name for :meth:`release`."""
        self._wait(self._core.resign)


class Election(Facade, core="uring.client.locks.elections.Election"):
    """The election ``name``, made by :meth:`Client.election`.

    ``ttl`` and ``witness`` are those of a lock.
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
        """Return a candidacy: ``with election.campaign("me") as leadership``."""
        return self._call(self._core.campaign, value, wait)

    def run(self, lead: Callable[[Leadership], Any], value: Value | None = None) -> None:
        """Call ``lead(leadership)`` whenever this process is elected, until SIGTERM.

        ``value`` is published, by default the host and the process.  After a loss, ``lead`` is told
        to stop, and this campaigns again.  SIGTERM and :meth:`stop` also tell it to stop, and
        resign when it has.  If ``lead`` returns or raises as the leader, this resigns and does the
        same.  While no node can be reached, this keeps trying.
        """
        self._wait(self._core.run, lead, value)

    def stop(self) -> None:
        """Let :meth:`run` resign and return."""
        self._call(self._core.stop)

    def leader(self) -> Leader | None:
        """Return the present leader, None if there is none."""
        return self._wait(self._core.leader)

    def observe(self) -> Iterator[Leader | None]:
        """Iterate over the leaders and their last proclamations; None without a leader."""
        return self._iterate(self._core.observe)


class Partition(Facade, core="uring.client.partitions.partition.Partition"):
    """A partition that this worker owns, with ``run``, ``put``, ``txn`` and ``fence`` of a lock.

    Another worker gets it after the work in :meth:`run` has ended, or when the lease has ended.
    """

    _core: CorePartition

    @property
    def token(self) -> int:
        """The fencing token, greater than those of all previous owners."""
        return self._get(lambda: self._core.token)

    @property
    def is_held(self) -> bool:
        """Whether this worker certainly owns the partition: False before another can get it."""
        return self._get_held(lambda: self._core.is_held, in_child=False)

    @property
    def key(self) -> str:
        return self._get(lambda: self._core.key)

    @property
    def title(self) -> str:
        """The name of the partition in messages."""
        return self._get(lambda: self._core.title)

    @property
    def fence(self) -> dict[str, Any]:
        """The comparison that lets a transaction succeed only while the key is held."""
        return self._get(lambda: self._core.fence)

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait until the key is lost or released, but for at most ``timeout`` seconds.

        Return True if it is not held any more, so that the work must stop.
        """
        return self._wait(self._core.wait_lost, timeout)

    def txn(
        self, compare: Sequence[Mapping[str, Any]] = (), then: Sequence[Mapping[str, Any]] = ()
    ) -> TxnResult:
        """Run ``then`` if every comparison holds and the key is still held.

        Raises LockLost, without any effect, if the key is not held.  For a transaction with an else
        branch, use :attr:`fence`.
        """
        return self._wait(self._core.txn, compare, then)

    def put(self, key: str, value: Value) -> int:
        """Store ``value``, and return its revision.  Raises LockLost if nothing was stored."""
        return self._wait(self._core.put, key, value)

    def to_thread(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Call blocking code in a thread of its own, and return its result.

        A thread cannot be cancelled, so this returns or raises only after the thread has ended; the
        code should look at :attr:`is_held` from time to time.  Raises LockLost as :meth:`run` does.
        """
        return self._wait(self._core.to_thread, function, *args, **kwargs)

    @property
    def number(self) -> int:
        return self._get(lambda: self._core.number)

    @property
    def count(self) -> int:
        """The number of all partitions with this name."""
        return self._get(lambda: self._core.count)

    @property
    def was_offered(self) -> bool:
        """Whether the previous owner gave the partition up because its work failed."""
        return self._get(lambda: self._core.was_offered)

    @property
    def stop_within(self) -> float | None:
        """Seconds after which this process is killed if cancelled work has not ended."""
        return self._get(lambda: self._core.stop_within)

    @property
    def next(self) -> str | None:
        """The name of the worker that gets it next, if that is known."""
        return self._get(lambda: self._core.next)

    def add_load(self, amount: float = 1) -> None:
        """Count work that was done, in any unit that all workers use: jobs, bytes or seconds.

        With ``balance="load"``, partitions are distributed by their load per second; otherwise,
        this has no effect.  It sends no request, and works in any thread.  Raises ValueError or
        TypeError unless ``amount`` is a finite number of at least 0.
        """
        self._call(self._core.add_load, amount)

    def give_up(self) -> None:
        """Offer the partition to another worker, because the work fails here."""
        self._call(self._core.give_up)


class Partitions(Facade, core="uring.client.partitions.partitions.Partitions"):
    """The partitions ``name``, made by :meth:`Client.partitions`.

    ``with`` joins the workers that share them.  ``for`` then yields each partition that
    this worker gets, until :meth:`stop` is called.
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
        """The partitions that this worker certainly owns now."""
        return self._get_held(lambda: self._core.now, in_child=())

    @property
    def count(self) -> int:
        """The present number of partitions.

        In asyncio and Twisted, it is known to a worker, or after :meth:`read_count` or
        :meth:`owner`.  The blocking client reads it when it is first needed.
        """
        self._load()
        return self._get(lambda: self._core.count)

    def read_count(self) -> int:
        """Return the number of partitions, which :attr:`count` and :meth:`number` then follow.

        If there are no such partitions yet, this creates them as the first worker would, or raises
        NotFound if their number was not given.
        """
        return self._wait(self._core.read_count)

    def number(self, key: str) -> int:
        """Return the number of the partition that ``key`` belongs to; see :attr:`count`."""
        self._load()
        return self._call(self._core.number, key)

    def owner(self, key: str) -> Owner | None:
        """Return the owner of the partition of ``key``, None while it has none.

        A watch keeps the answer up to date, so that only the first call asks a node.  Raises
        NotFound if there are no such partitions.
        """
        return self._wait(self._core.owner, key)

    def resize(self, count: int) -> None:
        """Change the number of partitions to a multiple of the present one.

        Of N partitions, p becomes p, p + N, p + 2N and so on, after its owner has stopped its work.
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
        """End the iteration.  :meth:`run` then stops all work, hands it over, and returns."""
        self._call(self._core.stop)

    def drain(self, timeout: float | None = None) -> bool:
        """Hand all partitions of this worker over to others, and get none until :meth:`undrain`.

        Wait until that is done, but for at most ``timeout`` seconds, and return whether it is.  The
        work continues as long as no other worker can take it.  Work that calls this must not wait,
        because it has to end first: pass ``timeout=0``.  Raises RuntimeError unless this worker is
        running, and UringError.
        """
        return self._wait(self._core.drain, timeout)

    def undrain(self) -> None:
        """Get partitions again after :meth:`drain`, or after ``uring partitions drain``."""
        self._wait(self._core.undrain)

    @property
    def is_drained(self) -> bool:
        """Whether this worker was told to hand its partitions over, by itself or by an operator."""
        return self._get(lambda: self._core.is_drained)

    def run(self, work: Callable[[Partition], Any], stop_within: float | None = None) -> None:
        """Run ``work(partition)`` for each partition that this worker owns, until SIGTERM.

        Before a partition moves to another worker, its work is told to stop, and must end.  If that
        takes longer than ``stop_within`` seconds, this process is killed.  Work that returns or
        fails is started again after a pause.
        """
        self._wait(self._core.run, work, stop_within)


class Assignment(Facade, core="uring.client.assignments.assignment.Assignment"):
    """An item that this worker holds, with ``is_held``, ``wait_lost`` and ``txn`` of a lock.

    It is lost when it is removed, gets new data, or moves to another worker.
    """

    _core: CoreAssignment

    @property
    def token(self) -> int:
        """The fencing token, greater than those of all previous holders; 0 if it is not held."""
        return self._get(lambda: self._core.token)

    @property
    def is_held(self) -> bool:
        """Whether this worker certainly owns the item: False before another can get it.

        A removal or a change is noticed a moment later; only :meth:`txn` is refused immediately.
        """
        return self._get_held(lambda: self._core.is_held, in_child=False)

    @property
    def key(self) -> str:
        """The item's key."""
        return self._get(lambda: self._core.key)

    @property
    def title(self) -> str:
        """The name of the item in messages."""
        return self._get(lambda: self._core.title)

    @property
    def fence(self) -> dict[str, Any]:
        """One comparison cannot protect an item; use :attr:`fences`."""
        return self._get(lambda: self._core.fence)

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait until the key is lost or released, but for at most ``timeout`` seconds.

        Return True if it is not held any more, so that the work must stop.
        """
        return self._wait(self._core.wait_lost, timeout)

    def txn(
        self, compare: Sequence[Mapping[str, Any]] = (), then: Sequence[Mapping[str, Any]] = ()
    ) -> TxnResult:
        """Run ``then`` if every comparison holds and the key is still held.

        Raises LockLost, without any effect, if the key is not held.  For a transaction with an else
        branch, use :attr:`fence`.
        """
        return self._wait(self._core.txn, compare, then)

    def put(self, key: str, value: Value) -> int:
        """Store ``value``, and return its revision.  Raises LockLost if nothing was stored."""
        return self._wait(self._core.put, key, value)

    def to_thread(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Call blocking code in a thread of its own, and return its result.

        A thread cannot be cancelled, so this returns or raises only after the thread has ended; the
        code should look at :attr:`is_held` from time to time.  Raises LockLost as :meth:`run` does.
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
        """The comparisons that let a transaction succeed only while the item is held."""
        return self._get(lambda: self._core.fences)


class Assignments(Facade, core="uring.client.assignments.assignments.Assignments"):
    """The set of items ``name``, made by :meth:`Client.assignments`."""

    _core: CoreAssignments
    _can_fork = True

    @property
    def name(self) -> str:
        return self._get(lambda: self._core.name)

    @property
    def partitions(self) -> Partitions:
        """The partitions that the items belong to, for ``drain``, ``number`` and ``resize``."""
        return self._get(lambda: self._core.partitions)

    def add(self, name: str, data: Any = None) -> bool:
        """Add the item ``name``, or replace its ``data``, which restarts its work.

        Return False if it exists with the same data; its work is then not disturbed.  ``data`` is
        JSON of a limited size (docs/reference/limits.md).  Raises ValueError or TypeError for an
        invalid argument.
        """
        return self._wait(self._core.add, name, data)

    def remove(self, name: str) -> bool:
        """Remove the item ``name``, and return whether there was one.

        This does not wait for its work to stop, but the work's ``txn`` fails from now on.
        """
        return self._wait(self._core.remove, name)

    def get(self, name: str) -> AssignmentInfo | None:
        """Return the item ``name``, or None."""
        return self._wait(self._core.get, name)

    def list(self, prefix: str = "", *, failing: bool = False) -> list[AssignmentInfo]:
        """Return the items whose names begin with ``prefix``, by name.

        With ``failing``, return only those that have an error.
        """
        return self._wait(self._core.list, prefix, failing=failing)

    def owner(self, name: str) -> Owner | None:
        """Return the owner of the item ``name``; None if it has none, or does not exist."""
        return self._wait(self._core.owner, name)

    def run(
        self,
        work: Callable[[Assignment], Any],
        stop_within: float | None = None,
        *,
        max_items: int | None = None,
    ) -> None:
        """Run ``work(item)`` for each item that this worker owns, until SIGTERM or :meth:`stop`.

        Work that returns or raises is restarted with backoff.  When its item is removed, changed or
        moved, it is told to stop, and must finish.  If that takes longer than ``stop_within``
        seconds, this process is killed.  Items beyond ``max_items`` get an error, and wait until
        there is room; docs/reference/limits.md has the default.
        """
        self._wait(self._core.run, work, stop_within, max_items=max_items)

    def stop(self) -> None:
        """Let :meth:`run` stop all work, hand the items over to other workers, and return."""
        self._call(self._core.stop)


class Member(Facade, core="uring.client.groups.Member"):
    """The membership of this process in a group, by :meth:`Group.join`.

    ``with`` joins and leaves.  If the lease is lost meanwhile, the member joins again.
    """

    _core: CoreMember

    @property
    def key(self) -> str:
        """The current key of this member; empty without one."""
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
        """Join the group, until :meth:`close`.  Raises UringError."""
        return self._wait(self._core.start)

    def close(self) -> None:
        """Leave the group.  If no node can be reached, the client does it in the background."""
        self._wait(self._core.close)


class Group(Facade, core="uring.client.groups.Group"):
    """The group ``name``, made by :meth:`Client.group`."""

    _core: CoreGroup

    @property
    def name(self) -> str:
        return self._get(lambda: self._core.name)

    def join(self, value: Value) -> Member:
        """Return a membership: ``with group.join("10.0.0.7:9000")``."""
        return self._call(self._core.join, value)

    def members(self) -> list[Value]:
        """Return the values of the members, in the order in which they have joined."""
        return self._wait(self._core.members)

    def observe(self) -> Iterator[list[Value]]:
        """Iterate over the results of :meth:`members`: the present one, and each new one."""
        return self._iterate(self._core.observe)


class Run(Facade, core="uring.client.jobs.run.Run"):
    """One attempt to run a job, with ``token``, ``put``, ``txn`` and ``wait_lost`` of a lock."""

    _core: CoreRun

    @property
    def token(self) -> int:
        """The fencing token, greater than those of all previous attempts and runs with this key."""
        return self._core.token

    @property
    def is_held(self) -> bool:
        """Whether this is certainly the only run: False before another one can start.

        It can be read from any thread.
        """
        return self._get_held(lambda: self._core.is_held, in_child=False)

    @property
    def key(self) -> str:
        """The key that exists during this attempt."""
        return self._get(lambda: self._core.key)

    @property
    def title(self) -> str:
        """The name of the run in messages."""
        return self._get(lambda: self._core.title)

    @property
    def fence(self) -> dict[str, Any]:
        """The comparison that lets a transaction succeed only while the key is held."""
        return self._get(lambda: self._core.fence)

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait until the key is lost or released, but for at most ``timeout`` seconds.

        Return True if it is not held any more, so that the work must stop.
        """
        return self._wait(self._core.wait_lost, timeout)

    def txn(
        self, compare: Sequence[Mapping[str, Any]] = (), then: Sequence[Mapping[str, Any]] = ()
    ) -> TxnResult:
        """Run ``then`` if every comparison holds and the run is still held.

        Raises LockLost, without any effect, if the run is not held.
        """
        return self._wait(self._core.txn, compare, then)

    def put(self, key: str, value: Value) -> int:
        """Store ``value``, and return its revision.  Raises LockLost if nothing was stored."""
        return self._wait(self._core.put, key, value)

    def to_thread(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Call blocking code in a thread of its own, and return its result.

        A thread cannot be cancelled, so this returns or raises only after the thread has ended; the
        code should look at :attr:`is_held` from time to time.  Raises LockLost as :meth:`run` does.
        """
        return self._wait(self._core.to_thread, function, *args, **kwargs)

    @property
    def name(self) -> str:
        """The name of the schedule, or of the set of timers."""
        return self._core.name

    @property
    def id(self) -> str:
        """The same for all attempts of a run, and different for any other run."""
        return self._core.id

    @property
    def due(self) -> datetime:
        """The time for which the job runs; all attempts of a run have the same one."""
        return self._core.due

    @property
    def attempt(self) -> int:
        """1 at first, and greater after each failure or interruption."""
        return self._core.attempt

    @property
    def timer(self) -> str | None:
        """The name of the timer; None for a schedule."""
        return self._core.timer

    @property
    def data(self) -> Any:
        """The data of the timer."""
        return self._core.data

    @property
    def is_last_attempt(self) -> bool:
        """Whether a failure will be final, because no retry is left."""
        return self._core.is_last_attempt


class Schedule(Facade, core="uring.client.jobs.schedules.schedule.Schedule"):
    """The schedule ``name``, made by :meth:`Client.schedule`."""

    _core: CoreSchedule

    @property
    def name(self) -> str:
        return self._get(lambda: self._core.name)

    @property
    def is_stopping(self) -> bool:
        """Whether this process waits for its job in order to stop; a long job may hurry then."""
        return self._get(lambda: self._core.is_stopping)

    def stop(self) -> None:
        """Start no more runs in this process."""
        self._call(self._core.stop)

    def run(self, job: Callable[[Run], JobResult]) -> None:
        """Call ``job(run)`` for each run that this process gets, until SIGTERM or :meth:`stop`.

        Both wait for a job that is running.  A cancellation or Ctrl-C tells it to stop, and
        another process repeats the run.  While no node can be reached, this keeps trying.
        """
        self._wait(self._core.run, job)

    def start(self, job: Callable[[Run], JobResult]) -> None:
        """Do as :meth:`run` does, in the background, until :meth:`stop` or ``client.close()``."""
        self._call(self._core.start, job)

    def local_run(
        self, due: datetime | None = None, token: int = 1, *, is_last_attempt: bool = True
    ) -> Run:
        """Return a run with which a test can call the job.  It is always held."""
        return self._call(self._core.local_run, due, token, is_last_attempt=is_last_attempt)

    def history(self) -> list[PastRun]:
        """Return the recent attempts that have ended, the newest first.  Raises NotFound."""
        return self._wait(self._core.history)

    def pause(self) -> None:
        """Let no process start a run until :meth:`resume`.  Raises NotFound."""
        self._wait(self._core.pause)

    def resume(self) -> None:
        """End a pause, whose due times are skipped.  Raises NotFound."""
        self._wait(self._core.resume)

    def trigger(self) -> None:
        """Let one of the processes start an additional run, also in a pause.  Raises NotFound."""
        self._wait(self._core.trigger)

    def remove(self) -> None:
        """Delete the state and the history; a process that runs the schedule creates it anew.

        Raises NotFound, or Conflict during a run.
        """
        self._wait(self._core.remove)


class Timers(Facade, core="uring.client.jobs.timers.timers.Timers"):
    """The set of timers ``name``, made by :meth:`Client.timers`."""

    _core: CoreTimers

    @property
    def name(self) -> str:
        return self._get(lambda: self._core.name)

    @property
    def is_stopping(self) -> bool:
        """Whether this process waits for its job in order to stop; a long job may hurry then."""
        return self._get(lambda: self._core.is_stopping)

    def stop(self) -> None:
        """Start no more runs in this process."""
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

        It is due once, ``after`` some seconds or ``at`` a time, or recurs like a schedule.  A
        recurring timer that is set again with the same ``cron`` or ``every`` keeps its due time and
        its retries.  The job gets ``data``, which is JSON of a limited size
        (docs/reference/limits.md).  With ``replace=False``, an existing timer stays as it is.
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
        so some may be set after UringError; it is safe to call this again.
        """
        self._wait(self._core.set_many, timers, replace=replace)

    def check(self, name: str, **arguments: Any) -> None:
        """Raise what :meth:`set` would raise for invalid arguments, without a request."""
        self._call(self._core.check, name, **arguments)

    def cancel(self, name: str) -> bool:
        """Delete the timer ``name``, and return whether there was one.  A running job continues."""
        return self._wait(self._core.cancel, name)

    def retry(self, name: str) -> bool:
        """Make the failed run of the timer ``name`` due now, and return whether there was one.

        The run keeps its ``due`` and ``id``.  If it was given up, it gets all its retries again.
        """
        return self._wait(self._core.retry, name)

    def retry_failed(self, prefix: str = "") -> int:
        """Retry all failed timers whose names begin with ``prefix``, and return their number."""
        return self._wait(self._core.retry_failed, prefix)

    def history(self, name: str) -> list[PastRun]:
        """Return the recent attempts and cancellations of the timer ``name``, the newest first.

        The list is empty unless the set has ``keep``.
        """
        return self._wait(self._core.history, name)

    def get(self, name: str) -> Timer | None:
        """Return the timer ``name``, or None."""
        return self._wait(self._core.get, name)

    def list(self, prefix: str = "", *, limit: int | None = None) -> list[Timer]:
        """Return the timers whose names begin with ``prefix``, by name; at most ``limit``."""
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
        """Call ``job(run)`` for each timer that this process gets, until SIGTERM or :meth:`stop`.

        Up to ``concurrency`` jobs run at a time.  The other options, and the ways of ending, are
        those of a schedule.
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
        """Do as :meth:`run` does, in the background, until :meth:`stop` or ``client.close()``."""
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
        """Return a run with which a test can call the job.  It is always held."""
        return self._call(
            self._core.local_run, name, data, due, token, is_last_attempt=is_last_attempt
        )


class RateLimit(Facade, core="uring.client.rate_limits.rate_limit.RateLimit"):
    """The rate limit ``name``, made by :meth:`Client.rate_limit`."""

    _core: CoreRateLimit
    _can_fork = True

    @property
    def name(self) -> str:
        return self._get(lambda: self._core.name)

    def acquire(self, cost: int = 1, *, wait: float | timedelta | None = None) -> None:
        """Wait until the limit has room for ``cost`` calls, and use it.

        Raises RateLimited, and reserves nothing, if that would take longer than ``wait`` seconds.
        None means no limit.  Raises UringError if no node answers.
        """
        self._wait(self._core.acquire, cost, wait=wait)

    def pause(self, seconds: float | timedelta) -> None:
        """Grant no calls to any process for ``seconds``, as after the HTTP status 429."""
        self._wait(self._core.pause, seconds)


class Settings(Facade, Mapping[str, Decoded], core="uring.client.live_settings.Settings"):
    """The keys with a prefix, by :meth:`Client.settings`; names lack the prefix.

    ``with`` reads them, and follows their changes.  Reading a value then asks no node.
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
        """Return the names of a :meth:`snapshot`."""
        self._load()
        return self._call(self._core.keys)

    def values(self) -> ValuesView[Decoded]:
        """Return the values of a :meth:`snapshot`."""
        self._load()
        return self._call(self._core.values)

    def items(self) -> ItemsView[str, Decoded]:
        """Return the names and values of a :meth:`snapshot`."""
        self._load()
        return self._call(self._core.items)

    def snapshot(self) -> Mapping[str, Decoded]:
        """Return all values of one revision, as a mapping that never changes."""
        self._load()
        return self._call(self._core.snapshot)

    @property
    def revision(self) -> int:
        """The revision of the values."""
        self._load()
        return self._get(lambda: self._core.revision)

    @property
    def is_current(self) -> bool:
        """Whether the values have caught up, none is invalid, and a node sends their changes."""
        return self._get_held(lambda: self._core.is_current, in_child=False)

    @property
    def invalid(self) -> frozenset[str]:
        """The names whose stored value cannot be decoded.  They keep any previous value."""
        return self._get(lambda: self._core.invalid)

    def changes(self) -> Iterator[set[str]]:
        """Iterate over the sets of names that have changed, until the settings are closed.

        It begins with those that have changed since the values were last read.  A slow reader gets
        the names of several transactions together.
        """
        self._load()
        return self._iterate(self._core.changes)

    def __enter__(self) -> Self:
        return self._wait(self._core.__aenter__)

    def __exit__(self, *raised: object) -> None:
        self._wait(self._core.__aexit__, *raised)

    def start(self) -> Self:
        """Read the values, and follow them until :meth:`close`.  Raises UringError."""
        return self._wait(self._core.start)

    def close(self) -> None:
        """Stop following the changes; the last values can still be read."""
        self._wait(self._core.close)


class BaseClient(Facade, core="uring.client.base.BaseClient"):
    """A client of a cluster, which uses any node that can serve.

    Calls are repeated, at other nodes too, until ``timeout`` is over.  Then they raise UringError:
    Unavailable if the call had no effect, OutcomeUnknown if a write may have taken effect.
    """

    _core: CoreBaseClient

    def batch(
        self, commands: Sequence[tuple[str, Mapping[str, Any]]], *, stale: bool = False
    ) -> list[Reply]:
        """Send commands of keys and values in one request, up to the limit ``batch_commands``.

        ``commands`` are (name, fields), such as ("Put", {"key": "k", "store": "v"}); names are Get,
        Put, Delete, Cas.  Returns their replies in the same order; each may be a refusal.  They are
        no transaction, and are not sent again if their outcome is unknown, unless all are Get.
        """
        return self._wait(self._core.batch, commands, stale=stale)

    def status(self) -> dict[str, Any]:
        """Return the status of the node: id, role, term, leader, members ..."""
        return self._wait(self._core.status)

    def timeline(self, last: int = 86400) -> dict[str, Any]:
        """Return the events that the node has seen in the last seconds."""
        return self._wait(self._core.timeline, last)

    def warnings(self, last: int = 86400) -> dict[str, Any]:
        """Return the warnings that the node has logged in the last seconds."""
        return self._wait(self._core.warnings, last)

    def findings(self) -> dict[str, Any]:
        """Return the problems of the cluster that the node knows of."""
        return self._wait(self._core.findings)

    def cluster(self) -> list[dict[str, Any]]:
        """Return every member with its status, which is about a second old."""
        return self._wait(self._core.cluster)

    def checks(self) -> str:
        """Return the result of each check of /readyz, one a line; needs no token."""
        return self._wait(self._core.checks)

    def probe_disk(self) -> list[float]:
        """Return how long some synced writes to the node's disk take now, in milliseconds."""
        return self._wait(self._core.probe_disk)

    def version(self) -> str:
        return self._wait(self._core.version)

    def members(self) -> dict[int, str]:
        """Return id -> address of every member, as far as this node knows."""
        return self._wait(self._core.members)

    def is_member(self, node_id: int) -> bool:
        return self._wait(self._core.is_member, node_id)

    def add_member(self, node_id: int, address: str | None = None) -> None:
        """Add a member, and wait until it votes.

        ``address`` is needed if the new node has not connected to the cluster yet.  After
        StillLearning, the member becomes a voter by itself once it has caught up.
        """
        self._wait(self._core.add_member, node_id, address)

    def remove_member(self, node_id: int, force: bool = False) -> None:
        """Remove a member; if the running voters would then be no majority, only with ``force``."""
        self._wait(self._core.remove_member, node_id, force)

    def transfer(self, node_id: int) -> None:
        """Make ``node_id`` the leader."""
        self._wait(self._core.transfer, node_id)

    def add_token(
        self, role: str, name: str = "", prefixes: Sequence[str] = (), certificate: bool = False
    ) -> dict[str, Any]:
        """Create a token, and return its fields; ``token`` is the secret, which is shown only once.

        ``role`` is read, write or admin.  Raises Conflict if the first token is not an admin's.
        After OutcomeUnknown, look for the token by its name and remove it: its secret is lost.

        With ``certificate``, there is no secret: clients whose certificates have the common name
        ``name`` get the role.
        """
        return self._wait(self._core.add_token, role, name, prefixes, certificate)

    def tokens(self) -> list[dict[str, Any]]:
        """Return all tokens, without their secrets."""
        return self._wait(self._core.tokens)

    def remove_token(self, token_id: str) -> None:
        """Remove a token; raises NotFound if there is none, Conflict for the last admin's."""
        self._wait(self._core.remove_token, token_id)

    def ring_size(self) -> int | None:
        """Return the number of vnodes, None while it is not set."""
        return self._wait(self._core.ring_size)

    def set_ring_size(self, size: int, hold: bool | None = None) -> None:
        """Set the number of vnodes, once; raises Conflict if the ring has another size.

        With ``hold``, the vnodes of a worker that has ended wait for its return.  Otherwise, others
        get them without their data.  This can be changed later.
        """
        self._wait(self._core.set_ring_size, size, hold)

    def ring_nodes(self) -> list[RingNode]:
        return self._wait(self._core.ring_nodes)

    def add_ring_node(self, node: str) -> list[RingNode]:
        """Add a node and return the whole ring; raises PreconditionFailed before it has a size."""
        return self._wait(self._core.add_ring_node, node)

    def remove_ring_node(self, node: str) -> list[RingNode]:
        """Remove a node and return the others; raises NotFound if the ring has no such node."""
        return self._wait(self._core.remove_ring_node, node)

    def plan_ring(
        self,
        add: Sequence[str | dict[str, Any]] = (),
        remove: Sequence[str] = (),
        weights: Mapping[str, int] | None = None,
        zones: Mapping[str, str] | None = None,
    ) -> dict[str, Any]:
        """Return the effects of a change of the ring; its "plan" is for :meth:`commit_ring`."""
        return self._wait(self._core.plan_ring, add, remove, weights, zones)

    def commit_ring(self, plan: dict[str, Any]) -> list[RingNode]:
        """Make exactly the planned change, or raise Conflict; return the whole ring."""
        return self._wait(self._core.commit_ring, plan)

    def ring_vnode(self, vnode: int) -> dict[str, Any]:
        """Return the owner, target, state and replicas of a vnode."""
        return self._wait(self._core.ring_vnode, vnode)

    def ring_handoffs(self, start: int = 0) -> dict[str, Any]:
        """Return the limits, the nodes that take part, and the pending hand-offs."""
        return self._wait(self._core.ring_handoffs, start)

    def abandon_ring_node(self, node: str) -> int:
        """Give the vnodes of a worker that will not be back to others; return their number."""
        return self._wait(self._core.abandon_ring_node, node)

    def all_locks(self, prefix: str = "", stale: bool = False) -> list[dict[str, Any]]:
        """Return the locks and elections that are held, by name, with holders and waiters."""
        return self._wait(self._core.all_locks, prefix, stale)

    def lock_queue(self, name: str) -> dict[str, Any] | None:
        """Return the holders and waiters of a lock or an election, None if it is free."""
        return self._wait(self._core.lock_queue, name)

    def break_lock(self, name: str, token: int | None = None) -> dict[str, Any]:
        """Take a lock from all its holders, or end only the turn with this fencing token.

        Returns the holders and waiters that were removed.  Their leases are revoked, with all
        keys.  Raises NotFound if there is nobody to remove.
        """
        return self._wait(self._core.break_lock, name, token)

    def all_leases(self, stale: bool = False) -> list[dict[str, Any]]:
        """Return all leases, each with its purpose and its first keys."""
        return self._wait(self._core.all_leases, stale)

    def all_schedules(self, stale: bool = False) -> list[dict[str, Any]]:
        """Return all schedules by name, with their last and next runs."""
        return self._wait(self._core.all_schedules, stale)

    def all_timers(self, stale: bool = False) -> list[dict[str, Any]]:
        """Return all sets of timers by name, with how many wait, are late or have failed."""
        return self._wait(self._core.all_timers, stale)

    def all_assignments(self, stale: bool = False) -> list[dict[str, Any]]:
        """Return all sets of items by name, with the numbers of items, errors and workers."""
        return self._wait(self._core.all_assignments, stale)

    def all_partitions(self, stale: bool = False) -> list[dict[str, Any]]:
        """Return all partitions by name, with their workers and the unserved ones."""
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
        """Return the value of ``key``, None if there is none; bytes if the value is not UTF-8.

        With ``detail``, return an :class:`Item`, which also has the revisions and the lease.  With
        ``stale``, the node answers at once with the newest value that it knows.  With
        ``revision``, this is the value at that revision; raises Compacted if it is too old.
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
        """Store ``value``, a text or bytes, and return its revision.

        Raises PreconditionFailed if the key is not at ``revision``, or exists although it should be
        ``absent``.  The end of ``lease`` deletes the key.
        """
        return self._wait(self._core.put, key, value, revision=revision, absent=absent, lease=lease)

    def delete(self, key: str, *, revision: int | None = None) -> Value | None:
        """Delete ``key``; return the value that it had, None if there was none.

        Raises PreconditionFailed if the key is not at ``revision``.
        """
        return self._wait(self._core.delete, key, revision=revision)

    def cas(self, key: str, check: Value | None, store: Value) -> Swap:
        """Store ``store`` if ``key`` has the value ``check`` (None: if it does not exist)."""
        return self._wait(self._core.cas, key, check, store)

    def look(self, key: str, *, stale: bool = False, revision: int = 0) -> Item | None:
        """Another name for :meth:`get` with ``detail=True``."""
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
        """Another name for :meth:`put`."""
        return self._wait(
            self._core.store, key, value, revision=revision, absent=absent, lease=lease
        )

    def remove(self, key: str, *, revision: int | None = None) -> Value | None:
        """Another name for :meth:`delete`."""
        return self._wait(self._core.remove, key, revision=revision)

    def page(
        self, prefix: str = "", cursor: str | None = None, limit: int = 100, revision: int = 0
    ) -> Page:
        """Return up to ``limit`` keys that begin with ``prefix``, in order.

        With ``revision``, they are those of that revision.  docs/reference/limits.md has the
        largest size of a page.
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
        """Run ``then`` if every comparison holds, else ``otherwise``: see :func:`compare`.

        A transaction is ``repeatable`` if it does no harm when it is carried out twice.  This
        matters only if the data is in etcd, which has no room for a marker beside large ones.
        """
        return self._wait(self._core.txn, compare, then, otherwise, repeatable=repeatable)

    def grant(self, ttl: float) -> int:
        """Create a lease of ``ttl`` seconds (from 1) and return its ID."""
        return self._wait(self._core.grant, ttl)

    def keep_alive(self, lease: int) -> float:
        """Renew ``lease``, and return its TTL in seconds; raises NotFound if it has ended."""
        return self._wait(self._core.keep_alive, lease)

    def revoke(self, lease: int) -> None:
        """End ``lease`` and delete its keys; raises NotFound if it has ended already."""
        self._wait(self._core.revoke, lease)

    def lease_keys(self, lease: int) -> list[str]:
        """Return the keys attached to ``lease``; raises NotFound if it has ended."""
        return self._wait(self._core.lease_keys, lease)

    def lease_ttl(self, lease: int) -> float:
        """Return the TTL of ``lease`` in seconds; raises NotFound if it has ended."""
        return self._wait(self._core.lease_ttl, lease)

    @property
    def timeout(self) -> float:
        """The seconds that a call may take."""
        return self._get(lambda: self._core.timeout)

    @property
    def address(self) -> str:
        """The node that is asked next, as host:port."""
        return self._get(lambda: self._core.address)

    def __enter__(self) -> Self:
        return self._wait(self._core.__aenter__)

    def __exit__(self, kind: Any, *raised: object) -> None:
        self._wait(self._core.__aexit__, kind, *raised)

    def close(self) -> None:
        """Stop partitions, schedules and elections, and end all watches and connections.

        This waits until other workers can get the partitions, but at most for the time-out.

        The holders of locks get LockLost.  Others get these locks when the holders have released
        them, or when the leases have ended.
        """
        self._wait(self._core.close)

    def follow_test_node(self) -> Self:
        """Use the node of a test while there is one, as a client without endpoints does.

        This is for endpoints from the settings of a program.  Returns the client.
        """
        return self._call(self._core.follow_test_node)

    def move_on(self) -> None:
        """Ask the next endpoint from now on."""
        self._call(self._core.move_on)

    def backup(self, file: BinaryIO, progress: Callable[[int], None] | None = None) -> None:
        """Write a backup of the cluster's state to ``file``; ``progress`` gets sizes in bytes.

        After Unavailable, the file is incomplete, and cannot be restored.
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
        """Watch the changes of ``channel`` ("kv", "mring", "uring"), of keys with ``prefix``.

        The first change is that of revision ``start`` (to resume: ``next`` of another watch), or
        the next one if None.  With ``snapshot``, the present keys come first.  The watch continues
        at the next endpoint when a connection is lost.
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
        """Return a turn at the lock ``name``: ``with client.lock("jobs") as lock``.

        If the holder dies, the lock is free after ``ttl`` seconds.  ``wait`` is the longest
        time to wait for it; None means no limit.  ``value`` is stored in the key, by default the
        host and the process.  With ``witness``, a small second process releases the lock at once
        when this one has died, and renews it while this one cannot.  Raises ValueError or TypeError
        for an invalid argument.

        With ``limit``, up to so many can hold the lock.  With ``shared``, any number of readers
        can, but none beside a holder without it.  Turns always go in the order of arrival.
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
        """Return a decorator, with which each call of a function takes a turn at a lock.

        A ``name`` such as "customer/{customer}" is filled from the arguments of the call.  The
        options are those of :meth:`lock`.  Raises ValueError or TypeError for an invalid argument,
        and the decorator does so for an unknown field, or for a function of the wrong kind.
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
        """Return the election ``name``.  The options are those of :meth:`lock`.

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
        """Return the schedule ``name``, whose job runs in one of the processes that run it.

        It is due at the times of the expression ``cron`` in the time ``zone``, or ``every`` so many
        seconds.  ``missed`` says which of the times at which nobody could run are run later.  A job
        that raises is retried up to ``retries`` times.  ``backoff=(5, 3600)`` waits 5, 10, 20 and
        at most 3600 seconds in between; it can also be a function of the number of failures.  If a
        machine fails, its runs are retried after ``ttl`` seconds.  The name alone is enough to
        pause, resume, trigger or remove the schedule.

        A run whose job ends its process is given up after ``max_attempts``.  A run has failed after
        ``time_limit`` seconds, and with ``on_stuck="kill"``, a job that still does not end is
        killed with its process.  Raises ValueError or TypeError for an invalid argument.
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
        """Return the set of timers ``name``, which any process can set, cancel and run.

        If a machine fails, its runs are retried after ``ttl`` seconds.  Attempts and cancellations
        stay in the history for ``keep`` seconds.  That is stored with the set, so None leaves it as
        it is, and 0 turns the history off.
        """
        return self._call(self._core.timers, name, ttl=ttl, keep=keep)

    def run_schedules(self) -> None:
        """Do as :meth:`Schedule.run` does, for all schedules and timers that ``start`` begins."""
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

        It grants ``rate`` calls in ``per`` seconds, and up to ``burst`` together after an idle
        time.  Raises ValueError or TypeError for an invalid argument.
        """
        return self._call(self._core.rate_limit, name, rate, per, burst=burst)

    def settings(
        self, prefix: str, *, decode: Callable[[Any], Decoded] | None = None, lazy: bool = False
    ) -> Settings[Decoded]:
        """Return the keys with ``prefix`` as a mapping: ``with client.settings("config/")``.

        ``decode``, such as ``json.loads``, converts each value.  If it raises, the setting keeps
        its previous value.  In the blocking client, ``lazy`` settings need no start: their first
        read connects, and raises Unavailable if no node answers.  In the other clients, they start
        without a cluster, and reads raise Unavailable until they are loaded.
        """
        return self._call(self._core.settings, prefix, decode=decode, lazy=lazy)

    def group(self, name: str, ttl: float = TTL_SECONDS, *, witness: bool = True) -> Group:
        """Return the group ``name``, for service discovery.  The options are those of a lock."""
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
        """Return the set of items with the name ``assignments``; one worker serves each item.

        Workers share the items in ``count`` partitions, rounded up to a power of two.  The other
        options describe this worker, as for :meth:`partitions`.  Raises ValueError or TypeError for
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
        """Return the partitions of work with the name ``partitions``, which workers share.

        The first worker determines their ``count``.  After a planned stop, the partitions of a
        worker with a ``name`` wait ``grace`` seconds for its return.  If its machine fails, others
        get them after ``ttl`` seconds.  The share of a worker is in proportion to its ``weight``.
        With ``balance="load"``, this is its share of what :meth:`Partition.add_load` counts.
        :meth:`Partitions.owner` returns ``value`` and ``zone`` to other clients.  With
        ``keep_on``, work continues while no node can be reached.  docs/reference/partitions.md
        describes ``silent_for`` and ``on_stuck``.  Raises ValueError or TypeError for an invalid
        argument.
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
