"""The client's end of a multiplexed session, without a socket."""

import msgspec
from attrs import evolve
from twisted.trial.unittest import SynchronousTestCase

from tests.support.fake_engine import FakeEngine
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.websocket.session import Session


class Peer:
    """A session with the subprotocol, whose socket is full after ``room`` more messages."""

    def __init__(self, engine, clock=None, **limits):
        self.sent = []
        self.room = 1 << 30
        self.session = Session(
            engine,
            evolve(Limits(), **limits),
            "1",
            self._send,
            lambda is_busy: None,
            full=lambda: self.room <= 0,
            is_multiplexed=True,
            clock=clock,
        )

    def _send(self, message):
        self.room -= 1
        self.sent.append(msgspec.json.decode(message))

    def send(self, command, /, rid=1, **fields):
        self.session.received(msgspec.json.encode({command: {"rid": rid, **fields}}))

    def take(self):
        sent, self.sent = self.sent, []
        return sent

    def ask(self, command, /, **fields):
        """Return the code and the data of the reply, or the code of its error."""
        self.send(command, **fields)
        (reply,) = [each for each in self.sent if "code" in each]
        self.sent.remove(reply)
        self.error = reply.get("error")
        return reply["code"], self.error["code"] if self.error else reply["data"]


class PeerTestCase(SynchronousTestCase):
    def setUp(self):
        self.engine = FakeEngine()
        self.peer = Peer(self.engine)
        self.ask = self.peer.ask
