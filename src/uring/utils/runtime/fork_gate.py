"""Makes ``fork()`` wait until uring's background threads have left the database.

A child inherits the locks that other threads hold inside SQLite or a pool, but not the threads
that would release them.  The fork hooks in ``threaded.py`` close and open the gate.
"""

import threading
from collections.abc import Iterator
from contextlib import contextmanager

WAIT_SECONDS = 2.0
"""The longest delay of a fork, in case the database hangs."""


class ForkGate:
    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._inside: list[int] = []
        self._forks = 0

    @contextmanager
    def passage(self) -> Iterator[None]:
        thread = threading.get_ident()
        changed = self._changed
        inside = self._inside
        with changed:
            changed.wait_for(lambda: not self._forks or thread in inside, WAIT_SECONDS)
            inside.append(thread)
        try:
            yield
        finally:
            with changed:
                inside.remove(thread)
                changed.notify_all()

    def close(self) -> None:
        own = {threading.get_ident()}
        with self._changed:
            self._forks += 1
            self._changed.wait_for(lambda: own.issuperset(self._inside), WAIT_SECONDS)

    def open(self) -> None:
        with self._changed:
            self._forks -= 1
            self._changed.notify_all()

    def reset(self) -> None:
        self._changed = threading.Condition()
        self._inside = []
        self._forks = 0
