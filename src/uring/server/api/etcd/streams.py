"""The two sides of a call with a stream of responses."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

from uring.core.etcd_protocol.encoding import Message
from uring.server.api.etcd.errors import EtcdError

LOST_ELECTIONS = 3
"""Election time-outs without a leader after which a stream ends if its client needs a leader."""


class Stream(Protocol):
    """Sends responses to the client."""

    needs_leader: bool
    """Whether the client wants an error if there is no leader, instead of waiting for one."""
    is_json: bool
    """Whether the responses are JSON, and not Protocol Buffers."""

    @property
    def progress_seconds(self) -> float:
        """The time without events after which a watch with progress_notify gets the revision."""

    @property
    def full(self) -> bool:
        """Whether the client does not read.  :meth:`Receiver.resumed` is called when it does."""

    def send(self, response: Message) -> None: ...

    def send_encoded(self, response: bytes) -> None: ...

    def send_pieces(self, pieces: Sequence[bytes]) -> None:
        """Send one large response, without joining its pieces."""

    def end(self, error: EtcdError | None = None) -> None:
        """End the call.  Nothing is sent after this."""


class Receiver(Protocol):
    """Handles the requests of the client."""

    def received(self, request: Any) -> None:
        """Handle a request.  Raises EtcdError or UringError, which end the call."""

    def resumed(self) -> None:
        """Send more: the client reads again."""

    def closed(self) -> None:
        """Clean up: the client has ended the call, or has disconnected."""
