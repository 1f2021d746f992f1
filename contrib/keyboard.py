"""Stops a program at a key press."""

import atexit
import os
import signal
import sys
import termios
import tty
from typing import Any

from twisted.internet.abstract import FileDescriptor


class _Keyboard(FileDescriptor):
    def fileno(self) -> int:
        """See IFileDescriptor."""
        return sys.stdin.fileno()

    def doRead(self) -> None:
        """Treat the key as Ctrl-C."""
        os.read(self.fileno(), 1)
        os.kill(os.getpid(), signal.SIGINT)


def stop_at_key_press(reactor: Any) -> None:
    """Treat every key as Ctrl-C, if there is a terminal."""
    if sys.stdin is not None and sys.stdin.isatty():
        saved = termios.tcgetattr(sys.stdin)
        atexit.register(termios.tcsetattr, sys.stdin, termios.TCSADRAIN, saved)
        tty.setcbreak(sys.stdin)
        _Keyboard(reactor).startReading()
