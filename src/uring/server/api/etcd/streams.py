"""The interfaces between a streaming call's handler (Receiver) and its transport (Stream)."""

from collections.abc import Sequence
from typing import Any, Protocol

from google.protobuf.message import Message

from uring.server.api.etcd.errors import EtcdError

LOST_ELECTIONS = 3
"""If there is no leader for this many election timeouts, the node closes the streams whose clients
require a leader (``needs_leader``)."""


class Stream(Protocol):
    """Sends responses to the client."""

    needs_leader: bool
    """Whether the client wants an error when there is no leader, instead of waiting for one."""
    is_json: bool
    """Whether responses are encoded as JSON rather than protobuf."""

    @property
    def progress_seconds(self) -> float:
        """How long a progress_notify watch may be idle before it is sent the current revision."""

    @property
    def full(self) -> bool:
        """Whether the client has stopped reading.  See :meth:`Receiver.resumed`."""

    def send(self, response: Message) -> None: ...

    def send_encoded(self, response: bytes) -> None: ...

    def send_pieces(self, pieces: Sequence[bytes]) -> None:
        """Send one large response, without joining its pieces."""

    def end(self, error: EtcdError | None = None) -> None:
        """Finish the call, optionally with an error.  Nothing is sent afterward."""


class Receiver(Protocol):
    """Handles the client's requests on a streaming call."""

    def received(self, request: Any) -> None:
        """Handle a request.  Raising EtcdError or UringError closes the stream."""

    def resumed(self) -> None:
        """Called when the client resumes reading, so more can be sent."""

    def closed(self) -> None:
        """Called when the client cancels the call or disconnects."""
