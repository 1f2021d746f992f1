"""The methods that the clients for blocking code, asyncio and Twisted share.

Each recipe is imported when it is first used, so that short programs start quickly.
"""

from __future__ import annotations

import inspect
import math
from collections.abc import Callable, Coroutine
from copy import copy
from functools import partial
from typing import TYPE_CHECKING, Any, BinaryIO, Literal, ParamSpec, Self, TypeVar

from uring.client.argument_checks import TTL_SECONDS, check_flag, check_number, check_text
from uring.client.cluster_calls import ClusterCalls
from uring.client.context import Context, process_name
from uring.client.context_managers import can_await, end_block
from uring.client.key_calls import KeyCalls
from uring.client.values import Decoded, Value

if TYPE_CHECKING:
    from datetime import timedelta
    from zoneinfo import ZoneInfo

    from uring.client.assignments.assignments import Assignments
    from uring.client.groups import Group
    from uring.client.health import Health
    from uring.client.jobs.backoff import Backoff
    from uring.client.jobs.schedules.schedule import Schedule
    from uring.client.jobs.timers.timers import Timers
    from uring.client.live_settings import Settings
    from uring.client.locks.elections import Election
    from uring.client.locks.lock import Lock
    from uring.client.partitions.partitions import Partitions
    from uring.client.rate_limits.rate_limit import RateLimit
    from uring.client.transport.failover import Transport
    from uring.client.watches.watch import Watch
    from uring.client.websocket_session import WebSocketSession
    from uring.client.witness.launcher import Witness

P = ParamSpec("P")
T = TypeVar("T")
Hook = TypeVar("Hook", bound=Callable[[Any], Any])


class BaseClient(KeyCalls, ClusterCalls):
    """A client that sends each call to any available node of a cluster.

    A failed call is retried, on other nodes too, for ``timeout`` seconds.  It then raises a
    UringError: Unavailable if the call had no effect, or OutcomeUnknown if a write may have taken
    effect.
    """

    def __init__(self, context: Context) -> None:
        self._context, self._limits = context, context.configuration.limits

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), "_context": copy(self._context)}

    @property
    def _transport(self) -> Transport:  # type: ignore[override]
        return self._context.state.transport

    @property
    def timeout(self) -> float:
        """The timeout of each call, in seconds."""
        return self._context.timeout

    @timeout.setter
    def timeout(self, seconds: float) -> None:
        self._context.timeout = seconds

    @property
    def address(self) -> str:
        """The host:port of the node that gets the next request."""
        return self._transport.endpoint

    @property
    def witness(self) -> Witness | None:
        """The helper process that renews leases, and revokes them if this process dies.

        It starts with the first lease that uses it.  Set this to None to disable it.  It is also
        None under a simulated clock.
        """
        return self._context.witness

    @witness.setter
    def witness(self, witness: None) -> None:
        self._context.uses_witness = witness is not None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: Any, *raised: object) -> None:
        runtime = self._context.runtime
        # A discarded task of asyncio does not tell its loop, whose end closes the connections.
        if runtime.has_one_loop or can_await(kind, raised):
            await end_block(runtime, runtime.threadsafe(), self.close, kind, raised)

    async def close(self) -> None:
        """Stop all partitions, schedules and elections, and close watches and connections.

        Waits, up to the client's timeout, until other workers can take over the partitions.

        Lock holders get LockLost.  Their locks become free once they release them or their leases
        expire.
        """
        await self._context.close()

    def follow_test_node(self) -> Self:
        """Use the test node, whenever one is running, instead of the configured endpoints.

        A client without endpoints always does this.  Returns the client.
        """
        self._context.follow_test_node()
        return self

    def move_on(self) -> None:
        """Switch to the next endpoint."""
        self._transport.move_on()

    async def connect_websocket(self) -> WebSocketSession:
        """Open another WebSocket to the same node; raises Unavailable if that fails."""
        return await self._context.connect_websocket()

    async def backup(self, file: BinaryIO, progress: Callable[[int], None] | None = None) -> None:
        """Write a backup of the cluster to ``file``.

        ``progress`` is called with the size in bytes of each chunk that is written.  If this method
        raises Unavailable, the file is incomplete and cannot be restored.
        """

        def write(chunk: bytes) -> None:
            file.write(chunk)
            if progress is not None:
                progress(len(chunk))

        await self._transport.fetch("/backup", write)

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
        from uring.client.watches.watch import watch

        channel, prefix = check_text("channel", channel), check_text("prefix", prefix)
        start = None if start is None else check_number("start", start)
        return watch(self._context, channel, prefix, start, check_flag("snapshot", snapshot))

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
        """Return the lock ``name``.  To acquire it, use ``async with client.lock("jobs")``.

        If the holder dies, the lock is released after ``ttl`` seconds.  ``wait`` is the timeout for
        acquiring it, and None waits forever.  ``value`` is stored in the lock's key, and defaults
        to the host and process.  With ``witness``, a small helper process releases the lock as soon
        as this process dies, and renews it while this process is blocked.  Raises ValueError or
        TypeError for an invalid argument.

        With ``limit``, the lock is a semaphore for that many holders.  With ``shared``, it is a
        read lock: any number of readers can hold it, but not together with an exclusive holder.
        Waiters always get the lock in order of arrival.
        """
        from uring.client.locks.lock import Lock

        most = math.inf if check_flag("shared", shared) else 1
        if limit is not None:
            most = check_number("limit", limit, 1)
        value = process_name() if value is None else value
        return Lock(self._context, name, ttl, wait, value, check_flag("witness", witness), most)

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
    ) -> Callable[[Callable[P, Coroutine[Any, Any, T]]], Callable[P, Coroutine[Any, Any, T]]]:
        """Return a decorator that holds a lock during each call of the function.

        Fields in ``name``, as in "customer/{customer}", are filled in from the call's arguments.
        Takes the same options as :meth:`lock`.  Raises ValueError or TypeError for an invalid
        argument.  The decorator raises them if ``name`` has an unknown field, or if it is applied
        to the wrong kind of function.
        """
        from uring.client.locks.decorator import decorator

        lock = partial(
            self.lock, ttl=ttl, wait=wait, value=value, witness=witness, limit=limit, shared=shared
        )
        return decorator(name, lock, is_blocking=False)

    def election(
        self, name: str, ttl: float = TTL_SECONDS, *, witness: bool | None = None
    ) -> Election:
        """Return the leader election ``name``.  Takes the same options as :meth:`lock`.

        By default, :meth:`Election.run` uses the witness, and :meth:`Election.campaign` does not.
        """
        from uring.client.locks.elections import Election

        check_flag("witness", witness)
        return Election(self._context, name, ttl, witness)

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
        from uring.client.jobs.retry_options import Options
        from uring.client.jobs.schedules.schedule import Schedule

        options = Options.check(retries, max_attempts, time_limit, on_stuck, backoff)
        return Schedule(self._context, name, cron, every, zone, missed, ttl, options)

    def timers(
        self, name: str, *, ttl: float = TTL_SECONDS, keep: float | timedelta | None = None
    ) -> Timers:
        """Return the timer set ``name``, whose timers any process can set, cancel and run.

        If a machine fails, its runs are retried after ``ttl`` seconds.  Attempts and cancellations
        stay in the history for ``keep`` seconds.  ``keep`` is stored with the set: None leaves it
        unchanged, and 0 turns the history off.
        """
        from uring.client.jobs.timers.timers import Timers

        return Timers(self._context, name, ttl, keep)

    async def run_schedules(self) -> None:
        """Wait for all schedules and timers that were started with ``start``.

        Signals and cancellation have the same effect as in :meth:`Schedule.run`.
        """
        from uring.client.jobs.lifecycle import run_all

        await run_all(self._context)

    def around_jobs(self, hook: Hook) -> Hook:
        """Run each attempt of a schedule or timer within the context manager ``hook(run)``.

        Use this as a decorator.  The hook runs in the job's own thread or task, and sees its
        exception, but cannot suppress it.  Hooks nest in the order in which they were added.
        """
        if (
            not callable(hook)
            or inspect.isgeneratorfunction(hook)
            or inspect.isasyncgenfunction(hook)
        ):
            raise TypeError(f"{hook!r} must return a context manager; is @contextmanager missing?")
        if hook not in self._context.job_hooks:
            self._context.job_hooks.append(hook)
        return hook

    def health(self) -> Health:
        """Return the problems that this client has noticed, for a health check.

        This makes no request, and returns immediately.
        """
        from uring.client.health import check_health

        return check_health(self._context)

    def rate_limit(
        self, name: str, rate: float, per: float | timedelta = 1, *, burst: int = 1
    ) -> RateLimit:
        """Return the rate limit ``name``, which all processes share.

        It allows ``rate`` calls every ``per`` seconds, and bursts of up to ``burst`` calls after an
        idle period.  Raises ValueError or TypeError for an invalid argument.
        """
        from uring.client.rate_limits.rate_limit import RateLimit

        return RateLimit(self._context, name, rate, per, burst)

    def settings(
        self, prefix: str, *, decode: Callable[[Any], Decoded] | None = None, lazy: bool = False
    ) -> Settings[Decoded]:
        """Return a live mapping of the keys under ``prefix`` to their values.

        Use it as ``async with client.settings("config/") as config``.  ``decode``, such as
        ``json.loads``, converts each value.  If it raises, the setting keeps its previous value.
        In the blocking client, ``lazy`` settings need not be started.  Their first read connects,
        and raises Unavailable if no node answers.  In the other clients, ``lazy`` settings start
        even if the cluster is down, and reads raise Unavailable until the values are loaded.
        """
        from uring.client.live_settings import Settings

        return Settings(self._context, prefix, decode, check_flag("lazy", lazy))

    def group(self, name: str, ttl: float = TTL_SECONDS, *, witness: bool = True) -> Group:
        """Return the group ``name``, for service discovery.  Takes the same options as a lock."""
        from uring.client.groups import Group

        return Group(self._context, name, ttl, witness)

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
        from uring.client.assignments.assignments import Assignments
        from uring.client.partitions.worker_options import WorkerOptions

        worker = WorkerOptions(name or "", weight, zone, value, ttl, silent_for, on_stuck)
        return Assignments(self._context, assignments, count, worker, grace)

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
        from uring.client.partitions.partitions import Partitions
        from uring.client.partitions.worker_options import WorkerOptions

        worker = WorkerOptions(name or "", weight, zone, value, ttl, silent_for, on_stuck, balance)
        return Partitions(
            self._context, partitions, count, worker, grace, check_flag("keep_on", keep_on)
        )
