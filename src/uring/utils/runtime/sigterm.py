"""A SIGTERM handler that is installed only while needed, and is not inherited by forks."""

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

_stops: list[Callable[[], object]] = []
_forking = threading.local()


class _Handler:
    """A SIGTERM handler that calls the ``stop`` callbacks, and then the previous handler."""

    def __init__(self, replaced: Any) -> None:
        self.replaced = replaced

    def __call__(self, number: int, frame: Any) -> None:
        stops = list(_stops)
        for stop in stops:
            stop()
        if callable(self.replaced):
            self.replaced(number, frame)
        # The work has finished, but other code, such as a web server, has saved this handler and
        # reinstalled it.  Restore the original signal action and raise the signal again.
        elif not stops:
            signal.signal(number, self.replaced)
            signal.raise_signal(number)


@contextmanager
def handled(stop: Callable[[], object]) -> Iterator[None]:
    """Call ``stop`` on SIGTERM during the block.  Only the main thread can install the handler."""
    present = signal.getsignal(signal.SIGTERM)
    _stops.append(stop)
    if not isinstance(present, _Handler):
        with suppress(ValueError):  # not in the main thread
            signal.signal(signal.SIGTERM, _Handler(present or signal.SIG_DFL))
    try:
        yield
    finally:
        with suppress(ValueError):  # a forked child has already cleared the list
            _stops.remove(stop)
        restore()


def restore() -> None:
    """Reinstall the previous handler if ours is still installed and is no longer needed."""
    present = signal.getsignal(signal.SIGTERM)
    if isinstance(present, _Handler) and not _stops:
        with suppress(ValueError):
            signal.signal(signal.SIGTERM, present.replaced)


def _before_fork() -> None:
    # Block SIGTERM during the fork, so that the child does not lose the signal.  Python discards a
    # signal that arrives in the child before the child has started to run Python code.
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM]) if _stops else None


def _unblock() -> None:
    if getattr(_forking, "mask", None) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


def _in_child() -> None:
    _stops.clear()
    restore()
    _unblock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_unblock, after_in_child=_in_child)
