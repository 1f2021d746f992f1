"""Timers that commit with a SQLAlchemy session, and the handlers that run them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Literal, Unpack, overload

from sqlalchemy.orm import Session

from uring.client import TimerArguments
from uring.core.recipes.jobs.timer_arguments import Replace
from uring.core.recipes.values import Data
from uring.integrations.application.options import HandlerOptions
from uring.integrations.application.timer_sets import BaseTimerSet

if TYPE_CHECKING:
    from uring.client.sync.facade import JobResult
    from uring.client.sync.generated import AnyTimerRun


class TimerSet(BaseTimerSet[Data]):
    """A named set of timers, returned by :meth:`Database.timers`.

    Each change takes effect when the ``session`` that you pass commits.  If you pass None as the
    session, the change takes effect immediately.
    """

    @property
    def name(self) -> str:
        """The name of the set, including the prefix."""
        return self._application.prefixed(self._declared_name)

    def set(
        self, session: Session | None, name: str, **options: Unpack[TimerArguments[Data]]
    ) -> None:
        """Create or replace the timer ``name`` when ``session`` commits.

        If ``session`` is None, the timer is set immediately.  Takes the same options as
        :meth:`uring.client.sync.Timers.set`, such as ``after`` and ``data``.
        """
        self._set(session, name, options)

    def set_many(
        self,
        session: Session | None,
        timers: Mapping[str, TimerArguments[Data]],
        *,
        replace: Replace = True,
    ) -> None:
        """Set many timers when ``session`` commits, or immediately if ``session`` is None.

        ``timers`` maps each timer's name to its options for :meth:`set`.  ``replace`` has the same
        meaning as there.
        """
        self._set_many(session, timers, replace)

    def cancel(self, session: Session | None, name: str) -> None:
        """Delete the timer ``name`` when ``session`` commits.

        If ``session`` is None, the timer is deleted immediately.  Cancelling a timer that does not
        exist is not an error.
        """
        self._cancel(session, name)

    @overload
    def handler[R: JobResult](
        self, function: Callable[[AnyTimerRun[Data], Any], R], /
    ) -> Callable[..., R]: ...

    @overload
    def handler[R: JobResult](
        self, /, *, atomic: Literal[True] = True, **options: Unpack[HandlerOptions]
    ) -> Callable[[Callable[[AnyTimerRun[Data], Any], R]], Callable[..., R]]: ...

    @overload
    def handler[R: JobResult](
        self, /, *, atomic: Literal[False], **options: Unpack[HandlerOptions]
    ) -> Callable[[Callable[[AnyTimerRun[Data]], R]], Callable[..., R]]: ...

    def handler(
        self, function: Any = None, /, *, atomic: bool = True, **options: Unpack[HandlerOptions]
    ) -> Any:
        """Register the decorated ``function(run, session)`` as the job for this set's timers.

        The session is committed when the function returns, so the function must not commit it.  The
        same transaction records the run, so each run's changes are committed only once.  Takes the
        same options as :meth:`uring.client.sync.Timers.run`, such as ``retries``.

        :param atomic: If False, the function takes only ``run``, and no transaction is open while
            it runs.  Use this for slow calls to other services.
        """
        return self._handler(function, atomic, None, options)
