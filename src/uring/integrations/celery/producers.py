"""Lets a thread send a whole chain, group or chord with one producer from Celery's pool."""

from collections.abc import Iterator
from contextlib import contextmanager
from threading import local
from typing import Any

from celery import Celery

from uring.integrations.celery.caller_context import Headers


class ReentrantProducers:
    """Wraps an app's ``producer_or_acquire`` so that a thread reuses the producer it already holds.

    Chains and chords ignore the producer that is passed to them, and acquire a second producer from
    the pool.  Without this wrapper, the threads could use up the pool in :meth:`hold`, and then
    deadlock while each waits for its second producer.
    """

    def __init__(self, acquire: Any) -> None:
        self._acquire = acquire
        self._thread = local()

    @classmethod
    def of(cls, app: Celery[Any]) -> ReentrantProducers:
        found: Any = app.producer_or_acquire
        producers = found if isinstance(found, cls) else cls(found)
        app.producer_or_acquire = producers  # type: ignore[assignment, method-assign]
        return producers

    def __call__(self, producer: Any = None) -> Any:
        return self._acquire(producer or getattr(self._thread, "producer", None))

    @contextmanager
    def hold(self, context: dict[str, Headers]) -> Iterator[Any]:
        """Yield this thread's producer, which sets the headers in ``context`` by task ID."""
        with self._acquire() as producer:
            self._thread.producer = _ContextProducer(producer, context) if context else producer
            try:
                yield self._thread.producer
            finally:
                self._thread.producer = None


class _ContextProducer:
    """Restores the caller's headers, which extensions may have replaced with beat's own context."""

    def __init__(self, producer: Any, context: dict[str, Headers]) -> None:
        self._producer = producer
        self._context = context

    def __getattr__(self, name: str) -> Any:
        return getattr(self._producer, name)

    def publish(self, *arguments: Any, **options: Any) -> Any:
        if task_id := options.get("correlation_id"):  # an event has none
            # A task that Celery adds, such as chord_unlock, gets the context of the first task.
            stored = self._context.get(task_id, next(iter(self._context.values())))
            headers = options["headers"]
            headers.update(stored)
            # Sentry nests a copy of the headers, which the worker exposes as request.headers.
            if isinstance(headers.get("headers"), dict):
                headers["headers"].update(stored)
        return self._producer.publish(*arguments, **options)
