"""Compaction of the history, which the leader proposes if there are too many changes."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from attrs import define, field
from twisted.python.failure import Failure

from uring.engine.callbacks import Done
from uring.keyspace import history
from uring.keyspace.commands import Compact
from uring.node.context import Context
from uring.node.requests.queries import QueryRunner


@define(eq=False)
class HistoryCompaction:
    context: Context
    queries: QueryRunner
    submit: Callable[[Sequence[Compact], Done], None]
    _is_busy: bool = field(default=False, init=False)
    _before: tuple[int, int] = field(default=(0, 0), init=False)
    """The newest floor that was computed, and the size of the records before it."""

    def tick(self, is_leading: bool) -> None:
        """As the leader, propose a compaction if the history exceeds its limits."""
        settings, state = self.context.settings, self.context.directory.state
        if self._is_busy or not is_leading:
            return
        revision, size = history.present(state)
        floor, before = history.floor(state), 0
        if floor == self._before[0]:
            before = self._before[1]
        if revision - floor > settings.history_entries or size - before > settings.history_bytes:
            excess = partial(
                history.excess,
                revisions_max=settings.history_entries,
                bytes_max=settings.history_bytes,
            )
            guard = self.context.runner.guard
            self._is_busy = self.queries.read(
                excess, lambda result: guard(partial(self._propose, floor, result))
            )

    def _propose(self, floor: int, result: Any) -> None:
        if isinstance(result, Failure):  # the state was replaced meanwhile, or its disk failed
            self._is_busy = False
            return
        self._before = result
        if result[0] > floor:
            self.submit([Compact(result[0])], self._proposed)
        else:
            self._is_busy = False

    def _proposed(self, results: Sequence[Any]) -> None:
        self._is_busy = False  # if the proposal has failed, the next tick repeats it
