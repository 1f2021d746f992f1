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
"""The running workers, each with the function by which any thread can call into its loop."""
inline_workers: list[Callable[[], AbstractContextManager[Callable[[float], object]]]] = []
"""Frameworks whose jobs run only while a test moves the clock.  Each block yields a function that
runs a job in the test's thread, or waits for at most so many seconds."""
offset = 0.0
"""The seconds by which the clock of jobs is ahead of the wall clock."""


def job_time(runtime: Runtime) -> float:
    """Return the seconds since 1970 by which due times are computed."""
    return runtime.wall_time() + offset
