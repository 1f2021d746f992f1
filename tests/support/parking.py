"""Keeps a process of the reactor for a later test.

Between two tests, the reactor must not know its pipes, because trial reports everything that a test
leaves there.
"""

import atexit
import os
import signal

from tests.support.leftovers import share

_parked = set()


def park(transport):
    """Take the process out of the reactor.  It is killed at exit, unless it is unparked."""
    share(transport.pid)
    _parked.add(transport)
    for pipe in transport.pipes.values():
        pipe.stopReading()


def unpark(transport):
    _parked.remove(transport)
    for pipe in transport.pipes.values():
        pipe.startReading()


@atexit.register
def _kill_all():
    for transport in _parked:
        if transport.pid is not None:
            os.kill(transport.pid, signal.SIGKILL)
            os.waitpid(transport.pid, 0)
