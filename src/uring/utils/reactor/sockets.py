"""Writes to a socket in fewer reactor iterations than Twisted would need."""

from typing import Any

from twisted.internet.tcp import Connection
from twisted.protocols.policies import ProtocolWrapper


def set_buffer_size(transport: Any, size: int) -> None:
    """Let each reactor iteration read or write ``size`` bytes, instead of 64 or 128 KiB.

    A producer is paused only when more than that is waiting to be written.
    """
    while isinstance(transport, ProtocolWrapper):  # such as TLS
        transport = transport.transport
    transport.bufferSize = transport.SEND_LIMIT = size


def unsent_bytes(transport: Any) -> int:
    """Return the number of bytes that Twisted has buffered but not yet written to the socket."""
    return len(transport.dataBuffer) - transport.offset + transport._tempDataLen


def write_now(transport: Any, data: bytes) -> None:
    """Write ``data`` to the socket immediately, unless other data is already buffered.

    Twisted normally buffers all writes until the next reactor iteration, which costs two extra
    system calls for each small reply.  Anything that the socket does not accept goes through
    Twisted's buffer as usual, as does all data for transports other than plain TCP.
    """
    if (
        # Check the type first.  A wrapper such as TLS forwards attribute lookups to the underlying
        # connection, so it could pass the checks below.
        isinstance(transport, Connection)
        and not transport.TLS  # writing directly would bypass encryption
        and transport.dataBuffer == b""
        and not transport._tempDataBuffer
        and transport.connected
        and not transport.disconnecting
    ):
        try:
            data = data[transport.socket.send(data) :]
        except OSError:
            # Fall back to Twisted, which retries later or closes the connection, depending on the
            # error.
            pass
        else:
            if not data:
                return
    transport.write(data)
