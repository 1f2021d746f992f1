"""The integration for blocking code, such as Flask."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Self, TypeVar, Unpack

from sqlalchemy import MetaData
from sqlalchemy.orm import Session

from uring.client import PastRun
from uring.client.argument_checks import TTL_SECONDS
from uring.client.jobs.timers.records import Timer, TimerArguments
from uring.client.sync import Client, Lock, Run, Timers
from uring.integrations.sql.backend import KEEP_DAYS
from uring.integrations.sql.job_options import HandlerOptions, ScheduleOptions
from uring.integrations.sql.outbox_table import Backlog
from uring.integrations.sqlalchemy.backend import SessionBackend
from uring.integrations.sqlalchemy.core import Core
from uring.integrations.sqlalchemy.jobs import STORED, Jobs
from uring.integrations.sqlalchemy.worker import Worker

if TYPE_CHECKING:
    from uring.client.sync.facade import JobResult

F = TypeVar("F", bound="Callable[[Run, Any], JobResult]")


class Database:
    """A PostgreSQL or SQLite database whose transactions include timers, runs and locks.

    ``with database:`` runs the worker in the background.
    """

    def __init__(
        self,
        client: Client,
        sessions: Callable[[], Session],
        metadata: MetaData,
        *,
        prefix: str = "",
        keep_days: int = KEEP_DAYS,
    ) -> None:
        """Add two tables to ``metadata``; this needs neither the cluster nor the database.

        ``prefix`` goes before the names of timer sets, schedules and locks.  Rows that record runs
        and locks are deleted after ``keep_days``.
        """
        if not isinstance(client, Client):
            raise TypeError(
                "Database needs uring.client.sync.Client; for asyncio, use AsyncDatabase"
            )
        self._core = Core(SessionBackend, client, sessions, metadata, prefix, keep_days)
        self._jobs = Jobs(self._core)
        self._worker = Worker(self._jobs)

    def timers(
        self, name: str, *, ttl: float = TTL_SECONDS, keep: float | timedelta | None = None
    ) -> TimerSet:
        """Return the set of timers ``name``; see :meth:`uring.client.sync.Client.timers`."""
        core = self._core
        make = partial(core.client.timers, core.prefixed(name), ttl=ttl, keep=keep)
        return TimerSet(self._jobs, make)

    def schedule(
        self,
        cron: str | None = None,
        *,
        name: str | None = None,
        **options: Unpack[ScheduleOptions],
    ) -> Callable[[F], F]:
        """Register ``function(run, session)`` as a scheduled job that commits once per run.

        ``name`` defaults to the function's dotted path.
        """
        return self._jobs.schedule(cron, name, options)

    def lock(
        self,
        session: Session,
        name: str,
        *,
        wait: float | None = None,
        ttl: float = TTL_SECONDS,
        witness: bool = False,
    ) -> AbstractContextManager[Lock]:
        """Hold the lock ``name``, and run the block in a savepoint of ``session``.

        The next holder starts only after the session's transaction commits or rolls back.  Raises
        LockTimeout after waiting ``wait`` seconds, and LockLost if the lock was lost.  In both
        cases, the block has no effect on the database.
        """
        return self._core.lock(session, name, wait, ttl, witness)

    def backlog(self) -> Backlog:
        """Return the ``size`` of the outbox, and its ``age`` in seconds."""
        return self._core.outbox.backlog()

    def run(self) -> None:
        """Run the jobs and relay the outbox, until SIGTERM or :meth:`stop`."""
        self._worker.run()

    def stop(self) -> None:
        """Stop starting new runs in this process."""
        self._worker.stop()

    def __enter__(self) -> Self:
        self._worker.start()
        return self

    def __exit__(self, *raised: object) -> None:
        self._worker.finish()

    def run_job(
        self,
        function: Callable[[Run, Any], object],
        timer: str | None = None,
        *,
        data: Any = STORED,
        due: datetime | None = None,
    ) -> Any:
        """For tests: call a job immediately, as the worker would, and return its result.

        For a timer handler, pass the name of a ``timer``.  The timer must exist unless you pass
        ``data``, and is left unchanged.  For a schedule, calls with the same ``due`` count as
        attempts of one run.
        """
        return self._jobs.run_job(function, timer, data, due)

    def apply_timer_changes(self) -> None:
        """Apply the timer changes in the outbox now, for tests whose transaction never commits."""
        self._core.outbox.flush_all()


class TimerSet:
    """A named set of timers, returned by :meth:`Database.timers`.

    Each change commits with the ``session`` you pass, or takes effect immediately if that is None.
    """

    def __init__(self, jobs: Jobs, make_timers: Callable[[], Timers]) -> None:
        self._jobs, self._core, self._make_timers = jobs, jobs.core, make_timers
        self.name = make_timers().name

    def set(self, session: Session | None, name: str, **options: Unpack[TimerArguments]) -> None:
        """Set or replace the timer ``name``; see :meth:`uring.client.sync.Timers.set`."""
        self._core.set(self._make_timers(), session, name, options)

    def set_many(
        self, session: Session | None, timers: Mapping[str, TimerArguments], *, replace: bool = True
    ) -> None:
        """Set any number of timers, each with the arguments of :meth:`set`."""
        self._core.set_many(self._make_timers(), session, timers, replace)

    def cancel(self, session: Session | None, name: str) -> None:
        """Delete the timer ``name``, if there is one."""
        self._core.cancel(self._make_timers(), session, name)

    def history(self, name: str) -> list[PastRun]:
        """Return the recent attempts and cancellations of the timer ``name``.

        The list is empty unless the set's ``keep`` option turns the history on.
        """
        return self._make_timers().history(name)

    def get(self, name: str) -> Timer | None:
        """Return the timer ``name``, ignoring changes that are still in the outbox."""
        return self._make_timers().get(name)

    def list(self, prefix: str = "", *, limit: int | None = None) -> list[Timer]:
        """Return up to ``limit`` timers whose names begin with ``prefix``.

        Like :meth:`get`, this ignores changes that have not reached the cluster yet.
        """
        return self._make_timers().list(prefix, limit=limit)

    def retry(self, name: str) -> bool:
        """Retry the timer ``name`` now, or return False if it has no failed run."""
        return self._make_timers().retry(name)

    def retry_failed(self, prefix: str = "") -> int:
        """Retry all failed timers whose names start with ``prefix``, and return how many."""
        return self._make_timers().retry_failed(prefix)

    def handler(self, **options: Unpack[HandlerOptions]) -> Callable[[F], F]:
        """Register ``function(run, session)`` for the worker to call on each due timer."""
        return self._jobs.handler(self._make_timers, options)
