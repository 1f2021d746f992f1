"""Manages Django's database connections in the threads where uring runs the project's code."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from datetime import timedelta
from functools import partial
from typing import Any, TypeVar

from django.core.cache import caches
from django.db import close_old_connections, connections, reset_queries

from uring.client.argument_checks import check_timeout
from uring.utils.runtime.base import Holder
from uring.utils.runtime.threaded import ThreadedRuntime

T = TypeVar("T")


class DjangoRuntime(ThreadedRuntime):
    """Cleans up database connections around each job, as Django does around each request."""

    def call_work(self, work: Callable[..., Any], holder: Holder) -> Awaitable[Any]:
        return super().call_work(partial(_call, work), holder)


def _call(work: Callable[[Any], object], holder: Any) -> object:
    holder.wait_lost = partial(_wait_lost, holder)
    return call_and_clean_up(work, holder)


def call_and_clean_up(function: Callable[..., T], *arguments: object) -> T:
    """Call project code in one of uring's threads, and close its connections afterwards."""
    close_old_connections()
    try:
        return function(*arguments)
    finally:
        # Close persistent connections too, because the thread may exit now and would leak them.
        connections.close_all()
        caches.close_all()


def _wait_lost(holder: Any, timeout: float | timedelta | None = None) -> Any:
    """Close this thread's idle database connections, and then call ``holder.wait_lost``.

    Each partition's handler waits in its own thread.  If every waiting thread kept its connection,
    a process with many partitions could exceed the database's connection limit.
    """
    if check_timeout("timeout", timeout) != 0:
        reset_queries()
        for each in connections.all(initialized_only=True):
            if each.autocommit and not each.in_atomic_block:
                each.close()
    return type(holder).wait_lost(holder, timeout)
