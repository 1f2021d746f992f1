"""The SQLAlchemy integration for asyncio code, such as FastAPI applications."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, Literal, Self, TypeVar, Unpack, overload

from sqlalchemy import MetaData
from sqlalchemy.util import greenlet_spawn

from uring.client import PastRun
from uring.client.argument_checks import TTL_SECONDS
from uring.client.asyncio import Client
from uring.client.health import Health
from uring.client.jobs.run import Run, TimerRun
from uring.client.jobs.timers.filters import KeyFilter
from uring.client.jobs.timers.none_key import ANY_KEY, warn_of_none_key
from uring.client.jobs.timers.records import Replace, Timer, TimerArguments
from uring.client.jobs.timers.timers import Timers
from uring.client.locks.lock import Lock
from uring.client.values import Data
from uring.core.recipes.timer_filters import NoKey, TimerState
from uring.integrations.health_port import LOOPBACK
from uring.integrations.sql.fence_table import KEEP_DAYS
from uring.integrations.sql.item_service import AssignmentOptions
from uring.integrations.sql.job_options import HandlerOptions, ScheduleOptions
from uring.integrations.sql.outbox_table import Backlog
from uring.integrations.sqlalchemy.asyncio_items import AsyncAssignmentSet, AsyncOwnedItem
from uring.integrations.sqlalchemy.backend import AsyncSessionBackend, in_greenlet
from uring.integrations.sqlalchemy.core import Core
from uring.integrations.sqlalchemy.items import Items
from uring.integrations.sqlalchemy.jobs import STORED, Jobs
from uring.integrations.sqlalchemy.worker import Worker

# Importing AsyncSession at runtime needs greenlet, which programs without asyncio may not have.
if TYPE_CHECKING:
    from sqlalchemy.ext.asyncio import AsyncSession

F = TypeVar("F", bound=Callable[[Run, Any], Awaitable[object]])
PlainF = TypeVar("PlainF", bound=Callable[[Run], Awaitable[object]])
R = TypeVar("R", bound=Awaitable[object])


class AsyncDatabase:
    """The asyncio version of :class:`Database`, which ties timers and jobs to transactions.

    Jobs must be ``async def`` functions.  To run the registered jobs, await :meth:`run`, or use
    ``async with database:`` to run them in the background.

    :param client: A client from :mod:`uring.client.asyncio`.
    :param sessions: A session factory for PostgreSQL or SQLite, such as an ``async_sessionmaker``.
    :param metadata: Your application's ``MetaData``.  uring adds two tables to it, which you create
        like your own tables.
    :param prefix: A prefix for the names of timer sets, schedules and locks, such as "staging.".
    :param keep_days: How many days to keep the rows that record runs and locks.
    """

    def __init__(
        self,
        client: Client,
        sessions: Callable[[], AsyncSession],
        metadata: MetaData,
        *,
        prefix: str = "",
        keep_days: int = KEEP_DAYS,
    ) -> None:
        """Add uring's tables to ``metadata``, without connecting to the cluster or the database."""
        if not isinstance(client, Client):
            raise TypeError("AsyncDatabase needs uring.client.asyncio.Client; or use Database")
        self._core = Core(AsyncSessionBackend, client, sessions, metadata, prefix, keep_days)
        self._jobs = Jobs(self._core)
        self._items = Items(self._core, AsyncOwnedItem)
        self._worker = Worker(self._jobs, self._items)

    def timers(
        self,
        name: str,
        *,
        ttl: float | timedelta = TTL_SECONDS,
        keep: float | timedelta | None = None,
        data_type: type[Data] | None = None,
    ) -> AsyncTimerSet[Data]:
        """Return the :class:`AsyncTimerSet` called ``name``, whose changes commit with a session.

        :param ttl: If a worker's machine fails, other workers retry its jobs after this many
            seconds.
        :param keep: How long to keep a history of attempts and cancellations, in seconds or as a
            timedelta.  None leaves the stored setting unchanged, and 0 turns the history off.
        :param data_type: The type of the timers' data, such as a dataclass or a pydantic model.
        """
        core = self._core
        make = partial(
            core.client.timers, core.prefixed(name), ttl=ttl, keep=keep, data_type=data_type
        )
        return AsyncTimerSet(self._jobs, make)

    def assignments(
        self,
        name: str,
        *,
        data_type: type[Data] | None = None,
        **options: Unpack[AssignmentOptions],
    ) -> AsyncAssignmentSet[Data]:
        """Return the :class:`AsyncAssignmentSet` called ``name``, whose items workers divide up.

        This adds the table ``uring_item_outbox`` to your metadata, so call it at import time.

        :param data_type: The type of the items' data, such as a dataclass.
        :param options: The options of :meth:`uring.client.Client.assignments`, such as
            ``count`` and ``ttl``, except ``value``.
        """
        make = self._items.declare(name, data_type=data_type, **options)
        return AsyncAssignmentSet(self._items, make)

    @overload
    def schedule(
        self,
        cron: str | None = None,
        *,
        name: str | None = None,
        atomic: Literal[True] = True,
        **options: Unpack[ScheduleOptions],
    ) -> Callable[[F], F]: ...

    @overload
    def schedule(
        self,
        cron: str | None = None,
        *,
        name: str | None = None,
        atomic: Literal[False],
        **options: Unpack[ScheduleOptions],
    ) -> Callable[[PlainF], PlainF]: ...

    def schedule(
        self,
        cron: str | None = None,
        *,
        name: str | None = None,
        atomic: bool = True,
        **options: Unpack[ScheduleOptions],
    ) -> Callable[[Any], Any]:
        """Register the decorated ``function(run, session)`` as a scheduled job.

        The session is committed when the function returns, so the function must not commit it.  The
        same transaction records the run, so each run's changes are committed only once.

        :param cron: A cron expression.  For a fixed interval, pass ``every`` instead.
        :param name: The name of the schedule.  Defaults to the function's dotted path.
        :param atomic: If False, the function takes only ``run``, and no transaction is open while
            it runs.  Use this for slow calls to other services.
        :param options: Any other options of :meth:`uring.client.Client.schedule`.
        """
        return self._jobs.schedule(cron, name, atomic, options)

    @asynccontextmanager
    async def lock(
        self,
        session: AsyncSession,
        name: str,
        *,
        wait: float | timedelta | None = None,
        ttl: float | timedelta = TTL_SECONDS,
        witness: bool = False,
    ) -> AsyncIterator[Lock]:
        """Hold the lock ``name``, and run the ``async with`` block in a savepoint of ``session``.

        The next holder starts only after the session's transaction commits or rolls back.  Raises
        LockTimeout if the wait times out, and LockLost if the lock is lost.  In both cases, the
        block has no effect on the database.

        :param wait: How many seconds to wait for the lock.  None waits forever.
        :param ttl: If the holder dies, the lock is released within this many seconds.
        :param witness: If True, a small helper process releases the lock as soon as this process
            dies.
        """
        async with in_greenlet(self._core.lock(session, name, wait, ttl, witness)) as lock:
            yield lock

    async def backlog(self) -> Backlog:
        """Report the committed timer and item changes that have not reached the cluster yet.

        Returns a named tuple with the number of pending changes as ``size``, and the age of the
        oldest one in seconds as ``age``.
        """
        return await greenlet_spawn(self._core.backlog)

    async def health(self) -> Health:
        """Check the client, the database and the age of the outbox, for a readiness probe.

        Returns a :class:`~uring.client.Health`, whose problems include those of this process's jobs
        and assignments.  A database that does not answer within three seconds counts as a problem.
        """
        return await greenlet_spawn(self._core.health)

    async def run(self, *, health_port: int | None = None, health_host: str = LOOPBACK) -> None:
        """Run the registered jobs and the handlers of items until SIGTERM or :meth:`stop`.

        The worker also sends any leftover changes from the outbox tables to the cluster.

        :param health_port: A port on which to answer ``GET /readyz`` with :meth:`health`.  There,
            ``GET /livez`` fails only if the worker's event loop is blocked.
        :param health_host: The address on which that port listens, such as "0.0.0.0".
        """
        await greenlet_spawn(self._worker.run, health_host, health_port)

    def stop(self) -> None:
        """Stop this worker gracefully: running jobs can finish, but no new ones start."""
        self._worker.stop()

    async def __aenter__(self) -> Self:
        await greenlet_spawn(self._worker.start)
        return self

    async def __aexit__(self, *raised: object) -> None:
        await greenlet_spawn(self._worker.finish)

    async def run_job(
        self,
        function: Callable[..., Awaitable[object]],
        timer: str | None = None,
        *,
        data: Any = STORED,
        due: datetime | None = None,
        concurrency_key: str | None = None,
    ) -> Any:
        """Call a job immediately, as the worker would, and return its result.  Intended for tests.

        :param function: A function registered with :meth:`schedule` or as a timer handler.
        :param timer: For a timer handler, the name of the timer to run.  The stored timer is not
            modified.  If it does not exist and you pass no ``data``, NotFound is raised.
        :param data: The value for ``run.data``.  Defaults to the timer's stored data.
        :param due: The value for ``run.due``.  For a schedule, calls with the same ``due`` count as
            attempts of the same run.
        :param concurrency_key: The value for ``run.concurrency_key``.  Without ``data``, it
            defaults to the timer's stored key.
        """
        return await greenlet_spawn(self._jobs.run_job, function, timer, data, due, concurrency_key)

    async def apply_timer_changes(self) -> None:
        """Send the timer and item changes in the outbox tables to the cluster now.

        Use this in tests whose transaction is never committed.
        """
        await greenlet_spawn(self._core.flush_outboxes)


class AsyncTimerSet(Generic[Data]):
    """A named set of timers, returned by :meth:`AsyncDatabase.timers`.

    Each change takes effect when the ``session`` that you pass commits.  If you pass None as the
    session, the change takes effect immediately.
    """

    def __init__(self, jobs: Jobs, make_timers: Callable[[], Timers[Data]]) -> None:
        self._jobs = jobs
        self._core = jobs.core
        self._make_timers = make_timers
        self.name = make_timers().name

    async def set(
        self, session: AsyncSession | None, name: str, **options: Unpack[TimerArguments[Data]]
    ) -> None:
        """Create or replace the timer ``name`` when ``session`` commits.

        If ``session`` is None, the timer is set immediately.  Takes the same options as
        :meth:`uring.client.Timers.set`, such as ``after`` and ``data``.
        """
        await greenlet_spawn(self._core.set, self._make_timers(), session, name, options)

    async def set_many(
        self,
        session: AsyncSession | None,
        timers: Mapping[str, TimerArguments[Data]],
        *,
        replace: Replace = True,
    ) -> None:
        """Set many timers when ``session`` commits, or immediately if ``session`` is None.

        ``timers`` maps each timer's name to its options for :meth:`set`.  ``replace`` has the same
        meaning as there.
        """
        await greenlet_spawn(self._core.set_many, self._make_timers(), session, timers, replace)

    async def cancel(self, session: AsyncSession | None, name: str) -> None:
        """Delete the timer ``name`` when ``session`` commits.

        If ``session`` is None, the timer is deleted immediately.  Cancelling a timer that does not
        exist is not an error.
        """
        await greenlet_spawn(self._core.cancel, self._make_timers(), session, name)

    async def history(self, name: str) -> list[PastRun]:
        """Return the recent attempts and cancellations of the timer ``name``, newest first.

        The list is empty unless history has been enabled with the ``keep`` argument of
        :meth:`AsyncDatabase.timers`.
        """
        return await self._make_timers().history(name)

    async def get(self, name: str) -> Timer[Data] | None:
        """Return the timer ``name``, or None if it does not exist.

        The result does not reflect changes that are uncommitted or still in the outbox.
        """
        return await self._make_timers().get(name)

    async def list(
        self,
        prefix: str = "",
        *,
        limit: int | None = None,
        concurrency_key: str | NoKey | None = None,
        state: TimerState | None = None,
    ) -> list[Timer[Data]]:
        """Return up to ``limit`` timers whose names start with ``prefix``, sorted by name.

        The result does not reflect changes that are uncommitted or still in the outbox.
        ``concurrency_key`` and ``state`` select timers as in :meth:`cancel_many`.
        """
        return await self._make_timers().list(
            prefix, limit=limit, concurrency_key=concurrency_key, state=state
        )

    async def cancel_many(
        self,
        prefix: str = "",
        *,
        concurrency_key: KeyFilter = ANY_KEY,
        state: TimerState | None = None,
    ) -> int:
        """Delete all timers whose names start with ``prefix``, and return their count.

        Running jobs are not interrupted.  The call is not atomic, so retry it after an error.  It
        takes effect immediately, and includes committed timers that are still in the outbox.
        Timers that the caller's open transaction has set are cancelled in that transaction.

        :param concurrency_key: Only timers with this key, or with ``NO_KEY`` those without one.
        :param state: Only timers that are "given_up", or only those that are "due": one-off timers
            whose due time has passed, also if they are running or retrying.
        """
        key = warn_of_none_key(prefix, concurrency_key, state)
        timers = self._make_timers()
        return await greenlet_spawn(self._core.cancel_many, timers, prefix, key, state)

    async def trigger(self, name: str) -> bool:
        """Make the timer ``name`` due now, and return whether it exists.

        A recurring timer gets an extra run, and a failed one is retried.  A timer that is already
        due is left unchanged.  If it is running, the trigger takes effect when that attempt ends.
        The call is made immediately, after any committed change to the timer that is still in the
        outbox.
        """
        return await greenlet_spawn(self._core.trigger, self._make_timers(), name)

    async def pause(self) -> None:
        """Keep all workers from starting this set's timers until :meth:`resume` is called.

        Running jobs finish, and timers can still be set and cancelled.  Workers older than uring
        0.6 ignore the pause; if there are any, a warning is logged.
        """
        await self._make_timers().pause()

    async def resume(self) -> None:
        """End a pause.  The timers that became due in the meantime then run."""
        await self._make_timers().resume()

    async def is_paused(self) -> bool:
        """Return whether the set is paused."""
        return await self._make_timers().is_paused()

    async def retry(self, name: str) -> bool:
        """Retry the timer ``name`` now if it has failed, and return whether it was retried."""
        return await self._make_timers().retry(name)

    async def retry_failed(self, prefix: str = "") -> int:
        """Retry all failed timers whose names start with ``prefix``, and return their count."""
        return await self._make_timers().retry_failed(prefix)

    @overload
    def handler(
        self, *, atomic: Literal[True] = True, **options: Unpack[HandlerOptions]
    ) -> Callable[[Callable[[TimerRun[Data], Any], R]], Callable[..., R]]: ...

    @overload
    def handler(
        self, *, atomic: Literal[False], **options: Unpack[HandlerOptions]
    ) -> Callable[[Callable[[TimerRun[Data]], R]], Callable[..., R]]: ...

    def handler(
        self, *, atomic: bool = True, **options: Unpack[HandlerOptions]
    ) -> Callable[[Any], Any]:
        """Register the decorated ``function(run, session)`` as the job for this set's timers.

        The session is committed when the function returns, so the function must not commit it.  The
        same transaction records the run, so each run's changes are committed only once.  Takes the
        same options as :meth:`uring.client.Timers.run`, such as ``retries``.

        :param atomic: If False, the function takes only ``run``, and no transaction is open while
            it runs.  Use this for slow calls to other services.
        """
        return self._jobs.handler(self._make_timers, atomic, options)
