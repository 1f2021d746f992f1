"""The jobs that the modules of the project have declared, and how each of them is called."""

from __future__ import annotations

import inspect
import logging
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING, Any

from attrs import frozen

from uring.client.arguments import check_flag
from uring.integrations.django.row_locks import RowBusy, atomic_with_row, check_database

if TYPE_CHECKING:
    from uring.client.sync import Run, Schedule, Timers

ROW_SECONDS = 2.0
"""A run that waits for its row looks so often whether it is still held."""
_logger = logging.getLogger("uring.django")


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
        from uring.integrations.django import fences  # models need the loaded applications

        if not self.atomic:
            return self.function(run)
        record = partial(fences.record_run, run, self.key_of(run), self.using)
        while True:
            fences.require_held(run)
            with ExitStack() as block:
                try:
                    is_new = block.enter_context(atomic_with_row(self.using, ROW_SECONDS, record))
                except RowBusy:
                    _logger.warning("%s waits for another transaction", run.title)
                    continue
                if not is_new:
                    _logger.warning("%s is skipped: its effect is committed already", run.title)
                    return None
                fences.require_held(run)
                result = self.function(run)
                if not is_local:
                    fences.confirm(run)
                return result


jobs: list[Job] = []
