"""Support for the tests of a Django project."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import AbstractContextManager
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any
from unittest import TestCase, TestResult

from uring.errors import NotFound
from uring.integrations.django.conversions import as_aware, as_json
from uring.integrations.django.inline_worker import apply_timer_changes
from uring.integrations.django.registry import jobs
from uring.integrations.django.schedules import ScheduledJob
from uring.integrations.django.timer_sets import Handler

if TYPE_CHECKING:
    from uring.client.sync import Run
    from uring.testbed.node import UringNode

    _Base = TestCase
else:
    _Base = object

__all__ = ["UringMixin", "run_job"]

_STORED: Any = object()


class UringMixin(_Base):
    """Gives each test an empty node, ``self.uring_node``, in place of the real cluster.

    List it before ``TestCase`` in the base classes.  ``setUpTestData`` gets its own node.
    """

    uring_node: UringNode

    def __init_subclass__(cls, **arguments: Any) -> None:
        super().__init_subclass__(**arguments)
        if TestCase in cls.__mro__[: cls.__mro__.index(UringMixin)]:
            raise TypeError(f"UringMixin must precede TestCase in the bases of {cls.__name__}")

    @classmethod
    def setUpClass(cls) -> None:
        cls.uring_node = cls.enterClassContext(_fresh_node())
        super().setUpClass()

    def run(self, result: TestResult | None = None) -> TestResult | None:
        with _fresh_node() as self.uring_node:
            return super().run(result)

    def apply_timer_changes(self) -> None:
        """Apply the timer ``set`` and ``cancel`` calls that are waiting for a commit, in order."""
        apply_timer_changes()

    def advance(self, delta: timedelta | float = 0, **units: float) -> None:
        """Move the jobs' clock forward by ``delta``, and run the due jobs in this thread."""
        self.uring_node.advance(delta, **units)


def run_job(
    function: Callable[[Run], object],
    timer: str | None = None,
    *,
    data: Any = _STORED,
    due: datetime | None = None,
) -> Any:
    """Call a job as the worker would, but immediately, in this thread and its transaction.

    For a timer handler, pass the name of a ``timer``.  The timer must exist unless you pass
    ``data``, and is left unchanged.  For a schedule, calls with the same ``due`` count as attempts
    of one run.  Returns the result of ``function``, or propagates its exception.
    """
    due = as_aware(due)
    kind = ScheduledJob if timer is None else Handler
    job = next(
        (each for each in jobs if isinstance(each, kind) and each.function is function), None
    )
    if isinstance(job, ScheduledJob):
        run = job.schedule().local_run(due)
        if due is None:  # the time may be frozen
            run._core.id = os.urandom(16).hex()
    elif isinstance(job, Handler) and timer is not None:
        if data is _STORED:
            found = job.timer_set.get(timer)
            if found is None:
                raise NotFound(
                    f"the timer {timer!r} is not set, or still waits for a commit; "
                    "call apply_timer_changes() first, or pass data="
                )
            data, due = found.data, due or found.due
        run = job.timer_set._timers.local_run(timer, as_json(data), due)
    else:
        raise ValueError(
            f"{function!r} is not a job of this kind; call run_job(function) for a schedule, and "
            "run_job(function, timer) for the handler of timers"
        )
    return job.call(run, is_local=True)


def _fresh_node() -> AbstractContextManager[UringNode]:
    try:
        from uring.testbed.node import fresh_node
    except ModuleNotFoundError as error:
        raise ImportError(
            "a node for tests needs the whole package uring, and only the client is installed"
        ) from error
    return fresh_node()
