"""Requests with several commands, and a token that has prefixes."""

from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from tests.support.commands import put
from tests.support.fake_engine import FakeEngine
from uring.core.auth import tokens
from uring.core.auth.tokens import Token
from uring.core.engine.callbacks import Retryable
from uring.core.keyspace.commands import Grant, Revoke, RevokeWithin
from uring.errors import Forbidden
from uring.request_handlers.auth.authorization import Guard
from uring.request_handlers.websocket.command_order import CommandOrder
from uring.request_handlers.websocket.messages import Unlock
from uring.request_handlers.websocket.unlocking import unlock

WRITER = Token("b" * 16, bytes(32), "write", prefixes=("jobs/",))
ADMIN = Token("a" * 16, bytes(32), "admin")


class SeveralCommandsTests(SynchronousTestCase):
    def setUp(self):
        engine = FakeEngine()
        for token in (ADMIN, WRITER):
            found = []
            engine.query([tokens.QUERY], found.extend)
            engine.submit([tokens.add(found[0], token)], list)
        self.engine = Mock(wraps=engine, access=engine.access)
        self.guard, self.results = Guard(self.engine, engine.access._tokens[WRITER.id]), []

    def test_together(self):
        """On etcd, the key of a lock could otherwise overtake its lease."""
        commands = [Grant(5000, 7), put("jobs/a", "1")]
        self.guard.submit(commands, self.results.extend)
        self.assertEqual([each.args[0] for each in self.engine.submit.call_args_list], [commands])

    def test_revocation_keeps_its_place(self):
        """Unlock could otherwise end the lease first, or a later command could overtake it."""
        self.guard.submit([put("jobs/a", "1"), Revoke(7)], self.results.extend)
        commands = [put("jobs/a", "1"), RevokeWithin(7, (b"kjobs/",))]
        self.assertEqual([each.args[0] for each in self.engine.submit.call_args_list], [commands])
        self.engine.query.assert_not_called()

    def test_unlock_stays_retryable(self):
        given = Unlock(rid=1, name="jobs/a", lease=7, token=2)
        self.successResultOf(unlock(self.guard, CommandOrder(), given))
        self.assertIsInstance(self.engine.submit.call_args.args[0], Retryable)

    def test_a_forbidden_command_does_not_fail_the_others(self):
        self.guard.submit([put("other", "1"), put("jobs/a", "1")], self.results.extend)
        self.assertEqual([isinstance(each, Forbidden) for each in self.results], [True, False])
