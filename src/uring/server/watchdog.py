"""A thread that ends the process if the reactor hangs.

Otherwise, the kernel would continue to accept connections, and clients would wait for answers
forever.  Possible causes are a full pipe for the log, and a disk that hangs during a read.
"""

from __future__ import annotations

import math
import os
import signal
import sys
import threading
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

from twisted.application.internet import TimerService
from twisted.internet.defer import Deferred

HANG_SECONDS = 30
BEAT_SECONDS = 1.0
FRAMES = 6
"""Innermost calls in the error message."""


class Watchdog(TimerService):
    """Checks whether the reactor has run since the last check.

    It counts checks instead of time, because a process that was suspended does not hang.  Neither
    does one that applies a long entry, as logs of earlier releases have them.
    """

    def __init__(
        self,
        clock: Any,
        on_hang: Callable[[str], None],
        checks: int = HANG_SECONDS,
        progress: Callable[[], int] = lambda: 0,
    ) -> None:
        """``on_hang`` is called in the thread, with a message, and must end the process.

        ``progress`` is called there, too, and returns a number that grows with useful work.
        """
        super().__init__(BEAT_SECONDS, self._beat)
        self.clock = clock
        self._on_hang = on_hang
        self.checks = checks
        self._has_run = True
        self._missed = 0
        self._progress = progress
        self._done = 0
        self._stopped = threading.Event()

    def startService(self) -> None:
        """Start the thread.  To be called in the reactor's thread."""
        self._reactor_thread = threading.get_ident()
        super().startService()
        threading.Thread(target=self._run, name="uring-watchdog", daemon=True).start()

    def stopService(self) -> Deferred[None]:
        self._stopped.set()
        return super().stopService()

    def _beat(self) -> None:
        self._has_run = True

    def _run(self) -> None:
        while not self._stopped.wait(BEAT_SECONDS):
            self.check()

    def check(self) -> None:
        """Count the checks since the reactor has last run."""
        done = self._progress()
        self._missed = 0 if self._has_run or done != self._done else self._missed + 1
        self._has_run = False
        self._done = done
        if self._missed == self.checks:
            where = _innermost_calls(sys._current_frames().get(self._reactor_thread))
            self._on_hang(f"the reactor has been blocked for {self.checks} s, at {where}")


def _innermost_calls(frame: Any) -> str:
    """Return the innermost calls in one line, such as ``state.py:88 get < keys.py:74 put``."""
    frames = [] if frame is None else traceback.extract_stack(frame)[-FRAMES:]
    return " < ".join(
        f"{Path(each.filename).name}:{each.lineno} {each.name}" for each in reversed(frames)
    )


def exit_after(seconds: float, code: int) -> None:
    """End the process in ``seconds``, even if the reactor or another thread hangs."""
    timer = threading.Timer(seconds, os._exit, [code])
    timer.daemon = True
    try:
        timer.start()
    except RuntimeError:  # there is not enough memory for a thread
        signal.alarm(math.ceil(seconds))
