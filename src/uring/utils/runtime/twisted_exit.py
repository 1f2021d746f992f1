"""Ends a Twisted program with a failure.  twistd exits with code 0 whenever the reactor stops."""

import atexit
import os
import sys
from contextlib import suppress
from typing import Any

from twisted.internet.error import ReactorNotRunning


def stop_with_failure(reactor: Any) -> None:
    """Stop the reactor, and exit with code 1 once the program has done its usual cleanup."""
    reactor.addSystemEventTrigger("after", "shutdown", atexit.register, _exit_with_failure)
    reactor.callWhenRunning(_stop, reactor)


def _stop(reactor: Any) -> None:
    with suppress(ReactorNotRunning):  # it is already stopping
        reactor.stop()


def _exit_with_failure() -> None:
    """Only ``os._exit`` can still change the exit code, so first do what it would skip."""
    atexit.unregister(_exit_with_failure)
    try:
        atexit._run_exitfuncs()
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        os._exit(1)
