"""The entry point of the SQLAlchemy integration.  ``asyncio.py`` is generated from it."""

from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any, Literal, Self, Unpack, overload

from sqlalchemy import MetaData
from sqlalchemy.orm import Session

from uring.client import Health
from uring.client.sync import Client, Lock, Run
from uring.client.sync.facade import JobResult
from uring.core.recipes.argument_checks import TTL_SECONDS
from uring.core.recipes.values import Data
from uring.integrations.application.jobs import STORED, run_locally
from uring.integrations.application.options import AssignmentOptions, ScheduleOptions
from uring.integrations.application.probes import LOOPBACK
from uring.integrations.application.reconciliation.report import Reconciliation, reconcile_sets
from uring.integrations.application.schedules import declare_schedule
from uring.integrations.application.worker import Worker
from uring.integrations.sql.fence_table import KEEP_DAYS
from uring.integrations.sql.outbox import total_backlog
from uring.integrations.sql.outbox_table import Backlog
from uring.integrations.sqlalchemy.application import SessionApplication
from uring.integrations.sqlalchemy.assignment_sets import AssignmentSet
from uring.integrations.sqlalchemy.timer_sets import TimerSet


class Database:
    """Ties timers, jobs and locks to the transactions of a PostgreSQL or SQLite database.

    To run the registered jobs, call :meth:`run`, or use ``with database:`` to run them in the
    background.

    ``set`` and ``cancel`` refuse a session whose database differs from the session factory's.  With
    ``sessionmaker(binds=...)``, uring uses the engine of the models in ``metadata``.

    :param client: A blocking uring client.
    :param sessions: A session factory, such as a ``sessionmaker``.
    :param metadata: Your application's ``MetaData``.  uring adds two tables to it, which you create
        like your own tables.
    :param prefix: A prefix for the names of timer sets, schedules and locks, such as "staging.".
    :param keep_days: How many days to keep the rows that record runs and locks.
    :param shutdown_timeout: How many seconds after SIGTERM or :meth:`stop` the running jobs are
        interrupted, and handed over to other processes.  By default, they can always finish.
    """

    _application_class = SessionApplication

    def __init__(
        self,
        client: Client,
        sessions: Callable[[], Session],
        metadata: MetaData,
        *,
        prefix: str = "",
        keep_days: int = KEEP_DAYS,
        shutdown_timeout: float | timedelta | None = None,
    ) -> None:
        """Add uring's tables to ``metadata``, without connecting to the cluster or the database."""
        self._application = self._application_class(client, sessions, metadata, prefix, keep_days)
        self._worker = Worker(self._application, shutdown_timeout)

    def timers(
        self,
        name: str,
        *,
        ttl: float | timedelta = TTL_SECONDS,
        keep: float | timedelta | None = None,
        data_type: type[Data] | None = None,
    ) -> TimerSet[Data]:
        """Return the :class:`TimerSet` called ``name``, whose changes commit with a session.

        :param ttl: If a worker's machine fails, other workers retry its jobs after this many
            seconds.
        :param keep: How long to keep a history of attempts and cancellations, in seconds or as a
            timedelta.  None leaves the stored setting unchanged, and 0 turns the history off.
        :param data_type: The type of the timers' data, such as a dataclass or a pydantic model.
        """
        timers = TimerSet(self._application, name, None, ttl, keep, data_type)
        timers._timers()  # validates the arguments
        self._application.registry.add_timer_set(name, None)
        return timers

    def assignments(
        self,
        name: str,
        *,
        data_type: type[Data] | None = None,
        **options: Unpack[AssignmentOptions],
    ) -> AssignmentSet[Data]:
        """Return the :class:`AssignmentSet` called ``name``, whose items workers divide up.

        This adds the table ``uring_item_outbox`` to your metadata, so call it at import time.

        :param data_type: The type of the items' data, such as a dataclass.
        :param options: The options of :meth:`uring.client.sync.Client.assignments`, such as
            ``count`` and ``ttl``, except ``value``.
        """
        items = AssignmentSet(self._application, name, None, data_type, options)
        items._assignments()  # validates the arguments
        self._application.add_item_set(name)
        return items

    @overload
    def schedule[F: Callable[[Run, Any], JobResult]](
        self,
        cron: str | None = None,
        *,
        name: str | None = None,
        atomic: Literal[True] = True,
        **options: Unpack[ScheduleOptions],
    ) -> Callable[[F], F]: ...

    @overload
    def schedule[PlainF: Callable[[Run], JobResult]](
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
        :param options: Any other options of :meth:`uring.client.sync.Client.schedule`.
        """
        return declare_schedule(self._application, cron, name, atomic, None, options)

    def lock(
        self,
        session: Session,
        name: str,
        *,
        wait: float | timedelta | None = None,
        ttl: float | timedelta = TTL_SECONDS,
        witness: bool = False,
    ) -> AbstractContextManager[Lock]:
        """Hold the lock ``name``, and run the ``with`` block in a savepoint of ``session``.

        The next holder starts only after the session's transaction commits or rolls back.  Raises
        LockTimeout if the wait times out, and LockLost if the lock is lost.  In both cases, the
        block has no effect on the database.

        :param wait: How many seconds to wait for the lock.  None waits forever.
        :param ttl: If the holder dies, the lock is released within this many seconds.
        :param witness: If True, a small helper process releases the lock as soon as this process
            and its forked children have died.
        """
        return self._application.lock(session, name, wait, ttl, witness)

    def backlog(self) -> Backlog:
        """Report the committed timer and item changes that have not reached the cluster yet.

        Returns a named tuple with the number of pending changes as ``size``, and the age of the
        oldest one in seconds as ``age``.

        While the cluster's disk is full, cancelled timers are still deleted, but their
        cancellations count as pending until there is space.
        """
        return total_backlog(self._application.outboxes(self._application.backend))

    def health(self) -> Health:
        """Check the client, the database and the age of the outbox, for a readiness probe.

        Returns a :class:`~uring.client.Health`, whose problems include those of this process's jobs
        and assignments.  A database that does not answer within three seconds counts as a problem.
        """
        return self._application.health()

    def reconcile(
        self, *, apply: bool = False, remove: bool = False, force: bool = False
    ) -> Reconciliation:
        """Compare the sets with their ``expected`` functions, and return the differences.

        Progress is logged at the level INFO.  You can interrupt the call, and run it again.

        If a function raises, or yields an invalid entry, this call raises, and the alarm stays.
        Nothing is changed until every function has succeeded once, but a later error leaves the
        repair partly done.  If an open transaction blocks a timer for five seconds, the rest of the
        set is repaired, and ``Unavailable`` is raised.

        With ``force``, the call also waits for an expected timer that has committed but seems to be
        running, as one can in a restored cluster.

        :param apply: Also set what is missing or changed, and clear the alarm about a divergence.
        :param remove: With ``apply``, also cancel or remove what is extra.
        :param force: With ``apply``, also repair retrying and given-up timers, and retry those in
            ``given_up``.  Use it after a restore.
        """
        write = self._application.backend.log.info
        return reconcile_sets(self._application, apply, remove, write, force).found

    def run(
        self,
        *,
        only: Iterable[str] | None = None,
        health_port: int | None = None,
        health_host: str = LOOPBACK,
        health_file: str | Path | None = None,
    ) -> None:
        """Run the registered jobs and the handlers of items until SIGTERM or :meth:`stop`.

        The worker also sends any leftover changes from the outbox tables to the cluster.

        :param only: The names of the schedules, timer sets and item sets to run, without the
            prefix.  By default, all run.
        :param health_port: A port on which to answer ``GET /readyz`` with :meth:`health`.  There,
            ``GET /livez`` fails only if the worker's event loop is blocked.
        :param health_host: The address on which that port listens, such as "0.0.0.0".
        :param health_file: A file that is touched every second while the client is healthy, and
            deleted otherwise.
        """
        worker = self._worker
        probes = worker.health_port(health_host, health_port), worker.health_file(health_file)
        worker.run(*probes, only=only)

    def stop(self) -> None:
        """Stop this worker gracefully: running jobs can finish, but no new ones start."""
        self._worker.stop()

    def __enter__(self) -> Self:
        self._worker.start()
        return self

    def __exit__(self, *raised: object) -> None:
        self._worker.finish()

    def run_job(
        self,
        function: Callable[..., object],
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
        return run_locally(self._application, function, timer, data, due, concurrency_key)

    def apply_timer_changes(self) -> None:
        """Send the timer and item changes in the outbox tables to the cluster now.

        Use this in tests whose transaction is never committed.
        """
        for outbox in self._application.outboxes(self._application.backend):
            outbox.flush_all()
