"""What the three kinds of declared jobs share: schedules, timer handlers and item handlers."""

from collections.abc import Callable
from datetime import datetime
from functools import partial
from typing import Any

from attrs import frozen

from uring.client.signatures import accepts
from uring.core.recipes.argument_checks import check_flag
from uring.integrations.application.base import Application

type Caller = Callable[..., Any]
"""A wrapper that is called as ``caller(function, *arguments)`` and returns the result."""
STORED: Any = object()
"""Stands for the data that a timer or item has in the cluster."""


@frozen(kw_only=True, eq=False)
class Job:
    application: Application[Any]
    name: str
    """The name of the schedule or set, without the environment's prefix."""
    function: Callable[..., Any]
    using: str | None
    atomic: bool = False

    @property
    def title(self) -> str:
        raise NotImplementedError

    def handles_timers(self, name: str) -> bool:
        return False

    def declare(self) -> None:
        if not self.application.defers_checks:
            self.check()
            self.check_unique()
        self.application.registry.add_job(self)

    def check_unique(self) -> None:
        if self.application.registry.is_duplicate(self):
            raise ValueError(f"{self.title} is declared twice")

    def check(self) -> None:
        """Raise if the declaration is invalid.  This needs neither the cluster nor a database."""
        application = self.application
        application.check_function(self.function)
        if check_flag("atomic", self.atomic):
            application.check_database(self.using, atomic=True)
        arguments, expected = self._arguments()
        if not accepts(self.function, arguments):
            raise TypeError(f"{self.title} is called with {expected}")

    def _arguments(self) -> tuple[list[str], str]:
        """Return the names of the function's arguments, and a description for error messages."""
        if not self.application.passes_session:
            return ["run"], "one argument, the run"
        if not self.atomic:
            return ["run"], "one argument, the run, because atomic=False gives it no session"
        advice = "for a job without one, pass atomic=False"
        return ["run", "session"], f"two arguments: run and session; {advice}"

    def start(self, caller: Caller | None = None) -> Any:
        """Start running this job in this process, and return the service that does so, if any.

        :param caller: For tests, wraps each call of the program's code.
        """
        raise NotImplementedError

    def work(self, run: Any) -> Any:
        """Execute a run that a worker has claimed."""
        return self.call(run)

    def call(self, run: Any, is_local: bool = False) -> Any:
        if self.atomic:
            return self.application.call_atomically(self.function, run, self.using, is_local)
        return self.application.call(self.function, run)

    def local_run(self, timer: str | None, data: Any, due: datetime | None, key: str | None) -> Any:
        """Return a run for ``run_job``, or None if its arguments are for another kind of job."""
        return None

    def _for_client(self, caller: Caller | None) -> Callable[..., Any]:
        return self.application.as_job(self.work) if caller is None else partial(caller, self.call)


def run_locally(
    application: Application[Any],
    function: object,
    timer: str | None,
    data: Any,
    due: datetime | None,
    concurrency_key: str | None,
) -> Any:
    """Call a job in the caller's thread, for ``run_job``."""
    for job in application.registry.jobs:
        if job.function == function and (run := job.local_run(timer, data, due, concurrency_key)):
            return job.call(run, is_local=True)
    raise ValueError(
        f"{function!r} is not a job of this kind; call run_job(function) for a schedule, and "
        "run_job(function, timer) for a timer handler"
    )
