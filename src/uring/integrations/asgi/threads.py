"""Finds the threads that work for a call or a task.  Cancelling it would hide them, not stop them.

No library offers this, so it reads the threads' stacks.  asyncio, anyio and asgiref each keep a
copy of the caller's context variables near the work, and one of those variables names the caller.

A scan reads all stacks, and Django has a thread for each open request.  So calls share their scans.
A call has no threads only if a scan says so that began after its last step.
"""

import asyncio
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future
from contextvars import Context, ContextVar
from types import FrameType
from typing import Any
from weakref import WeakKeyDictionary

from uring.client.routers.endings import POLL_SECONDS
from uring.integrations.private_parts import (
    DONE_CALLBACKS,
    FUTURE_CALLBACKS,
    THREAD_PARTS,
    WORK_FUTURE,
)
from uring.utils.runtime.base import resolve

CHANGES_MAX = 5
"""A call that keeps starting threads is never seen between two of them.  So it counts as waiting
for a thread only until it has been found with other ones this many times."""
PAUSE_FACTOR = 4
"""After a scan, the poller waits this many times as long as it took."""
_LIBRARIES = tuple({f"{part.library}." for part in THREAD_PARTS})

_current: ContextVar[Threads | None] = ContextVar("uring_threads", default=None)
_scan: ContextVar[_Scan | None] = ContextVar("uring_scan", default=None)
_pollers: WeakKeyDictionary[asyncio.AbstractEventLoop, _Poller] = WeakKeyDictionary()


def check_thread_libraries() -> None:
    """Warn if the application uses a library whose threads a scan would miss."""
    for part in THREAD_PARTS:
        if part.library in sys.modules:
            part.check()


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
        ``run_in_executor`` to it.  Only the looks of one callback of the event loop share a scan,
        so a call's own task must use :meth:`look_soon`.
        """
        found: dict[int, object] = {
            id(each): each for each in self._work if isinstance(each, Future) and not each.done()
        }
        found |= {id(each): each for each in _Scan.current().work.get(self, ())}
        if found and not any(id(each) in found for each in self._work):
            self._changes += 1
        self._work = tuple(found.values())
        return bool(found)

    def is_awaited(self) -> bool:
        return self.look() and self._changes <= CHANGES_MAX

    async def look_soon(self) -> bool:
        """Like :meth:`look`, but wait for the poller's next scan."""
        loop = asyncio.get_running_loop()
        poller = _pollers.get(loop) or _pollers.setdefault(loop, _Poller())
        return await poller.request(self)

    async def wait(self) -> None:
        while await self.look_soon():
            await asyncio.sleep(POLL_SECONDS)


class _Scan:
    """The work in all threads, by its caller.

    It is valid only in the callback that has made it, where no call can have taken a step since.
    Other callbacks have other contexts, and those that inherit this one run after it has expired.
    """

    def __init__(self) -> None:
        self.work: dict[Threads | None, list[object]] = {}
        self.has_expired = False
        for work, context in _work_in_threads():
            self.work.setdefault(context.get(_current), []).append(work)
        asyncio.get_running_loop().call_soon(self._expire)

    @classmethod
    def current(cls) -> _Scan:
        scan = _scan.get()
        if scan is None or scan.has_expired:
            scan = cls()
            _scan.set(scan)
        return scan

    def _expire(self) -> None:
        self.has_expired = True
        self.work = {}


class _Poller:
    """Makes one scan for all calls of an event loop that are waiting for one."""

    def __init__(self) -> None:
        self._waiting: list[tuple[Threads, asyncio.Future[bool]]] = []
        self._paused_until = 0.0

    def request(self, threads: Threads) -> asyncio.Future[bool]:
        loop = asyncio.get_running_loop()
        if not self._waiting:
            pause = max(0.0, self._paused_until - time.monotonic())
            loop.call_later(pause, self._poll, context=Context())
        future: asyncio.Future[bool] = loop.create_future()
        self._waiting.append((threads, future))
        return future

    def _poll(self) -> None:
        waiting = self._waiting
        self._waiting = []
        began = time.thread_time()
        for threads, future in waiting:
            resolve(future, threads.look())
        self._paused_until = time.monotonic() + PAUSE_FACTOR * (time.thread_time() - began)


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
                context = _context_in(frame)
                if context is not None and not _waits_for_work(frame, callee):
                    yield context, context
            callee = frame
            frame = frame.f_back


def _context_in(frame: FrameType) -> Context | None:
    variables = frame.f_locals
    # Older versions of asgiref pass only ``context.run`` to the thread.
    found = variables.get("context", getattr(variables.get("func"), "__self__", None))
    return found if isinstance(found, Context) else None


def _waits_for_work(frame: FrameType, callee: FrameType | None) -> bool:
    """In older versions of anyio, an idle thread still has the context of its last work."""
    if callee is None or callee.f_globals.get("__name__") != "queue":
        return False
    return callee.f_locals.get("self") is getattr(frame.f_locals.get("self"), "queue", None)


def _work_of_executor(item: Any) -> Iterator[tuple[object, Context]]:
    future = getattr(item, "future", None)
    if future is None:  # WorkerContext also has a method named run
        WORK_FUTURE.check()
        return
    # ``to_thread`` submits a partial of ``context.run``, which is the first item of a tuple.
    function = getattr(item, "task", (None,))[0]
    context = getattr(getattr(function, "func", None), "__self__", None)
    if isinstance(context, Context):
        yield future, context
    # ``run_in_executor`` passes no context, but the callbacks of the future that it returns do.
    for callback in list(DONE_CALLBACKS.find(future) or ()):
        for cell in getattr(callback, "__closure__", None) or ():
            if asyncio.isfuture(awaited := cell.cell_contents):
                yield from ((future, each) for _, each in FUTURE_CALLBACKS.find(awaited) or ())
