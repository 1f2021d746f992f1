"""Finds the code that blocks an event loop, which only another thread can see."""

import inspect
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

LOOK_SECONDS = 1.0


@contextmanager
def watching(progress: Callable[[], object], on_blocked: Callable[[str], None]) -> Iterator[None]:
    """Watch the current thread's loop, which keeps changing the value of ``progress()``.

    While it does not, another thread calls ``on_blocked`` with the running coroutine's position.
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
    """The innermost coroutine has made the blocking call.  Deeper frames are often a library's."""
    frame = sys._current_frames().get(thread)
    while frame is not None:
        code = frame.f_code
        if code.co_flags & (inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR):
            return f"{code.co_name}() at {code.co_filename}:{frame.f_lineno}"
        frame = frame.f_back
    return ""
