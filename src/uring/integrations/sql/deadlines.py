"""Breaks a PostgreSQL connection on which a statement hangs, so that the statement raises.

A timeout on the server cannot do that.  If the server's machine has vanished, nothing arrives, and
drivers wait until TCP gives up, which can take hours.
"""

import math
import socket
import threading
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from attrs import define

from uring.utils.runtime.base import Runtime

TICK_SECONDS = 1.0


@define(eq=False)
class Deadline:
    driver: Any
    ticks: int
    """The remaining time.  Counting ticks keeps a pause of this process from using it up."""
    is_suspended: Callable[[], bool]
    has_passed: bool = False


@contextmanager
def deadline(
    runtime: Runtime, driver: Any, seconds: float, is_suspended: Callable[[], bool] = lambda: False
) -> Iterator[None]:
    """Break the driver's connection if the block takes over ``seconds``.

    Time does not count while ``is_suspended()`` is true.  That function runs in the event loop.
    """
    watchdog = _Watchdog.of(runtime)
    own = Deadline(driver, math.ceil(seconds / TICK_SECONDS) + 1, is_suspended)
    watchdog.add(own)
    try:
        yield
    except Exception as error:
        if own.has_passed:
            error.add_note(f"uring closed the connection after waiting for {seconds:g} s")
        raise
    finally:
        watchdog.remove(own)


def is_closed(driver: Any) -> bool:
    """Return whether the driver knows that its connection is closed or broken."""
    is_asyncpg = hasattr(driver, "is_closed")
    return bool(driver.is_closed() if is_asyncpg else getattr(driver, "closed", False))


def _break(driver: Any) -> None:
    if hasattr(driver, "terminate"):  # asyncpg
        driver.terminate()
        return
    # Closing the driver would wait for the statement.  Shutting down its socket wakes it instead.
    borrowed = socket.socket(fileno=driver.fileno())
    try:
        borrowed.shutdown(socket.SHUT_RDWR)
    finally:
        borrowed.detach()


class _Watchdog:
    """Counts down the deadlines of one event loop, so that a statement needs no timer."""

    _of_loops: dict[Hashable, _Watchdog] = {}

    def __init__(self, runtime: Runtime) -> None:
        self.runtime = runtime
        self._in_loop = runtime.threadsafe()
        self._lock = threading.Lock()
        self._deadlines: set[Deadline] = set()
        self._is_ticking = False

    @classmethod
    def of(cls, runtime: Runtime) -> _Watchdog:
        loop = runtime.current_loop()
        if loop not in cls._of_loops:
            for other, watchdog in list(cls._of_loops.items()):
                if watchdog.runtime.has_ended(other):
                    cls._of_loops.pop(other, None)
            cls._of_loops.setdefault(loop, cls(runtime))
        return cls._of_loops[loop]

    def add(self, deadline: Deadline) -> None:
        with self._lock:
            self._deadlines.add(deadline)
            was_ticking = self._is_ticking
            self._is_ticking = True
        if not was_ticking:
            self._in_loop(self._tick_later)

    def remove(self, deadline: Deadline) -> None:
        with self._lock:
            self._deadlines.discard(deadline)

    def _tick_later(self) -> None:
        self.runtime.call_later(TICK_SECONDS, self._tick)

    def _tick(self) -> None:
        with self._lock:
            counting = list(self._deadlines)
            self._is_ticking = bool(counting)
        if counting:
            self._tick_later()
        for each in counting:
            if not each.is_suspended():
                each.ticks -= 1
            if each.ticks <= 0:
                self._expire(each)

    def _expire(self, deadline: Deadline) -> None:
        # Hold the lock, so that the connection cannot pass to another user meanwhile.
        with self._lock:
            if deadline in self._deadlines:
                self._deadlines.remove(deadline)
                deadline.has_passed = True
                with suppress(Exception):  # for example, the connection has just been closed
                    _break(deadline.driver)
