"""Finds the code that blocks an event loop, which only another thread can see."""

import inspect
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

LOOK_SECONDS = 1.0


@contextmanager
def watching(progress: Callable[[], object], on_blocked: Callable[[str], None]) -> Iterator[None]:
    """Watch the current thread's event loop, which must keep changing the value of ``progress()``.

    While the value stands still, a thread calls ``on_blocked`` with the blocking code's location.
    """
    loop_thread = threading.get_ident()
    stopped = threading.Event()

    def watch() -> None:
        previous = progress()
        while not stopped.wait(LOOK_SECONDS):
            if (current := progress()) == previous:
                on_blocked(_position_in(loop_thread))
            previous = current

    threading.Thread(target=watch, name="uring-watchdog", daemon=True).start()
    try:
        yield
    finally:
        stopped.set()


def _position_in(thread: int) -> str:
    """Return the location of a thread's innermost coroutine, which made the blocking call."""
    frame = sys._current_frames().get(thread)
    while frame is not None:
        code = frame.f_code
        if code.co_flags & (inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR):
            return f"{code.co_name}() at {code.co_filename}:{frame.f_lineno}"
        frame = frame.f_back
    return ""
