"""Registers an application's SQLAlchemy jobs, and calls each atomic job in a transaction."""

from __future__ import annotations

import inspect
import os
from collections.abc import Callable
from datetime import datetime
from functools import partial
from typing import Any, TypeVar

from attrs import define, field, frozen
from sqlalchemy.orm import Session

from uring.client.argument_checks import check_flag
from uring.client.wrappers import core_of
from uring.errors import NotFound
from uring.integrations.sql.atomic_jobs import AtomicJob
from uring.integrations.sql.job_options import (
    HandlerOptions,
    ScheduleOptions,
    check_handler_options,
    check_limits,
    check_timetable,
    dotted_path,
    with_limit_caller,
)
from uring.integrations.sql.outbox_table import timer_digest
from uring.integrations.sql.pending_cancellations import OutboxReader, skip_if_superseded
from uring.integrations.sql.preparation import begin_preparation, end_preparation
from uring.integrations.sqlalchemy.backend import SessionConnection
from uring.integrations.sqlalchemy.binds import connection_of
from uring.integrations.sqlalchemy.core import Core
from uring.integrations.sqlalchemy.pools import discarding_state
from uring.integrations.sqlalchemy.scopes import as_scoped_session, refusing_commit

F = TypeVar("F", bound=Callable[..., Any])
STORED: Any = object()
_EARLY_COMMIT = (
    "a job must not commit its session, which is committed when the job returns; use "
    "session.flush() or session.begin_nested()"
)


@frozen
class Job:
    function: Callable[..., Any]
    is_handler: bool
    atomic: bool
    make_service: Callable[[], Any]
    start_options: HandlerOptions


@define
class Jobs:
    core: Core
    declared: dict[str, Job] = field(factory=dict, init=False)
    """The registered jobs, keyed by the description used for them in messages."""
    _outbox_reader: OutboxReader = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._outbox_reader = OutboxReader(self.core.backend)

    def handler(
        self, make_timers: Callable[[], Any], atomic: bool, options: HandlerOptions
    ) -> Callable[[F], F]:
        check_handler_options(options)
        check_limits(self.core.backend.context.runtime, options)

        def register(function: F) -> F:
            title = f"the handler of the timers {make_timers().name!r}"
            self._declare(title, Job(function, True, atomic, make_timers, options))
            return function

        return register

    def schedule(
        self, cron: str | None, name: str | None, atomic: bool, options: ScheduleOptions
    ) -> Callable[[F], F]:
        if callable(cron):
            raise TypeError('@schedule needs arguments, as in @database.schedule(cron="0 3 * * *")')
        check_timetable(cron, options)

        def register(function: F) -> F:
            full_name = self.core.prefixed(dotted_path(function) if name is None else name)
            make = partial(self.core.client.schedule, full_name, cron, **options)
            self._declare(f"the schedule {make().name!r}", Job(function, False, atomic, make, {}))
            return function

        return register

    def _declare(self, title: str, job: Job) -> None:
        self.core.backend.check_job(job.function)
        if check_flag("atomic", job.atomic):
            arguments = ["run", "session"]
            expected = "two arguments: run and session; for a job without one, pass atomic=False"
        else:
            arguments = ["run"]
            expected = "one argument, the run, because atomic=False gives it no session"
        try:
            inspect.signature(job.function).bind(*arguments)
        except TypeError:
            raise TypeError(f"{title} is called with {expected}") from None
        if self.declared.setdefault(title, job) is not job:
            raise ValueError(f"{title} is declared twice")
        self.core.on_declaration()

    def start(self, job: Job) -> Any:
        """Start claiming runs of ``job`` in this process, and return its schedule or timer set."""
        service = job.make_service()
        as_job = self.core.backend.as_job
        options = with_limit_caller(
            job.start_options, as_job(self.core.backend.call_without_session)
        )
        service.start(as_job(partial(self._call, job)), **options)
        return service

    def run_job(
        self,
        function: object,
        timer: str | None,
        data: Any,
        due: datetime | None,
        concurrency_key: str | None,
    ) -> Any:
        wanted = function, timer is not None
        job = next(
            (it for it in self.declared.values() if (it.function, it.is_handler) == wanted), None
        )
        if job is None:
            raise ValueError(
                f"{function!r} is not a job of this kind; call run_job(function) for a schedule, "
                "and run_job(function, timer) for a timer handler"
            )
        service = job.make_service()
        if timer is None:
            run = service.local_run(due)
            # The run's ID derives from its due time.  If the test has frozen the clock, a second
            # call would get the same ID and be skipped as a duplicate, so use a random ID.
            if due is None:
                core_of(run).id = os.urandom(16).hex()
            return self._call(job, run, is_local=True)
        if data is STORED:
            self.core.outbox.flush([timer_digest(service.name, timer)])
            if (found := self.core.backend.wait(service.get(timer))) is None:
                raise NotFound(f"the timer {timer!r} is not set; commit it first, or pass data=")
            data = found.data
            due = due or found.due
            if concurrency_key is None:
                concurrency_key = found.concurrency_key
        run = service.local_run(timer, data, due, concurrency_key=concurrency_key)
        return self._call(job, run, is_local=True)

    def _call(self, job: Job, run: Any, is_local: bool = False) -> Any:
        if job.atomic:
            return self._call_atomically(job, run, is_local)
        if job.is_handler and not is_local and skip_if_superseded(run, [self._outbox_reader]):
            return None
        return self.core.backend.call_without_session(job.function, run)

    def _call_atomically(self, job: Job, run: Any, is_local: bool) -> Any:
        backend = self.core.backend
        begin_preparation(run)
        with backend.flask.context(), backend.unwrap(given := backend.new_session()) as session:
            connection = SessionConnection(backend, session, is_of_job=True)
            call = partial(self._call_in_session, job, run, given, session)
            return AtomicJob(backend, connection, run, is_local).call_once(call)

    def _call_in_session(self, job: Job, run: Any, given: Any, session: Session) -> object:
        backend = self.core.backend
        # A commit would record the run as done, so if the job failed afterwards, its retry would be
        # skipped.
        with (
            refusing_commit(session, _EARLY_COMMIT),
            discarding_state(connection_of(session)),
            as_scoped_session(backend.given_sessions, given, session),
        ):
            end_preparation(run)
            return backend.finish_job(job.function(run, given))
