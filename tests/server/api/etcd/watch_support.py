"""Watches of etcd's API, on streams that record what they are sent."""

from typing import Any

from attrs import define, field
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.support.fake_engine import FakeEngine
from uring.core.engine.requests import write
from uring.core.etcd_protocol.messages import (
    EventType,
    WatchCreateRequest,
    WatchRequest,
    WatchResponse,
)
from uring.server.api.etcd.errors import EtcdError
from uring.server.api.etcd.watch import WatchStream

PROGRESS_SECONDS = 5.0


@define(eq=False)
class FakeStream:
    """Implements :class:`uring.server.api.etcd.streams.Stream`."""

    full: bool = False
    needs_leader: bool = False
    is_json: bool = False
    progress_seconds: float = PROGRESS_SECONDS
    sent: list[Any] = field(factory=list)
    error: EtcdError | None = None

    def send(self, response: Any) -> None:
        self.sent.append(response)

    def send_encoded(self, response: bytes) -> None:
        self.sent.append(WatchResponse.FromString(response))

    def send_pieces(self, pieces: list[bytes]) -> None:
        self.send_encoded(b"".join(pieces))

    def end(self, error: EtcdError | None = None) -> None:
        self.error = error


class WatchTestCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.engine = FakeEngine(clock=self.clock)
        self.stream = FakeStream()
        self.watches = WatchStream(self.engine, self.stream)

    def submit(self, *commands: Any) -> None:
        self.successResultOf(Deferred.fromCoroutine(write(self.engine, *commands)))

    def create(self, key: bytes = b"a", end: bytes = b"", **more: Any) -> WatchResponse:
        """Create a watch, and return the response."""
        self.watches.received(
            WatchRequest(create_request=WatchCreateRequest(key=key, range_end=end, **more))
        )
        response: WatchResponse = self.stream.sent.pop()
        return response

    def settle(self) -> None:
        """Let the hub send what it has."""
        for _ in range(20):
            self.clock.advance(0)

    def taken(self) -> list[WatchResponse]:
        self.settle()
        sent, self.stream.sent = self.stream.sent, []
        return sent

    def events(self) -> list[str]:
        """Return the type, key and revision of each event that was sent."""
        return [
            f"{EventType(event.type).name} {event.kv.key.decode()} {event.kv.mod_revision}"
            for response in self.taken()
            for event in response.events
            if event.HasField("kv")
        ]
