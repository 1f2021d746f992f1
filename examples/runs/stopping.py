"""Notices that the server is stopping, so that its runs begin no step that it might have to cut."""

import signal
import threading
from collections.abc import Callable
from functools import partial

DRAIN_SECONDS = 30  # after SIGTERM, the worker's runs go on for this long
LAST_STEP_SECONDS = 30  # and then their running steps have this long to finish

has_begun = False


def watch() -> None:
    """Call this at startup.  The router passes SIGTERM on only when its drain has ended."""
    if threading.current_thread() is threading.main_thread():  # a test client uses another one
        for number in (signal.SIGINT, signal.SIGTERM):
            if callable(server_handler := signal.getsignal(number)):
                signal.signal(number, partial(handle, server_handler))


def handle(server_handler: Callable[..., object], *arguments: object) -> None:
    global has_begun
    has_begun = True
    server_handler(*arguments)
