"""Wakes a worker's tasks when something has changed."""

from __future__ import annotations

from collections.abc import Iterable

from uring.utils.runtime.base import Condition, Runtime


class Changes(Condition):
    """Notified when the ring's state, a gate, a claim or the session has changed."""

    __slots__ = ("_touched", "count")

    def __init__(self, runtime: Runtime) -> None:
        super().__init__(runtime)
        self.count = 0
        self._touched: set[int] = set()

    def notify(self) -> None:
        self.count += 1
        super().notify()

    def wake(self) -> None:
        """Wake the waiters, without asking for another review."""
        super().notify()

    def touch(self, vnodes: Iterable[int]) -> None:
        """Make the reconciler look at these vnodes again."""
        self._touched.update(vnodes)
        self.notify()

    @property
    def has_touched(self) -> bool:
        return bool(self._touched)

    def take_touched(self) -> set[int]:
        touched = self._touched
        self._touched = set()
        return touched
