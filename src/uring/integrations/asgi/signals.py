"""Observes or withholds the signals that stop the server."""

import asyncio
import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial, wraps
from types import MethodType
from typing import Any

from uring.utils.runtime.standard_log import StandardLog

type Interceptor = Callable[[Callable[[], None]], object]
"""Called for a signal, with a function that passes it on to the server."""
_log = StandardLog()


@contextmanager
def on_exit_signal(stop: Callable[[], None]) -> Iterator[None]:
    """Call ``stop`` in the loop whenever the server's own handler of SIGTERM or SIGINT runs."""
    loop = asyncio.get_running_loop()

    def observe(pass_on: Callable[[], None]) -> None:
        loop.call_soon_threadsafe(stop)
        pass_on()

    with _wrapping_handler(signal.SIGTERM, observe), _wrapping_handler(signal.SIGINT, observe):
        yield


@contextmanager
def intercepting_sigterm(intercept: Interceptor) -> Iterator[None]:
    """Call ``intercept`` in the loop for each SIGTERM, instead of the server's handler."""
    loop = asyncio.get_running_loop()
    if not _has_handler(signal.SIGTERM):
        _log.warn("drain has no effect, because the server does not handle SIGTERM in this thread")
        yield
    elif _is_loops_handler(signal.getsignal(signal.SIGTERM), loop):
        # A loop does not reveal the server's callback.  But granian has the same one for SIGINT.
        pass_on = partial(signal.raise_signal, signal.SIGINT)
        loop.add_signal_handler(signal.SIGTERM, intercept, pass_on)
        try:
            yield
        finally:
            loop.add_signal_handler(signal.SIGTERM, pass_on)
    else:
        with _wrapping_handler(signal.SIGTERM, lambda it: loop.call_soon_threadsafe(intercept, it)):
            yield


def _has_handler(number: int) -> bool:
    is_main = threading.current_thread() is threading.main_thread()
    return is_main and callable(signal.getsignal(number))


def _is_loops_handler(handler: Any, loop: asyncio.AbstractEventLoop) -> bool:
    """Return whether the handler is the placeholder that ``add_signal_handler`` installs."""
    package = type(loop).__module__.partition(".")[0]
    is_from_package = (getattr(handler, "__module__", None) or "").partition(".")[0] == package
    return is_from_package or getattr(handler, "__self__", None) is loop


@contextmanager
def _wrapping_handler(number: int, intercept: Interceptor) -> Iterator[None]:
    if not _has_handler(number):
        yield
        return
    loop = asyncio.get_running_loop()
    process = os.getpid()
    previous: Any = signal.getsignal(number)
    is_active = True

    @wraps(previous)
    def handle(server: object, number: int, frame: Any) -> None:
        if is_active and os.getpid() == process and not loop.is_closed():
            intercept(partial(previous, number, frame))
        else:
            previous(number, frame)

    # Libraries such as sse-starlette find the server as its handler's ``__self__``.
    installed = MethodType(handle, getattr(previous, "__self__", previous))
    signal.signal(number, installed)
    try:
        yield
    finally:
        is_active = False
        if signal.getsignal(number) is installed:
            signal.signal(number, previous)
