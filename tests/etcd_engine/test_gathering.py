"""Commands that the threads of the client alone send one by one reach the engine together."""

from types import SimpleNamespace

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from uring.client.etcd.connection import GATHER_SECONDS, Conversation
from uring.utils.runtime.twisted import TwistedRuntime


class Session:
    """Answers nothing."""

    def __init__(self):
        self.in_flight, self.calls = 0, []

    def received(self, *texts):
        self.in_flight += len(texts)
        self.calls.append(b"".join(texts))

    def close(self):
        self.calls.append("closed")


class GatheringTests(SynchronousTestCase):
    def setUp(self):
        self.clock, self.session = Clock(), Session()
        network = SimpleNamespace(host=TwistedRuntime(self.clock), leave=lambda user: None)
        self.conversation = Conversation(network, lambda text: None, lambda reason: None)
        self.conversation._session, self.conversation.is_open = self.session, True
        for text in (b"1", b"2", b"3", b"4"):
            self.conversation.send(text)

    def test_order(self):
        """The first commands do not wait, and none overtakes those that do."""
        self.assertEqual(self.session.calls, [b"1", b"2"])
        self.session.in_flight = 0
        self.conversation.send(b"5")
        self.clock.advance(GATHER_SECONDS)
        self.assertEqual(self.session.calls, [b"1", b"2", b"345"])

    def test_answer(self):
        """Commands wait no longer than until the earlier ones are answered."""
        self.session.in_flight = 0
        self.conversation._reply(b"")
        self.clock.advance(0)
        self.assertEqual(self.session.calls, [b"1", b"2", b"34"])
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_close(self):
        """Commands that were sent before a close are carried out."""
        self.conversation.close()
        self.clock.advance(GATHER_SECONDS)
        self.assertEqual(self.session.calls, [b"1", b"2", b"34", "closed"])
