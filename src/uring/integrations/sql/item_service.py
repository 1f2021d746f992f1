"""Serves a set of items in the background, and starts and stops together with the jobs."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from datetime import timedelta
from typing import Any, Literal, TypedDict

from uring.client.argument_checks import check_number, check_timeout
from uring.client.errors import RETRY_SECONDS, is_transient
from uring.client.jobs.lifecycle import Service
from uring.errors import DiskFull, UringError
from uring.integrations.sql.backend import Backend, core_of
from uring.runtime.base import Condition


class AssignmentOptions(TypedDict, total=False):
    """The options of :meth:`uring.client.Client.assignments` that the integrations pass on."""

    count: int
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


class ItemService(Service):
    """Unlike ``Assignments.run``, this waits for the cluster, and leaves SIGTERM to its caller."""

    def __init__(self, backend: Backend, make_assignments: Callable[[], Any]) -> None:
        super().__init__(backend.context)
        self._log = backend.log
        self._make_assignments = make_assignments
        self._assignments = core_of(make_assignments())
        self._changed = Condition(self._runtime)
        self._in_loop: Callable[[Callable[[], object]], object] = self._runtime.call_soon
        self.name = self._assignments.name

    @property
    def _title(self) -> str:
        return f"the items {self.name!r}"

    async def start(self, work: Callable[[Any], Any], options: ItemHandlerOptions) -> None:
        state = self._context.state
        state.workers[self] = None
        state.failures.pop(self._title, None)
        self._failures = state.failures
        self._in_loop = self._runtime.threadsafe()
        self._serving = self._runtime.start(self._serve(work, options), self._ended)

    def _wake(self) -> None:
        self._in_loop(self._stop_serving)

    def _stop_serving(self) -> None:
        self._assignments.stop()
        self._changed.notify()

    async def _serve(self, work: Callable[[Any], Any], options: ItemHandlerOptions) -> None:
        has_warned = False
        while not self._is_stopping:
            try:
                await self._assignments._serve(work, **options)
                return
            except UringError as error:
                if not is_transient(error) and not isinstance(error, DiskFull):
                    raise
                if not has_warned:
                    has_warned = True
                    self._log.warning("cannot serve %s yet, will retry: %s", self._title, error)
            self._assignments = core_of(self._make_assignments())
            await self._changed.until(lambda: self._is_stopping, RETRY_SECONDS)
