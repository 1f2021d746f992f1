"""The port on which a worker accepts other workers, and keeps everybody else out."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from uring.client.problems import LOG_SECONDS
from uring.client.workers.channel import Channel, Hello, Refusal
from uring.client.workers.errors import SessionEnded, StepFailed
from uring.client.workers.handshake import challenge, welcome
from uring.client.workers.port_options import PortOptions
from uring.errors import UringError
from uring.utils.runtime.base import Runtime
from uring.utils.runtime.network import Acceptor, Listener, Network

if TYPE_CHECKING:
    import ssl

    from uring.utils.inputs.certificate_renewal import Renewable

STRANGERS_MAX = 128
"""How many connections may be in their handshake.  A further one replaces the oldest."""
CLOSING_SECONDS = 1.0
"""How long a refused connection stays open, so that its peer can read the reason."""
WRONG_ADDRESS = "its address leads to another worker; check advertise="


class ConnectionHandler(NamedTuple):
    """The secret that a connection must prove, and what serves it afterwards."""

    secret: bytes
    serve: Callable[[Channel], Awaitable[None]]


type Service = Callable[[Hello], Awaitable[ConnectionHandler]]
"""Raises StepFailed or SessionEnded if the connection is not meant for this worker."""


class Port:
    def __init__(
        self, runtime: Runtime, network: Network, options: PortOptions, subject: str, kind: str
    ) -> None:
        self.services: dict[str, Service] = {}
        """The service for each purpose of a connection."""
        self._runtime = runtime
        self._network = network
        self._options = options
        self._subject = subject
        self._kind = kind
        self._listener: Listener | None = None
        self._contexts: Renewable[ssl.SSLContext] | None = None
        self._strangers: dict[Channel, None] = {}
        self._logged_at = -LOG_SECONDS

    async def open(self) -> str:
        """Start listening, and return the address to advertise."""
        options = self._options
        if options.certificate is not None:
            from uring.utils.runtime.tls_contexts import server_context

            self._contexts = server_context(*options.certificate)
        host, port = options.listen
        try:
            self._listener = await self._network.listen(host, port, self._accept)
        except OSError as error:
            text = f"cannot listen on {host}:{port} ({error.strerror or error}); change listen="
            raise OSError(error.errno, text) from error
        return options.address(self._listener.port)

    def close(self) -> None:
        if self._listener is not None:
            self._listener.close()
        for channel in list(self._strangers):
            channel.abort()

    def _accept(self) -> Acceptor:
        if len(self._strangers) >= STRANGERS_MAX:
            oldest = next(iter(self._strangers))
            del self._strangers[oldest]
            oldest.abort("too many connections are open")
        channel = Channel(self._runtime, self._kind)
        self._strangers[channel] = None
        self._runtime.spawn(self._serve(channel))
        if self._contexts is None:
            return channel
        from uring.utils.runtime.tls_stream import TlsAcceptor

        return TlsAcceptor(self._contexts.current(), channel)

    async def _serve(self, channel: Channel) -> None:
        try:
            hello, nonce = await challenge(self._runtime, channel)
            if hello.purpose not in self.services:
                raise StepFailed("it does not offer that; do all workers run the same program?")
            handler = await self.services[hello.purpose](hello)
            welcome(channel, hello, nonce, handler.secret)
            self._strangers.pop(channel, None)
            await handler.serve(channel)
        except (StepFailed, SessionEnded, UringError) as error:
            reason = str(error) or "it has lost its lease"
            if channel in self._strangers:
                self._log_stranger(reason)
            channel.send(Refusal(reason))
            # Let the sender close the connection, or a reset could overtake the reason.
            channel.patience = CLOSING_SECONDS
            with suppress(StepFailed):
                await channel.until(lambda: False, str)
        finally:
            self._strangers.pop(channel, None)
            channel.abort()

    def _log_stranger(self, reason: str) -> None:
        runtime = self._runtime
        if runtime.seconds() >= self._logged_at + LOG_SECONDS:
            self._logged_at = runtime.seconds()
            text = "{subject} has refused a connection to its {use} port: {reason}"
            use = "handoff" if self._kind == "ring" else "forwarding"
            runtime.log.warn(text, subject=self._subject, use=use, reason=reason)
