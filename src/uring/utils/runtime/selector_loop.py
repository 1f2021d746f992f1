"""The event loop of the blocking client.

A background thread waits for sockets and timers.  Callers do not hand their work to that thread.
Instead, they take the loop's mutex and run the client's code themselves until their request has
been sent, which saves one thread switch per call.  Only calls that a signal must not interrupt run
entirely in the background thread.

asyncio's loop is not used, because other threads cannot run its code in this way.  It is also
unsuitable under gevent, where every greenlet would see it as its running loop.

Locks, threads and selectors are looked up at the time of use, because gevent may patch them after
this module is imported.  During interpreter shutdown, there may be no background thread, so callers
run the loop themselves while they wait.
"""

import heapq
import itertools
import math
import os
import selectors
import socket
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from selectors import EVENT_READ, EVENT_WRITE
from typing import Any

from uring.utils.runtime.base import Log, monotonic
from uring.utils.runtime.monkey_patching import (
    for_threads,
    has_gevent_without_threads,
    new_selector,
)
from uring.utils.runtime.network import READ_BYTES, Receiver

IDLE_SECONDS = 1.0
"""The background thread exits after this long without any sockets or timers."""
EXIT_SECONDS = 3.0
"""The total time that finalizers may wait for the client during interpreter shutdown."""
_POLL_SECONDS = 0.002
_RECOVERY_SECONDS = 0.02
_LOG_SECONDS = 60.0
_SIGNAL_SECONDS = 1.0
_CANCELLED_MAX = 1000


class Timer:
    __slots__ = ("_loop", "function")

    def __init__(self, loop: SelectorLoop, function: Callable[[], object]) -> None:
        self._loop = loop
        self.function: Callable[[], object] | None = function

    def cancel(self) -> None:
        if self.function is not None:
            self.function = None
            self._loop._forget_timer()

    def fire(self) -> None:
        """Call the function, unless an earlier callback has cancelled the timer."""
        function, self.function = self.function, None
        if function is not None:
            function()


class SelectorLoop:
    """The event loop.  Other threads must go through :meth:`call` or :meth:`call_from_thread`."""

    def __init__(self, log: Log) -> None:
        self.pid = os.getpid()
        self._is_busy = False
        """Whether the thread that holds the mutex is inside :meth:`call`."""
        self._log = log
        self._mutex = threading.RLock()
        self._ready: deque[Callable[[], object]] = deque()
        self._timers: list[tuple[float, int, Timer]] = []
        self._numbers = itertools.count()
        self._cancelled = 0
        self._selector = new_selector()
        self._sockets: set[socket.socket] = set()
        self.read_buffer = memoryview(bytearray(READ_BYTES))
        """Shared by all streams, which read under the mutex.  ``recv`` would allocate this much for
        every read, which costs three system calls."""
        self._alarm, self._bell = socket.socketpair()
        self._alarm.setblocking(False)
        self._bell.setblocking(False)
        self._selector.register(self._alarm, selectors.EVENT_READ, self._woken)
        self._blocks_greenlets = has_gevent_without_threads()
        """Whether blocking on a lock would also block the thread's other greenlets."""
        self._own_threads: set[int] = set()
        """The IDs of the background threads.

        There is normally only one, but an exiting thread can briefly overlap with its successor.
        """
        self._starting: set[threading.Thread] = set()
        """Threads that are still starting.  They could deadlock if they took the mutex (see
        :meth:`call`)."""
        self._is_running = False
        self._lacks_thread = False
        self._gives_up_at = math.inf
        self._wakes_at = 0.0
        """The time at which the background thread's current wait ends; 0 if it is not waiting."""
        self.is_abandoned = False

    def call[T](self, function: Callable[[], T]) -> T:
        """Call ``function`` while holding the mutex, and then run the callbacks that are ready.

        Don't turn this method into a context manager.  A signal handler could raise an exception at
        the start of ``__exit__``, and the mutex would then never be released.
        """
        if self._is_starting():
            # The garbage collector has called a finalizer in a thread that is still starting.
            # Don't take the mutex: the thread that holds it may be waiting in Thread.start() for
            # this thread, which would deadlock.
            return function()
        self._take_over_at_exit()
        with self._mutex:
            if self._is_busy:
                return function()
            try:
                self._is_busy = True
                try:
                    return function()
                finally:
                    self._run_ready()
            finally:
                self._is_busy = False
                # If a signal interrupted _run_ready(), wake the background thread to run the
                # remaining callbacks.
                if self._ready:
                    self._ring()

    def _run_ready(self) -> None:
        while self._ready and not self.is_abandoned:
            try:
                self._ready.popleft()()
            except Exception:
                self._log.failure("a client callback failed")

    def is_caller(self) -> bool:
        """Return whether the current thread is running the loop, so that waiting would deadlock.

        The result is true inside callbacks, and inside finalizers and signal handlers that have
        interrupted the loop.
        """
        self._take_over_at_exit()
        if threading.get_ident() in self._own_threads or self._is_starting():
            return True
        with self._mutex:
            return self._is_busy

    def _is_starting(self) -> bool:
        return bool(self._starting) and any(
            each.ident == threading.get_ident() for each in self._starting.copy()
        )

    def _take_over_at_exit(self) -> None:
        """At interpreter shutdown, reset the loop so that it works without the other threads.

        The interpreter stops those threads at an arbitrary point, possibly while they hold the
        mutex, so the mutex is replaced.  ``_is_busy`` is deliberately not reset: if a thread was
        stopped inside :meth:`call`, later callers get an error instead of waiting forever.
        """
        if sys.is_finalizing() and self._gives_up_at == math.inf:
            self._gives_up_at = monotonic() + EXIT_SECONDS
            self._mutex = threading.RLock()
            self._own_threads = set()
            self._is_running = False
            self._lacks_thread = True

    def wait(self, ended: threading.Lock, timeout: float = math.inf) -> None:
        """Wait until a callback releases the lock ``ended``, or for ``timeout`` seconds.

        Raises RuntimeError if the interpreter is shutting down and ``EXIT_SECONDS`` have passed.
        """
        if not (self._lacks_thread or self._blocks_greenlets):
            if threading.get_ident() == threading.main_thread().ident:
                # Wait in short intervals.  If a signal arrives just before a wait, or is delivered
                # to another thread, Python doesn't run the signal handler until that wait is over.
                while timeout > _SIGNAL_SECONDS:
                    if ended.acquire(timeout=_SIGNAL_SECONDS):
                        return
                    timeout -= _SIGNAL_SECONDS
            ended.acquire(timeout=-1 if timeout == math.inf else timeout)
            return
        deadline = monotonic() + timeout
        while not ended.acquire(blocking=False) and monotonic() < deadline:
            if monotonic() > self._gives_up_at:
                raise RuntimeError("the program is exiting and can no longer wait for the client")
            if self._lacks_thread:
                self.call(partial(self._dispatch, self._select(_POLL_SECONDS)))
            else:
                sys.modules["gevent"].sleep(_POLL_SECONDS)

    def start_thread(self, run: Callable[[], None], is_own: bool = False) -> bool:
        """Call ``run`` in a new thread.  Return False if interpreter shutdown prevents that.

        Raises RuntimeError if there are too many threads.
        """

        def begin() -> None:
            if is_own:
                self._own_threads.add(threading.get_ident())
            self._starting.discard(thread)
            try:
                run()
            finally:
                self._own_threads.discard(threading.get_ident())

        name = "uring-client" if is_own else "uring-work"
        thread = threading.Thread(target=begin, name=name, daemon=True)
        try:
            self._starting.add(thread)
            thread.start()
        except RuntimeError:
            self._starting.discard(thread)
            if threading.main_thread().is_alive():
                raise
            return False  # the interpreter is shutting down
        return True

    def call_soon(self, function: Callable[[], object]) -> None:
        self._ready.append(function)

    def call_from_thread(self, function: Callable[[], object]) -> None:
        """Schedule ``function`` in the loop.  Safe in any thread, signal handler or finalizer."""
        if self.pid != os.getpid():
            return
        self._take_over_at_exit()
        self._ready.append(function)
        if self._is_running:
            self._ring()
        else:
            self.call(lambda: None)

    def call_later(self, seconds: float, function: Callable[[], object]) -> Timer:
        timer = Timer(self, function)
        due = monotonic() + seconds
        heapq.heappush(self._timers, (due, next(self._numbers), timer))
        if due < self._wakes_at or not self._is_running:
            self._wake()
        return timer

    def watch(self, source: Any, events: int, on_ready: Callable[[int], None]) -> None:
        """Call ``on_ready`` whenever one of ``events`` occurs on a socket or file descriptor."""
        try:
            self._selector.modify(source, events, on_ready)
        except KeyError:
            self._selector.register(source, events, on_ready)
        if not isinstance(source, int):
            self._sockets.add(source)
        self._wake()

    def unwatch(self, source: Any) -> None:
        self._sockets.discard(source)
        with suppress(KeyError, ValueError):
            self._selector.unregister(source)
        self._wake()

    def pause(self, timeout: float) -> bool:
        """Keep other threads out of the loop until :meth:`resume`.  Return False on a timeout."""
        return self._mutex.acquire(timeout=timeout)

    def resume(self) -> None:
        self._mutex.release()

    def abandon(self) -> None:
        """In a forked child, close the inherited descriptors without affecting the parent."""
        # Under gevent, the background thread is a greenlet that survives the fork, so tell it to
        # stop.
        self.is_abandoned = True
        self._selector.close()
        for each in (*self._sockets, self._alarm, self._bell):
            each.close()

    def _forget_timer(self) -> None:
        self._cancelled += 1
        if self._cancelled > max(_CANCELLED_MAX, len(self._timers) // 2):
            self._timers = [each for each in self._timers if each[2].function is not None]
            heapq.heapify(self._timers)
            self._cancelled = 0

    def _wake(self) -> None:
        """Make the background thread recheck its sockets and timers, starting it if necessary."""
        if not self._is_running:
            self._is_running = self.start_thread(self._run, is_own=True)
            self._lacks_thread = not self._is_running
        elif self._wakes_at:
            self._wakes_at = 0.0
            self._ring()

    def _ring(self) -> None:
        # The send fails if enough wake-ups are already pending, or in a forked child.
        with suppress(OSError):
            self._bell.send(b"!")

    def _woken(self, events: int) -> None:
        with suppress(BlockingIOError):
            self._alarm.recv(4096)

    def _run(self) -> None:
        """Survive every error, because all timeouts and lease renewals depend on this thread."""
        logged_at = -math.inf
        while True:
            try:
                self._run_until_idle()
            except BaseException as error:
                # The caller of kill() waits for this greenlet.  The next call starts a successor.
                if type(error).__name__ == "GreenletExit":
                    self._is_running = False
                    raise
                if monotonic() >= logged_at + _LOG_SECONDS:
                    logged_at = monotonic()
                    with suppress(Exception):  # a log handler may be the cause
                        self._log.failure("the client's event loop failed, and continues")
                for_threads(time, "sleep")(_RECOVERY_SECONDS)
            else:
                return

    def _run_until_idle(self) -> None:
        events: list[tuple[selectors.SelectorKey, int]] = []
        was_idle = False
        while not self.is_abandoned:
            with self._mutex:
                self._wakes_at = 0.0
                self.call(partial(self._dispatch, events))
                now = monotonic()
                due = self._next_timer()
                is_idle = due is None and len(self._selector.get_map()) == 1
                if is_idle and was_idle and not events:
                    self._is_running = False
                    # Run the ready callbacks once more.  Another thread may have just queued one,
                    # expecting this thread to run it.
                    self.call(lambda: None)
                    if not self._lacks_thread:
                        return
                    self._is_running = True
                    self._lacks_thread = False
                was_idle = is_idle
                self._wakes_at = min(due or now + (IDLE_SECONDS if is_idle else 60), now + 60)
                wait = max(0.0, self._wakes_at - now)
            events = self._select(wait)

    def _select(self, seconds: float) -> list[tuple[selectors.SelectorKey, int]]:
        try:
            return self._selector.select(seconds)
        except OSError, ValueError:  # a socket was closed concurrently
            for_threads(time, "sleep")(_POLL_SECONDS)  # a lasting error must not occupy a CPU
            return []

    def _dispatch(self, events: list[tuple[selectors.SelectorKey, int]]) -> None:
        for key, mask in events:
            try:
                key.data(mask)
            except Exception:
                self._log.failure("a client connection failed")
        now = monotonic()
        while (due := self._next_timer()) is not None and due <= now:
            self._ready.append(heapq.heappop(self._timers)[2].fire)

    def _next_timer(self) -> float | None:
        timers = self._timers
        while timers and timers[0][2].function is None:
            heapq.heappop(timers)
            self._cancelled -= 1
        return timers[0][0] if timers else None


class SelectorStream:
    """See :class:`uring.utils.runtime.network.Stream`."""

    def __init__(self, loop: SelectorLoop, sock: socket.socket, receiver: Receiver) -> None:
        self._loop = loop
        self._socket = sock
        self._receiver = receiver
        self._unsent = bytearray()
        self._events = EVENT_READ
        self._is_open = True
        sock.setblocking(False)
        loop.watch(sock, self._events, self._on_ready)

    def write(self, data: bytes) -> None:
        if not self._is_open:
            return
        if self._unsent:
            self._unsent += data
            data = b""
        if self._events == EVENT_READ:
            self._send(data)

    def abort(self, error: Exception | None = None) -> None:
        if self._is_open:
            self._is_open = False
            self._loop.unwatch(self._socket)
            self._socket.close()
            self._loop.call_soon(partial(self._receiver.connection_lost, error))

    close = abort

    def _on_ready(self, events: int) -> None:
        if events & EVENT_WRITE and self._is_open:
            self._send()
        if events & EVENT_READ and self._is_open:
            buffer = self._loop.read_buffer
            try:
                size = self._socket.recv_into(buffer)
            except BlockingIOError:
                return
            except OSError as error:
                self.abort(error)
                return
            if size:
                self._receiver.data_received(buffer[:size].tobytes())
            else:
                self.abort()

    def _send(self, data: bytes = b"") -> None:
        """Send ``data``, or else the unsent bytes.  Copy only what the socket does not take."""
        try:
            if data:
                self._unsent += memoryview(data)[self._socket.send(data) :]
            else:
                del self._unsent[: self._socket.send(self._unsent)]
        except BlockingIOError:
            self._unsent += data
        except OSError as error:
            self.abort(error)
            return
        except BaseException:  # a signal interrupted send(), so we don't know what was sent
            self.abort()
            raise
        events = EVENT_READ | EVENT_WRITE if self._unsent else EVENT_READ
        if events != self._events:
            self._events = events
            self._loop.watch(self._socket, events, self._on_ready)
