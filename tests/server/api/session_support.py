"""A WebSocket session without a socket."""

from typing import Any

import msgspec
from attrs import evolve
from twisted.trial.unittest import SynchronousTestCase

from tests.support.fake_engine import FakeEngine
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.websocket.session import Session


class SessionTestCase(SynchronousTestCase):
    """A session whose replies are kept in a list."""

    def setUp(self) -> None:
        self.engine = FakeEngine()
        self.sent: list[Any] = []
        self.busy: list[bool] = []
        self.session = Session(
            self.engine,
            evolve(Limits(), in_flight=4),
            "1.2.3",
            lambda reply: self.sent.append(msgspec.json.decode(reply)),
            self.busy.append,
        )

    def ask(self, message: Any) -> Any:
        """Return the one reply to ``message``."""
        self.sent.clear()
        self.session.received(
            message if isinstance(message, bytes) else msgspec.json.encode(message)
        )
        self.assertEqual(len(self.sent), 1)
        return self.sent[0]

    def select(self, protocol: str) -> None:
        self.ask({"Select": {"rid": 0, "protocol": protocol}})
