"""TLS over a plain connection using memory buffers, so that it works the same in every runtime."""

import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import cast

from uring.utils.runtime.network import Acceptor, PausableStream, Receiver, Stream

_READ_BYTES = 1 << 16
"""The number of bytes to request from OpenSSL in one read.

It is larger than a TLS record, so that a read leaves no data buffered in OpenSSL.
"""


class TlsStream:
    """A TLS layer that is a Stream to the protocol above it, and a Receiver to the TCP below it.

    ``on_handshake`` is called with None if the handshake succeeds, or with the error if it fails.
    Without ``on_handshake``, the error is passed to ``receiver.connection_lost``.  On the server's
    side of a connection, ``host`` is None.
    """

    _plain: Stream

    def __init__(
        self,
        context: ssl.SSLContext,
        host: str | None,
        receiver: Receiver,
        on_handshake: Callable[[BaseException | None], None] | None = None,
    ) -> None:
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        # Certificates omit the trailing dot of a fully qualified name.
        name = host and host.removesuffix(".")
        self._tls = context.wrap_bio(self._incoming, self._outgoing, host is None, name)
        self._receiver = receiver
        self._on_handshake = on_handshake
        self._early: list[bytes] | None = []
        """Data written during the handshake, to be sent afterwards; None after the handshake."""
        self._error: ssl.SSLError | None = None
        self._is_open = False

    def begin(self, plain: Stream) -> None:
        """Start the handshake."""
        self._plain = plain
        self._is_open = True
        self.data_received(b"")

    def write(self, data: bytes) -> None:
        if self._early is not None:
            self._early.append(data)
        elif self._is_open:
            self._tls.write(data)
            self._flush()

    def close(self) -> None:
        """Send a TLS close_notify, so that the server closes the connection.

        If the server does not, the caller must use :meth:`abort`.
        """
        if self._is_open:
            self._is_open = False
            # unwrap() raises SSLError because the server's close_notify has not arrived yet.
            with suppress(ssl.SSLError):
                self._tls.unwrap()
            self._flush()

    def abort(self) -> None:
        self._is_open = False
        self._plain.abort()

    def pause_reading(self) -> None:
        cast(PausableStream, self._plain).pause_reading()

    def resume_reading(self) -> None:
        cast(PausableStream, self._plain).resume_reading()

    def watch_writes(self, on_change: Callable[[bool], None]) -> None:
        cast(PausableStream, self._plain).watch_writes(on_change)

    def keep_alive(self, seconds: int) -> None:
        cast(PausableStream, self._plain).keep_alive(seconds)

    def unanswered_seconds(self) -> float:
        return cast(PausableStream, self._plain).unanswered_seconds()

    def data_received(self, data: bytes) -> None:
        self._incoming.write(data)
        if not self._is_open:
            return
        pieces: list[bytes] = []
        try:
            if self._early is not None:
                self._shake_hands(self._early)
            while self._incoming.pending and pieces[-1:] != [b""]:
                pieces.append(self._tls.read(_READ_BYTES))
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLError as error:
            self._error = error
            self._is_open = False
        self._flush()
        if plaintext := b"".join(pieces):
            self._receiver.data_received(plaintext)
        if self._error is not None:
            self.abort()
        elif pieces[-1:] == [b""]:  # the server has sent close_notify
            self.close()
            self._plain.close()

    def connection_lost(self, error: BaseException | None) -> None:
        self._is_open = False
        error = self._error or error
        if self._early is None or self._on_handshake is None:
            self._receiver.connection_lost(error)
        elif isinstance(error, OSError):
            self._on_handshake(error)
        else:
            self._on_handshake(ConnectionResetError("it was closed during the TLS handshake"))

    def _shake_hands(self, early: list[bytes]) -> None:
        """Advance the handshake.  Raises SSLWantReadError until it is complete."""
        self._tls.do_handshake()
        self._early = None
        self.write(b"".join(early))
        if self._on_handshake is not None:
            self._on_handshake(None)

    def _flush(self) -> None:
        if self._outgoing.pending:
            self._plain.write(self._outgoing.read())


class TlsAcceptor(TlsStream):
    """The server's side of a TLS connection; see :class:`uring.utils.runtime.network.Acceptor`."""

    def __init__(self, context: ssl.SSLContext, acceptor: Acceptor) -> None:
        super().__init__(context, None, acceptor)
        self._acceptor = acceptor

    def connection_made(self, stream: Stream) -> None:
        self.begin(stream)
        self._acceptor.connection_made(self)
