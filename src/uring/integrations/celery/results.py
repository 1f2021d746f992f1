"""Keeps Celery from subscribing to the results of delayed tasks.

Celery subscribes to each member of a group as soon as it creates the group's result, and stays
subscribed until somebody reads it.  Neither the caller of ``send_later`` nor beat ever does.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from celery import Celery
from celery.backends.base import DisabledBackend
from celery.result import AsyncResult

_is_sending = ContextVar("is_sending", default=False)


class AppWithoutResults:
    """A stand-in for an app, whose signatures can be frozen without contacting a result backend."""

    def __init__(self, app: Celery[Any]) -> None:
        self._app = app
        # A registered task would create its result with the real backend.
        self.tasks: dict[str, Any] = {}

    def __getattr__(self, name: str) -> Any:
        return getattr(self._app, name)

    def AsyncResult(self, task_id: str) -> AsyncResult[Any]:
        return AsyncResult(task_id, backend=DisabledBackend(self._app), app=self._app)


class _Subscriber:
    """Wraps a backend's ``add_pending_result``, which other threads may still need."""

    def __init__(self, subscribe: Any) -> None:
        self._subscribe = subscribe

    def __call__(self, result: Any, *arguments: Any, **options: Any) -> Any:
        return result if _is_sending.get() else self._subscribe(result, *arguments, **options)


@contextmanager
def without_subscriptions(app: Celery[Any]) -> Iterator[None]:
    """Let this thread send tasks without waiting for their results.

    Sending needs the real backend, which stores the state of chords.
    """
    backend: Any = app.backend
    if not isinstance(backend.add_pending_result, _Subscriber):
        backend.add_pending_result = _Subscriber(backend.add_pending_result)
    with _is_sending.set(True):
        yield
