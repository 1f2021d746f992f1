"""Tells signals for the parent alone from those that have also reached the command.

The command stays in its parent's process group, so that it can use the terminal.  Ctrl-C, ``kill``
with a group, and systemd therefore signal both processes.  Forwarding such a signal would deliver
it twice, and many servers skip their cleanup at the second one.

A signal does not say who else has received it.  So an idle process, the probe, runs in the same
group.  Nobody has a reason to signal it alone: if it has received a signal, so has the command.
"""

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress

STOPPING = frozenset((signal.SIGINT, signal.SIGTERM, signal.SIGQUIT, signal.SIGHUP))
_JOB_CONTROL = frozenset((signal.SIGTTIN, signal.SIGTTOU))
_ALL = STOPPING | _JOB_CONTROL | {signal.SIGUSR1, signal.SIGUSR2, signal.SIGWINCH}
SPREAD_SECONDS = 0.25
"""How long a service manager may take to signal all processes, one after the other."""
_ANSWER_SECONDS = 5.0
_PROBE = """
import os, signal, sys, time
received = {}
for number in map(int, sys.argv[1:]):
    signal.signal(number, lambda number, frame: received.update({number: time.monotonic()}))
signal.pthread_sigmask(signal.SIG_SETMASK, ())
while asked := os.read(0, 1):
    age = time.monotonic() - received.pop(asked[0], float("-inf"))
    os.write(0, b"y" if age < 5 else b"n")
"""
"""Passed as text, because ``pkill -f uring`` would match the path of a file."""


def forwarded() -> frozenset[int]:
    """Return the signals to forward.

    Servers change their number of workers at SIGTTIN and SIGTTOU.  But a terminal suspends a
    background job with them, which the shell notices only if the parent stops, too.
    """
    with suppress(OSError), open("/dev/tty", "rb"):
        return _ALL - _JOB_CONTROL
    return _ALL


@contextmanager
def blocked() -> Iterator[None]:
    """Postpone signals.  A process that starts in the block never gets them, unless it asks to."""
    previous = signal.pthread_sigmask(signal.SIG_BLOCK, _ALL)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous)


class SignalProbe:
    def __init__(self) -> None:
        self._channel, other = socket.socketpair()
        self._channel.settimeout(_ANSWER_SECONDS)
        python = os.path.realpath(sys.executable)  # a virtual environment may be named "uring"
        with other, blocked():
            self.process = subprocess.Popen(
                [python, "-I", "-S", "-c", _PROBE, *map(str, _ALL)],
                stdin=other.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )

    def has_received(self, number: int) -> bool:
        """Return whether the probe has just received a signal.  Raises OSError if it is gone."""
        try:
            self._channel.send(bytes([number]))
            return self._channel.recv(1) == b"y"
        except OSError:
            self._channel.close()  # a late answer must not be taken for the next one
            raise

    def close(self) -> None:
        self._channel.close()
        self.process.kill()
        self.process.wait()
