"""Finds the threads that work for a call or a task.  Cancelling it would hide them, not stop them.

No library offers this, so it reads the threads' stacks.  asyncio, anyio and asgiref each keep a
copy of the caller's context variables near the work, and one of those variables names the caller.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import Future
from contextvars import Context, ContextVar
from types import FrameType
from typing import Any

from uring.client.routers.endings import POLL_SECONDS
from uring.integrations.private_parts import DONE_CALLBACKS, FUTURE_CALLBACKS, WORK_FUTURE

CHANGES_MAX = 5
"""A call that keeps starting threads is never seen between two of them.  So it counts as waiting
for a thread only until it has been found with other ones this many times."""
_LIBRARIES = ("anyio.", "asgiref.")

_current: ContextVar[Threads | None] = ContextVar("uring_threads", default=None)


class Threads:
    """The threads of one call or task, including those of the tasks that it has started."""

    _work: tuple[object, ...] = ()
    """The threads' work at the last look, as an executor's future or else as its context."""
    _changes = 0

    def adopt_context(self) -> None:
        """Count the threads that are started from the current context."""
        _current.set(self)

    @property
    def is_current(self) -> bool:
        return _current.get() is self

    def look(self) -> bool:
        """Return whether any thread is running.

        Call this before anything may cancel the caller.  Afterwards, nothing else ties the work of
        ``run_in_executor`` to it.
        """
        found: dict[int, object] = {
            id(each): each for each in self._work if isinstance(each, Future) and not each.done()
        }
        for work, context in _work_in_threads():
            if context.get(_current) is self:
                found[id(work)] = work
        if found and not any(id(each) in found for each in self._work):
            self._changes += 1
        self._work = tuple(found.values())
        return bool(found)

    def is_awaited(self) -> bool:
        return self.look() and self._changes <= CHANGES_MAX

    async def wait(self) -> None:
        while self.look():
            await asyncio.sleep(POLL_SECONDS)


def _work_in_threads() -> Iterator[tuple[object, Context]]:
    stacks = sys._current_frames()
    del stacks[threading.get_ident()]
    for innermost in stacks.values():
        callee = None
        frame: FrameType | None = innermost
        while frame is not None:
            module = frame.f_globals.get("__name__")
            if module == "concurrent.futures.thread" and frame.f_code.co_name == "run":
                yield from _work_of_executor(frame.f_locals.get("self"))
            elif isinstance(module, str) and module.startswith(_LIBRARIES):
                context = frame.f_locals.get("context")
                if isinstance(context, Context) and not _waits_for_work(frame, callee):
                    yield context, context
            callee = frame
            frame = frame.f_back


def _waits_for_work(frame: FrameType, callee: FrameType | None) -> bool:
    """In older versions of anyio, an idle thread still has the context of its last work."""
    if callee is None or callee.f_globals.get("__name__") != "queue":
        return False
    return callee.f_locals.get("self") is getattr(frame.f_locals.get("self"), "queue", None)


def _work_of_executor(item: Any) -> Iterator[tuple[object, Context]]:
    future = getattr(item, "future", None)
    if future is None:  # Python 3.14 has another method of this name
        WORK_FUTURE.check()
        return
    # ``to_thread`` submits a partial of ``context.run``.  Since Python 3.14, it is in a tuple.
    function = getattr(item, "fn", None) or getattr(item, "task", (None,))[0]
    context = getattr(getattr(function, "func", None), "__self__", None)
    if isinstance(context, Context):
        yield future, context
    # ``run_in_executor`` passes no context, but the callbacks of the future that it returns do.
    for callback in list(DONE_CALLBACKS.find(future) or ()):
        for cell in getattr(callback, "__closure__", None) or ():
            if asyncio.isfuture(awaited := cell.cell_contents):
                yield from ((future, each) for _, each in FUTURE_CALLBACKS.find(awaited) or ())
