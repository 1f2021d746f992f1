"""The registry of the jobs that the Django project has declared, and the code that calls them."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import partial
from threading import Event
from typing import TYPE_CHECKING, Any, TypeAlias

from attrs import frozen
from django.core.exceptions import ImproperlyConfigured
from django.db import transaction
from django.db.transaction import TransactionManagementError
from django.utils.module_loading import import_string

from uring.client.argument_checks import check_flag
from uring.client.jobs.error_text import describe_error
from uring.client.jobs.results import RolledBack
from uring.client.jobs.retry_options import GiveUp
from uring.integrations.django.backend import DjangoBackend, DjangoConnection, check_database
from uring.integrations.django.configuration import read_setting
from uring.integrations.django.conversions import aware_times_in_queries
from uring.integrations.django.job_connections import call_and_clean_up
from uring.integrations.django.lazy_client import client
from uring.integrations.sql.atomic_jobs import AtomicJob
from uring.integrations.sql.preparation import begin_preparation, end_preparation

if TYPE_CHECKING:
    from uring.client.sync import Run, Schedule, Timers
    from uring.client.sync.facade import JobResult

Caller: TypeAlias = Callable[..., Any]
"""A wrapper that is called as ``caller(function, *arguments)`` and returns the result."""


@frozen(kw_only=True)
class Job:
    """A declared job: either a scheduled function or the handler for a timer set."""

    name: str
    function: Callable[[Any], object]
    atomic: bool
    using: str

    @property
    def title(self) -> str:
        raise NotImplementedError

    def check(self) -> None:
        function = self.function
        if inspect.iscoroutinefunction(function) or inspect.isgeneratorfunction(function):
            raise TypeError("a job must be an ordinary function, without `async def` or `yield`")
        try:
            inspect.signature(function).bind("run")
        except TypeError:
            raise TypeError("a job is called with one argument, the run") from None
        if check_flag("atomic", self.atomic):
            check_database(self.using)

    def start(
        self, call: Callable[[Run], JobResult], caller: Caller = call_and_clean_up
    ) -> Schedule | Timers:
        """Start claiming this job's runs in this process, and pass each run to ``call``.

        :param caller: Wraps the calls of a ``rate_limit`` function in the job's options, which may
            use the ORM.
        """
        raise NotImplementedError

    def work(self, run: Run) -> Any:
        """Execute a run that ``manage.py uring_worker`` has claimed."""
        return self.call(run)

    def call(self, run: Run, is_local: bool = False) -> Any:
        """Call the job's function with ``run``, and return its result.

        An ``atomic`` job is skipped if another attempt has already committed.  Pass
        ``is_local=True`` for a run that a test has created without a cluster.
        """
        with aware_times_in_queries():
            return self._call_once(run, is_local) if self.atomic else self.function(run)

    def _call_once(self, run: Run, is_local: bool) -> object:
        begin_preparation(run)
        job = AtomicJob(DjangoBackend(self.using), DjangoConnection(self.using), run, is_local)
        is_committed = Event()
        try:
            return job.call_once(partial(self._call_in_transaction, run, is_committed))
        except Exception as error:
            # The transaction has committed, so the error came from an on_commit hook.  Give up,
            # because a retry would skip the job and would not run its hooks again.
            if is_committed.is_set() and not is_local:
                cause = error.__cause__ if isinstance(error, RolledBack) else error
                raise GiveUp(f"an on_commit hook raised {describe_error(cause)}") from cause
            raise

    def _call_in_transaction(self, run: Run, is_committed: Event) -> object:
        transaction.on_commit(is_committed.set, self.using, robust=True)
        end_preparation(run)
        result = self.function(run)
        if transaction.get_rollback(self.using):
            raise TransactionManagementError(
                "the job has returned, but its transaction is marked for rollback; to catch a "
                "database error, put the query in a transaction.atomic() block of its own"
            )
        return result


jobs: list[Job] = []


def add_job_hooks() -> None:
    """Register the hooks listed in ``URING["AROUND_JOBS"]`` with the client.

    Raises ImproperlyConfigured if an entry is not the dotted path of a hook.
    """
    for path in read_setting().get("AROUND_JOBS", ()):
        try:
            client.around_jobs(import_string(path))
        except (ImportError, AttributeError, TypeError) as error:
            raise ImproperlyConfigured(
                f"URING['AROUND_JOBS'] has {path!r}, which is not the path of a hook: {error}"
            ) from None
