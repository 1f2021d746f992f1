"""Runs the handler of an assignment set in the background, as part of an integration's worker."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from datetime import timedelta
from typing import Any, Literal, TypedDict

from uring.client.argument_checks import check_number, check_timeout
from uring.client.jobs.background import BackgroundWorker
from uring.client.wrappers import core_of
from uring.integrations.sql.backend import Backend


class AssignmentOptions(TypedDict, total=False):
    """The options of :meth:`uring.client.Client.assignments` that the integrations pass on."""

    count: int
    worker: str | None
    grace: float | timedelta
    ttl: float | timedelta
    weight: int
    zone: str
    silent_for: float | timedelta | None
    on_stuck: Literal["kill"] | None


class ItemHandlerOptions(TypedDict, total=False):
    """The options of :meth:`uring.client.Assignments.run`."""

    stop_within: float | timedelta | None
    max_items: int | None


def check_item_handler(function: Callable[..., object], options: ItemHandlerOptions) -> None:
    for name in options.keys() - ItemHandlerOptions.__annotations__.keys():
        raise TypeError(f"a handler of items takes stop_within and max_items, but not {name}")
    check_timeout("stop_within", options.get("stop_within"))
    if (max_items := options.get("max_items")) is not None:
        check_number("max_items", max_items, 1)
    try:
        inspect.signature(function).bind("item")
    except TypeError:
        raise TypeError("a handler of items is called with one argument, the item") from None


class ItemService(BackgroundWorker):
    """Runs an item handler like ``Assignments.start``, but can be stopped from any thread."""

    def __init__(self, backend: Backend, make_assignments: Callable[[], Any]) -> None:
        self._assignments = core_of(make_assignments())
        self.name = self._assignments.name
        title = f"the items {self.name!r}"
        super().__init__(backend.context, title, self._serve_items, self._assignments.stop)
        self._in_loop: Callable[[Callable[[], object]], object] = self._runtime.call_soon

    async def start(self, work: Callable[[Any], Any], options: ItemHandlerOptions) -> None:
        self._work = work
        self._options = options
        self._in_loop = self._runtime.threadsafe()
        self.begin()

    async def _serve_items(self) -> None:
        await self._assignments._serve(self._work, **self._options)

    def _wake(self) -> None:
        self._in_loop(super()._wake)
