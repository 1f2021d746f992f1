"""Runs the handler of an assignment set in the background, as part of an integration's worker."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from uring.client.context import Context
from uring.client.internal import serve_items
from uring.client.jobs.background import BackgroundWorker
from uring.client.wrappers import core_of
from uring.integrations.application.options import ItemHandlerOptions


class ItemService(BackgroundWorker):
    """Runs an item handler like ``Assignments.start``, but leaves signals to the worker."""

    def __init__(self, context: Context, assignments: Any) -> None:
        self._assignments = core_of(assignments)
        self.name = self._assignments.name
        title = f"the items {self.name!r}"
        super().__init__(context, title, self._serve_items, self._assignments.stop)

    async def start(self, work: Callable[[Any], Any], options: ItemHandlerOptions) -> None:
        self._work = work
        self._options = options
        self.begin()

    async def _serve_items(self) -> None:
        await serve_items(self._assignments, self._work, **self._options)
