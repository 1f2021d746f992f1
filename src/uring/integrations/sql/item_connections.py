"""Limits how many database connections the transactions of a worker's items use together.

Each item has a thread or task of its own, so a worker with hundreds of items could otherwise use
up all of the server's connections.
"""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from uring.client.wrappers import core_of
from uring.integrations.sql.backend import Backend
from uring.integrations.sql.fence_table import require_held
from uring.utils.runtime.base import Condition

CONNECTIONS_MAX = 8
_LOOK_SECONDS = 0.5
"""How often a waiting item checks that it is still owned."""
_has_turn: ContextVar[bool] = ContextVar("has_turn", default=False)


@contextmanager
def turn_to_connect(backend: Backend, item: Any) -> Iterator[Callable[[], None]]:
    """Wait until ``item`` may connect, and yield a function that ends its turn early.

    A nested block does not wait, because it could be waiting for the block that encloses it.
    Raises LockLost if the item is lost meanwhile.
    """
    if _has_turn.get():
        yield lambda: None
        return
    turn = Condition(backend.context.runtime)
    queue = backend.wait(_Queue.of(backend))

    def leave() -> None:
        backend.wait(queue.leave(turn))

    try:
        with _has_turn.set(True):
            backend.wait(queue.enter(turn, core_of(item)))
            yield leave
    finally:
        leave()


class _Queue:
    """The items that use a connection, followed by those that wait for one, in arrival order."""

    def __init__(self) -> None:
        self._active: set[Condition] = set()
        self._waiting: deque[Condition] = deque()

    @classmethod
    async def of(cls, backend: Backend) -> _Queue:
        queues = backend.context.state.shared(cls)
        return queues.get(backend) or queues.setdefault(backend, cls())

    async def enter(self, turn: Condition, item: Any) -> None:
        self._waiting.append(turn)
        self._admit()
        while turn not in self._active:
            require_held(item)
            await turn.wait(_LOOK_SECONDS)

    async def leave(self, turn: Condition) -> None:
        if turn in self._active:
            self._active.remove(turn)
        elif turn in self._waiting:
            self._waiting.remove(turn)
        self._admit()

    def _admit(self) -> None:
        while self._waiting and len(self._active) < CONNECTIONS_MAX:
            turn = self._waiting.popleft()
            self._active.add(turn)
            turn.notify()
