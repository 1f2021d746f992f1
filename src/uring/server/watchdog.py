"""A thread that exits the process if the reactor hangs.

The kernel keeps accepting connections for a hung process, so its clients would wait forever for a
response.  The reactor can hang if the log pipe is full, or if a disk read never returns.
"""

import math
import os
import signal
import sys
import threading
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

from twisted.application.service import Service
from twisted.internet.task import LoopingCall

HANG_SECONDS = 30
BEAT_SECONDS = 1.0
FRAMES = 6
"""The number of innermost stack frames to include in the error message."""


class Watchdog(Service):
    """Calls ``on_hang`` if the reactor makes no progress for ``checks`` consecutive checks.

    The watchdog counts checks rather than elapsed time, so that a suspended process isn't mistaken
    for a hung one.

    Applying a very large log entry, which earlier releases could write, blocks the reactor for a
    long time.  This doesn't count as a hang as long as the ``progress`` counter keeps increasing.
    """

    def __init__(
        self,
        clock: Any,
        on_hang: Callable[[str], None],
        checks: int = HANG_SECONDS,
        progress: Callable[[], int] = lambda: 0,
    ) -> None:
        """``on_hang`` and ``progress`` are both called from the watchdog thread.

        ``on_hang`` receives a message and must exit the process.  ``progress`` returns a counter
        that increases while useful work is being done.
        """
        self._beats = LoopingCall(self._beat)
        self._beats.clock = clock
        self._on_hang = on_hang
        self.checks = checks
        self._has_run = True
        self._missed = 0
        self._progress = progress
        self._done = 0
        self._stopped = threading.Event()

    def startService(self) -> None:
        """Start the watchdog thread.  Must be called from the reactor thread."""
        self._reactor_thread = threading.get_ident()
        super().startService()
        self._beats.start(BEAT_SECONDS)
        threading.Thread(target=self._run, name="uring-watchdog", daemon=True).start()

    def stopService(self) -> None:
        super().stopService()
        self._stopped.set()
        if self._beats.running:
            self._beats.stop()

    def _beat(self) -> None:
        self._has_run = True

    def _run(self) -> None:
        while not self._stopped.wait(BEAT_SECONDS):
            self.check()

    def check(self) -> None:
        """Call ``on_hang`` if this is the ``checks``-th consecutive check without progress."""
        done = self._progress()
        self._missed = 0 if self._has_run or done != self._done else self._missed + 1
        self._has_run = False
        self._done = done
        if self._missed == self.checks:
            where = _innermost_calls(sys._current_frames().get(self._reactor_thread))
            self._on_hang(f"the reactor has been blocked for {self.checks} s, at {where}")


def _innermost_calls(frame: Any) -> str:
    """Format the innermost frames as one line, such as ``state.py:88 get < keys.py:74 put``."""
    frames = [] if frame is None else traceback.extract_stack(frame)[-FRAMES:]
    return " < ".join(
        f"{Path(each.filename).name}:{each.lineno} {each.name}" for each in reversed(frames)
    )


def exit_after(seconds: float, code: int) -> None:
    """Exit the process after ``seconds``, even if the reactor or another thread hangs."""
    timer = threading.Timer(seconds, os._exit, [code])
    timer.daemon = True
    try:
        timer.start()
    except RuntimeError:  # There isn't enough memory to start a thread.
        signal.alarm(math.ceil(seconds))
