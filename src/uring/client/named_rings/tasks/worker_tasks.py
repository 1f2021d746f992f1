"""Runs the tasks that concern a whole worker, each one at a time and with backoff."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from uring.client.named_rings.tasks.claims import Claims
from uring.client.named_rings.tasks.retries import Retries
from uring.client.workers.errors import StepFailed
from uring.errors import UringError


class WorkerTasks:
    def __init__(self, claims: Claims, retries: Retries) -> None:
        self._claims = claims
        self._retries = retries
        self._running: set[str] = set()

    def start_if_due(
        self, title: str, is_needed: bool, work: Callable[[], Awaitable[None]]
    ) -> None:
        """Start ``work`` if it is needed and due.  ``title`` names the task in error messages."""

        async def run() -> None:
            try:
                await work()
                self._retries.forget(title)
            except (StepFailed, UringError) as error:
                self._retries.fail(title, f"{title} cannot be stored: {error}")
            finally:
                self._running.discard(title)

        if title in self._running:
            return
        if not is_needed:
            self._retries.forget(title)
        elif self._retries.is_due(title):
            self._running.add(title)
            self._claims.start((), run)
