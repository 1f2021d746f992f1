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
from uring.client.arguments import TTL_SECONDS
from uring.client.jobs.timers.records import Timer, TimerArguments
from uring.client.sync import Client, Lock, Run, Timers
from uring.integrations.sql.backend import KEEP_DAYS
from uring.integrations.sql.options import HandlerOptions, ScheduleOptions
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
        """Let the worker call ``function(run, session)``, whose transaction commits once per run.

        ``name`` is by default the dotted path of the function.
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

        The next holder begins after the session's transaction has ended.  Raises LockTimeout if
        that takes more than ``wait`` seconds, and LockLost if the lock was lost; the block then has
        no effect in the database.
        """
        return self._core.lock(session, name, wait, ttl, witness)

    def backlog(self) -> Backlog:
        """Return the ``size`` of the outbox, and its ``age`` in seconds."""
        return self._core.outbox.backlog()

    def run(self) -> None:
        """Run the jobs and relay the outbox, until SIGTERM or :meth:`stop`."""
        self._worker.run()

    def stop(self) -> None:
        """Start no more runs in this process."""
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
        """For tests: call a job now, as the worker does, and return its result.

        A handler needs the name of a ``timer``, which must be set unless ``data`` is given, and is
        not changed.  Calls of a schedule with the same ``due`` are attempts of one run.
        """
        return self._jobs.run_job(function, timer, data, due)

    def apply_timer_changes(self) -> None:
        """For tests whose sessions join a transaction that never commits: relay the outbox now."""
        self._core.outbox.flush_all()


class TimerSet:
    """A set of timers, made by :meth:`Database.timers`.

    A change commits with its ``session``.  With None instead, it takes effect immediately.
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
        """Return the recent attempts and cancellations of a timer, if the set has ``keep``."""
        return self._make_timers().history(name)

    def get(self, name: str) -> Timer | None:
        """Return the timer ``name``, without the changes that wait in the outbox."""
        return self._make_timers().get(name)

    def list(self, prefix: str = "", *, limit: int | None = None) -> list[Timer]:
        """Return the timers whose names begin with ``prefix``, as :meth:`get` does."""
        return self._make_timers().list(prefix, limit=limit)

    def retry(self, name: str) -> bool:
        """Make a failed timer due now, and return whether there was one."""
        return self._make_timers().retry(name)

    def retry_failed(self, prefix: str = "") -> int:
        """Retry the failed timers whose names begin with ``prefix``, and return their number."""
        return self._make_timers().retry_failed(prefix)

    def handler(self, **options: Unpack[HandlerOptions]) -> Callable[[F], F]:
        """Let the worker call ``function(run, session)`` for each timer that is due."""
        return self._jobs.handler(self._make_timers, options)
