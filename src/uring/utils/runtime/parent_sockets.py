"""Closes sockets in forked children, which would keep them open after the parent exits."""

import os
import socket
from contextlib import suppress
from weakref import WeakSet

_sockets: WeakSet[socket.socket] = WeakSet()


def close_in_children(sock: socket.socket) -> None:
    _sockets.add(sock)


def _close_all() -> None:
    # Only close the descriptors.  A shutdown, or a removal from the event loop's epoll object,
    # would also affect the parent.
    for sock in list(_sockets):
        with suppress(OSError):
            os.close(sock.detach())  # ``close`` does nothing while uvloop uses the socket
    _sockets.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_all)
