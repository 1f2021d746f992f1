"""The blocking client's runtime: one event loop per process, shared by all threads."""

import inspect
import math
import os
import socket
import threading
import weakref
from collections.abc import Awaitable, Callable, Generator, Hashable
from contextlib import AbstractContextManager
from contextvars import Context
from functools import partial
from selectors import EVENT_READ
from typing import Any

from uring.utils.runtime import sigterm
from uring.utils.runtime.base import Cancellable, Ended, Future, Holder, Runtime
from uring.utils.runtime.fork_gate import ForkGate
from uring.utils.runtime.network import Receiver, Stream
from uring.utils.runtime.selector_loop import SelectorLoop, SelectorStream
from uring.utils.runtime.socket_network import SocketNetwork
from uring.utils.runtime.standard_log import StandardLog

_BROKEN_SECONDS = 1.0
"""How long to wait for a coroutine after a signal handler's exception has interrupted it.

The wait is limited because such a coroutine may never finish.
"""
_FORK_SECONDS = 5.0
"""The longest delay of a fork, in case a callback waits for the thread that forks."""
_forking = threading.local()
_gate = ForkGate()
delaying_forks = _gate.passage
_loops: dict[int, SelectorLoop] = {}
"""The event loop, keyed by process ID so that a forked child never uses its parent's loop.

Resetting the loop in a fork hook isn't enough, because some servers fork without running the hooks.
"""


class _Cancelled(BaseException):
    """Raised in a cancelled task.  Callers see ``concurrent.futures.CancelledError``."""


def process_loop() -> SelectorLoop:
    """Return this process's event loop, creating it on first use."""
    loop = _loops.get(os.getpid())
    if loop is None:
        _abandon_inherited()
        created = SelectorLoop(ThreadedRuntime.log)
        loop = _loops.setdefault(created.pid, created)
        if loop is not created:  # another thread created one first
            created.abandon()
    return loop


def _abandon_inherited() -> None:
    for pid in list(_loops):
        if pid != os.getpid() and (loop := _loops.pop(pid, None)) is not None:
            loop.abandon()


def _pause_for_fork() -> None:
    """Wait for the threads that are inside a database, then let the loop finish its callback.

    A child would inherit the lock of a half-imported module, and wait for it forever.  It would
    also keep open the pipe on which ``subprocess`` waits while the loop starts a witness.  The loop
    is paused last, because a thread may need it before it can leave its database.
    """
    _gate.close()
    loop = _loops.get(os.getpid())
    _forking.paused = loop if loop is not None and loop.pause(_FORK_SECONDS) else None


def _resume_after_fork() -> None:
    if (loop := vars(_forking).pop("paused", None)) is not None:
        loop.resume()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_pause_for_fork,
        after_in_parent=_resume_after_fork,
        after_in_child=_abandon_inherited,
    )
    os.register_at_fork(after_in_parent=_gate.open, after_in_child=_gate.reset)
    os.register_at_fork(after_in_child=_resume_after_fork)  # gevent's greenlets survive the fork


class _Future[T]:
    __slots__ = ("_error", "_is_done", "_on_done", "_result")

    def __init__(self) -> None:
        self._is_done = False
        self._error: BaseException | None = None
        self._on_done: list[Callable[[Any], object]] = []

    def done(self) -> bool:
        return self._is_done

    def cancel(self) -> None:
        if not self._is_done:
            self.set_exception(_Cancelled())

    def set_result(self, result: Any) -> None:
        self._is_done = True
        self._result = result
        for callback in self._on_done:
            callback(self)

    def add_done_callback(self, callback: Callable[[Any], object]) -> None:
        if self._is_done:
            callback(self)
        else:
            self._on_done.append(callback)

    def set_exception(self, error: BaseException) -> None:
        self._error = error
        self.set_result(None)

    def __await__(self) -> Generator[Any, Any, T]:
        if not self._is_done:
            yield self
        if self._error is not None:
            raise self._error
        return self._result


class _Task:
    """Runs a coroutine, with the same cancellation semantics as an asyncio task."""

    __slots__ = ("_awaited", "_ended", "_must_cancel", "_steps", "loop")

    def __init__(self, loop: SelectorLoop, work: Any, ended: Ended) -> None:
        self.loop = loop
        self._ended = ended
        self._steps = work if hasattr(work, "send") else work.__await__()
        self._awaited: _Future[Any] | None = None
        self._must_cancel = False
        loop.call_soon(self.step)

    def cancel(self) -> None:
        if self._awaited is None or self._awaited.done():
            self._must_cancel = True
        else:
            self._awaited.cancel()

    def step(self) -> None:
        if self._awaited is not None and not getattr(self._steps, "cr_suspended", True):
            self._ended(None, _Cancelled())  # the garbage collector has closed the coroutine
            return
        must_cancel = self._must_cancel
        self._must_cancel = False
        self._awaited = None
        result = None
        failure = None
        try:
            awaited = self._steps.throw(_Cancelled()) if must_cancel else self._steps.send(None)
        except StopIteration as end:
            result = end.value
        except BaseException as error:
            failure = error
        else:
            self._awaited = awaited
            awaited.add_done_callback(lambda _: self.loop.call_soon(self.step))
            if self._must_cancel:
                self._must_cancel = False
                awaited.cancel()
            return
        # Call _ended() outside the except clauses.  Otherwise, the caught exception would become
        # the __context__ of any exception that the callback logs.
        try:
            self._ended(result, failure)
        finally:
            del result, failure  # break the cycle: the traceback refers to this frame


class _ThreadedNetwork(SocketNetwork):
    async def _attach(self, sock: socket.socket, receiver: Receiver) -> Stream:
        return SelectorStream(process_loop(), sock, receiver)


class _Token:
    """A sentinel object.  ``weakref.finalize`` runs a callback when it is garbage collected."""


class ThreadedRuntime(Runtime):
    """The blocking client's runtime.

    The client's internal objects are asynchronous.  Before such an object is passed to a user's
    function, ``present`` is called to wrap it in a blocking interface.
    """

    Cancelled = _Cancelled
    log = StandardLog()
    has_blocking_work = True

    def __init__(self, present: Callable[[Any], Any] = lambda each: each) -> None:
        self._present = present

    def __reduce__(self) -> tuple[Any, ...]:
        return ThreadedRuntime, (self._present,)

    def call_later(self, seconds: float, function: Callable[[], object]) -> Cancellable:
        return process_loop().call_later(seconds, function)

    def call_soon(self, function: Callable[[], object]) -> None:
        process_loop().call_soon(function)

    def threadsafe(self) -> Callable[[Callable[[], object]], None]:
        return process_loop().call_from_thread

    def future(self) -> Future[Any]:
        return _Future()

    def drive(self, work: Awaitable[Any], ended: Ended) -> Callable[[], object]:
        return _Task(process_loop(), work, ended).cancel

    def add_reader(self, descriptor: int, read: Callable[[], None]) -> Callable[[], object]:
        loop = process_loop()
        loop.watch(descriptor, EVENT_READ, lambda events: read())
        return partial(loop.unwatch, descriptor)

    def network(self, ca: str | None, certificate: tuple[str, str] | None = None) -> SocketNetwork:
        return _ThreadedNetwork(_ConnectingRuntime(), ca, certificate)

    def stopped_by_sigterm(self, stop: Callable[[], None]) -> AbstractContextManager[None]:
        return sigterm.handled(partial(self.threadsafe(), stop))

    def current_loop(self) -> Hashable:
        return process_loop()

    def has_ended(self, loop: Any) -> bool:
        return loop.is_abandoned

    def run_in(self, loop: Hashable, work: Callable[[], Awaitable[None]]) -> None:
        if loop is process_loop():
            run(work(), protected=True)

    def at_end(self, close: Callable[[], Awaitable[None]]) -> object:
        token = _Token()
        weakref.finalize(token, self.threadsafe(), lambda: self.spawn(close())).atexit = False
        return token

    def check_work(self, work: object) -> None:
        self.check_blocking(work)

    def _run_in_thread(self, run: Callable[[], None]) -> None:
        """Start ``run`` in a new thread.

        During interpreter shutdown, no thread can be started, so ``run`` is never called.  This
        process is exiting anyway, and another process will take over its jobs.
        """
        process_loop().start_thread(run)

    def call_work(self, work: Callable[..., Any], holder: Holder) -> Awaitable[Any]:
        presented = self._present(holder)

        def call() -> Any:
            # Any thread that uses the client can run the callback that starts this work, so the
            # inherited context variables may be those of an unrelated job or request.
            result = Context().run(work, presented)
            if inspect.iscoroutine(result):
                result.close()
                raise TypeError(f"{work!r} must not return a coroutine in uring.client.sync")
            return result

        return holder._in_thread(call)


class _ConnectingRuntime(ThreadedRuntime):
    """The runtime that opens connections.

    If interpreter shutdown forbids new threads, it connects in the current thread instead.
    """

    def _run_in_thread(self, run: Callable[[], None]) -> None:
        if not process_loop().start_thread(run):
            run()


def start(work: Awaitable[object]) -> None:
    """Start fire-and-forget work.  The caller must hold the loop's mutex."""
    _Task(process_loop(), work, lambda result, error: None)


def run[T](
    work: Awaitable[T], undo: Callable[[], Awaitable[object]] | None = None, protected: bool = False
) -> T:
    """Block until ``work`` has finished, and return its result.

    If a signal handler raises an exception, such as KeyboardInterrupt, the work is cancelled, and
    the exception is re-raised once the work has cleaned up.  If the work succeeded despite the
    cancellation, ``undo()`` is awaited first.

    For speed, the work's first steps run in the calling thread.  If that is the main thread, a
    signal handler's exception can interrupt those steps at any point.  Pass ``protected=True`` to
    prevent this by running all of the work in the loop's thread.
    """
    loop = process_loop()
    ended = threading.Lock()
    outcome: list[Any] = []
    tasks: list[_Task] = []

    def begin() -> None:
        if not tasks:
            tasks.append(_Task(loop, work, end))

    def cancel() -> None:
        # Start the work even though it is about to be cancelled.  The work may be releasing a lock,
        # and that must not be skipped.
        begin()
        loop.call_soon(tasks[0].cancel)

    def end(result: Any, error: BaseException | None) -> None:
        outcome.extend((result, error))
        ended.release()

    if loop.is_caller():
        getattr(work, "close", lambda: None)()
        raise RuntimeError(
            "a callback of the client cannot wait for the client, nor can a finalizer or a signal "
            "handler that has interrupted it"
        )
    ended.acquire()
    is_intact = protected and threading.current_thread() is threading.main_thread()
    try:
        (loop.call_from_thread if is_intact else loop.call)(begin)
        is_intact = True
        loop.wait(ended)
    except BaseException:
        if (is_intact or tasks) and loop is process_loop():
            loop.call_from_thread(cancel)
            # Limit the wait if a signal interrupted the work midway, because it may never finish.
            if not outcome:
                loop.wait(ended, math.inf if is_intact else _BROKEN_SECONDS)
            if undo is not None and outcome and outcome[1] is None:
                run(undo(), protected=True)
        raise
    if isinstance(outcome[1], _Cancelled):
        from concurrent.futures import CancelledError

        raise CancelledError("the client was closed")
    if outcome[1] is not None:
        raise outcome.pop()
    return outcome[0]
