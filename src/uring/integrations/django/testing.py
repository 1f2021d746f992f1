"""Test helpers for Django projects."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any
from unittest import TestCase, TestResult

from uring.integrations.application.jobs import STORED, run_locally
from uring.integrations.django.conversions import as_aware
from uring.integrations.django.inline_worker import apply_timer_changes
from uring.integrations.django.project import project

if TYPE_CHECKING:
    from uring.testing.node import UringNode

    _Base = TestCase
else:
    _Base = object

__all__ = ["UringMixin", "run_job"]


class UringMixin(_Base):
    """A TestCase mixin that gives each test an empty node in place of the real cluster.

    The node is available as ``self.uring_node``.  List the mixin before ``TestCase`` in your base
    classes.  ``setUpTestData`` runs against a separate node, so anything that it stores in uring is
    invisible to the tests.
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
        """Run the test with a new, empty node as ``self.uring_node``."""
        with _fresh_node() as self.uring_node:
            try:
                return super().run(result)
            finally:
                # After a failed subtest, test --parallel pickles the finished test case.
                del self.uring_node

    def apply_timer_changes(self) -> None:
        """Apply the pending timer and item changes, as if the test's transaction committed.

        The changes would otherwise never take effect, because TestCase never commits.
        """
        apply_timer_changes()

    def advance(self, delta: timedelta | float = 0, **units: float) -> None:
        """Advance the clock of schedules and timers, and run the due jobs in this thread.

        Pass a number of seconds, a ``timedelta``, or timedelta's keyword arguments, as in
        ``advance(days=1)``.

        Pending timer changes are applied too, and the jobs run in the test's transaction.
        """
        self.uring_node.advance(delta, **units)


def run_job(
    function: Callable[[Any], object],
    timer: str | None = None,
    *,
    data: Any = STORED,
    due: datetime | None = None,
    concurrency_key: str | None = None,
) -> Any:
    """Call a job immediately in the test's thread and transaction, and return its result.

    Any exception from the job propagates to the caller.

    If you pass ``data``, no node is needed.

    :param function: A function decorated with ``@schedule`` or registered as a timer handler.
    :param timer: For a timer handler, the name of the timer to run.  The stored timer is not
        modified.  If it does not exist and you pass no ``data``, NotFound is raised.
    :param data: The value for ``run.data``.  Defaults to the timer's stored data.
    :param due: The value for ``run.due``.  For a schedule, calls with the same ``due`` count as
        attempts of the same run.
    :param concurrency_key: The value for ``run.concurrency_key``.  Without ``data``, it
        defaults to the timer's stored key.
    """
    return run_locally(project, function, timer, data, as_aware(due), concurrency_key)


def _fresh_node() -> AbstractContextManager[UringNode]:
    try:
        from uring.testing.node import fresh_node
    except ModuleNotFoundError as error:
        raise ImportError(
            "a test node needs the full uring package, but only the client is installed"
        ) from error
    return fresh_node()
