"""Lets a test move the clock of all schedules and timers in its process."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Protocol
from weakref import WeakKeyDictionary

from uring.client.context_managers import InLoop
from uring.client.key_calls import KeyCalls
from uring.runtime.base import Runtime


class Worker(Protocol):
    @property
    def _title(self) -> str: ...
    @property
    def is_stopping(self) -> bool: ...
    def _uses(self, endpoint: str) -> bool: ...
    async def _is_stored(self, calls: KeyCalls) -> bool: ...
    async def _is_idle(self, calls: KeyCalls) -> bool: ...
    def _wake(self) -> None: ...


workers: WeakKeyDictionary[Worker, InLoop] = WeakKeyDictionary()
"""Maps each running worker to a thread-safe function that schedules a call in its event loop."""
inline_workers: list[Callable[[], AbstractContextManager[Callable[[float], object]]]] = []
"""Workers whose jobs run in the test's own thread, and only while the test advances the clock.
Each entry is a factory for a context manager, which yields a function.  Calling that function runs
one job, waiting up to the given number of seconds for a job to become due.

Each entry returns a context manager that yields a function.  That function runs one job, or waits
up to the given number of seconds for one.
"""
offset = 0.0
"""How many seconds a test has moved the job clock ahead of the wall clock."""


def job_time(runtime: Runtime) -> float:
    """Return the Unix time used to decide which jobs are due, including any test offset."""
    return runtime.wall_time() + offset
