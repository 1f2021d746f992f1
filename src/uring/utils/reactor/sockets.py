"""Writing to a socket without waiting for the reactor."""

from __future__ import annotations

from typing import Any

from twisted.internet.tcp import Connection


def unsent_bytes(transport: Any) -> int:
    """Return the size of the data that the socket has not accepted yet."""
    size: int = len(transport.dataBuffer) - transport.offset + transport._tempDataLen
    return size


def write_now(transport: Any, data: bytes) -> None:
    """Write ``data`` at once if no other data is waiting.

    Twisted buffers all data until the next iteration of the reactor, which needs two more system
    calls for each small reply.  Data that the socket does not accept, and all data of transports
    other than plain TCP connections, is written by Twisted as usual.
    """
    if (
        # Wrappers such as TLS forward attributes, so only the type shows a plain connection.
        isinstance(transport, Connection)
        and not transport.TLS  # the data would not be encrypted
        and transport.dataBuffer == b""
        and not transport._tempDataBuffer
        and transport.connected
        and not transport.disconnecting
    ):
        try:
            data = data[transport.socket.send(data) :]
        except OSError:
            pass  # Twisted retries if the buffer is full, and closes the connection on other errors
        else:
            if not data:
                return
    transport.write(data)
