"""The jobs that a client runs side by side, and that would crash together."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, TypeAlias

from uring.runtime.base import Cancellable, Condition, Runtime

if TYPE_CHECKING:
    from uring.client.context import Context

Mark: TypeAlias = Callable[[bool], Awaitable[object]]
"""Stores in the cluster whether an attempt is the only one of its client."""
DRAIN_SECONDS = 10.0
"""The longest time that an isolated job waits for the jobs that are running already."""


class Company:
    """Lets one suspect run at a time, and notes when a crash can have only one cause."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._has_suspect = False
        self._isolated: object = None
        """The member that keeps other jobs from starting."""
        self._isolation_timer: Cancellable | None = None
        self._waiting: dict[Callable[[], None], None] = {}
        self._members: dict[object, Mark | None] = {}
        self._marked: object = None
        self._is_marking = False
        self._changed = Condition(runtime)

    @classmethod
    def of(cls, context: Context) -> Company:
        return context.state.shared(cls).setdefault(None, cls(context.runtime))

    def is_open(self, wake: Callable[[], None]) -> bool:
        """Return whether a job may be claimed now; if not, call ``wake`` when it can ask again."""
        if self._isolated is not None:
            self._waiting[wake] = None
        return self._isolated is None

    async def isolate(self, member: object, seconds: float) -> None:
        """Let no other job be claimed for ``seconds``, and give the running ones time to finish."""
        self._end_isolation()
        self._isolated = member
        self._isolation_timer = self._runtime.call_later(seconds, self._end_isolation)
        await self._changed.until(lambda: not self._members, DRAIN_SECONDS)

    def _end_isolation(self) -> None:
        if self._isolation_timer is not None:
            self._isolation_timer.cancel()
            self._isolated = self._isolation_timer = None
            self._runtime.call_soon(self._wake_waiting)

    def admit_suspect(self, wake: Callable[[], None]) -> bool:
        """Return whether a suspect may run now; if not, call ``wake`` when it can ask again."""
        if self._has_suspect:
            self._waiting[wake] = None
            return False
        self._has_suspect = True
        return True

    def dismiss_suspect(self) -> None:
        self._has_suspect = False
        self._wake_waiting()

    def _wake_waiting(self) -> None:
        waiting, self._waiting = self._waiting, {}
        for wake in waiting:
            wake()

    async def enter(self, member: object, mark: Mark | None) -> None:
        """Wait until a job may start.  It has a ``mark`` if its crash can end its run."""
        self._members[member] = mark
        if self._is_marking or self._marked is not self._alone():
            await self._update_marks()

    def keep(self, member: object) -> None:
        """Count a job that still runs after the end of its attempt."""
        self._members[member] = None

    def leave(self, member: object) -> None:
        self._members.pop(member, None)
        if self._marked is member:
            self._marked = None
        if self._alone() is not None:
            self._runtime.spawn(self._update_marks())
        if self._isolated is member:
            self._end_isolation()
        self._changed.notify()

    def _alone(self) -> object:
        """Return the member that should be marked, if any."""
        if len(self._members) != 1:
            return None
        ((member, mark),) = self._members.items()
        return None if mark is None else member

    async def _update_marks(self) -> None:
        await self._changed.until(lambda: not self._is_marking)
        self._is_marking = True
        try:
            while self._marked is not (alone := self._alone()):
                is_alone = self._marked is None
                member = alone if is_alone else self._marked
                self._marked = alone if is_alone else None
                if (mark := self._members[member]) is not None:
                    await mark(is_alone)
        finally:
            self._is_marking = False
            self._changed.notify()
