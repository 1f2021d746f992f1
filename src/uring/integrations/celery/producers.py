"""Lets a thread send a whole chain, group or chord with one producer from Celery's pool."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from threading import local
from typing import Any

from celery import Celery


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
    def hold(self) -> Iterator[Any]:
        with self._acquire() as producer:
            self._thread.producer = producer
            try:
                yield producer
            finally:
                self._thread.producer = None
