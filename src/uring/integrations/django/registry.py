"""The jobs that the modules of the project have declared, and how each of them is called."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from attrs import frozen

from uring.client.arguments import check_flag
from uring.integrations.django.row_locks import check_database
from uring.integrations.django.values import aware_times_in_queries

if TYPE_CHECKING:
    from uring.client.sync import Run, Schedule, Timers


@frozen(kw_only=True)
class Job:
    """The function of a schedule, or the handler of a set of timers."""

    name: str
    function: Callable[[Run], object]
    atomic: bool
    using: str

    @property
    def title(self) -> str:
        """The name of the job in messages."""
        raise NotImplementedError

    def check(self) -> None:
        """Raise ValueError, TypeError or ImproperlyConfigured if the job cannot start."""
        function = self.function
        if inspect.iscoroutinefunction(function) or inspect.isgeneratorfunction(function):
            raise TypeError("a job must be an ordinary function, without `async def` or `yield`")
        try:
            inspect.signature(function).bind("run")
        except TypeError:
            raise TypeError("a job is called with one argument, the run") from None
        if check_flag("atomic", self.atomic):
            check_database(self.using)

    def start(self) -> Schedule | Timers:
        """Offer to run the job in this process."""
        raise NotImplementedError

    def key_of(self, run: Run) -> str:
        """Return the key that exists as long as ``run`` can be repeated."""
        raise NotImplementedError

    def call(self, run: Run, is_local: bool = False) -> Any:
        """Call the function; with ``atomic``, only if no other attempt has committed its effect.

        No cluster knows of a run that ``is_local``.
        """
        from uring.integrations.django.atomic_jobs import call_once  # models need loaded apps

        with aware_times_in_queries():
            if self.atomic:
                return call_once(self.function, run, self.key_of(run), self.using, is_local)
            return self.function(run)


jobs: list[Job] = []
